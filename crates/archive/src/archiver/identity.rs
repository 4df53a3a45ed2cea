//! Checks that the archive belongs to this cluster and this branch of its log, and writes `history.json` (A7).

use std::num::NonZeroU32;

use headwater_protocol::replication::layers::Lineage;
use headwater_protocol::{EpochStart, History};
use headwater_wal::LogIdentity;
use object_store::ObjectStoreExt;
use serde::{Deserialize, Serialize};
use tracing::warn;

use super::Archiver;
use crate::contents::Contents;
use crate::names::{EpochDir, ObjectName};
use crate::{ArchiveError, Log, branches, json_checksum};

/// `history.json`, as its RW writes it.
#[derive(Serialize, Deserialize)]
struct Claim {
    #[serde(flatten)]
    log: Log,
    /// The checksum of the epoch-start record. It covers the time, so it also distinguishes runs without ids.
    first_chain: Option<u64>,
}

/// When this RW may write to its directory.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Access {
    Granted,
    /// This RW may be stale, rolled back or a copy, and then never commits. Another RW can run the same epoch, so a
    /// directory of this one would block offloading and pruning until an operator removed it.
    OnceConfirmed,
}

impl Archiver {
    /// Fails if this RW must not upload anything. Otherwise it records any divergence. A confirmed RW also writes
    /// `history.json`, if that is missing or corrupt.
    pub(super) async fn claim(&self, contents: &Contents) -> Result<Access, ArchiveError> {
        let log = match self.archive.newest_log(contents).await {
            Err(ArchiveError::History { .. } | ArchiveError::Forked { .. }) => None,
            log => log?,
        };
        self.check_owner(contents, log.as_ref()).await?;
        let claim = self.stored_claim(contents).await?;
        self.check_repetition(contents, claim.as_ref()).await?;
        // Read first, because a confirmation can make the hold necessary.
        let is_confirmed = self.is_confirmed();
        if self.check_branch(contents, log.as_ref())
            && self.store.is_shared()
            && log.is_some_and(|log| !self.is_continued_by(&log))
        {
            // A2: a prune follows the other branch, which does not need the same layers.
            self.put(&self.archive.hold_path(), format!("{}\n", self.dir()).into()).await?;
        }
        if !is_confirmed {
            return Ok(Access::OnceConfirmed);
        }
        if claim.is_none_or(|claim| claim.log.history != *self.wal.history()) {
            self.upload_history(self.dir(), self.wal.history().clone()).await?;
        }
        Ok(Access::Granted)
    }

    /// Whether the start of this epoch is committed. With `local`, it always is.
    pub(super) fn is_confirmed(&self) -> bool {
        self.wal.published() > self.epoch().start
    }

    /// Whether this epoch's `history.json` exists. It is the epoch's oldest object, so expiry by age deletes it first.
    pub(super) async fn has_history(&self) -> Result<bool, ArchiveError> {
        let path = self.archive.path(self.dir(), ObjectName::History);
        match self.archive.store.head(&path).await {
            Ok(_) => Ok(true),
            Err(object_store::Error::NotFound { .. }) => Ok(false),
            Err(error) => Err(ArchiveError::store("read", &path)(error)),
        }
    }

    /// The newest directory that names a cluster decides. Without one, some directory must be of this log.
    async fn check_owner(&self, contents: &Contents, newest: Option<&Log>) -> Result<(), ArchiveError> {
        let (dirs, cluster_id) = (contents.all_dirs(), self.wal.cluster_id());
        let mut owner = newest.map(|log| (log.cluster_id, format!("{} ({})", log.cluster, log.cluster_id)));
        for dir in dirs.iter().rev() {
            if owner.is_none() {
                owner = self.archive.owner(contents, *dir).await?.map(|id| (id, id.to_string()));
            }
        }
        let found = match (owner, dirs.last()) {
            (Some((id, name)), _) if id != cluster_id => name,
            (None, Some(dir)) if !dirs.iter().any(|dir| dir.is_in(self.wal.history())) => {
                format!("of node {}", dir.node)
            }
            _ => return Ok(()),
        };
        Err(ArchiveError::OtherCluster { found, expected: format!("{} ({cluster_id})", self.wal.cluster()) })
    }

