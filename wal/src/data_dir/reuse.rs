//! Stages the layers of quarantined logs that are also valid for the log that replaces them (H3).
//!
//! They are hard links, so they take no space, and the quarantine stays complete. Nothing in it changes.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use headwater_protocol::replication::layers::Lineage;
use headwater_protocol::{EpochStart, Lsn};
use tracing::{info, warn};

use super::DataDir;
use crate::checkpoint;
use crate::error::FileError;
use crate::layers::{self, Layer, LayerName, Staging, cover};
use crate::record::{HEADER_WORDS, Header};
use crate::recover::LogFiles;
use crate::segment::Layout;

const END: Lsn = Lsn::new(u64::MAX);

impl DataDir {
    /// Adds to [`DataDir::staging`] the quarantined layers after `after` that are intact, and valid for `lineage`.
    /// Returns soon after `is_cancelled` returns true. It may be repeated, also after a crash.
    pub fn reuse_quarantined(
        &self,
        lineage: &Lineage,
        after: Lsn,
        is_cancelled: &dyn Fn() -> bool,
    ) -> Result<(), FileError> {
        for quarantine in quarantines(&self.path)? {
            let history = quarantine.join(layers::DIRECTORY);
            let mut names = layers::list(&history)?;
            names.retain(|name| name.to > after);
            if names.is_empty() {
                continue;
            }
            let Some(log) = QuarantinedLog::read(&quarantine) else { continue };
            let end = log.shared_end(lineage);
            names.retain(|name| name.horizon <= end && log.lineage.shares(lineage, name.horizon));
            if names.is_empty() {
                continue;
            }
            // The staging directory names its log durably before it has any layer.
            let staging = self.staging();
            staging.prepare(lineage)?;
            let (gaps, mut files) = (staging.gaps(after..END)?, 0);
            let is_needed =
                |name: &LayerName| gaps.iter().any(|gap| gap.start < name.to && name.from < gap.end);
            for name in cover(names, after..END).0.into_iter().filter(is_needed) {
                let layer = Layer::at(&history, name)?;
                match link(&layer, &staging, is_cancelled) {
                    Ok(()) => files += 1,
                    Err(_) if is_cancelled() => return Ok(()),
                    Err(error) => {
                        warn!(file = %layer.path.display(), %error, "cannot reuse a quarantined history file")
                    }
                }
            }
            if files > 0 {
                info!(files, dir = %quarantine.display(), "reusing quarantined history files");
            }
        }
        Ok(())
    }
}

/// The complete quarantine directories, `<why>-<n>`.
pub(super) fn quarantines(dir: &Path) -> Result<Vec<PathBuf>, FileError> {
    let mut found = Vec::new();
    for entry in fs::read_dir(dir).map_err(FileError::of("list", dir))? {
        let path = entry.map_err(FileError::of("list", dir))?.path();
        let number = path.file_name().and_then(|name| name.to_str()?.rsplit_once('-')?.1.parse::<u32>().ok());
        if number.is_some() && path.is_dir() {
            found.push(path);
        }
    }
    found.sort();
    Ok(found)
}

/// Verifies a file, and stages it. A stub's index is verified whenever it is read.
fn link(layer: &Layer, staging: &Staging, is_cancelled: &dyn Fn() -> bool) -> io::Result<()> {
    if !layer.is_offloaded() {
        let progress = |_: &[u8]| if is_cancelled() { Err(ErrorKind::Interrupted.into()) } else { Ok(()) };
        headwater_layer::verify(&File::open(&layer.path)?, &layer.name, progress)?;
    }
    fs::hard_link(&layer.path, staging.dir().join(layer.path.file_name().unwrap_or_default()))
}

/// What the readable files of a quarantine prove about its log.
struct QuarantinedLog {
    layout: Layout,
    lineage: Lineage,
    /// `lineage` has every epoch that starts before this LSN. The files of later ones may be lost.
    known_end: Lsn,
}

impl QuarantinedLog {
    fn read(dir: &Path) -> Option<QuarantinedLog> {
        let checkpoints = checkpoint::list(dir).ok()?;
        let origin = checkpoints.iter().find_map(|(_, path)| Some(checkpoint::inspect(path).ok()?.0));
        let (segment_bytes, lineage, known_end) = match LogFiles::read(dir, origin.as_ref()) {
            Ok(Some(log)) => {
                let end = log.files_end();
                (log.layout.segment_bytes, Lineage::new(log.cluster_id, log.history), end)
            }
            _ => origin.map(|origin| {
                (origin.segment_bytes, Lineage::new(origin.cluster_id, origin.history), origin.from.lsn)
            })?,
        };
        let layout = Layout { dir: dir.to_owned(), segment_bytes };
        Some(QuarantinedLog { layout, lineage, known_end })
    }

    /// The LSN up to which [`Lineage::shares`] may be trusted for this log and `other`.
    ///
    /// Without ids (E6), two copies of a data directory can start equal epochs, and fill them with different records. Only
    /// the last common epoch can be such a twin, because each epoch names the checksum of the log before it. The first
    /// cannot, because it generated the cluster id. So this log must prove that it contains the other's part of that epoch.
    fn shared_end(&self, other: &Lineage) -> Lsn {
        let (ours, theirs) = (&self.lineage.history.0, &other.history.0);
        let common = ours.iter().zip(theirs).take_while(|(ours, theirs)| ours == theirs).count();
        let Some(last) = ours[..common].last() else { return Lsn::ZERO };
        let is_proven = || theirs.get(common).is_some_and(|next| self.leads_to(last, ours.get(common), next));
        if last.id.is_some() || last.start == Lsn::ZERO || is_proven() {
            self.known_end
        } else {
            self.known_end.min(last.start)
        }
    }

    /// Whether `epoch` of this log, which `own_next` follows, has the record after which `next` starts in another log.
    fn leads_to(&self, epoch: &EpochStart, own_next: Option<&EpochStart>, next: &EpochStart) -> bool {
        let (end, chain) = (next.previous_end, next.previous_chain);
        let mut words = [0; HEADER_WORDS];
        own_next.is_some_and(|own| (own.previous_end, own.previous_chain) == (end, chain))
            || self.layout.read(end, &mut words).is_ok()
                && Header::decode(&words, end, epoch.epoch).is_ok_and(|header| header.continues(chain))
    }
}
