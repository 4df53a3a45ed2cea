//! Seeds that damage one file of one node between turns (F17, F18, H7).

use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fs, io};

use fastrand::Rng;
use headwater_harness::accidents::Testbed;
use headwater_harness::cluster::eventually;
use headwater_harness::files::copy_all;
use headwater_harness::load::Load;
use headwater_protocol::CommitMode;
use tracing::info;

use super::{Cluster, NODES, host};
use crate::kernel;

const FIRST_SEED: u64 = 5000;
const COPY: &str = "damaged-copy";
const BLOCK_BYTES: usize = 4096;
/// Long enough for a scrub to read every history file.
const SCRUB: Duration = Duration::from_secs(4);

#[derive(Clone, Copy, Debug)]
enum Damage {
    Flip,
    Zero,
    Truncate,
    Remove,
}

impl Cluster {
    /// With `local`, the damaged file can be the only copy of a write.
    pub(super) fn damages_files(&self) -> bool {
        self.outcome.seed >= FIRST_SEED && self.commit != CommitMode::Local
    }

    /// The files that a node has quarantined although none was damaged. A power loss must not look like corruption.
    pub(super) fn wrongly_quarantined(&self, node: usize) -> Vec<String> {
        let entries = fs::read_dir(kernel::disk(host(node)).join("data"));
        let names = entries.into_iter().flatten().flatten().map(|entry| entry.file_name());
        let damaged =
            names.filter(|name| !self.damages_files() && name.to_string_lossy().contains("damaged"));
        damaged
            .map(|name| format!("node {node} quarantined its files as corrupt: {}", name.display()))
            .collect()
    }

    /// Stops a node and damages one of its files. If writes are on two disks, the others can stop too, one of them
    /// early. They all start in any order.
    pub(super) async fn damage_file(&mut self, load: &Load) -> Result<(), String> {
        self.end_promotions().await;
        let rw = self.heal().await?;
        let victim = self.chance.usize(..NODES);
        let stops_all = matches!(self.commit, CommitMode::Flushed(_)) && self.chance.u32(..4) > 0;
        if stops_all && self.commit == CommitMode::Flushed(1) {
            let lagging =
                (0..NODES).find(|node| ![rw, victim].contains(node)).expect("there are three nodes");
            self.kill(lagging);
            load.writes(10).await;
        }
        let mut stopped = if stops_all { Vec::from_iter(0..NODES) } else { vec![victim] };
        stopped.iter().for_each(|node| self.kill(*node));
        let damaged = kernel::outside(|| {
            copy_all(&kernel::disk(host(victim)), Path::new(COPY))?;
            damage_any(&Path::new(COPY).join("data"), &mut self.chance)
        });
        let (damage, file) = damaged.map_err(|error| format!("cannot damage a file: {error}"))?;
        kernel::replace_disk(host(victim), Some(Path::new(COPY))).map_err(|error| error.to_string())?;
        info!(victim, rw, ?damage, file = %file.display(), stops_all, "damaged a file");
        *self.outcome.faults.entry("damaged-file".into()).or_default() += 1;

        self.chance.shuffle(&mut stopped);
        for node in stopped {
            self.spawn(node);
            self.rest(0..3000).await;
        }
        self.heal()
            .await
            .map_err(|why| format!("{damage:?} of {} on node {victim}: {why}", file.display()))?;
        // The next damage must not hit the only valid copy.
        tokio::time::sleep(SCRUB).await;
        let is_repaired =
            async || (self.nodes[victim].report().await.history?.corrupt_files == 0).then_some(());
        eventually("the history files are repaired", is_repaired).await;
        Ok(())
    }
}

/// Chooses a kind of file first, so that numerous segments do not crowd out the others.
fn damage_any(dir: &Path, chance: &mut Rng) -> io::Result<(Damage, PathBuf)> {
    let entries = [dir.to_owned(), dir.join("history")].into_iter().flat_map(fs::read_dir).flatten();
    let mut files = entries.map(|entry| Ok(entry?.path())).collect::<io::Result<Vec<_>>>()?;
    files.retain(|file| file.metadata().is_ok_and(|about| about.is_file() && about.len() > 0));
    files.sort();
    let extension = ["wal", "wal", "checkpoint", "parquet", "offloaded", ""][chance.usize(..6)];
    let is_of_kind = |file: &PathBuf| file.extension().unwrap_or_default() == extension;
    if files.iter().any(is_of_kind) {
        files.retain(is_of_kind);
    }
    // Mostly the newest, whose damage a crash can also explain.
    let from_end = chance.usize(..files.len()).min(chance.usize(..files.len()));
    let file = files.swap_remove(files.len() - 1 - from_end);
    let bytes = fs::read(&file)?;
    let used = bytes.iter().rposition(|byte| *byte != 0).map_or(1, |last| last + 1);
    let at =
        if chance.bool() { chance.usize(..used) } else { used - 1 - chance.usize(..used.min(BLOCK_BYTES)) };
    let damage = [Damage::Flip, Damage::Zero, Damage::Truncate, Damage::Remove][chance.usize(..4)];
    let opened = fs::File::options().write(true).open(&file)?;
    match damage {
        Damage::Flip => opened.write_all_at(&[bytes[at] ^ 1 << chance.u8(..8)], at as u64)?,
        Damage::Zero => {
            let start = at - at % BLOCK_BYTES;
            opened.write_all_at(&vec![0; BLOCK_BYTES.min(bytes.len() - start)], start as u64)?;
        }
        Damage::Truncate => opened.set_len(at as u64)?,
        Damage::Remove => fs::remove_file(&file)?,
    }
    Ok((damage, file))
}
