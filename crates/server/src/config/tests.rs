//! Every setting from every source. Nothing here opens a socket.

use std::collections::BTreeSet;

use serde::Deserialize;
use serde_json::{Value, json};

use super::*;

/// Settings; valid values as `TEXT => PARSED`; invalid values. `toml:` marks a value that only a file can express.
const CASES: &[(&str, &[&str], &[&str])] = &[
    ("listen", &[" a  => a:7600", "::1 => [::1]:7600", "a:0 => a:0"], &["7600", ":1", "off", "a:b"]),
    (
        "advertise",
        &["a => a", " [::1]:7 => [::1]:7", "None => null", "AUTO => null"],
        &["http://a", "toml:true"],
    ),
    ("rw", &["a => a:7600", "[::1] => [::1]:7600", "OFF => null", "toml:false => null"], &["a:0", "a,b"]),
    (
        "pg_listen http_listen",
        &["Auto => auto", "toml:true => auto", "None => off", "toml:false => off", " a:1 => a:1"],
        &["5432"],
    ),
    ("peers", &["a, b:2 c, => a:7600,b:2,c:7600", "toml:['a', ' b:2'] => a:7600,b:2", "No => "], &["a;b"]),
    ("etcd", &["toml:['a:1', 'b:2'] => a:1,b:2", "Off => ", "toml:false => "], &["toml:true"]),
    (
        "secret_file users tls_cert tls_key tls_ca ready_file \
         etcd_password_file etcd_tls_ca etcd_tls_cert etcd_tls_key",
        &["A b => A b", "7 => 7", "./off => ./off", "Off => null", "none => null", "toml:false => null"],
        &["toml:true", "toml:['a']"],
    ),
    (
        "data_dir archive",
        &["OFF => none", "None => none", "no => none", "toml:false => none", "./off => ./off"],
        &["toml:true", "toml:''"],
    ),
    (
        "name cluster etcd_user data_dir",
        &["8 => 8", "toml:8 => 8", "007 => 007", "1.50 => 1.50", "true => true", "+1 => +1"],
        &["toml:1.50", "toml:2026-01-01"],
    ),
    ("name cluster etcd_user", &["Off => Off"], &[]),
    (
        "voter fsync read_lease direct_io feed_wal embedded_read_leases http_api pg_forward_writes",
        &["ON => on", "False => off", "1 => on", "toml:false => off", "toml:true => on"],
        &["of"],
    ),
    (
        "http_origins",
        &["toml:['HTTPS://A:443/', 'http://[::1]:81'] => https://a,http://[::1]:81", "off => "],
        &["*", "null", "a:80", "http://a/b", "https://*.a", "http://a:x"],
    ),
    ("http_hosts", &["toml:['a', 'b.c'] => a,b.c", "off => "], &["a:80", "http://a", "*.a"]),
    ("anonymous", &["Local => local", "toml:true => on"], &["all", "no", "toml:false"]),
    ("rdma", &["AUTO => auto", "toml:false => off", "None => off", " Rxe0 => Rxe0"], &["toml:[]"]),
    (
        "rdma_tos",
        &["106 => 106", "0 => 0", "1 => 1", "toml:0x68 => 104", " Auto => null", "off => null"],
        &["256", "-1", "af31", "toml:true"],
    ),
    (
        "session_threads",
        &["1 => 1", " 1,024 => 1024", "toml:4 => 4", " Auto => null"],
        &["0", "1025", "-1", "off", "toml:true", "toml:1.5"],
    ),
    ("embedded_max", &["0 => 0", " 2,000 => 2000", "toml:65535 => 65535"], &["many", "-1", "65536"]),
    ("retention_every election_timeout", &["1m => 1m", "off => off"], &["soon", "1ms", "25h"]),
    ("busy_poll", &["500us => 500us", "1s => 1s", "off => off"], &["on", "1001ms"]),
    ("scrub_every", &["1m => 1m", "off => off"], &["soon", "1ms", "31d"]),
    ("transport", &["TCP => tcp", " Shm => shm"], &["udp"]),
    ("commit_when_short", &["Refuse => refuse"], &["drop"]),
    (
        "commit",
        &["LOCAL => local", "received:1 => received 1", " Flushed  2 => flushed 2"],
        &["applied", "applied:0"],
    ),
    (
        "checkpoint_bytes log_keep_bytes segment_bytes ring_bytes",
        &[" 128 mib  => 128.0 MiB", "128Mi => 128.0 MiB", "toml:134_217_728 => 128.0 MiB"],
        &["big", "toml:-1"],
    ),
    ("offload_above", &["Off => off", "toml:false => off"], &["auto", "80%"]),
    ("segment_bytes ring_bytes", &[], &["100MB"]),
    (
        "memory_quota evict_above disk_headroom",
        &["AUTO => auto", "Off => off", "toml:false => off", " 1 mib => 1048576"],
        &["80%", "512"],
    ),
    ("entry_bytes_max", &["1kib => 1.0 KiB"], &["0", "32MiB"]),
    (
        "connections_max in_flight_max shard_slots page_slots page_entries",
        &["2000 => 2000", " 2_000 => 2000", "2,000 => 2000", "toml:2000 => 2000"],
        &["many", "-1", "2,5"],
    ),
    ("shard_slots page_slots page_entries", &[], &["0", "4294967296"]),
    (
        "deadline archive_every lease read_lease_duration etcd_ttl",
        &["2S => 2s", " 2000 ms => 2s"],
        &["500", "toml:500", "toml:2s"],
    ),
    ("deadline archive_every lease read_lease_duration", &[], &["0s", "1M"]),
    (
        "log",
        &[
            "Warning => warn",
            "none => off",
            "toml:'' => info",
            "info, headwater-wal = WARNING => info,headwater_wal=warn",
            "headwater => headwater=trace",
            "headwater_wal::flush=debug => headwater_wal::flush=debug",
            "h2=off => info,h2=off",
            "tracing => info,tracing=trace",
            "headwater_cli=debug => info,headwater_cli=debug",
            "off,h2=debug => off,h2=debug",
            "info,other=off => info,other=off",
            "[request]=debug => [request]=debug",
        ],
        &["verbose", "wal=debug", "off,headwater_wall=debug", "headwater=loud", "/var/log/node.log"],
    ),
];

