//! Clients that read through an [application](crate::application)'s embedded replica.

use std::time::Duration;

use headwater_client::ClientError;
use headwater_protocol::{Consistency, Lsn, Seqno};

use super::read_pace::ReadPace;
use super::{DEADLINE, Load, SCAN_LIMIT, ask_again};
use crate::cluster::Node;

const LEVELS: [Consistency; 4] = [
    Consistency::Strong,
    Consistency::Eventual,
    Consistency::Strong,
    Consistency::Bounded(Duration::from_millis(20)),
];

impl Load {
    /// Adds readers of this load's shards and of the atomic workload's. They do not count as [`super::Progress`], so
    /// they cannot hide that the nodes serve no reads.
    pub fn application_readers(&mut self, application: &Node, seed: u64) {
        // An embedded replica offers no metadata.
        self.atomic_readers(&[application], false, &mut fastrand::Rng::with_seed(seed));
        let (address, shards, stop) =
            (application.address().to_owned(), self.shards.clone(), self.stop.subscribe());
        let recorder = self.history.recorder(application.name());
        let mut pace = ReadPace::new(self.pace, self.outage_slowdown, self.progress.clone());
        self.clients.spawn(async move {
            while !*stop.borrow() {
                let session = async {
                    let connection = headwater_client::Connection::open(&address, DEADLINE).await?;
                    let mut reached = Lsn::ZERO;
                    for turn in (0..).take_while(|_| !*stop.borrow()) {
                        let (shard, sent) =
                            (&shards[turn % shards.len()], LEVELS[turn / shards.len() % LEVELS.len()]);
                        // A connection is one session of the replica, so its weak reads must be monotonic.
                        let checked =
                            |lsn| if sent == Consistency::Strong { sent } else { Consistency::AtLeast(lsn) };
                        let head = recorder
                            .head(shard, checked(reached), connection.head(shard, sent, DEADLINE))
                            .await?;
                        reached = reached.max(head.reflects.lsn);
                        let near =
                            head.entry.and_then(|entry| Seqno::new(entry.seqno.get().saturating_sub(3)).ok());
                        let from = near.unwrap_or(Seqno::ZERO);
                        let scan = connection.scan(shard, from, SCAN_LIMIT, sent, DEADLINE);
                        reached = reached
                            .max(recorder.scan(shard, from, checked(reached), scan).await?.reflects.lsn);
                        pace.pause().await;
                    }
                    Ok::<_, ClientError>(())
                };
                if let Err(error) = session.await {
                    ask_again(&error).await;
                    pace.pause().await;
                }
            }
        });
    }
}
