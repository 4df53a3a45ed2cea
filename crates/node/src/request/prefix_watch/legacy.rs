//! Ends the prefix watch of a client from before protocol 4 where it would skip entries (T6).
//!
//! Such a client assumes that a name's seqnos never restart. Once it has received a tombstone, it ignores all seqnos up to
//! that head, also those of a new shard that takes the name after the tombstone has expired.

use std::collections::HashMap;

use headwater_protocol::text::Name;
use headwater_protocol::{Error, Lsn, Seqno, ShardInfo};
use xxhash_rust::xxh3::xxh3_128;

use crate::memory::{Account, BufferCharge};

/// The tombstones that one watch remembers.
const TOMBSTONES_MAX: usize = 100_000;
/// The memory of one, in a hash table that has just grown.
const TOMBSTONE_BYTES: u64 = 80;

struct Sent {
    head: Seqno,
    lsn: Lsn,
}

pub(super) struct SentTombstones {
    /// The names whose last state sent is a tombstone, by their hashes. `None` once they have exceeded a limit.
    by_name: Option<HashMap<u128, Sent>>,
    /// The LSN of the first reply. A tombstone that had expired by then was never sent.
    first_lsn: Option<Lsn>,
    charge: BufferCharge,
}

impl SentTombstones {
    pub(super) fn new(account: &Account) -> SentTombstones {
        SentTombstones { by_name: Some(HashMap::new()), first_lsn: None, charge: account.charge() }
    }

    /// Records the states of a reply at `lsn`, and fails if the client could misread one. `last_expiry` returns an upper
    /// bound on the LSN at which a tombstone under the prefix last expired.
    pub(super) fn check(
        &mut self,
        states: &[ShardInfo],
        lsn: Lsn,
        last_expiry: impl FnOnce() -> Lsn,
    ) -> Result<(), Error> {
        let first_lsn = *self.first_lsn.get_or_insert(lsn);
        let Some(by_name) = &mut self.by_name else {
            if !states.is_empty() && last_expiry() > first_lsn {
                return Err(refusal("tombstones expire under this prefix, and it has too many to track"));
            }
            return Ok(());
        };
        for state in states {
            let key = xxh3_128(state.name.as_str().as_bytes());
            if by_name.remove(&key).is_some_and(|sent| state.lsn > sent.lsn && state.lo <= sent.head) {
                let name = Name(state.name.as_str());
                return Err(refusal(&format!("the name {name} was reused after its tombstone had expired")));
            }
            if state.deleted {
                by_name.insert(key, Sent { head: state.head, lsn: state.lsn });
            }
        }
        let count = by_name.len();
        if count > TOMBSTONES_MAX || self.charge.raise_to(count as u64 * TOMBSTONE_BYTES).is_err() {
            self.by_name = None;
            self.charge.release();
        }
        Ok(())
    }
}

/// These clients would resume the watch after a transient error, but report this one to the application.
fn refusal(cause: &str) -> Error {
    Error::InvalidArgument(format!(
        "the prefix watch could miss entries, because {cause}; upgrade the client to version 0.1.2 or later"
    ))
}

#[cfg(test)]
mod tests {
    use headwater_protocol::ShardName;

    use super::*;
    use crate::memory::{Memory, Plan};

    fn live(name: &str, seqno: u64, lsn: u64) -> ShardInfo {
        let seqno = Seqno::new(seqno).unwrap();
        ShardInfo::new(ShardName::new(name).unwrap(), seqno, seqno, Lsn::new(lsn), 0)
    }

    fn tombstone(name: &str, head: u64, lsn: u64) -> ShardInfo {
        let state = live(name, head, lsn);
        ShardInfo::tombstone(state.name, state.head, state.lsn)
    }

    #[test]
    fn t6_only_a_state_that_repeats_a_sent_tombstones_seqnos_ends_the_watch() {
        for (case, later, ends) in [
            ("listed again", tombstone("a", 3, 8), false),
            ("recreated above the tombstone", live("a", 4, 16), false),
            ("another name", live("b", 0, 16), false),
            ("reused", live("a", 0, 16), true),
            ("reused and deleted", tombstone("a", 3, 16), true),
        ] {
            let mut sent = SentTombstones::new(&Account::unbounded());
            sent.check(&[tombstone("a", 3, 8)], Lsn::new(8), || Lsn::ZERO).unwrap();
            assert_eq!(sent.check(&[later], Lsn::new(16), || Lsn::new(16)).is_err(), ends, "{case}");
        }
    }

    #[test]
    fn beyond_its_limits_a_watch_ends_only_if_a_tombstone_has_expired_since_it_began() {
        let memory = Memory::new(Plan { buffers: 256 << 10, ..Plan::default() });
        for (account, count) in
            [(memory.account().unwrap(), 5000), (Account::unbounded(), TOMBSTONES_MAX + 1)]
        {
            let mut sent = SentTombstones::new(&account);
            let tombstones = Vec::from_iter((0..count).map(|number| tombstone(&number.to_string(), 0, 8)));
            sent.check(&tombstones, Lsn::new(16), || Lsn::new(16)).unwrap();
            assert_eq!(sent.charge.bytes(), 0);
            sent.check(&[live("a", 0, 32)], Lsn::new(32), || Lsn::new(16)).unwrap();
            assert!(sent.check(&[live("a", 0, 32)], Lsn::new(32), || Lsn::new(24)).is_err());
        }
    }
}