fn load(file: &str, variables: &[(&str, &str)], flags: &[&str]) -> Result<Value, String> {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("node.toml");
    std::fs::write(&path, file).unwrap();
    let variables = [&[("HEADWATER_CONFIG", path.to_str().unwrap())], variables].concat();
    let variables = variables.iter().map(|(name, value)| (name.into(), value.into()));
    match Config::load(Program::Rw, ["rw-node"].iter().chain(flags).map(Into::into), variables) {
        Ok((config, _)) => Ok(json!(config)),
        Err(error) => Err(error.0.replace(path.to_str().unwrap(), "node.toml")),
    }
}

fn variable(key: &str) -> String {
    format!("HEADWATER_{}", key.to_uppercase())
}

/// Each source that can express `text`, as errors name it, and its result.
fn from_each_source(key: &str, text: &str) -> Vec<(String, Result<Value, String>)> {
    let first = match key {
        "http_hosts" | "http_origins" => "http_api = true",
        _ if key.starts_with("etcd_") => "etcd = 'a:1'",
        _ => "# Saved on Windows",
    };
    let file = |value: &str| {
        ("node.toml, line 2".into(), load(&format!("\u{feff}{first}\r\n{key} = {value}\r\n"), &[], &[]))
    };
    let (flag, variable) = (format!("--{}", key.replace('_', "-")), variable(key));
    match text.strip_prefix("toml:") {
        Some(value) => vec![file(value)],
        None => vec![
            file(&format!("'{text}'")),
            (format!("variable {variable}"), load(first, &[(&variable, text)], &[])),
            (format!("flag {flag}"), load(first, &[], &[&format!("{flag}={text}")])),
        ],
    }
}

fn keys() -> BTreeSet<&'static str> {
    declarations().iter().map(|declaration| declaration.setting.0).collect()
}

#[test]
fn every_setting_is_a_field_and_has_cases() {
    assert_eq!(keys(), CASES.iter().flat_map(|case| case.0.split(' ')).collect());
    let fields = load("", &[], &[]).unwrap();
    assert_eq!(keys(), fields.as_object().unwrap().keys().map(String::as_str).collect());
}

#[test]
fn every_setting_is_listed_once_and_at_its_own_position() {
    let declarations = declarations();
    assert_eq!(declarations.len(), keys().len(), "two structs declare the same key");
    for pair in declarations.windows(2) {
        let [first, second] = [pair[0], pair[1]];
        let is_shared = first.section == second.section && first.position == second.position;
        assert!(!is_shared, "{} and {} have the same position", first.setting.0, second.setting.0);
    }
}

#[test]
fn an_absent_key_deserializes_as_its_default() {
    assert_eq!(json!(Config::deserialize(json!({})).unwrap()), load("", &[], &[]).unwrap());
}

