//! Prints a feed's changes, one per line.

use std::io::{self, Write};

use headwater_client::{ChangeKind, FeedBatch, FeedChange, FeedPosition};
use headwater_json::ChangeJson;
use headwater_protocol::text::Name;
use serde::Serialize;

use crate::data::{meta_cells, preview};
use crate::failure::Failure;
use crate::output::Output;
use crate::units;

/// `PIPE_BUF`: a pipe takes a write of this size entirely or not at all. Writes end between commits, so even a reader
/// that has stalled when a signal arrives gets whole commits, unless one is larger.
const WRITE_BYTES: usize = 4096;

#[derive(Serialize)]
struct Line {
    #[serde(flatten)]
    change: ChangeJson,
    ends_commit: bool,
    position: FeedPosition,
}

/// Prints commits until `remaining`, a number of changes, is used up. Returns the position after the printed ones.
pub(super) fn batch(out: Output, batch: &FeedBatch, remaining: &mut u64) -> Result<FeedPosition, Failure> {
    let (mut buffer, mut position) = (Vec::new(), batch.position.clone());
    for commit in batch.commits() {
        let earlier = buffer.len();
        for (index, change) in commit.iter().enumerate() {
            line(out, &mut buffer, batch, change, index + 1 == commit.len()).map_err(Failure::Output)?;
        }
        if buffer.len() > WRITE_BYTES {
            out.raw(buffer.drain(..earlier).as_slice())?;
        }
        *remaining = remaining.saturating_sub(commit.len() as u64);
        if let (0, Some(last)) = (*remaining, commit.last()) {
            position = batch.position_after_commit(last);
            break;
        }
    }
    out.raw(&buffer)?;
    Ok(position)
}

fn line(
    out: Output,
    buffer: &mut Vec<u8>,
    batch: &FeedBatch,
    change: &FeedChange,
    ends_commit: bool,
) -> io::Result<()> {
    let FeedChange { shard, seqno, data, meta, .. } = change;
    if out.is_json() {
        let position =
            if ends_commit { batch.position_after_commit(change) } else { batch.position_after(change) };
        serde_json::to_writer(&mut *buffer, &Line { change: change.into(), ends_commit, position })?;
    } else {
        // `Name` and `preview` escape their text.
        let ([lsn, time], kind) = (meta_cells(*meta), change.kind.name());
        write!(buffer, "{lsn:>12}  {time:>24}  {kind:<8}  {}  {seqno:>8}", Name(shard.as_str()))?;
        if change.kind == ChangeKind::Append {
            write!(buffer, "  {:>10}  {}", units::bytes(data.len() as u64), preview(data, 100))?;
        }
    }
    writeln!(buffer)
}
