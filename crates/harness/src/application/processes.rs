//! Runs applications as processes, and kills and freezes them in turn.

use std::collections::BTreeMap;

use super::{PROGRAM, resume_with_reads, until_local};
use crate::cluster::Node;
use crate::history::Connection;
use crate::load::Load;

/// Each application's name, transport, and whether it requests a read lease.
const KINDS: [(&str, &str, bool); 3] =
    [("app-shm", "shm", false), ("app-tcp", "tcp", false), ("app-lease", "tcp", true)];

/// Three applications. Three rounds of [`disturb`](Self::disturb) and [`recover`](Self::recover) kill each one once,
/// freeze it once, and leave it running once.
pub struct Applications {
    /// The processes: over shm, over tcp, and over tcp with a read lease.
    pub processes: [Node; 3],
    /// A lower bound on the reads that each has served locally, by name.
    pub local_reads: BTreeMap<String, u64>,
    /// Each process's counter at the last sample.
    sampled: [u64; 3],
    round: usize,
    /// The frozen process, and a connection that it has accepted.
    frozen: Option<(usize, Connection)>,
}

impl Applications {
    /// Starts them with the credentials of the node `like`, and adds their readers to `load`. They find the RW through
    /// `addresses`. The nodes need `embedded-read-leases`.
    pub async fn start(like: &Node, addresses: &[&str], load: &mut Load) -> Result<Applications, String> {
        let mut processes = KINDS.map(|(name, transport, read_lease)| {
            let mut process = like.companion(PROGRAM, name);
            process
                .set("nodes", addresses.join(","))
                .set("transport", transport)
                .set("read-lease", read_lease);
            process.spawn();
            process
        });
        for (seed, process) in (0..).zip(&mut processes) {
            process.serves().await?;
            load.application_readers(process, seed);
        }
        Ok(Applications { processes, local_reads: BTreeMap::new(), sampled: [0; 3], round: 0, frozen: None })
    }

    /// Kills one and freezes another. Returns a description of the faults.
    pub async fn disturb(&mut self) -> String {
        let [killed, frozen] = [self.round, self.round + 1].map(|index| index % KINDS.len());
        self.frozen = Some((frozen, self.processes[frozen].connect().await));
        self.processes[frozen].pause();
        self.processes[killed].kill();
        format!("killed {}, froze {}", KINDS[killed].0, KINDS[frozen].0)
    }

    /// Ends those faults, and waits until all applications read locally.
    pub async fn recover(&mut self, load: &Load) -> Result<(), String> {
        if let Some((frozen, connection)) = self.frozen.take() {
            resume_with_reads(&connection, load, || self.processes[frozen].resume()).await;
            let killed = self.round % KINDS.len();
            self.processes[killed].spawn();
            self.processes[killed].serves().await?;
            self.sampled[killed] = 0;
            self.round += 1;
        }
        for (process, sampled) in self.processes.iter().zip(&mut self.sampled) {
            let count = until_local(process, load).await?.local_reads;
            *self.local_reads.entry(process.name().into()).or_default() += count - *sampled;
            *sampled = count;
        }
        Ok(())
    }
}
