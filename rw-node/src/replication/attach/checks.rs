//! Checks an attaching RO's identity and history.

use std::io;

use headwater_failover::membership::Claim;
use headwater_failover::serving::proven_loss;
use headwater_node::lease_clock_us;
use headwater_protocol::regions::progress;
use headwater_protocol::replication::{Hello, Refusal, ReplicationPosition};
use headwater_protocol::status::LogPosition;
use headwater_protocol::text::Name;
use headwater_protocol::{LastRecord, Lsn};
use headwater_wal::ReadError;
use tracing::{info, warn};

use super::Attacher;

/// How an RO's log, up to one of its records, relates to this one.
enum Comparison {
    Prefix,
    /// The text says where they differ.
    Diverged(String),
    /// This log is deleted or corrupt there.
    Unknown,
}

impl Attacher {
    /// Refuses an RO of another cluster, and any RO during shutdown.
    pub(super) fn check_cluster(&self, hello: &Hello) -> Option<(Refusal, String)> {
        let ours = &self.welcome;
        if self.stop.is_stopped() {
            return Some((Refusal::Stopping, "the RW is stopping".into()));
        }
        if hello.cluster != ours.cluster {
            let message = format!(
                "it belongs to cluster {}, not {}; check `cluster`, `rw` and `peers`",
                Name(&ours.cluster),
                Name(&hello.cluster)
            );
            return Some((Refusal::OtherCluster, message));
        }
        if hello.cluster_id.is_some_and(|id| id != ours.cluster_id) {
            let message = format!(
                "it belongs to another cluster named {}: its id is {}, but the RO's data belongs to {}",
                Name(&ours.cluster),
                ours.cluster_id,
                hello.cluster_id.unwrap_or_default()
            );
            return Some((Refusal::OtherCluster, message));
        }
        None
    }

    /// F3. Refuses an id that this RW or an attached RO has.
    pub(super) fn duplicate(&self, hello: &Hello) -> Option<(Refusal, String)> {
        let (node, ours) = (hello.node, &self.welcome);
        let both = |name: &str, address: &str| {
            format!("{} at {} has the node id {node} of {name} at {address}", hello.name, hello.address)
        };
        if node == ours.node {
            return Some((Refusal::Itself, both(&ours.name, &ours.address)));
        }
        let rival = self.replicas.rival(node, &hello.name, &hello.address)?;
        let claim = rival.claims.lock().claim(lease_clock_us(), rival.word(progress::CLOCK_ECHO));
        // Until the duplicate is confirmed, refuse with `Stopping`, after which ROs of every version retry.
        let refusal = if claim == Claim::Duplicate { Refusal::Itself } else { Refusal::Stopping };
        Some((refusal, both(&rival.name, &rival.address)))
    }

    /// Whether the RO keeps its unapplied records (E1, E2, E4), or why it cannot attach.
    pub(super) fn check_history(
        &self,
        hello: &Hello,
        ReplicationPosition { applied, received }: &ReplicationPosition,
    ) -> io::Result<Result<bool, (Refusal, String)>> {
        let (keeps, from) = match (self.compare(applied)?, self.compare(received)?) {
            // Loading a checkpoint over a diverged state would keep the changes that only the RO has.
            (Comparison::Diverged(message), _) => return Ok(Err((Refusal::Diverged, message))),
            _ if self.wal.history().next_start(applied.lsn) < self.wal.oldest() => {
                return Ok(Err(self.needs_checkpoint(applied.start, applied.lsn)));
            }
            (_, Comparison::Prefix) => (true, received),
            (Comparison::Prefix, Comparison::Diverged(message)) => {
                info!(
                    ro = %hello.name, %message,
                    "the RO must drop unapplied records that this log lacks"
                );
                (false, applied)
            }
            (_, Comparison::Unknown) => return Ok(Err(self.needs_checkpoint(received.start, received.lsn))),
            (Comparison::Unknown, _) => return Ok(Err(self.needs_checkpoint(applied.start, applied.lsn))),
        };
        // An RO that receives a corrupt record rejects it (S2), and attaches again just before it.
        if self.wal.is_corrupt_after(from).map_err(io::Error::other)? {
            let start = self.wal.history().next_start(from.lsn);
            return Ok(Err(self.needs_checkpoint(start, start)));
        }
        Ok(Ok(keeps))
    }

    /// F23. Records the loss if this log lacks writes of a diverged RO.
    pub(super) fn record_loss(&self, applied: Lsn, last_write: Option<LogPosition>) {
        if let Some(loss) = last_write.and_then(|write| proven_loss(self.wal.history(), applied, write))
            && let Err(error) = self.members.annotate(|annotations| annotations.add_loss(loss))
        {
            warn!(%loss, %error, "cannot record lost writes");
        }
    }

    /// The refusal of an RO for which the log between `from` and `to` cannot be read.
    fn needs_checkpoint(&self, from: Lsn, to: Lsn) -> (Refusal, String) {
        // Loaded after the failed read, so that a record deleted meanwhile is not taken for corruption.
        let oldest = self.wal.oldest();
        let why = if from < oldest {
            format!("begins at LSN {oldest}")
        } else {
            self.note_corruption(to);
            format!("is corrupt at LSN {from}")
        };
        (Refusal::TooFarBack, format!("the RW's log {why}; the RO needs a checkpoint"))
    }

    /// A record that this RW cannot read is no evidence of divergence, and must not make an RO discard its log (F18).
    fn compare(&self, last: &LastRecord) -> io::Result<Comparison> {
        let Some(message) = self.difference(last)? else { return Ok(Comparison::Prefix) };
        let history = self.wal.history();
        let is_in_its_epoch = history.epoch_at(last.start).is_some_and(|epoch| epoch.epoch == last.epoch);
        let is_malformed = last.start >= last.lsn || !last.start.get().is_multiple_of(8);
        // This log's last record is in the ring buffer, so it is never unreadable.
        let is_proven = is_malformed
            || history.excludes(last)
            || last.lsn >= self.wal.appended()
            || last.start >= self.wal.oldest()
                && (!is_in_its_epoch
                    || self.wal.has_valid_header_for(last.start).map_err(io::Error::other)?);
        Ok(if is_proven { Comparison::Diverged(message) } else { Comparison::Unknown })
    }

    /// Describes how the RO's record differs from what this log has there; `None` if the log continues it.
    fn difference(&self, applied: &LastRecord) -> io::Result<Option<String>> {
        // Even if the record's segment is deleted, the next epoch or record may identify it as its predecessor.
        let is_continued = || self.wal.history().continues(applied) || self.wal.continues(applied);
        if applied.lsn == Lsn::ZERO || is_continued() {
            return Ok(None);
        }
        let at = format!("LSN {} of epoch {}", applied.lsn, applied.epoch);
        if applied.lsn > self.wal.appended() {
            return Ok(Some(format!(
                "the RO's last record ends at {at}, the RW's log at {}",
                self.wal.appended()
            )));
        }
        Ok(match self.wal.record_info(applied.start) {
            Err(ReadError::Io(error)) if !error.is_data_loss() => {
                return Err(io::Error::other(error));
            }
            Ok(record)
                if record.end == applied.lsn
                    && record.epoch == applied.epoch
                    && record.chain == applied.chain =>
            {
                None
            }
            Ok(record) => Some(format!(
                "the RO's last record ends at {at} with checksum {:016x}; the RW's record that begins at {} ends at {} in \
                 epoch {} with checksum {:016x}",
                applied.chain, applied.start, record.end, record.epoch, record.chain
            )),
            Err(error) => Some(format!("the RO's last record ends at {at}; the RW has none there: {error}")),
        })
    }
}