    /// This epoch's `history.json`, unless it is missing or corrupt.
    async fn stored_claim(&self, contents: &Contents) -> Result<Option<Claim>, ArchiveError> {
        let Some(object) = contents.of(self.epoch()).and_then(|objects| objects.history.as_ref()) else {
            return Ok(None);
        };
        Ok(json_checksum::decode(&self.archive.get(&object.location).await?).ok())
    }

    /// Before log format 4, an RW repeats its epoch's directory after a rollback. Uploads would mix the two branches,
    /// so it only creates a rival directory, which makes every node and command distrust the shared one.
    async fn check_repetition(&self, contents: &Contents, claim: Option<&Claim>) -> Result<(), ArchiveError> {
        let (mut dirs, chain) = (contents.all_dirs(), self.wal.first_record().chain);
        // The first epoch generates the cluster id, so it runs only once.
        let can_repeat = self.dir().id.is_none() && self.wal.history().0.len() > 1;
        if can_repeat && claim.is_some_and(|claim| claim.first_chain != Some(chain)) {
            let (mut history, id) = (self.wal.history().clone(), NonZeroU32::new(chain as u32 | 1));
            history.0.pop();
            history.0.push(EpochStart { id, ..*self.epoch() });
            let rival = EpochDir { id, ..self.dir() };
            if !dirs.contains(&rival) {
                self.upload_history(rival, history).await?;
                dirs.push(rival);
            }
        }
        let mut own = self.wal.history().0.iter().map(EpochDir::of);
        let Some(dir) = own.find(|dir| branches::is_ambiguous(*dir, &dirs)) else { return Ok(()) };
        let why = format!(
            "it has diverged: epoch {} was started twice, so {dir} may be of another branch of the log; move the \
             directories {dir}-* out of the archive, and that one too unless this cluster wrote it",
            dir.epoch
        );
        Err(ArchiveError::Place { place: self.archive.name(&self.archive.root), why })
    }

    /// Reports a forced promotion or a rollback that left another branch in the archive, and returns whether a restore
    /// would follow that one. Uploads continue, because they count once the operator moves that branch away.
    fn check_branch(&self, contents: &Contents, newest: Option<&Log>) -> bool {
        let ours = self.wal.history();
        let is_ahead = contents.log_end(ours) > self.wal.appended();
        let other =
            newest.filter(|log| is_ahead || (log.history.epoch() >= ours.epoch() && log.history != *ours));
        let error = match &*branches::rivals(&contents.all_dirs(), ours) {
            [] => other.map(|log| self.archive.diverged(self.dir(), &log.history).to_string()),
            rivals => Some(self.archive.rivals_found(rivals, "this RW's log").to_string()),
        };
        let previous = std::mem::replace(&mut self.health.lock().divergence, error.clone());
        if let (None, Some(error)) = (previous, error) {
            warn!(error, "the archive has diverged from this RW's log");
        }
        other.is_some()
    }

    /// Whether a later RW has all that this one has committed, as after an ordinary failover. A stale RW that restarts
    /// has an epoch of its own, but commits nothing in it.
    fn is_continued_by(&self, log: &Log) -> bool {
        let [ours, theirs] =
            [self.wal.history(), &log.history].map(|history| Lineage::new(log.cluster_id, history.clone()));
        log.history.epoch() > self.wal.epoch() && ours.shares(&theirs, self.wal.published())
    }

    async fn upload_history(&self, dir: EpochDir, history: History) -> Result<(), ArchiveError> {
        let LogIdentity { cluster, cluster_id, segment_bytes, .. } = self.wal.identity();
        let (log, first_chain) =
            (Log { cluster, cluster_id, segment_bytes, history }, Some(self.wal.first_record().chain));
        let path = self.archive.path(dir, ObjectName::History);
        let json = json_checksum::encode(&Claim { log, first_chain })
            .map_err(|source| ArchiveError::History { object: path.to_string(), source })?;
        self.put(&path, json.into()).await
    }

    fn dir(&self) -> EpochDir {
        EpochDir::of(self.epoch())
    }
}
