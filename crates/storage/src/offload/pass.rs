//! Compares a node's layers with one listing of the archive, and replaces them with stubs or stubs with files.

use std::collections::BTreeSet;
use std::error::Error;
use std::io::{self, ErrorKind};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use headwater_archive::Catalog;
use headwater_protocol::Lsn;
use headwater_wal::FileError;
use headwater_wal::layers::{Layer, LayerName, LayerStore, Staging, UNAVAILABLE};
use tracing::{debug, info};

use super::client::{Client, not_found};
use super::failures::{Cause, Failures};
use super::plan::{self, State};
use crate::LogPrefix;

/// A pass starts no more work after this time, because its listing gets old.
const PASS_MAX: Duration = Duration::from_secs(30);
const PART_BYTES: u64 = 1 << 20;

type Outcome = Result<(), Box<dyn Error>>;

/// What lasts from one pass to the next.
pub(super) struct Passes {
    pub(super) store: Arc<LayerStore>,
    pub(super) client: Arc<Client>,
    /// How long the last listing took.
    pub(super) listing_took: Duration,
    failures: Failures,
    /// The offloaded layers that the last listing lacked.
    missing: BTreeSet<LayerName>,
}

impl Passes {
    /// `pause_max` is the longest pause between two passes.
    pub(super) fn new(store: Arc<LayerStore>, client: Arc<Client>, pause_max: Duration) -> Passes {
        let failures = Failures::new(pause_max);
        Passes { store, client, listing_took: Duration::ZERO, failures, missing: BTreeSet::new() }
    }

    /// `log` is what this node has committed, applied and flushed.
    pub(super) fn run(&mut self, log: &LogPrefix) -> Outcome {
        // Before the listing, so that it shows every offloaded or uploaded one.
        let layers =
            Vec::from_iter(self.store.layers().iter().map(|layer| (layer.clone(), layer.awaits_upload())));
        let began = Instant::now();
        let catalog = self.client.list(began)?;
        self.listing_took = began.elapsed();
        let stubs = || layers.iter().map(|(layer, _)| layer).filter(|layer| layer.is_offloaded());
        let (listed, absent): (Vec<_>, Vec<_>) =
            stubs().partition(|layer| catalog.find(&layer.name).is_some());
        // They were not corrupt, so a whole history that reappears need not be verified again.
        listed.iter().filter(|layer| self.missing.contains(&layer.name)).for_each(|layer| layer.set_valid());
        let probed = self.client.probe(&Vec::from_iter(listed.iter().map(|layer| layer.name)));
        // A2: an archive that has none of the offloaded layers, and shows no sign of having had them, is probably the
        // wrong one, and gets no later ones.
        let has_held = |stub: &Layer| self.client.has_held(stub, &log.lineage.history).unwrap_or(false);
        let doubted = absent.last().filter(|stub| listed.is_empty() && !has_held(stub));
        self.store.offloading.is_confirmed.store(doubted.is_none(), Relaxed);
        let end = doubted.map_or(Lsn::new(u64::MAX), |stub| stub.name.to);
        let work_began = Instant::now();
        self.failures.begin_pass(work_began, |name| catalog.find(name).is_some());
        let result = self.replace(&layers, &catalog, log, end).and_then(|()| self.recall(&catalog, log));
        if result.is_ok() && work_began.elapsed() < PASS_MAX {
            self.failures.end_pass();
        }
        self.missing.clear();
        for layer in absent.into_iter().filter(|layer| self.store.has(layer)) {
            self.missing.insert(layer.name);
            drop(self.store.failed(layer, not_found()));
        }
        self.store.offloading.bytes.store(self.offloaded_bytes(&catalog), Relaxed);
        result?;
        probed?;
        self.check(&catalog, log)
    }

    /// Offloads layers up to `end`, and moves stubs to the layers that a prune keeps.
    fn replace(
        &mut self,
        layers: &[(Arc<Layer>, bool)],
        catalog: &Catalog,
        log: &LogPrefix,
        end: Lsn,
    ) -> Outcome {
        let history = &log.lineage.history;
        let began = Instant::now();
        // A2: a prune of any other archive disregards this node. An earlier one of this cluster may be deleted.
        // Until this node has a record of the last epoch, its promotion would discard that epoch and its uploads.
        if !catalog.is_current(history) || history.current().is_none_or(|epoch| log.end <= epoch.start) {
            return Ok(());
        }
        // H3: a layer lacks what was removed before its horizon.
        let [current, superseded] =
            catalog.split(history, |name| name.horizon <= log.end && !self.failures.is_corrupt(name));
        let limit = self.store.offload_above();
        let states = Vec::from_iter(layers.iter().map(|(layer, awaits_upload)| {
            let is_stale = layer.is_corrupt()
                || !catalog.has_in(&layer.name, history)
                || superseded.binary_search(&layer.name).is_ok();
            let state = match layer.bytes {
                _ if layer.is_offloaded() && !is_stale => State::Offloaded,
                0 if layer.is_offloaded() || limit.is_some() => State::Stale,
                bytes if *awaits_upload || layer.name.to > end => State::Pinned(bytes),
                bytes => State::Local(bytes),
            };
            (layer.name, state)
        }));
        for (index, names) in
            plan::replacements(&states, &current, limit).take_while(|_| began.elapsed() < PASS_MAX)
        {
            self.offload(&layers[index].0, &names)?;
        }
        Ok(())
    }

