//! Values that are probably mistakes. They are not errors, because release 42e1fe9 accepts them.

use headwater_node::config::Setting;
use headwater_settings::is_off;

use super::{Config, declarations};

impl Config {
    /// Each doubtful setting, and why.
    pub(crate) fn warnings(&self) -> Vec<(&'static str, &'static str)> {
        let values = serde_json::to_value(self).unwrap_or_default();
        let paths = declarations().into_iter().filter_map(|declaration| {
            let Setting(setting, placeholder, _) = declaration.setting;
            let path = values[setting].as_str()?;
            let is_path = placeholder == "FILE" || placeholder.starts_with("DIR") && path != "none";
            Some((setting, path_warning(path).filter(|_| is_path)?))
        });
        let common = &self.common;
        let has_peers = self.ro.peers().chain(self.ro.rw()).next().is_some();
        let others = [
            (
                self.election_timeout.is_some_and(|timeout| timeout < self.rw.lease() * 2),
                "election_timeout",
                "a silent RW is replaced only after its lease has expired; set this to at least twice `lease`",
            ),
            (common.connections_max == 0, "connections_max", "0 rejects all clients; it is not unlimited"),
            (
                common.tls_ca.is_some() && common.tls_cert.is_none(),
                "tls_ca",
                "nodes that use TLS cannot connect to this one; also set tls_cert and tls_key",
            ),
            (
                common.tls_cert.is_some() && common.tls_ca.is_none() && has_peers,
                "tls_cert",
                "this node cannot connect to remote nodes that require TLS; also set tls_ca",
            ),
        ];
        let others =
            others.into_iter().filter_map(|(applies, setting, why)| applies.then_some((setting, why)));
        paths.chain(others).collect()
    }
}

fn path_warning(path: &str) -> Option<&'static str> {
    if is_off(path) {
        // `headwater_settings::path` treats a value such as `off` as a path if that path exists.
        Some("setting not disabled, because this path exists; prefix it with ./ or move it away")
    } else if path.starts_with('~') {
        Some("~ is not expanded to a home directory; use an absolute path")
    } else if path.trim() != path {
        Some("the path starts or ends with whitespace, which is part of its name")
    } else {
        None
    }
}
