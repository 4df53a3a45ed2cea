//! Stages the layers that a checkpoint needs and this node lacks (H8).

use std::path::Path;
use std::sync::Arc;

use headwater_attach::Peer;
use headwater_protocol::Lsn;
use headwater_protocol::replication::Welcome;
use headwater_protocol::replication::layers::Lineage;
use headwater_replica::Held;
use headwater_storage::{Access, FetchError, Fetcher, Source};
use headwater_wal::layers::{DIRECTORY, LayerStore, Limits, Staging};
use tracing::info;

use super::{RebuildError, Rebuilder};

impl Rebuilder<'_> {
    /// Fetches layers from the archive if possible, then from the RW, and from other members if the RW's copy is corrupt.
    pub(super) fn fetcher<'a>(
        &self,
        access: &'a Access,
        peer: &Peer,
        rw: &Welcome,
        is_obsolete: &'a dyn Fn() -> bool,
    ) -> Fetcher<'a> {
        let others =
            rw.members.others(peer.hello.node, &peer.hello.address).filter(|member| member.node != rw.node);
        let others = others.map(|member| Source::Node(member.address.clone()));
        let sources = [Source::Archive, Source::Node(peer.rw.clone())].into_iter().chain(others);
        Fetcher::new(access, Lineage::new(rw.cluster_id, rw.history.clone()), sources, is_obsolete)
            .accepting_losses_of(&peer.rw)
    }

    /// The layers with which a checkpoint in `dir` is loaded.
    pub(super) fn store(&self, dir: &Path) -> Result<Arc<LayerStore>, FetchError> {
        Ok(self
            .state
            .storage
            .layers()
            .cloned()
            .map_or_else(|| LayerStore::open(dir, Limits::default()), Ok)?)
    }

    /// Fetches the layers from the end of the node's own up to `end`.
    pub(super) fn stage(
        &self,
        fetcher: &mut Fetcher<'_>,
        dir: &Path,
        end: Lsn,
        rw: &Welcome,
        held: &mut Held,
    ) -> Result<(), RebuildError> {
        let mut at = self.store(dir)?.end();
        if at < end {
            info!(from = %at, to = %end, "fetching history files");
            self.state.link_info.lock().why = "fetching history files".into();
        }
        let Some(durable) = self.durable else {
            let staging = Staging::at(dir.join(DIRECTORY));
            fetcher.fetch(&staging, at..end)?;
            let has_lost_entries =
                staging.gaps(Lsn::ZERO..end)?.first().is_some_and(|gap| gap.start < held.applied.lsn);
            // The checkpoint would replace those entries, and this node cannot save them first.
            let is_complete = self.state.log.evicted().0 == 0;
            return if has_lost_entries && is_complete { Err(RebuildError::OnlyCopy) } else { Ok(()) };
        };
        // Create the directory now, because installing the checkpoint must be able to complete on a full disk.
        self.store(dir)?.create_dir()?;
        let staging = durable.dir.staging();
        match self.store(dir)?.offload_above() {
            Some(_) => fetcher.link(&staging, at..end)?,
            None => fetcher.fetch(&staging, at..end)?,
        }
        // The RW evicts only committed entries, so the records up to `end` that it shares with this node are committed.
        let shared = self.shared_end(held, rw, end);
        if staging.gaps(at..end)?.first().is_some_and(|gap| gap.start < shared) {
            if shared > held.applied.lsn {
                // The checkpoint may now start before the applied LSN, so a new handshake decides whether one is needed.
                self.apply_pending(held, shared)?;
                return Err(RebuildError::Advanced);
            }
            at = self.save_resident_entries()?.max(at);
        }
        // Installing rewrites each layer that overlaps the previous one. Check for space now, because waiting for it
        // during the installation would block responses to promises.
        for layer in staging.layers(at..end)? {
            if std::mem::replace(&mut at, layer.name.to) > layer.name.from {
                staging.check_room(layer.bytes)?;
            }
        }
        Ok(())
    }

    /// The end of the applied records, or of the pending ones up to `limit` that are in the RW's log.
    fn shared_end(&self, held: &Held, rw: &Welcome, limit: Lsn) -> Lsn {
        let identity = self.state.identity.lock();
        let own = identity.iter().flat_map(|identity| &identity.history.0);
        let shared = own.zip(&rw.history.0).take_while(|(own, theirs)| own == theirs).count();
        let epoch = rw.history.0[..shared].last().map(|start| start.epoch);
        let limit = rw.history.0.get(shared).map_or(limit, |next| next.previous_end.min(limit));
        let pending =
            held.pending.iter().take_while(|record| Some(record.epoch) <= epoch && record.end <= limit);
        pending.last().map_or(held.applied.lsn, |record| record.end)
    }

    /// Writes the applied entries to a layer, and returns its end. The RW has lost some of them, so this node may have
    /// their only copy, which the checkpoint would replace.
    fn save_resident_entries(&self) -> Result<Lsn, FetchError> {
        let (progress, log) = (crate::storage::progress(self.state), &self.state.log);
        let has_meta = log.features().meta_since.is_some_and(|since| since <= progress.applied);
        let Some(worker) = self.state.storage.worker(move || Some(progress)).filter(|_| has_meta) else {
            return Ok(Lsn::ZERO);
        };
        worker.evict_to(progress.applied)?;
        Ok(progress.applied)
    }

    /// Fetches the RW's layers, and then those that it has written meanwhile, for as long as that backlog shrinks.
    ///
    /// This needs none of the RW's log, so it may take any time. It ends by checking that the RW's epoch is the same.
    pub(super) fn catch_up(
        &self,
        fetcher: &mut Fetcher<'_>,
        dir: &Path,
        peer: &Peer,
        rw: &Welcome,
        held: &mut Held,
    ) -> Result<(), RebuildError> {
        let (mut staged, mut backlog) = (Lsn::ZERO, u64::MAX);
        loop {
            let end = fetcher.end_at(&peer.rw)?;
            if !(1..backlog).contains(&end.since(staged)) {
                return Ok(());
            }
            self.stage(fetcher, dir, end, rw, held)?;
            (staged, backlog) = (end, end.since(staged));
        }
    }
}
