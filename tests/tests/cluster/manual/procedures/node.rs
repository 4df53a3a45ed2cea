//! A node of a [`Site`](super::site::Site): its program, and its settings beyond those that `headwater init` wrote for its host.

use std::collections::BTreeMap;

/// Small limits, so that little data is evicted and archived. Nodes on separate hosts replicate over TCP.
/// The tests share a machine, which can pause a node for longer than the
/// recommended election timeout.
const SETTINGS: [(&str, &str); 7] = [
    ("election_timeout", "5s"),
    ("evict_above", "64KiB"),
    ("ring_bytes", "4MiB"),
    ("segment_bytes", "1MiB"),
    ("entry_bytes_max", "64KiB"),
    ("archive_every", "200ms"),
    ("transport", "tcp"),
];

#[derive(Clone)]
pub(super) struct Node {
    pub(super) program: &'static str,
    /// Shell assignments that precede the program, each followed by a space.
    pub(super) environment: String,
    settings: BTreeMap<String, String>,
    /// Set while it runs.
    pub(super) pid: Option<String>,
}

impl Node {
    /// An `rw-node`, two voting `ro-node`s and a non-voter, on the first four hosts. Their directories are in `parent`.
    pub(super) fn cluster(parent: &str, port: u16, settings: &[(&str, &str)]) -> Vec<Node> {
        let peers = [1, 2, 3].map(|host| format!("10.0.0.{host}:{port}")).join(",");
        let mut nodes = Vec::from_iter((1..=4).map(|host| {
            let mut node =
                Node { program: "ro-node", environment: String::new(), settings: BTreeMap::new(), pid: None };
            node.set("name", &format!("node-{host}")).set("listen", &format!("10.0.0.{host}:{port}"));
            node.set("data_dir", &format!("{parent}/{host}")).set("peers", &peers);
            for (key, value) in SETTINGS.iter().chain(settings) {
                node.set(key, value);
            }
            node
        }));
        nodes[0].program = "rw-node";
        nodes[3].set("voter", "off");
        nodes
    }

    /// Overrides a key of the settings file, from the next start.
    pub(super) fn set(&mut self, key: &str, value: &str) -> &mut Node {
        self.settings.insert(key.into(), value.into());
        self
    }

    /// Returns to the value in the settings file.
    pub(super) fn unset(&mut self, key: &str) {
        self.settings.remove(key);
    }

    /// Applies the strings of a TOML text.
    pub(super) fn set_all(&mut self, toml: &str) {
        for (key, value) in toml.parse::<toml::Table>().unwrap() {
            self.set(&key, value.as_str().unwrap());
        }
    }

    pub(super) fn name(&self) -> &str {
        &self.settings["name"]
    }

    pub(super) fn address(&self) -> &str {
        &self.settings["listen"]
    }

    pub(super) fn data_dir(&self) -> &str {
        &self.settings["data_dir"]
    }

    pub(super) fn url(&self, path: &str) -> String {
        let (host, port) = self.address().split_once(':').unwrap();
        format!("https://{host}:{}{path}", port.parse::<u16>().unwrap() + 200)
    }

    pub(super) fn is_voter(&self) -> bool {
        !self.is_off("voter")
    }

    pub(super) fn uses_etcd(&self) -> bool {
        !self.is_off("etcd")
    }

    pub(super) fn has_elections(&self) -> bool {
        self.uses_etcd() || !self.is_off("election_timeout")
    }

    fn is_off(&self, key: &str) -> bool {
        self.settings.get(key).is_some_and(|value| value == "off")
    }

    pub(super) fn command(&self) -> String {
        let flags =
            self.settings.iter().map(|(key, value)| format!(" --{} \"{value}\"", key.replace('_', "-")));
        let (host, _) = self.address().split_once(':').unwrap();
        let settings = format!("--config cluster/{host}/node.toml{}", String::from_iter(flags));
        format!("{}{} {settings}", self.environment, self.program)
    }
}
