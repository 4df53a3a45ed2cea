//! The settings that all voters should share.

use std::collections::BTreeMap;

use serde_json::Value;

use super::Config;

/// If one of these differs, a failover changes what applications may do, or how the next failover works. Settings that
/// depend on a host's size, paths or network are not listed. The cluster stores `commit` itself.
const SHARED: [&str; 5] =
    ["commit_when_short", "election_timeout", "embedded_read_leases", "lease", "pg_forward_writes"];

impl Config {
    /// Their values. Every user can read them in the status, so `etcd`, which may contain a password, is only on or off.
    pub(crate) fn voter_settings(&self) -> BTreeMap<String, String> {
        let all = serde_json::to_value(self).unwrap_or_default();
        let has_etcd = self.etcd_endpoints().next().is_some();
        let shown = |name: &str| match &all[name] {
            Value::String(text) => (name.to_owned(), text.clone()),
            other => (name.to_owned(), other.to_string()),
        };
        let mut settings = BTreeMap::from(SHARED.map(shown));
        settings.insert("entry_bytes_max".into(), self.rw.entry_bytes_max().to_string());
        settings.insert("etcd".into(), if has_etcd { "on" } else { "off" }.into());
        settings.extend(has_etcd.then(|| shown("etcd_ttl")));
        settings
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Program;

    #[test]
    fn both_programs_report_the_same_defaults() {
        let [rw, ro] =
            [Program::Rw, Program::Ro].map(|program| Config::defaults_for(program).voter_settings());
        assert_eq!(rw, ro);
        let values = Vec::from_iter(rw.values().map(String::as_str));
        assert_eq!(values, ["wait", "1s", "off", "16777216", "off", "500ms", "off"]);
    }

    #[test]
    fn the_etcd_password_is_not_reported() {
        let config =
            Config { etcd: "http://root:hidden@etcd:2379".into(), ..Config::defaults_for(Program::Rw) };
        let settings = config.voter_settings();
        assert_eq!([&settings["etcd"], &settings["etcd_ttl"]], ["on", "5s"]);
        assert!(!format!("{settings:?}").contains("hidden"));
    }
}