#[test]
fn every_source_accepts_the_same_spellings() {
    for (key, valid) in CASES.iter().flat_map(|case| case.0.split(' ').map(|key| (key, case.1))) {
        for (text, expected) in valid.iter().map(|case| case.split_once(" => ").unwrap()) {
            for (source, config) in from_each_source(key, text) {
                let parsed = config.unwrap()[key].to_string();
                assert_eq!(parsed.trim_matches('"'), expected, "{key} = {text} ({source})");
            }
        }
    }
}

#[test]
fn errors_name_the_setting_and_its_source() {
    for (key, invalid) in CASES.iter().flat_map(|case| case.0.split(' ').map(|key| (key, case.2))) {
        for (source, config) in invalid.iter().flat_map(|text| from_each_source(key, text)) {
            let error = config.expect_err(key);
            assert!(error.contains(&format!("{key} ({source})")), "{error}");
        }
    }
}

#[test]
fn an_empty_variable_is_unset_except_that_it_disables_etcd() {
    let file = "secret_file = 'secret'\npeers = 'a'\nlog = 'warn'";
    for key in keys() {
        assert_eq!(load(file, &[(&variable(key), "")], &[]), load(file, &[], &[]), "{key}");
    }
    assert_eq!(load("etcd = 'a:1'", &[("HEADWATER_ETCD", "")], &[]).unwrap()["etcd"], "");
}

#[test]
fn flags_override_variables_which_override_the_file() {
    let file = "name = 'file'\ncluster = 'file'\narchive = 'file'";
    let variables = [("HEADWATER_NAME", "variable"), ("HEADWATER_CLUSTER", "variable")];
    let common = Common::deserialize(load(file, &variables, &["--name=7"]).unwrap()).unwrap();
    assert_eq!([&common.name, &common.cluster, &common.archive], ["7", "variable", "file"]);
    assert_eq!(common.data_dir(), Some("headwater-7".into()));
    assert_eq!(Common { data_dir: Some("none".into()), ..common }.data_dir(), None);
}

#[test]
fn a_type_of_service_is_rejected_where_it_has_no_effect() {
    for (setting, cause) in [
        ("--rdma=off", "`rdma` is off"),
        ("--transport=tcp", "`transport` excludes verbs"),
        ("--transport=shm", "`transport` excludes verbs"),
        ("--tls-ca=ca", "TLS disables RDMA"),
    ] {
        let error = load("rdma_tos = 0", &[], &[setting]).unwrap_err();
        assert!(error.contains("rdma_tos") && error.contains(cause), "{error}");
        load("rdma_tos = 'auto'", &[], &[setting]).unwrap();
    }
    load("rdma_tos = 106", &[], &["--tls-ca=ca", "--rdma=mlx5_0", "--transport=verbs"]).unwrap();
}

#[test]
fn anonymous_access_can_be_off_with_a_secret() {
    assert_eq!(load("anonymous = false\nsecret_file = 'secret'", &[], &[]).unwrap()["anonymous"], "local");
}

#[test]
fn values_that_are_probably_mistakes_cause_a_warning() {
    let warned = |file: &str| {
        let config = Config::deserialize(load(file, &[], &[]).unwrap()).unwrap();
        Vec::from_iter(config.warnings().into_iter().map(|(setting, _)| setting)).join(" ")
    };
    for (file, setting) in [
        ("", ""),
        ("data_dir = '~/data'", "data_dir"),
        ("archive = \"backup\\r\"", "archive"),
        ("users = ' users.toml'", "users"),
        ("connections_max = 0", "connections_max"),
        ("tls_ca = 'ca'", "tls_ca"),
        ("tls_cert = 'cert'", ""),
        ("tls_cert = 'cert'\npeers = 'a'", "tls_cert"),
        ("tls_cert = 'cert'\npeers = 'a'\ntls_ca = 'ca'", ""),
    ] {
        assert_eq!(warned(file), setting, "{file}");
    }
}

#[test]
fn http_settings_without_an_effect_are_refused() {
    for (flags, setting) in [
        (&["--http-api=on", "--http-listen=off"][..], "http_api"),
        (&["--pg-forward-writes=on", "--pg-listen=off"], "pg_forward_writes"),
        (&["--http-origins=http://a"], "http_origins"),
        (&["--http-hosts=a"], "http_hosts"),
        (&["--http-api=on", "--http-hosts=a", "--secret-file=secret"], "http_hosts"),
    ] {
        let error = load("", &[], flags).unwrap_err();
        assert!(error.starts_with(setting), "{error}");
    }
}
