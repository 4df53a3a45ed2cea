//! `headwater watch --prefix`.
//!
//! The stored cursor never passes an event that was not printed.

use std::path::PathBuf;
use std::pin::pin;

use clap::Args;
use headwater_client::{EntryMeta, Gap, PrefixCursor, PrefixEvent, PrefixWatchError, ReadFrom};
use headwater_json::EntryJson;
use headwater_protocol::text::Name;
use serde_json::json;

use super::cursor_file::CursorFile;
use crate::cluster::ClusterArgs;
use crate::data::watch_line;
use crate::exit::Exit;
use crate::failure::Failure;
use crate::output::Output;
use crate::signals::{Signals, stdout_identity};

/// Arguments of `watch --prefix`.
#[derive(Args, Debug)]
pub(super) struct PrefixArgs {
    /// Follow all shards whose names start with this prefix
    #[arg(long)]
    prefix: Option<String>,
    /// With --prefix: start with the existing entries instead of the next write
    #[arg(long)]
    existing: bool,
    /// With --prefix: file that stores the position; if it exists, the watch resumes there. If the reader of
    /// a pipe crashes, the events that it had not processed are lost
    #[arg(long, value_name = "FILE")]
    cursor: Option<PathBuf>,
    /// With --prefix: report entries that were truncated or deleted before delivery, and continue
    #[arg(long)]
    skip_gaps: bool,
}

/// Prints a prefix's entries and deletions until it is interrupted.
pub(super) async fn run(out: Output, cluster: &ClusterArgs, args: PrefixArgs) -> Result<Exit, Failure> {
    let prefix = args.prefix.unwrap_or_default();
    let initial = if args.existing { PrefixCursor::new(&prefix) } else { PrefixCursor::from_now(&prefix) };
    let (mut file, cursor) = CursorFile::open(args.cursor, initial)?;
    let mut watch = cluster.client(ReadFrom::Replicas).await?.watch_prefix_with_meta(cursor);
    let stdout = stdout_identity();
    let mut signals = Signals::listen()?;
    let mut abandoned = pin!(out.abandoned());
    let ended = loop {
        let event = tokio::select! {
            biased;
            () = signals.next() => break Err(Failure::Interrupted),
            () = &mut abandoned => break Ok(Exit::Done),
            () = file.due() => None,
            event = watch.next_with_meta() => Some(event.expect("this loop ends at every error but a skipped gap")),
        };
        match event {
            Some(Ok((event, meta))) => {
                file.moved();
                // The first such event fixes where "the next write" is, so a crash must not lose it.
                if matches!(event, PrefixEvent::Complete { .. }) && file.is_due() {
                    file.save(watch.cursor())?;
                }
                print(out, &event, meta)?;
            }
            Some(Err(PrefixWatchError::Gap(gap))) if args.skip_gaps => {
                print_gap(out, &gap)?;
                watch.skip_gap();
                file.moved();
            }
            Some(Err(PrefixWatchError::Gap(gap))) => {
                // The initial positions may be new.
                file.moved();
                break Err(Failure::Gap(gap));
            }
            Some(Err(PrefixWatchError::Client(error))) => {
                break Err(Failure::of(format!("prefix `{}`", Name(&prefix)))(error));
            }
            Some(Err(error)) => break Err(Failure::Failed(error.to_string())),
            None => file.save(watch.cursor())?,
        }
    };
    // After a signal, a stalled standard output is replaced by /dev/null, which may have received the last event.
    if stdout_identity() == stdout {
        file.save(watch.cursor())?;
    }
    ended
}

fn print(out: Output, event: &PrefixEvent, meta: Option<EntryMeta>) -> Result<(), Failure> {
    match event {
        PrefixEvent::Entry { shard, entry } => {
            let mut json = json!(EntryJson::new(entry, meta));
            (json["event"], json["shard"]) = (json!("entry"), json!(shard));
            out.emit(&json, || format!("{}  {}", Name(shard.as_str()), watch_line(entry, meta)))
        }
        PrefixEvent::Deleted { shard, head } => {
            let json = json!({ "event": "deleted", "shard": shard, "head": head });
            out.emit(&json, || format!("{}  deleted at seqno {head}", Name(shard.as_str())))
        }
        PrefixEvent::Complete { lsn } => out.emit(&json!({ "event": "complete", "lsn": lsn }), String::new),
        _ => Err(Failure::Failed(format!("cannot print {event:?}"))),
    }
}

fn print_gap(out: Output, gap: &Gap) -> Result<(), Failure> {
    let Gap { shard, first, last, maybe_unwritten, .. } = gap;
    let json = json!({ "event": "gap", "shard": shard, "first": first, "last": last, "maybe_unwritten": maybe_unwritten });
    out.emit(&json, || format!("gap: {gap}"))
}
