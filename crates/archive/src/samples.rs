//! Finds valid objects that contradict each other, because two branches of the log wrote into one directory.
//!
//! Each layer's first and last entry, and each checkpoint's last record, must match the log and the other layers.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::ops::Bound::{Excluded, Included};
use std::sync::Arc;

use headwater_layer::{Cursor, LayerName};
use headwater_protocol::{LastRecord, Lsn, Seqno};
use headwater_wal::RecordInfo;

/// What an object says about one record.
#[derive(Clone, Debug)]
struct Sample {
    object: String,
    claim: Claim,
}

#[derive(Clone, Debug)]
enum Claim {
    /// Up to `end`, no other entry of the name has had its seqno since (T6).
    Entry {
        shard: Vec<u8>,
        seqno: Seqno,
        time_ms: u64,
        end: Lsn,
    },
    Chain(u64),
}

/// The samples so far, by LSN, and the first contradiction of each sampled object.
#[derive(Default)]
pub(crate) struct Samples {
    samples: BTreeMap<Lsn, Vec<Sample>>,
    conflicts: BTreeMap<String, String>,
}

impl Samples {
    /// Compares a verified layer with the samples in its range, and adds its own. Pass layers in the order of their ends.
    pub(crate) fn add_layer(&mut self, file: Arc<File>, name: &LayerName, object: &str) -> io::Result<()> {
        let mut cursor = Cursor::open(file, &name.range())?;
        let expected = Vec::from_iter(within(&self.samples, name.from, name.to));
        let (mut first, mut last) = (None::<(Lsn, Claim)>, None::<(Lsn, Claim)>);
        while cursor.advance()? {
            for (entry, meta) in cursor.entries()? {
                let (Some(meta), own_shard) = (meta.get(), &cursor.run().shard) else { continue };
                for (lsn, sample) in &expected {
                    // W10: an entry never changes. And the entries of one record have its time.
                    if let Claim::Entry { shard, seqno, time_ms, end } = &sample.claim
                        && meta.lsn <= *end
                        && (*lsn == meta.lsn || (*seqno == entry.seqno && shard[..] == own_shard[..]))
                        && (*lsn, *time_ms) != (meta.lsn, meta.time_ms)
                    {
                        self.conflicts
                            .entry(sample.object.clone())
                            .or_insert_with(|| format!("{object} at LSN {lsn}"));
                    }
                }
                let claim = || Claim::Entry {
                    shard: own_shard.to_vec(),
                    seqno: entry.seqno,
                    time_ms: meta.time_ms,
                    end: name.to,
                };
                if first.as_ref().is_none_or(|(lsn, _)| meta.lsn < *lsn) {
                    first = Some((meta.lsn, claim()));
                }
                if last.as_ref().is_none_or(|(lsn, _)| meta.lsn > *lsn) {
                    last = Some((meta.lsn, claim()));
                }
            }
        }
        for (lsn, claim) in first.into_iter().chain(last) {
            self.samples.entry(lsn).or_default().push(Sample { object: object.into(), claim });
        }
        Ok(())
    }

    /// Adds the record after which a checkpoint's replay starts.
    pub(crate) fn add_checkpoint(&mut self, from: &LastRecord, object: String) {
        self.samples.entry(from.lsn).or_default().push(Sample { object, claim: Claim::Chain(from.chain) });
    }

    /// Compares a verified record with the samples that end in it.
    pub(crate) fn check_record(&mut self, record: &RecordInfo) {
        for (lsn, sample) in within(&self.samples, record.start, record.end) {
            let is_same = match sample.claim {
                Claim::Entry { time_ms, .. } => time_ms == record.time_ms,
                Claim::Chain(chain) => chain == record.chain,
            };
            if !is_same || lsn != record.end {
                self.conflicts
                    .entry(sample.object.clone())
                    .or_insert_with(|| format!("the log at LSN {lsn}"));
            }
        }
    }

    /// Describes the contradictions.
    pub(crate) fn problems(&self) -> impl Iterator<Item = String> {
        self.conflicts.iter().map(|(object, other)| {
            format!("{object} contradicts {other}: the archive mixes two branches of the log")
        })
    }
}

/// The samples in `(from, to]`.
fn within(samples: &BTreeMap<Lsn, Vec<Sample>>, from: Lsn, to: Lsn) -> impl Iterator<Item = (Lsn, &Sample)> {
    let range = samples.range((Excluded(from), Included(to)));
    range.flat_map(|(lsn, samples)| samples.iter().map(move |sample| (*lsn, sample)))
}