    fn offload(&mut self, layer: &Arc<Layer>, names: &[LayerName]) -> Outcome {
        if self.failures.skips(names) {
            return Ok(());
        }
        let mut verified = Vec::new();
        for name in names {
            if !self.store.can_offload(layer, names) {
                return Ok(());
            }
            self.client.check_stall()?;
            match self.store.verify_archived(*name) {
                Ok(copy) => verified.push(copy),
                Err(error) => {
                    self.set_failed(*name, &error);
                    return Ok(());
                }
            }
            self.failures.succeeded(name);
        }
        self.store.offload(layer, &verified)?;
        debug!(file = %layer.name, "history file offloaded");
        Ok(())
    }

    /// A9: passes skip the work that needs this layer of the archive, until they retry it.
    fn set_failed(&mut self, name: LayerName, error: &io::Error) {
        let cause = match error.kind() {
            // If a prune has deleted it, the next listing ends the failure.
            UNAVAILABLE | ErrorKind::NotFound => Cause::Unreadable(error.to_string()),
            _ => Cause::Corrupt,
        };
        self.failures.add(name, cause, Instant::now());
        self.client.forget_failure(&name);
    }

    /// Once offloading is off, brings the offloaded layers back, provided that all of them fit (A5). While it is on, the
    /// RW brings back those of a discarded epoch, to upload them again (A2).
    fn recall(&mut self, catalog: &Catalog, log: &LogPrefix) -> Outcome {
        let staging = Staging::at(self.store.dir().with_extension("recall"));
        let began = Instant::now();
        staging.discard()?;
        let is_off = self.store.offload_above().is_none();
        let store = self.store.clone();
        let is_orphan = |layer: &Layer| {
            store.rewrites_archive() && !catalog.has_in(&layer.name, &log.lineage.history) && store.has_room()
        };
        for layer in self.store.layers().iter().rev().take_while(|_| began.elapsed() < PASS_MAX) {
            let Some(copy) = catalog
                .find(&layer.name)
                .filter(|_| layer.is_offloaded() && !layer.is_corrupt() && (is_off || is_orphan(layer)))
            else {
                continue;
            };
            if self.failures.skips(&[layer.name]) {
                continue;
            }
            self.client.check_stall()?;
            staging.prepare(&log.lineage)?;
            let left = if is_off { self.offloaded_bytes(catalog) } else { 0 };
            staging.check_room(left).map_err(|error| {
                format!("offload_above is off, but the {left} bytes of offloaded history files do not fit: {error}")
            })?;
            let contents = self.store.contents(layer)?;
            let parts = (0..copy.bytes).step_by(PART_BYTES as usize).map(|at| {
                let part = contents.read_range(at..copy.bytes.min(at + PART_BYTES));
                part.map(Vec::from).map_err(|error| self.store.failed(layer, error))
            });
            match staging.add::<FileError>(layer.name, parts) {
                Ok(true) => self.failures.succeeded(&layer.name),
                Ok(false) => return Err(self.store.failed(layer, ErrorKind::InvalidData.into()).into()),
                Err(error) if error.source.kind() == UNAVAILABLE => {
                    self.set_failed(layer.name, &error.source);
                    continue;
                }
                Err(error) => return Err(error.into()),
            }
            self.store.repair(layer, &[Layer::at(staging.dir(), layer.name)?], &|| false)?;
            if left == copy.bytes {
                info!("the offloaded history files are back on the disk");
            }
        }
        Ok(staging.discard()?)
    }

    fn offloaded_bytes(&self, catalog: &Catalog) -> u64 {
        let layers = self.store.layers();
        let stubs = layers.iter().filter(|layer| layer.is_offloaded());
        stubs.filter_map(|layer| catalog.find(&layer.name)).map(|copy| copy.bytes).sum()
    }

    /// What an operator has to correct.
    fn check(&self, catalog: &Catalog, log: &LogPrefix) -> Outcome {
        let why = if !self.missing.is_empty() {
            format!(
                "the archive lacks {} of this node's offloaded history files; if `archive` has changed, change it back, \
                 or copy the previous archive into it",
                self.missing.len()
            )
        } else if let Some((name, cause)) = self.failures.first()
            && let Some(copy) = catalog.find(name)
        {
            match cause {
                Cause::Corrupt => {
                    format!("{} is corrupt in the archive", self.client.archive.layer_name(copy))
                }
                Cause::Unreadable(why) => why.clone(),
            }
        } else if self.store.offload_above().is_some() && catalog.has_diverged(&log.lineage.history) {
            "the archive has diverged, or its latest epoch is another cluster's; the RW's status has the details"
                .into()
        } else if self.store.offload_above().is_some() && !catalog.is_current(&log.lineage.history) {
            format!(
                "the archive's latest epoch is not this node's epoch {}; all nodes need the archive to which the RW writes",
                log.lineage.history.epoch()
            )
        } else {
            return Ok(());
        };
        Err(why.into())
    }
}
