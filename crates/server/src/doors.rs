//! Runs the PostgreSQL and HTTP listeners for the lifetime of the process.

use headwater_node::{Doors, Host};
use tokio::task::JoinSet;
use tracing::info;

/// The listeners' tasks.
pub(crate) struct Open(JoinSet<()>);

impl Open {
    /// Starts a task for each listener.
    pub(crate) fn start(doors: Doors, host: &Host, entry_bytes_max: usize) -> Open {
        let _guard = host.runtime.enter();
        let mut tasks = JoinSet::new();
        if let Some(pg) = doors.pg {
            info!(address = pg.address, "listening for PostgreSQL clients");
            tasks.spawn(headwater_pg::serve(pg.listener, host, entry_bytes_max));
        }
        if let Some(http) = doors.http {
            info!(address = http.address, "listening for HTTP clients");
            tasks.spawn(headwater_http::serve(http.listener, host));
        }
        Open(tasks)
    }

    /// Waits for the tasks, which end at shutdown.
    pub(crate) fn end(self, host: &Host) {
        host.runtime.block_on(self.0.join_all());
    }
}
