//! Sends a checkpoint to an RO that needs log which this RW has deleted (S4) or cannot read (F18).

use std::fs::File;
use std::io::{self, Seek, SeekFrom};
use std::path::Path;
use std::time::{Duration, Instant};

use headwater_protocol::Lsn;
use headwater_protocol::replication::{Hello, Refusal, ToRo, send};
use headwater_wal::{FileError, OpenError, checkpoint};
use tracing::{error, info};

use super::{AttachError, Attacher, Stream};

/// How long an RW that needs a checkpoint waits for the commit that would let it write one.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(3);

/// What the handshakes have found out about this RW's disk.
#[derive(Default)]
pub(crate) struct Corruption {
    /// An RO can catch up only from a checkpoint that starts here or later.
    end: Lsn,
    /// Since when ROs have waited for a checkpoint that cannot be written.
    blocked_since: Option<Instant>,
}

impl Attacher {
    /// Replaces the log up to the record that covers `at` with a checkpoint of the state in memory.
    pub(super) fn note_corruption(&self, at: Lsn) {
        let (mut corruption, end) = (self.corruption.lock(), at.advance(1));
        if corruption.end < end {
            error!(%at, "corrupt log; a new checkpoint replaces it");
            corruption.end = end;
            self.wal.dir().request_checkpoint(end);
        }
    }

    /// Sends the newest checkpoint. If it is still the one at `from`, skips the `have` bytes that the RO has.
    pub(super) fn send_checkpoint(
        &self,
        hello: &Hello,
        mut stream: Stream,
        from: Lsn,
        have: u64,
    ) -> Result<(), AttachError> {
        // Loaded before the listing: log is deleted only after a later checkpoint exists.
        let needed = self.wal.oldest().max(self.corruption.lock().end);
        let checkpoints = checkpoint::list(self.wal.dir().path()).map_err(io::Error::other)?;
        // A checkpoint at the end of an epoch, such as a restored one, needs the log only from the next epoch's start.
        // Requesting a later one would wait for a commit, which may in turn wait for this RO.
        let is_continued = |from: Lsn| self.wal.history().next_start(from) >= needed;
        let Some((lsn, path)) = checkpoints.first().filter(|(lsn, _)| is_continued(*lsn)) else {
            self.request_checkpoint(needed);
            return self.refuse(&mut stream, Refusal::Invalid, "the RW has no checkpoint yet".into());
        };
        // Before the file is opened, so that the log after the checkpoint is retained throughout the transfer.
        self.replicas.retain_log(hello.node, *lsn);
        let mut file = File::open(path)?;
        let bytes = file.metadata()?.len();
        let at = if from == *lsn && have <= bytes { have } else { 0 };
        info!(ro = %hello.name, from = %lsn, at, bytes, "sending a checkpoint");
        send(&mut stream, &ToRo::Checkpoint { from: *lsn, at, bytes })?;
        file.seek(SeekFrom::Start(at))?;
        let sent = io::copy(&mut file, &mut stream).map_err(FileError::of("send", path));
        drop(stream);
        // A broken connection says nothing about the file.
        if sent.as_ref().err().is_none_or(FileError::is_data_loss) {
            self.quarantine_if_corrupt(path)?;
        }
        Ok(sent.map(drop).map_err(|error| error.source)?)
    }

    /// The RO would discard a corrupt checkpoint and fetch it forever. Verifying after the transfer does not delay it.
    fn quarantine_if_corrupt(&self, path: &Path) -> io::Result<()> {
        match checkpoint::verify(path) {
            Err(OpenError::Io(error)) if !error.is_data_loss() || !path.exists() => {}
            // The checkpointer replaces it (U3).
            Err(error) => checkpoint::quarantine(path, &error).map_err(io::Error::other)?,
            Ok(_) => {}
        }
        Ok(())
    }

    /// A checkpoint has only committed records. If it needs others, their commit may depend on the ROs that wait for it.
    /// This RW then steps down, so that a node with a valid log can take over.
    fn request_checkpoint(&self, needed: Lsn) {
        let starting_there = self.wal.history().current().filter(|epoch| epoch.start == needed);
        let needed = starting_there.map_or(needed, |epoch| epoch.previous_end);
        self.wal.dir().request_checkpoint(needed);
        let is_possible = self.committer.checkpoint_start().is_some_and(|start| start.lsn >= needed);
        let blocked_since = {
            let since = &mut self.corruption.lock().blocked_since;
            *since = (needed > Lsn::ZERO && !is_possible).then(|| since.unwrap_or_else(Instant::now));
            *since
        };
        if blocked_since.is_some_and(|since| since.elapsed() >= COMMIT_TIMEOUT) && !self.stop.is_stopped() {
            error!("corrupt log keeps the ROs from attaching; stepping down");
            self.authority.step_down();
        }
    }
}
