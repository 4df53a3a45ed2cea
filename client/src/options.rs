//! Client configuration.

use std::time::Duration;

use headwater_security::Identity;

/// Which nodes reads go to.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum ReadFrom {
    /// The ROs, round-robin; the RW if there is none. Each client picks two ROs at random, and more while it is busy.
    #[default]
    Replicas,
    /// The RW. While the client cannot reach it, an RO serves strong reads in its place.
    Rw,
    /// The nodes of [`Options::nodes`], round-robin, regardless of role.
    Named,
}

/// Client configuration.
#[derive(Clone, Debug)]
pub struct Options {
    /// Seed addresses: `host:port`, or `host` for port 7600. One must respond; the client discovers the rest.
    pub nodes: Vec<String>,
    /// The credentials and trusted CAs.
    pub identity: Identity,
    /// The time limit of one operation, including retries.
    pub deadline: Duration,
    /// Which nodes reads go to.
    pub read_from: ReadFrom,
    /// Whether a read falls back to the RW if none of those nodes can serve it.
    pub forward_to_rw: bool,
}

impl Default for Options {
    /// No nodes, no credentials or TLS, a deadline of 5 s, and reads from the ROs that fall back to the RW.
    fn default() -> Options {
        Options {
            nodes: Vec::new(),
            identity: Identity::default(),
            deadline: Duration::from_secs(5),
            read_from: ReadFrom::Replicas,
            forward_to_rw: true,
        }
    }
}
