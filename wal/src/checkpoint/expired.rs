//! What a checkpoint has of expired tombstones: their scopes (T7), and the absence of their names.
//!
//! A scope is a run header with the head [`MARK`] and the LSN of its last expiry, the metadata of its last deletion, and
//! its text as the name.

use std::collections::VecDeque;

use headwater_protocol::{Lsn, PackedMeta, ShardName};
use headwater_shard_log::{Expired, ShardLog};

use super::blocks::Blocks;
use super::layout::{Opened, RunHeader};
use crate::error::OpenError;

/// No shard has this head.
pub(super) const MARK: u64 = super::receipts::MARK - 1;
const NAMES_PER_PAGE: u32 = 256;

pub(super) fn encode(scope: &[u8], Expired { deletion, lsn, .. }: Expired) -> Vec<u8> {
    let header =
        RunHeader { lsn, head: MARK, first: 0, entries: 0, name_bytes: scope.len() as u16, cold_words: 0 };
    [&header.encode()[..], &deletion.to_bytes(), scope].concat()
}

/// Reads the scope that `header` starts, in a checkpoint with the consistency point `whole`.
pub(super) fn read(
    header: RunHeader,
    blocks: &mut Blocks<'_>,
    whole: Lsn,
) -> Result<(Vec<u8>, Expired), OpenError> {
    let is_valid = header.lsn <= whole
        && header.lsn.is_possible()
        && (header.first, header.entries, header.cold_words) == (0, 0, 0);
    let bytes = blocks.take(PackedMeta::BYTES + usize::from(header.name_bytes))?;
    let scope = bytes.split_first_chunk().and_then(|(deletion, scope)| {
        let deletion =
            PackedMeta::from_bytes(*deletion).filter(|deletion| is_valid && deletion.lsn() < header.lsn)?;
        Some((scope.to_vec(), Expired::new(deletion, header.lsn)))
    });
    scope.ok_or_else(|| blocks.malformed("invalid scope of expired tombstones"))
}

/// Removes the names that a checkpoint lacks from the state into which it is loaded. Both have their names in order.
pub(super) struct Sweep<'a> {
    log: &'a ShardLog,
    opened: &'a Opened,
    /// The state's next names. It is empty only if there are no more.
    page: VecDeque<ShardName>,
}

impl<'a> Sweep<'a> {
    pub(super) fn new(log: &'a ShardLog, opened: &'a Opened) -> Sweep<'a> {
        let page = opened.format.format_4_since.map(|_| log.names("", None, NAMES_PER_PAGE).0);
        Sweep { log, opened, page: page.unwrap_or_default().into() }
    }

    /// Call it before the checkpoint's next name is installed, and with `None` after the last.
    pub(super) fn advance_to(&mut self, next: Option<&ShardName>) {
        while let Some(name) = self.page.pop_front_if(|name| next.is_none_or(|next| *name <= *next)) {
            if Some(&name) != next {
                self.log.install_absence(&name, self.opened.info.from.lsn, self.opened.info.whole);
            }
            if self.page.is_empty() {
                self.page = self.log.names("", Some(name.as_str()), NAMES_PER_PAGE).0.into();
            }
        }
    }
}
