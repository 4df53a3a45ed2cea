//! States and actions. Records and requests are numbered from 1, and 0 means none. A request's number stands for its clock value.

use super::reader::Reader;

pub(super) const RECORDS_MAX: usize = 4;
pub(super) const REQUESTS_MAX: usize = 4;

/// The whole system at one moment.
#[derive(Clone, Copy, Default, PartialEq, Eq, Hash, Debug)]
pub struct State {
    pub(super) rw: Rw,
    pub(super) ro: Ro,
    pub(super) links: [Link; 2],
    pub(super) reader: Reader,
    /// Which records belong to the shard being read.
    pub(super) read_shard: [bool; RECORDS_MAX],
    /// The last record that any RW made visible.
    pub(super) visible: u8,
    /// Ticks of the RO's clock until the RW's may gain another.
    pub(super) next_drift: u8,
}

#[derive(Clone, Copy, Default, PartialEq, Eq, Hash, Debug)]
pub(super) struct Rw {
    pub(super) is_successor: bool,
    pub(super) recovered: u8,
    pub(super) written: u8,
    /// The commit LSN.
    pub(super) published: u8,
    pub(super) commit: Commit,
    /// No event has prompted a commit since the last attempt. Tracked only for write progress.
    pub(super) asleep: bool,
    /// Ticks since each record's flush. Tracked only for write progress.
    pub(super) ages: [u8; RECORDS_MAX],
}

/// The batch that holds the commit lock, by its last record.
#[derive(Clone, Copy, Default, PartialEq, Eq, Hash, Debug)]
#[repr(u8)]
pub(super) enum Commit {
    #[default]
    Idle,
    Admitted(u8),
    Visible(u8),
}

#[derive(Clone, Copy, Default, PartialEq, Eq, Hash, Debug)]
pub(super) struct Ro {
    pub(super) reattached: bool,
    pub(super) received: u8,
    pub(super) applied: u8,
    /// The last record that the current link can deliver.
    pub(super) shipped: u8,
    /// The last commit LSN that the current link can deliver.
    pub(super) published: u8,
    pub(super) last_request: u8,
    /// For each request, the ticks until it is D old.
    pub(super) lease_left: [u8; REQUESTS_MAX + 1],
}

/// One link's shared words, and what each side keeps for it.
#[derive(Clone, Copy, Default, PartialEq, Eq, Hash, Debug)]
pub(super) struct Link {
    pub(super) open_on_rw: bool,
    pub(super) epoch_lease: bool,
    pub(super) request: Word,
    pub(super) released: Word,
    pub(super) received: Word,
    pub(super) grant: Word,
    pub(super) holder: Option<Holder>,
    /// The RO ignores grants up to this request.
    pub(super) voided: u8,
    /// The RO's table.
    pub(super) slot: u8,
}

/// A holder entry on the RW.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(super) struct Holder {
    pub(super) last_grant: u8,
    pub(super) ticks_left: u8,
}

/// A growing shared word. Its writes arrive in order.
#[derive(Clone, Copy, Default, PartialEq, Eq, Hash, Debug)]
pub(super) struct Word {
    /// What the receiver sees.
    pub(super) value: u8,
    /// One bit for each value in transit.
    in_transit: u8,
}

impl Word {
    pub(super) fn send(&mut self, value: u8) {
        if value > self.value {
            self.in_transit |= 1 << value;
        }
    }

    pub(super) fn deliver(&mut self) -> Option<()> {
        (self.in_transit != 0).then(|| {
            self.value = self.in_transit.trailing_zeros() as u8;
            self.in_transit &= self.in_transit - 1;
        })
    }

    pub(super) fn lose_writes(&mut self) {
        self.in_transit = 0;
    }
}

impl State {
    /// The index of the RO's current link.
    pub(super) fn link(&self) -> usize {
        usize::from(self.ro.reattached)
    }

    /// The last record of the shard being read, up to `lsn`.
    pub(super) fn shard_head(&self, lsn: u8) -> u8 {
        (1..=lsn).rfind(|record| self.read_shard[usize::from(record - 1)]).unwrap_or(0)
    }
}

/// Disables an action unless its precondition holds.
pub(super) fn require(precondition: bool) -> Option<()> {
    precondition.then_some(())
}

/// One step. A `usize` is the index of a link.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Action {
    /// Both clocks advance.
    Tick,
    /// Only the RW's clock advances.
    TickRw,
    /// Only the RO's clock advances.
    TickRo,
    /// The RW flushes and ships a record of the shard being read.
    Write,
    /// The RW flushes and ships a record of another shard.
    WriteOtherShard,
    /// The RW takes the commit lock and admits a batch through the gate.
    Advance,
    /// The batch is stamped and becomes visible on the RW.
    MakeVisible,
    /// The RW publishes the commit LSN and unlocks.
    Publish,
    /// A successor starts with this many records.
    Failover(u8),
    /// `REQUEST` reaches the RW.
    RequestArrives(usize),
    /// `RELEASED` reaches the RW.
    ReleasedArrives(usize),
    /// `RECEIVED` reaches the RW.
    ReceivedArrives(usize),
    /// The RW adds a holder entry without a grant.
    Join(usize),
    /// The RW grants or renews a lease.
    Grant(usize),
    /// The RW removes an expired or released holder entry.
    EndEntry(usize),
    /// The RW closes the first link; the RO does not notice.
    ResetOnRw,
    /// The RO writes `REQUEST`.
    Request,
    /// `GRANT` reaches the RO.
    GrantArrives,
    /// The RO voids its grants and writes `RELEASED`.
    Release,
    /// The RO stamps a record and writes `RECEIVED`.
    Receive,
    /// The RO applies a committed record.
    Apply,
    /// The RO moves to a second link; the RW does not notice that the first has ended.
    Reattach,
    /// The reader takes its next step, or all of them if it cannot pause.
    Read,
    /// A pending read fetches the RW's timestamp.
    Fetch,
}
