//! The ways in beside the native protocol: each is a task, from when the process starts until it ends.

use headwater_node::{Doors, Host};
use tokio::task::JoinSet;
use tracing::info;

/// The doors that are open.
pub(crate) struct Open(JoinSet<()>);

impl Open {
    /// Has whoever comes to a door served. `entry_bytes_max`: the largest entry that a write may have.
    pub(crate) fn start(doors: Doors, host: &Host, entry_bytes_max: usize) -> Open {
        let _guard = host.runtime.enter();
        let mut tasks = JoinSet::new();
        if let Some(pg) = doors.pg {
            info!(address = pg.address, "PostgreSQL's clients can connect");
            tasks.spawn(headwater_pg::serve(pg.listener, host, entry_bytes_max));
        }
        if let Some(http) = doors.http {
            tasks.spawn(headwater_http::serve(http.listener, host));
        }
        Open(tasks)
    }

    /// Waits until what goes on there has ended, as it does once the process is to stop.
    pub(crate) fn end(self, host: &Host) {
        host.runtime.block_on(self.0.join_all());
    }
}
