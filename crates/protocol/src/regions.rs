//! The layout of the memory regions that the RW and its ROs share (S1, S4).
//!
//! A region is an array of little-endian 64-bit words, and the numbers here are word indexes. Each word is
//! written by at most one side. The first [`BELL_WORDS`] words are the transport's doorbell, which wakes the
//! region's owner. Clock values are µs of the node's own `CLOCK_BOOTTIME`.
//!
//! Words may be placed in any order, even an older value over a newer one (S1). Each value is therefore true by
//! itself, or belongs to a checksummed group. Heartbeats repeat the positions, and each renewal the read lease words.
//! `headwater_rdma` specifies the links, and `headwater_timestamp::Layout` the timestamp table.

/// The number of words reserved for the transport at the start of every region.
pub const BELL_WORDS: usize = 8;

/// The ids of the regions on a link.
pub mod region {
    /// On the RO: control words and the ring buffer. The RW writes.
    pub const LOG: u32 = 1;
    /// On the RW: the timestamp table. ROs read.
    pub const TIMESTAMPS: u32 = 2;
    /// On the RW: one RO's progress. That RO writes.
    pub const PROGRESS: u32 = 3;
    /// On a voter: whether it follows the RW of this link. That RW reads.
    pub const FOLLOWING: u32 = 6;
}

/// The region by which a voter confirms its RW (E7). A voter of release db3af3b2 has none.
pub mod following {
    use super::BELL_WORDS;

    /// 1 while the voter streams this link's log, and otherwise 0. It reports a promise only after it has cleared the word.
    pub const IS_FOLLOWING: usize = BELL_WORDS;
    /// The size of the region, in words.
    pub const WORDS: usize = 512;
}

/// The log region: control words in the first page, then the ring buffer.
///
/// The RW posts each shipment in this order. No replica depends on the order in which the writes are placed (S1).
///
/// 1. The log bytes.
/// 2. The words from `FRESH_LSN` to `FINAL_TAIL`, if a heartbeat is due or an echo has allowed a renewal.
/// 3. The words from `EPOCH` to `AWAITED`, in one write.
/// 4. `CLOCK_ECHO` and `CLOCK`, likewise. Only a heartbeat changes `CLOCK`.
/// 5. The doorbell.
///
/// Over shm and verbs, the RW also writes `FLUSHED` alone as soon as it advances, if that cannot block. Two
/// threads then write the word, so it can briefly decrease. `GRANT` and `SUSPENDED_UNTIL` have their own
/// write and doorbell.
pub mod log {
    use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

    use super::BELL_WORDS;

    /// The writer's epoch. The RO checks that it is the epoch of the handshake (S3).
    pub const EPOCH: usize = BELL_WORDS;
    /// The end of the bytes written into the ring buffer.
    pub const TAIL: usize = EPOCH + 1;
    /// The commit LSN. The log before it is flushed, stamped and visible on the RW, and has the RO
    /// acknowledgements that its commit modes require (W3).
    pub const FLUSHED: usize = EPOCH + 2;
    /// One of the values of [`state`](super::state).
    pub const STATE: usize = EPOCH + 3;
    /// The RO positions that the RW is waiting for: bit 0 received, bit 1 applied, bit 2 persisted. The RW
    /// sets a bit no later than the awaited record's tail, and clears it with a later tail.
    ///
    /// The highest bits are [`UNORDERED`] and [`READ_LEASES`]. The RO sets both before it opens the link, so a clear
    /// [`READ_LEASES`] is always the RW's statement, and never a write that is still under way.
    pub const AWAITED: usize = EPOCH + 4;
    /// The number of control words in one write, starting at [`EPOCH`].
    pub const CONTROL_WORDS: usize = 5;
    /// The RO's last reported clock reading, echoed: the epoch lease runs from it (E3, R6). It is reduced by
    /// the time since a quorum last confirmed the RW, and is 0 until one has.
    pub const CLOCK_ECHO: usize = EPOCH + CONTROL_WORDS;
    /// The RW's clock in µs when it wrote the clocks, which it does at least every quarter of a lease. The RO
    /// echoes it at once, uninterpreted, to confirm that it follows this RW (E3).
    pub const CLOCK: usize = CLOCK_ECHO + 1;
    /// The duration of read leases, µs. Written once. An RW without read leases leaves it 0 (L13).
    pub const READ_LEASE_US: usize = CLOCK + 1;
    /// The last [`REQUEST`](super::progress::REQUEST) that the RW granted (L4); 0 while the RO holds no lease.
    pub const GRANT: usize = READ_LEASE_US + 1;
    /// When this changes, the RO releases its read lease. It requests none until its clock reaches this value, µs (L5).
    pub const SUSPENDED_UNTIL: usize = GRANT + 1;
    /// A commit LSN that was published after the RO reported [`CLOCK_ECHO`]. A state that has reached it is fresh as
    /// of that clock reading.
    pub const FRESH_LSN: usize = SUSPENDED_UNTIL + 1;
    /// The [`fresh_checksum`]. It shows whether [`CLOCK_ECHO`] and [`FRESH_LSN`] are from the same heartbeat.
    pub const FRESH_CHECKSUM: usize = FRESH_LSN + 1;
    /// The end of the log once the RW is shutting down gracefully; 0 until then.
    pub const FINAL_TAIL: usize = FRESH_LSN + 2;
    /// The first word of the ring buffer. LSN *x* is at word `RING + (x mod ring_bytes) / 8`.
    pub const RING: usize = 512;

