//! The benchmark's dimensions. A cell is one link, workload and number of clients.

use std::fmt;
use std::time::Duration;

use clap::ValueEnum;
use serde::{Deserialize, Serialize};

/// A value's name on the command line and in tables.
pub(crate) fn name(value: impl ValueEnum) -> String {
    value.to_possible_value().expect("no variant is skipped").get_name().into()
}

/// The link between primary and replica. A duration is a round trip added to tcp.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, ValueEnum, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Link {
    Shm,
    Tcp,
    #[value(name = "0.2ms")]
    #[serde(rename = "0.2ms")]
    Tcp200us,
    #[value(name = "1ms")]
    #[serde(rename = "1ms")]
    Tcp1ms,
    #[value(name = "5ms")]
    #[serde(rename = "5ms")]
    Tcp5ms,
    Verbs,
}

impl Link {
    pub(crate) fn transport(self) -> &'static str {
        match self {
            Link::Shm => "shm",
            Link::Verbs => "verbs",
            _ => "tcp",
        }
    }

    pub(crate) fn is_tcp(self) -> bool {
        self.transport() == "tcp"
    }

    pub(crate) fn added(self) -> Duration {
        Duration::from_micros(match self {
            Link::Shm | Link::Tcp | Link::Verbs => 0,
            Link::Tcp200us => 200,
            Link::Tcp1ms => 1000,
            Link::Tcp5ms => 5000,
        })
    }
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, ValueEnum, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Workload {
    /// Heads, closed loop, while other shards are written
    Head,
    /// Heads, open loop, while other shards are written
    HeadOpen,
    /// Scans of 10 entries, closed loop, while other shards are written
    Scan,
    /// Scans of 10 entries, open loop, while other shards are written
    ScanOpen,
    /// Heads of the shard that is being written
    Hot,
    /// Scans of an old page of a shard that receives 64 KiB entries; delayed links carry 100 Mbit/s
    OldPages,
    /// Writes only, closed loop
    Commit,
    /// The lease holder is killed and restarted during writes
    Killed,
    /// The lease holder is frozen and resumed during writes
    Frozen,
}

impl Workload {
    pub(crate) fn default_clients(self) -> &'static [u16] {
        match self {
            Workload::Head => &[1, 16, 64],
            Workload::Hot => &[1, 16],
            Workload::HeadOpen | Workload::ScanOpen => &[64],
            Workload::Scan | Workload::OldPages | Workload::Killed | Workload::Frozen => &[16],
            Workload::Commit => &[1],
        }
    }

    pub(crate) fn is_outage(self) -> bool {
        matches!(self, Workload::Killed | Workload::Frozen)
    }
}

/// Contenders run in this order, so those that a target compares are adjacent.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, ValueEnum, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Contender {
    /// One RDMA read of 8 bytes, by perftest
    IbReadLat,
    /// Reads on the RW, across the link
    Rw,
    /// Eventual reads on the fetching RO
    Eventual,
    /// Strong reads on an RO with default settings
    Fetching,
    /// Strong reads on an RO with `--read-lease on`
    Lease,
    /// Eventual reads on that RO
    LeaseEventual,
    /// Commits in mode `received 1`, without a lease holder
    Received,
    /// Linearizable reads on an etcd follower
    Etcd,
    /// Reads on a PostgreSQL primary without a standby, across the link
    PgPrimary,
    /// Reads on a PostgreSQL standby under `remote_apply`
    PgStandby,
    /// Strong reads on an embedded replica with a read lease, timed in batches; only for the plot
    Embedded,
    /// GET on a Redis primary without persistence, across the link; only for the plot
    Redis,
}

impl Contender {
    /// The kind of operation that cannot be faster than the link.
    pub(crate) fn crosses_link(self) -> Option<&'static str> {
        use Contender::*;
        match self {
            Rw | Fetching | Etcd | PgPrimary | Redis => Some("reads"),
            Received | PgStandby => Some("writes"),
            _ => None,
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct Cell {
    pub(crate) workload: Workload,
    pub(crate) link: Link,
    pub(crate) clients: u16,
}

impl Cell {
    pub(crate) fn is_plotted(self) -> bool {
        self.link.is_tcp() && (self.workload, self.clients) == (Workload::Head, 1)
    }

    /// Whether the contender can be measured here.
    pub(crate) fn admits(self, contender: Contender) -> bool {
        use Contender::*;
        let Cell { workload, link, clients } = self;
        match contender {
            _ if workload.is_outage() => contender == Lease && link.is_tcp(),
            Fetching | Lease => true,
            Eventual | LeaseEventual => workload != Workload::Commit,
            Rw => link.is_tcp() && workload != Workload::Commit,
            Received => workload == Workload::Commit,
            Etcd | PgPrimary | PgStandby => link.is_tcp() && workload != Workload::OldPages,
            Embedded | Redis => self.is_plotted(),
            IbReadLat => (workload, link, clients) == (Workload::Head, Link::Verbs, 1),
        }
    }
}

impl fmt::Display for Cell {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&crate::raw::cell(&name(self.workload), &name(self.link), self.clients.into()))
    }
}
