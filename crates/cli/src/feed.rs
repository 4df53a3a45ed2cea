//! `headwater feed`. Standard output has only changes, so its last line is always the place to resume.

pub(crate) mod gap;
mod print;
mod start;

use std::pin::pin;

use clap::Args;
use headwater_client::FeedError;
use headwater_protocol::text::Name;

use crate::cluster::{ClusterArgs, ReadArgs};
use crate::exit::Exit;
use crate::failure::Failure;
use crate::output::Output;
use crate::signals::{Signals, stdout_identity};

/// Arguments of `feed`.
#[derive(Args, Debug)]
pub(crate) struct FeedArgs {
    /// Only shards whose names start with this prefix [default: all shards]
    prefix: Option<String>,
    #[command(flatten)]
    start: start::StartArgs,
    /// After catching up, print new changes as they commit
    #[arg(long)]
    follow: bool,
    /// Stop after this many changes, at the end of the last one's commit
    #[arg(long, value_name = "N", value_parser = crate::arguments::limit)]
    limit: Option<u64>,
    /// Report entries that were truncated or deleted before delivery, and continue
    #[arg(long)]
    skip_gaps: bool,
    #[command(flatten)]
    read: ReadArgs,
}

/// Prints the changes under a prefix in commit order.
pub(crate) async fn run(out: Output, cluster: &ClusterArgs, args: FeedArgs) -> Result<Exit, Failure> {
    let (prefix, start) = (args.prefix.unwrap_or_default(), args.start.resolve(out));
    let subject = if prefix.is_empty() { "feed".into() } else { format!("prefix `{}`", Name(&prefix)) };
    let (client, consistency) = cluster.connect(&args.read).await?;
    let mut feed = client.feed(&prefix, start, consistency);
    let stdout = stdout_identity();
    let mut signals = Signals::listen()?;
    let mut abandoned = pin!(out.abandoned());
    // Invariant: `position` follows exactly the changes that were printed.
    let (mut remaining, mut position) = (args.limit.unwrap_or(u64::MAX), None);
    let ended = loop {
        let next = tokio::select! {
            biased;
            () = signals.next() => break Err(Failure::Interrupted),
            () = &mut abandoned => return Ok(Exit::Done),
            next = feed.next() => next,
        };
        match next {
            Ok(batch) => {
                position = Some(print::batch(out, &batch, &mut remaining)?);
                if remaining == 0 || (batch.caught_up && !args.follow) {
                    break Ok(Exit::Done);
                }
            }
            Err(FeedError::Gap(gap)) if args.skip_gaps => {
                gap::warn(out, &gap);
                feed.skip_gap();
            }
            Err(FeedError::Gap(gap)) => break Err(Failure::FeedGap(gap)),
            Err(FeedError::Client(error)) => {
                position.take_if(|_| error.is_history_changed());
                break Err(Failure::of(subject)(error));
            }
            Err(error) => break Err(Failure::Failed(error.to_string())),
        }
    };
    if stdout_identity() != stdout {
        // Some changes were discarded, even if that was the last batch.
        return Err(Failure::Interrupted);
    }
    if let Some(position) = position.filter(|_| !out.is_json()) {
        out.note(format_args!("continue with --after {position}"));
    }
    ended
}
