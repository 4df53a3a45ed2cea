//! The receipts in a checkpoint: pages that precede the shards.

use bytes::BufMut;
use headwater_protocol::Lsn;
use headwater_protocol::receipt::{IdKind, Receipt};
use headwater_shard_log::ShardLog;

use super::blocks::Blocks;
use super::layout::{RunHeader, word};
use crate::error::OpenError;

/// About the most that is copied under the lock of the receipts.
const PAGE_BYTES: usize = 16 << 10;

/// In place of a run's head, it marks a page. No seqno has this value.
pub(super) const MARK: u64 = u64::MAX;

/// Passes the pages with the receipts up to `from` to `put`. Replay adds the later ones.
///
/// I3: each page has the horizon at the time of its copy, which covers any receipts that were dropped since the last page.
pub(super) fn write<E>(
    log: &ShardLog,
    from: Lsn,
    mut put: impl FnMut(&[u8]) -> Result<(), E>,
) -> Result<(), E> {
    for kind in IdKind::ALL {
        let (mut copied, mut has_more) = (Lsn::ZERO, true);
        while has_more {
            let (mut page, mut entries) = (Vec::new(), 0);
            let receipts = log.receipts();
            for (receipt, lsn) in receipts.after(kind, copied).take_while(|(_, lsn)| *lsn <= from) {
                page.put_u64_le(lsn.get());
                page.put_u32_le(receipt.bytes() as u32);
                receipt.encode(&mut page);
                (copied, entries) = (lsn, entries + 1);
                if page.len() >= PAGE_BYTES {
                    break;
                }
            }
            let lsn = receipts.horizon(kind).min(from);
            drop(receipts);
            if entries > 0 || lsn > copied {
                put(&RunHeader {
                    lsn,
                    head: MARK,
                    first: kind as u64,
                    entries,
                    name_bytes: 0,
                    cold_words: 0,
                }
                .encode())?;
                put(&page)?;
            }
            has_more = page.len() >= PAGE_BYTES;
        }
    }
    Ok(())
}

/// Some receipts of one kind.
pub(super) struct Page {
    kind: IdKind,
    horizon: Lsn,
    receipts: Vec<(Receipt, Lsn)>,
}

impl Page {
    /// Reads the page that `header` starts, in a checkpoint that began at `from`.
    pub(super) fn read(header: RunHeader, blocks: &mut Blocks<'_>, from: Lsn) -> Result<Page, OpenError> {
        let is_valid = header.lsn <= from && (header.name_bytes, header.cold_words) == (0, 0);
        let kind = IdKind::ALL.into_iter().find(|kind| is_valid && *kind as u64 == header.first);
        let kind = kind.ok_or_else(|| blocks.malformed("invalid page of receipts"))?;
        let read = |_| {
            let lsn = Lsn::new(word(blocks.take(8)?, 0));
            let receipt =
                Receipt::decode(&blocks.entry()?).filter(|receipt| receipt.kind == kind && lsn <= from);
            Ok((receipt.ok_or_else(|| blocks.malformed("invalid receipt"))?, lsn))
        };
        Ok(Page {
            kind,
            horizon: header.lsn,
            receipts: (0..header.entries).map(read).collect::<Result<_, OpenError>>()?,
        })
    }

    pub(super) fn install(self, log: &ShardLog) {
        let mut receipts = log.receipts();
        receipts.raise_horizon(self.kind, self.horizon);
        self.receipts.into_iter().for_each(|(receipt, lsn)| receipts.insert(receipt, lsn));
    }
}

#[cfg(test)]
mod tests {
    use headwater_protocol::receipt::{Fingerprint, WriteResult};
    use headwater_protocol::{History, LastRecord, formats};

    use super::*;
    use crate::checkpoint::{Metadata, load, write_quiescent};

    #[test]
    fn i3_a_checkpoint_has_the_horizon_and_the_receipts_up_to_its_start() {
        let (log, lsn) = (ShardLog::new(), |n: u64| Lsn::new(8 * n));
        log.record(lsn(1), None).start_format(formats::EPOCH_IDS);
        log.receipts().fit(0);
        for n in 2..10_000 {
            let (kind, key) = (IdKind::ALL[n as usize % 2], u128::from(n).to_le_bytes());
            log.receipts()
                .insert(Receipt::new(kind, key, Fingerprint::default(), WriteResult::Mismatch(None)), lsn(n));
        }
        // All receipts up to the second LSN have been dropped.
        for from in [lsn(9000), lsn(100)] {
            let metadata = Metadata {
                cluster: "test".into(),
                cluster_id: Default::default(),
                segment_bytes: 1 << 20,
                history: History::default(),
                from: LastRecord { lsn: from, ..LastRecord::default() },
            };
            let (dir, loaded) = (tempfile::tempdir().unwrap(), ShardLog::new());
            load(&write_quiescent(dir.path(), &metadata, &log).unwrap().path, &loaded).unwrap();
            for kind in IdKind::ALL {
                let (source, loaded) = (log.receipts(), loaded.receipts());
                let expected = source.after(kind, Lsn::ZERO).filter(|(_, lsn)| *lsn <= from);
                assert!(loaded.after(kind, Lsn::ZERO).eq(expected));
                assert_eq!(loaded.horizon(kind), source.horizon(kind).min(from));
            }
        }
    }
}
