//! Parsing only: nothing here opens a socket.

use clap::Parser;

use super::*;
use crate::Cli;
use crate::exit::Exit;

fn parse(file: &str, variables: &[(&str, &str)], flags: &[&str]) -> Result<ClusterArgs, Failure> {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("c.toml");
    std::fs::write(&path, file).unwrap();
    let line = [&["headwater", "--config", path.to_str().unwrap()], flags].concat();
    let args = Cli::try_parse_from(line).unwrap().cluster;
    let settings = Settings::load(&args, variables.iter().map(|(name, value)| (name.into(), value.into())))?;
    Ok(ClusterArgs { settings: settings.into(), ..args })
}

#[test]
fn nodes_come_from_the_flag_the_variable_the_file_or_the_default() {
    for (file, variable, flags, expected) in [
        ("nodes = 'f'", "v", &["shards", "--nodes", "a:1, b", "--nodes", "::1"][..], "a:1 b:7600 [::1]:7600"),
        ("nodes = 'f'", "a:1, b,", &["shards"], "a:1 b:7600"),
        ("nodes = 'a:1, b'", "", &["shards"], "a:1 b:7600"),
        ("nodes = ['a:1', 'b']", "", &["shards"], "a:1 b:7600"),
        ("", "", &["shards"], "127.0.0.1:7600"),
    ] {
        let args = parse(file, &[("HEADWATER_NODES", variable)], flags).unwrap();
        assert_eq!(args.nodes().unwrap().join(" "), expected);
    }
}

#[test]
fn a_nodes_file_gives_its_own_address_and_then_its_peers() {
    for (file, expected) in [
        ("listen = 'b'\npeers = 'a,b,c:1'\ncommit = 'flushed 1'", "b:7600 a:7600 c:1"),
        ("listen = '0.0.0.0:7601'\nadvertise = 'db'\nrw = 'a'", "db:7601 a:7600"),
        ("listen = '[::]:7601'\nadvertise = 'auto'", "[::1]:7601"),
        ("listen = '127.0.0.1:0'\nrw = 'a'", "a:7600"),
        ("Data-Dir = '/data'\nrw = 'off'", "127.0.0.1:7600"),
    ] {
        let args = parse(&format!("{file}\ndeadline = '1h'"), &[], &["shards"]).unwrap();
        assert_eq!(args.nodes().unwrap().join(" "), expected);
        assert_eq!(args.deadline().unwrap(), Duration::from_secs(5), "that deadline is the node's");
        assert_eq!(parse(file, &[], &["shards", "--nodes", "x"]).unwrap().nodes().unwrap(), ["x:7600"]);
    }
    let mixed = parse("nodes = 'a'\npeers = 'b'", &[], &["shards"]).unwrap_err();
    assert!(mixed.to_string().contains("unknown setting \"peers\""), "{mixed}");
}

#[test]
fn files_and_flags_accept_ordinary_spellings() {
    let file =
        "\u{feff}deadline = '250 MS'\r\nconsistency = 'Bounded 50ms'\r\nFrom = 'RW'\r\ntls-ca = false\r\n";
    let variables =
        [("HEADWATER_TLS_CA", ""), ("HEADWATER_SECRET_FILE", "Off"), ("HEADWATER_DEADLINE", "1s")];
    let args = parse(file, &variables, &["shards"]).unwrap();
    let settings = args.settings().unwrap();
    assert_eq!(args.deadline().unwrap(), Duration::from_millis(250));
    assert_eq!(settings.consistency().unwrap(), Consistency::Bounded(Duration::from_millis(50)));
    assert_eq!(settings.readers().unwrap(), Readers::Rw);
    args.identity().unwrap();
    for line in [
        "head|s|--from=RW|--consistency=at_least 4,096",
        "bench|read|--op=Scan|--payload=1KiB|--seconds=1m|--commit=Received:1|--node=a",
        "bench|cas|--shards=1,000|--rate=10_000|--truncate-every=1_000|--connections= 2",
        "chaos|--pace-ms=1,000|--seconds=1,800|--seed=1_000",
        "chaos|--only=Kill-RW, storm|--read-lease=true",
    ] {
        let flags = Vec::from_iter(line.split('|').chain(["--deadline=2S"]));
        assert_eq!(parse(file, &[], &flags).unwrap().deadline().unwrap(), Duration::from_secs(2));
    }
}

#[test]
fn errors_name_the_setting_and_its_source() {
    let error = |file: &str, variables: &[(&str, &str)], flags: &[&str]| {
        let used = parse(file, variables, flags).and_then(|args| {
            let settings = args.settings()?;
            Ok((
                args.nodes()?,
                args.identity()?,
                args.deadline()?,
                settings.consistency()?,
                settings.readers()?,
            ))
        });
        let failure = used.unwrap_err();
        assert_eq!(failure.exit(), Exit::Usage);
        failure.to_string()
    };
    for key in ["node", "nodes", "user", "secret_file", "tls_ca", "deadline", "consistency", "from"] {
        let error = error(&format!("\n{key} = true"), &[], &["shards"]);
        assert!(error.contains(key) && error.contains("c.toml, line 2"), "{error}");
    }
    for nodes in ["a:0", ":7", ""] {
        let error = error("", &[], &["shards", "--nodes", nodes]);
        assert!(error.contains("flag --nodes") && error.contains(nodes), "{error}");
    }
    for variable in ["HEADWATER_NODES", "HEADWATER_SECRET_FILE", "HEADWATER_TLS_CA"] {
        assert!(error("", &[(variable, "missing/file")], &["shards"]).contains(variable));
    }
}

#[test]
fn an_unreachable_default_node_is_a_usage_error() {
    for (file, exit) in [("", Exit::Usage), ("nodes = 'a'", Exit::Failed)] {
        let error = ClientError::Unreachable { address: "a:7600".into(), why: "refused".into() };
        let failure = Failure::of("connecting".to_owned())(error);
        assert_eq!(parse(file, &[], &["shards"]).unwrap().suggest_nodes(failure).exit(), exit);
    }
}
