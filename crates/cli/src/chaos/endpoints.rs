//! Runs an HTTP client and a SQL client on each permanent node. They use no streams or transaction blocks.

mod http;
mod listener;
mod sql;

use std::time::{Duration, Instant};

use headwater_harness::cluster::{Node, free_port};
use headwater_harness::load::Load;
use headwater_harness::load::endpoint::Activity;
use tokio::sync::watch;

use self::listener::Listener;
use super::PATIENCE;
use super::report::EndpointOperations;
use super::tls::Credentials;

/// The clients' shortest average pause. Their requests take more CPU time than native ones.
const PACE_MIN: Duration = Duration::from_millis(150);

#[derive(Clone, Copy)]
enum Protocol {
    Http,
    Sql,
}

#[derive(Default)]
pub(super) struct Endpoints {
    /// Those that have no client yet.
    listeners: Vec<(Protocol, Listener)>,
    clients: Vec<Client>,
}

struct Client {
    name: String,
    protocol: Protocol,
    activity: watch::Receiver<Activity>,
}

impl Endpoints {
    /// Turns on both endpoints of a node, on ports that it keeps across restarts.
    pub(super) fn enable(&mut self, node: &mut Node, credentials: Option<&Credentials>) {
        node.set("http-api", "on").set("pg-forward-writes", "on");
        for (protocol, name, flag) in
            [(Protocol::Http, "http", "http-listen"), (Protocol::Sql, "sql", "pg-listen")]
        {
            let (name, address) = (format!("{}-{name}", node.name()), ([127, 0, 0, 1], free_port()).into());
            self.listeners.push((protocol, Listener { name, address, credentials: credentials.cloned() }));
            node.set(flag, address);
        }
    }

    pub(super) fn start_clients(&mut self, load: &mut Load, pace: Duration) {
        load.pace(pace.max(PACE_MIN));
        for (protocol, listener) in self.listeners.drain(..) {
            let name = listener.name.clone();
            let activity = match protocol {
                Protocol::Http => load.endpoint_client(&name, http::Client::new(listener)),
                Protocol::Sql => load.endpoint_client(&name, sql::Client::new(listener)),
            };
            self.clients.push(Client { name, protocol, activity });
        }
    }

    /// Fails if a client has received a response that no fault explains.
    pub(super) fn check(&self) -> Result<(), String> {
        let failure = |client: &Client| client.activity.borrow().failure().map(ToString::to_string);
        self.clients.iter().find_map(failure).map_or(Ok(()), Err)
    }

    /// Waits until each client has completed a write and a strong read that it sent after `since`.
    pub(super) async fn until_resumed(&mut self, since: Instant) -> Result<(), String> {
        let deadline = tokio::time::Instant::now() + PATIENCE;
        for Client { name, activity, .. } in &mut self.clients {
            let resumed = activity.wait_for(|activity| activity.wrote_at.min(activity.read_at) > Some(since));
            if !tokio::time::timeout_at(deadline, resumed).await.is_ok_and(|resumed| resumed.is_ok()) {
                let error = activity.borrow().error.as_ref().map_or("none".into(), ToString::to_string);
                return Err(format!(
                    "writes and strong reads did not resume on {name} (last error: {error})"
                ));
            }
        }
        Ok(())
    }

    pub(super) fn operations(&self) -> EndpointOperations {
        let mut sums = EndpointOperations::default();
        for Client { protocol, activity, .. } in &self.clients {
            match protocol {
                Protocol::Http => sums.http += activity.borrow().counts,
                Protocol::Sql => sums.sql += activity.borrow().counts,
            }
        }
        sums
    }
}
