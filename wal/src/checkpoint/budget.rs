//! Bounds the memory that loading a checkpoint, and replaying the log after it, may take.

use std::collections::HashMap;
use std::io::{self, ErrorKind};
use std::path::Path;

use bytes::Bytes;
use headwater_protocol::{Lsn, Seqno, ShardName};
use headwater_shard_log::Change;

use crate::error::FileError;
use crate::record::Record;

/// Recovery's memory bound, and the entries whose data it need not load.
pub(crate) struct Budget<'a> {
    pub(crate) bytes_max: u64,
    pub(crate) observe: &'a dyn Fn(u64),
    /// Each shard's seqno below which committed records remove all entries, and the LSN of the last such record.
    ///
    /// Those entries are loaded with empty data. None survives recovery, because replay reaches the records that remove
    /// them. A later entry can have the same seqno (T6).
    pub(crate) cuts: HashMap<ShardName, (u64, Lsn)>,
    /// The shards are only measured, so each keeps just its last entry.
    pub(crate) only_counts: bool,
}

impl Budget<'_> {
    pub(crate) fn unlimited() -> Budget<'static> {
        Budget { bytes_max: u64::MAX, observe: &|_| {}, cuts: HashMap::new(), only_counts: false }
    }

    pub(crate) fn counting() -> Budget<'static> {
        Budget { only_counts: true, ..Budget::unlimited() }
    }

    /// Whether the entry outlives recovery.
    pub(crate) fn needs(&self, shard: &ShardName, seqno: u64, lsn: Lsn) -> bool {
        self.cuts.get(shard).is_none_or(|(cut, at)| seqno >= *cut || lsn > *at)
    }

    /// Fails if `used` exceeds the bound while `path` is loaded.
    pub(crate) fn check(&self, used: u64, path: &Path) -> Result<(), FileError> {
        (self.observe)(used);
        if used <= self.bytes_max {
            return Ok(());
        }
        let why = format!(
            "the data does not fit in memory: it needs more than the {} MiB that this process's limits leave for it. \
             Start the node with more memory; `--memory-quota off` skips this check",
            self.bytes_max >> 20
        );
        Err(FileError::of("load", path)(io::Error::new(ErrorKind::OutOfMemory, why)))
    }

    pub(crate) fn drop_needless_data(&self, record: &mut Record, lsn: Lsn) {
        let drop_data = |shard: &ShardName, seqno: Seqno, data: &mut Bytes| {
            if !self.needs(shard, seqno.get(), lsn) {
                *data = Bytes::new();
            }
        };
        match record {
            Record::Change(Change::Append { shard, seqno, data }) => drop_data(shard, *seqno, data),
            Record::Change(_)
            | Record::EpochStart(..)
            | Record::Close
            | Record::Format
            | Record::Format4
            | Record::Erasure => {}
            Record::WithReceipt(parts) => self.drop_needless_data(&mut parts.1, lsn),
            Record::Commit(steps) => {
                steps
                    .iter_mut()
                    .filter(|step| step.kind.adds())
                    .for_each(|step| drop_data(&step.shard, step.first, &mut step.data));
            }
        }
    }
}
