//! Seeds that damage files of up to *k* nodes, and objects of the archive, between turns (F17, F18, H7).

use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fs, io};

use fastrand::Rng;
use headwater_client::Connection;
use headwater_harness::accidents::Testbed;
use headwater_harness::cluster::eventually;
use headwater_harness::files::copy_all;
use headwater_harness::load::Load;
use headwater_harness::snapshot::snapshot;
use headwater_harness::{BLOCK_BYTES, FaultTestbed, FileDamage};
use headwater_protocol::{CommitMode, Consistency};
use tracing::info;

use super::shared_storage::ARCHIVE;
use super::site::Site;
use super::{Cluster, NODES, NODES_MAX, PATIENCE};
use crate::kernel;
use crate::simulate::features::Feature;

const COPY: &str = "damaged-copy";
/// Long enough for a scrub to read every history file.
const SCRUB: Duration = Duration::from_secs(4);

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Damage {
    Flip,
    Zero,
    Truncate,
    Remove,
    /// An older version of one file is put back, perhaps of a deleted one.
    RollBackFile,
    /// An older copy of the data directory is put back.
    RestoreDirectory,
    /// The files of an older copy overwrite those of the data directory.
    OverwriteDirectory,
}

impl Damage {
    /// Every kind, with its name in reports. The first four need no older copy.
    const ALL: [(Damage, &str); 7] = [
        (Damage::Flip, "flipped-bit"),
        (Damage::Zero, "zeroed-block"),
        (Damage::Truncate, "truncated-file"),
        (Damage::Remove, "removed-file"),
        (Damage::RollBackFile, "rolled-back-file"),
        (Damage::RestoreDirectory, "restored-directory"),
        (Damage::OverwriteDirectory, "overwritten-directory"),
    ];
}

impl Cluster {
    pub(super) fn check_quarantines(&mut self) {
        for node in 0..NODES_MAX {
            self.outcome.wrong.extend(self.wrongly_quarantined(node));
        }
    }

    /// The files that a node has quarantined although none was damaged. A power loss must not look like corruption.
    pub(super) fn wrongly_quarantined(&self, node: usize) -> Vec<String> {
        let entries = fs::read_dir(self.site.data_dir(node));
        let names = entries.into_iter().flatten().flatten().map(|entry| entry.file_name());
        let damaged =
            names.filter(|name| !self.has(Feature::Damage) && name.to_string_lossy().contains("damaged"));
        damaged
            .map(|name| format!("node {node} quarantined its files as corrupt: {}", name.display()))
            .collect()
    }

