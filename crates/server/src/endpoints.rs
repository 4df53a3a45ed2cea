//! Runs the PostgreSQL and HTTP listeners for the lifetime of the process.

use headwater_node::config::Switch;
use headwater_node::{Endpoints, Host};
use tokio::task::JoinSet;
use tracing::info;

use crate::config::Config;

/// The listeners' tasks.
pub(crate) struct Listeners(JoinSet<()>);

impl Listeners {
    /// Starts a task for each listener.
    pub(crate) fn start(endpoints: Endpoints, host: &Host, config: &Config) -> Listeners {
        let mut tasks = JoinSet::new();
        if let Some(pg) = endpoints.pg {
            info!(address = pg.address, "listening for PostgreSQL clients");
            let mut options = headwater_pg::Options::new(config.rw.entry_bytes_max());
            options.forwards_writes = config.pg_forward_writes == Switch::On;
            tasks.spawn_on(headwater_pg::listen(pg.listener, host, options), host.runtime.handle());
        }
        if let Some(http) = endpoints.http {
            info!(address = http.address, "listening for HTTP clients");
            tasks.spawn_on(
                headwater_http::listen(http.listener, host, config.http_api()),
                host.listener().handle(),
            );
        }
        Listeners(tasks)
    }

    /// Waits for the tasks, which end at shutdown.
    pub(crate) fn end(self, host: &Host) {
        host.control().block_on(self.0.join_all());
    }
}