    const _: () = assert!(FINAL_TAIL < RING);

    /// A bit of [`AWAITED`]: the RW writes the words from [`FRESH_LSN`] to [`FINAL_TAIL`]. It is always set, because replicas of
    /// release db3af3b2 check it.
    pub const UNORDERED: u64 = 1 << 63;
    /// A bit of [`AWAITED`]: the RW writes [`READ_LEASE_US`].
    pub const READ_LEASES: u64 = 1 << 62;
    /// A bit of [`AWAITED`]: the RW may delay shipments, unless [`DEMAND`](super::progress::DEMAND) changes (S7).
    pub const PACED: u64 = 1 << 61;
    /// A bit of [`AWAITED`]: the RW is ending its epoch, and answers no new connection while its clients finish (F14).
    pub const ENDING: u64 = 1 << 60;

    /// XXH3-64 of [`FRESH_LSN`], seeded with the XXH3-64 of [`CLOCK_ECHO`].
    pub fn fresh_checksum(echo_us: u64, lsn: u64) -> u64 {
        xxh3_64_with_seed(&lsn.to_le_bytes(), xxh3_64(&echo_us.to_le_bytes()))
    }
}

/// The values of [`log::STATE`].
pub mod state {
    /// Nothing written yet.
    pub const UNSET: u64 = 0;
    /// The RW is running.
    pub const RUNNING: u64 = 1;
    /// The RW is shutting down gracefully; nothing follows [`super::log::TAIL`].
    pub const STOPPING: u64 = 2;
}

/// The progress region of one RO.
///
/// The RO writes the words from `RECEIVED` to `CLOCK_ECHO` in one write, on these events:
///
/// | Event | Doorbell |
/// | --- | --- |
/// | The link's first report | yes |
/// | A position in [`log::AWAITED`] advances | yes |
/// | `RECEIVED` has advanced by a quarter of the ring buffer | yes |
/// | A new [`log::CLOCK`] arrives | if less than 3/8 of the epoch lease is left |
/// | `APPLIED` or `PERSISTED` advances; over tcp and verbs, at most every 2 ms, or 200 ms if paced | no |
/// | Half a lease has passed | no |
///
/// `REQUEST` and `RELEASED` have their own write and doorbell. While `REQUEST` exceeds `RELEASED`, `RECEIVED`
/// counts as awaited. The word after `DEMAND` has the cause of a fallback from RDMA, or 0.
pub mod progress {
    use super::BELL_WORDS;

    /// The end of the contiguous log that the RO has received and verified. The RW may overwrite earlier
    /// bytes in the ring buffer.
    pub const RECEIVED: usize = BELL_WORDS;
    /// The end of the log that is visible to reads on the RO.
    pub const APPLIED: usize = RECEIVED + 1;
    /// The end of the log that is flushed on the RO; 0 if it keeps no log.
    pub const PERSISTED: usize = RECEIVED + 2;
    /// The three positions, from [`RECEIVED`] on; bit *n* of [`log::AWAITED`](super::log::AWAITED) stands for the *n*th.
    pub const POSITIONS: usize = 3;
    /// The RO's clock in µs when it wrote these words. The RW echoes it uninterpreted.
    pub const CLOCK: usize = RECEIVED + 3;
    /// The last value that the RO read from [`log::CLOCK`](super::log::CLOCK); initially 0.
    pub const CLOCK_ECHO: usize = RECEIVED + 4;
    /// The number of words in one write, starting at [`RECEIVED`].
    pub const PROGRESS_WORDS: usize = 5;
    /// The RO's clock, µs, when it last requested a read lease; 0 if it never did.
    pub const REQUEST: usize = RECEIVED + PROGRESS_WORDS;
    /// The RO no longer uses any grant up to this [`REQUEST`] (L7).
    pub const RELEASED: usize = REQUEST + 1;
    /// With [`PACED`](super::log::PACED), the number of times that a read has waited for the log. It has its own
    /// write and doorbell.
    pub const DEMAND: usize = RELEASED + 1;
    /// The size of the region, in words.
    pub const WORDS: usize = 512;

    const _: () = assert!(DEMAND < WORDS);

    /// The bit of [`log::AWAITED`](super::log::AWAITED) for the position in that word.
    pub const fn bit(word: usize) -> u64 {
        1 << (word - RECEIVED)
    }
}