    /// Stops as many nodes as there are other disks with each write, at least one, and damages them. With `flushed`, the
    /// others can stop too, one of them early. They all start in any order.
    pub(super) async fn damage_nodes(&mut self, load: &Load) -> Result<(), String> {
        self.end_promotions().await;
        let rw = self.heal().await?;
        let mut victims = Vec::from_iter(0..NODES);
        self.chance.shuffle(&mut victims);
        victims.truncate(if self.features.commit == CommitMode::Flushed(2) {
            self.chance.usize(1..=2)
        } else {
            1
        });
        for victim in &victims {
            let copied = kernel::outside(|| copy_all(&self.site.disk(*victim), &older(*victim)));
            copied.map_err(|error| format!("cannot copy a disk: {error}"))?;
        }
        let lacks_epoch = self.chance.u32(..3) == 0;
        if lacks_epoch {
            self.kill(rw);
            self.heal().await?;
        }
        self.rest(20..200).await;
        load.writes(10).await;
        // A node that was in doubt may have taken its role back meanwhile (F17).
        let rw = self.heal().await?;

        let stops_all = matches!(self.features.commit, CommitMode::Flushed(_)) && self.chance.u32(..4) > 0;
        let lagging = (0..NODES).find(|node| ![rw, victims[0]].contains(node));
        let lagging = lagging.filter(|_| stops_all && self.features.commit == CommitMode::Flushed(1));
        if let Some(lagging) = lagging {
            self.kill(lagging);
            load.writes(10).await;
        }
        let mut stopped = if stops_all { Vec::from_iter(0..NODES) } else { victims.clone() };
        stopped.iter().for_each(|node| self.kill(*node));
        let mut damaged = Vec::new();
        let mut files = Vec::new();
        for victim in victims.iter().copied() {
            let done = kernel::outside(|| damage_copy_of(&self.site, victim, lacks_epoch, &mut self.chance));
            let (name, file) = done.map_err(|error| format!("cannot damage a file: {error}"))?;
            kernel::replace_disk(self.site.host(victim), Some(Path::new(COPY)))
                .map_err(|error| error.to_string())?;
            info!(victim, rw, name, file = %file.display(), stops_all, "damaged a node");
            self.count(name);
            damaged.push(format!("{name} {} on node {victim}", file.display()));
            files.push(file);
        }
        *self.outcome.faults.entry(format!("damaged-nodes-{}", victims.len())).or_default() += 1;

        self.chance.shuffle(&mut stopped);
        if self.chance.bool() {
            // The worst order: the nodes that can lack writes come first.
            stopped.sort_by_key(|node| !victims.contains(node) && Some(*node) != lagging);
        }
        for (index, node) in stopped.into_iter().enumerate() {
            self.rest(0..if index > 0 { 3000 } else { 1 }).await;
            if index == NODES - 1 && !self.has_elections() && self.chance.bool() {
                // An operator promotes a node without waiting for the recovery.
                self.promote_as_operator().await;
            }
            self.spawn(node);
        }
        self.heal().await.map_err(|why| format!("{}: {why}", damaged.join(", ")))?;
        if !self.has(Feature::Eviction) {
            return Ok(());
        }
        for file in &files {
            self.until_all_have_evicted(file).await;
        }
        // The next damage must not hit the only valid copy.
        let _suspended = load.suspend_writes().await;
        tokio::time::sleep(SCRUB).await;
        for victim in victims {
            let is_repaired =
                async || (self.nodes[victim].status().await.history?.corrupt_files == 0).then_some(());
            eventually("the history files are repaired", is_repaired).await;
        }
        Ok(())
    }

    /// Damages one object. It can be a history file if a node keeps a full copy, from which all must read again.
    pub(super) async fn damage_archive(&mut self) -> Result<(), String> {
        let has_copy = !self.site.offloads || (0..NODES).any(|node| self.offload_above(node) == "off");
        let (damage, _) = Damage::ALL[self.chance.usize(..4)];
        let damaged = kernel::outside(|| {
            let mut files = files_in(Path::new(ARCHIVE));
            files.retain(|file| has_copy || file.extension().is_none_or(|extension| extension != "parquet"));
            files.retain(|file| !self.abandoned.iter().any(|dir| file.starts_with(dir)));
            let file = choose(files, &["log", "checkpoint", "json", "parquet", "parquet"], &mut self.chance);
            file.map(|file| damage_bytes(&file, damage, &mut self.chance).map(|()| file)).transpose()
        });
        let Some(file) = damaged.map_err(|error| format!("cannot damage the archive: {error}"))? else {
            return Ok(());
        };
        info!(?damage, file = %file.display(), "damaged the archive");
        *self.outcome.faults.entry("damaged-archive".into()).or_default() += 1;
        self.until_all_have_evicted(&file).await;
        for node in &self.nodes {
            let reads_all = async || {
                let connection = Connection::open(node.address(), PATIENCE).await.ok()?;
                let connection = node.history().connection(connection, node.address());
                snapshot(&connection, Consistency::Strong, PATIENCE).await.ok()
            };
            eventually("every entry can be read", reads_all).await;
        }
        Ok(())
    }
}

fn older(node: usize) -> PathBuf {
    PathBuf::from(format!("older-{node}"))
}

