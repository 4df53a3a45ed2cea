//! Conclusions that take more than one of the RW's control words. They hold in any placement order (S1).
//!
//! `word` loads a word of the log region.

use headwater_protocol::Lsn;
use headwater_protocol::regions::log;

/// The LSN that must be applied for the state to be current as of `echo_us`. Load that clock echo before this call.
/// `None` while the heartbeat that carries it has arrived only in part.
pub(crate) fn fresh_lsn(word: impl Fn(usize) -> u64, echo_us: u64) -> Option<Lsn> {
    let lsn = word(log::FRESH_LSN);
    (word(log::FRESH_CHECKSUM) == log::fresh_checksum(echo_us, lsn)).then_some(Lsn::new(lsn))
}

/// The end of the log, if the RW has announced its shutdown.
pub(crate) fn final_tail(word: impl Fn(usize) -> u64) -> Option<Lsn> {
    Some(Lsn::new(word(log::FINAL_TAIL))).filter(|tail| *tail > Lsn::ZERO)
}

/// Whether the RW is known to grant no read leases on this link.
pub(crate) fn lacks_read_leases(word: impl Fn(usize) -> u64) -> bool {
    word(log::EPOCH) != 0 && word(log::AWAITED) & log::READ_LEASES == 0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_mixture_of_heartbeats_gives_a_false_conclusion() {
        let checksum = log::fresh_checksum;
        // Each word's initial value, and its values in two heartbeats.
        let values = [
            (log::EPOCH, [0, 1, 1]),
            (log::TAIL, [0, 80, 160]),
            (log::FLUSHED, [0, 80, 160]),
            (log::AWAITED, [log::UNORDERED | log::READ_LEASES; 3]),
            (log::READ_LEASE_US, [0, 9, 9]),
            (log::FRESH_LSN, [0, 80, 160]),
            (log::FRESH_CHECKSUM, [0, checksum(1, 80), checksum(2, 160)]),
            (log::FINAL_TAIL, [0, 0, 160]),
        ];
        let mut conclusions = std::collections::BTreeSet::new();
        for mixture in 0..3_usize.pow(values.len() as u32) {
            let word = |at| {
                let index = values.iter().position(|(word, _)| *word == at).unwrap();
                values[index].1[mixture / 3_usize.pow(index as u32) % 3]
            };
            conclusions.extend(fresh_lsn(word, 1).map(|lsn| ("as of 1", lsn.get())));
            conclusions.extend(fresh_lsn(word, 2).map(|lsn| ("as of 2", lsn.get())));
            conclusions.extend(final_tail(word).map(|lsn| ("end", lsn.get())));
            assert!(!lacks_read_leases(word));
        }
        assert_eq!(conclusions, [("as of 1", 80), ("as of 2", 160), ("end", 160)].into());
    }
}
