//! The runner's only contact with `headwater-embedded`.

use std::time::{Duration, Instant};

use headwater_client::Options;
use headwater_embedded::blocking::Replica;
use headwater_embedded::{Choice, ReadLeaseState, ReplicaOptions};
use headwater_harness::cluster::{PATIENCE, rdma_addresses};
use headwater_protocol::{Consistency, ShardName};

use crate::Result;

/// The RW's flags that allow an embedded replica to hold a read lease.
pub(crate) const LEASES_ALLOWED: &[(&str, &str)] = &[("embedded-read-leases", "on")];

pub(crate) struct Embedded {
    replica: Replica,
    read_lease: bool,
}

impl Embedded {
    /// Returns once the replica has caught up with the RW at `rw`.
    pub(crate) fn open(rw: &str, transport: &str, read_lease: bool) -> Result<Embedded> {
        let mut options = ReplicaOptions::default();
        options.read_lease = read_lease;
        options.transport = match transport {
            "shm" => Choice::Shm,
            "verbs" => Choice::Verbs,
            _ => Choice::Tcp,
        };
        if let Some((_, address)) = rdma_addresses() {
            options.rdma = address;
        }
        let client = Options { nodes: vec![rw.into()], deadline: PATIENCE, ..Options::default() };
        Ok(Embedded { replica: Replica::open(client, options)?, read_lease })
    }

    /// Reads a head strongly, and returns whether it exists.
    pub(crate) fn head(&self, shard: &ShardName) -> Result<bool> {
        Ok(std::hint::black_box(self.replica.head(shard, Consistency::Strong)?).entry.is_some())
    }

    /// The reads that it has sent to a node.
    pub(crate) fn remote_reads(&self) -> u64 {
        self.replica.status().remote_reads
    }

    pub(crate) fn lacks_lease(&self) -> bool {
        self.read_lease && self.replica.status().read_lease != ReadLeaseState::Held
    }

    pub(crate) fn wait_for_lease(&self) -> Result {
        let began = Instant::now();
        while self.lacks_lease() {
            if began.elapsed() > PATIENCE {
                return Err(format!("the embedded replica got no read lease within {PATIENCE:?}").into());
            }
            std::thread::sleep(Duration::from_millis(5));
        }
        Ok(())
    }
}