/// Writes a damaged version of the node's disk to [`COPY`], and uses its older copy up. Returns the damage and its file.
fn damage_copy_of(
    site: &Site,
    node: usize,
    lacks_epoch: bool,
    chance: &mut Rng,
) -> io::Result<(&'static str, PathBuf)> {
    let (dir, older_dir) = (Path::new(COPY).join("data"), older(node).join("data"));
    // Before log format 4, a node notices an older version only of its log.
    let has_state = older_dir.join("state-a").exists();
    // It notices an overwrite once it has replaced `log.flushed`, as it does for each epoch.
    let kinds = if has_state { 6 + usize::from(lacks_epoch) } else { 5 };
    let (damage, name) = Damage::ALL[chance.usize(..kinds)];
    if damage == Damage::RestoreDirectory {
        return fs::rename(older(node), COPY).map(|()| (name, dir));
    }
    copy_all(&site.disk(node), Path::new(COPY))?;
    // With the same file, the node does not take the directory for a copy.
    if fs::remove_file(dir.join("log.flushed")).is_ok() {
        fs::hard_link(site.disk(node).join("data/log.flushed"), dir.join("log.flushed"))?;
    }
    if damage == Damage::OverwriteDirectory {
        copy_all(&older_dir, &dir)?;
        return fs::remove_dir_all(older(node)).map(|()| (name, dir));
    }
    let source = if damage == Damage::RollBackFile { &older_dir } else { &dir };
    let target = |file: &Path| dir.join(file.strip_prefix(source).expect("it was listed there"));
    let mut files = files_in(source);
    files
        .retain(|file| [source.clone(), source.join("history")].iter().any(|dir| file.parent() == Some(dir)));
    if damage == Damage::RollBackFile {
        files.retain(|file| fs::read(file).ok() != fs::read(target(file)).ok());
        files.retain(|file| has_state || !file.ends_with("state.creating"));
    }
    // Before that format, the small files have no copy while one of them changes.
    if !["state-a", "state.creating"].iter().any(|name| dir.join(name).exists()) {
        files.retain(|file| file.extension().is_some());
    }
    // A flush that began during a disk fault can keep an RO from writing anything after the older copy was taken.
    if damage == Damage::RollBackFile && files.is_empty() {
        return fs::remove_dir_all(older(node)).map(|()| ("no-file-to-roll-back", dir));
    }
    let kinds = ["wal", "wal", "checkpoint", "parquet", "offloaded", "", "any"];
    let file = choose(files, &kinds, chance).ok_or_else(|| io::Error::other("the directory has no file"))?;
    match damage {
        Damage::RollBackFile => {
            fs::create_dir_all(target(&file).parent().unwrap_or(&dir))?;
            fs::copy(&file, target(&file))?;
        }
        _ => damage_bytes(&file, damage, chance)?,
    }
    fs::remove_dir_all(older(node))?;
    Ok((name, target(&file)))
}

/// The files below `dir` that are not empty, sorted.
fn files_in(dir: &Path) -> Vec<PathBuf> {
    let mut files = Vec::new();
    for path in fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path()) {
        match path.metadata() {
            Ok(about) if about.is_dir() => files.extend(files_in(&path)),
            Ok(about) if about.is_file() && about.len() > 0 => files.push(path),
            _ => {}
        }
    }
    files.sort();
    files
}

/// Chooses an extension first, so that numerous segments do not crowd out the other files.
fn choose(mut files: Vec<PathBuf>, extensions: &[&str], chance: &mut Rng) -> Option<PathBuf> {
    let extension = extensions[chance.usize(..extensions.len())];
    let is_of_kind = |file: &PathBuf| file.extension().unwrap_or_default() == extension;
    if files.iter().any(is_of_kind) {
        files.retain(is_of_kind);
    }
    let last = files.len().checked_sub(1)?;
    // Mostly the newest, whose damage a crash can also explain.
    Some(files.swap_remove(last - chance.usize(..=last).min(chance.usize(..=last))))
}

/// Damages the part of the file that is in use, and half of the time the end of that part.
fn damage_bytes(file: &Path, damage: Damage, chance: &mut Rng) -> io::Result<()> {
    let bytes = fs::read(file)?;
    let used = bytes.iter().rposition(|byte| *byte != 0).map_or(1, |last| last + 1);
    // Its checksum differs between runs, so it must not decide how much of this file is used.
    let used = if file.ends_with("log.flushed") { bytes.len() } else { used };
    let last_block = used.min(BLOCK_BYTES as usize);
    let offset = if chance.bool() { chance.usize(..used) } else { used - 1 - chance.usize(..last_block) };
    let offset = offset as u64;
    let damage = match damage {
        Damage::Flip => FileDamage::FlipBit { offset, bit: chance.u8(..8) },
        Damage::Zero => FileDamage::ZeroBlock(offset),
        Damage::Truncate => FileDamage::Truncate(offset),
        _ => FileDamage::Remove,
    };
    damage.apply(file)
}
