//! Every setting works as a flag, as an environment variable and in a configuration file.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::process::Command;

use headwater_client::{Connection, Identity};
use headwater_harness::cluster::{Node, PATIENCE, eventually, free_port};
use headwater_tests::kit::Process;
use rustix::process::Signal;
use tempfile::TempDir;

use crate::support::{closed_address, command, fixture, fixture_lines, succeed};

#[derive(Clone, Copy)]
enum Source {
    Flags,
    Variables,
    File,
    FileFromVariable,
}

/// A directory with the files that the settings name.
fn credentials() -> TempDir {
    let dir = tempfile::tempdir().unwrap();
    let tls = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
    fs::write(dir.path().join("cert.pem"), tls.cert.pem()).unwrap();
    fs::write(dir.path().join("key.pem"), tls.signing_key.serialize_pem()).unwrap();
    fs::write(dir.path().join("secret"), "0123456789abcdef").unwrap();
    for file in ["users.toml", "user-password.txt"] {
        fs::copy(fixture(file), dir.path().join(file)).unwrap();
    }
    dir
}

/// Passes every node setting through `source`. Returns the values used.
fn configure(node: &mut Command, dir: &Path, source: Source, closed: &str) -> BTreeMap<String, String> {
    let own = format!("127.0.0.1:{}", free_port());
    let (mut used, mut toml) = (BTreeMap::new(), String::new());
    for line in fixture_lines("settings.txt") {
        let [key, flag, variable, values] = Vec::from_iter(line.split_whitespace()).try_into().unwrap();
        let value = values.split('|').cycle().nth(source as usize).unwrap();
        let value =
            value.replace("$OWN", &own).replace("$CLOSED", closed).replace("$EMPTY", "").replace('~', " ");
        match source {
            Source::Flags => _ = node.args([flag, &value]),
            Source::Variables => _ = node.env(variable, &value),
            _ if value.parse::<u64>().is_ok() => toml += &format!("{key} = {value}\n"),
            _ => toml += &format!("{key} = {value:?}\n"),
        }
        used.insert(key.to_owned(), value);
    }
    fs::write(dir.join("node.toml"), toml).unwrap();
    match source {
        Source::FileFromVariable => node.env("HEADWATER_CONFIG", "node.toml"),
        _ => node.args(["--config", "node.toml"]),
    };
    used
}

async fn start_and_stop(program: &str, source: Source) {
    let dir = credentials();
    let dir = dir.path();
    fs::create_dir(dir.join("archive")).unwrap();
    let (_reserved, closed) = closed_address();
    let mut node = command(dir, program);
    let used = configure(&mut node, dir, source, &closed);
    let mut process = Process::spawn(&mut node);
    let address = eventually("the node writes its ready file", async || {
        assert!(!process.has_exited(), "{node:?}");
        fs::read_to_string(dir.join("ready")).ok().filter(|text| text.ends_with('\n'))
    })
    .await;
    assert_eq!(address.trim(), used["listen"]);

    let identity =
        Identity::default().node(&dir.join("secret")).unwrap().trusting(&dir.join("cert.pem")).unwrap();
    let connection = Connection::open_as(&identity, address.trim(), PATIENCE).await.unwrap();
    let status = connection.status(PATIENCE).await.unwrap();
    assert_eq!((&status.name, &status.cluster), (&used["name"], &used["cluster"]));
    assert_eq!(status.fsync_off, used["fsync"] == "off");
    assert_eq!(status.doors.pg.is_none(), used["pg_listen"] == "off");
    assert_eq!(status.doors.http.is_none(), used["http_listen"] == "off");
    assert!(dir.join(&used["data_dir"]).is_dir());
    if program == "rw-node" {
        assert_eq!(status.commit.unwrap().to_string(), used["commit"]);
    }
    drop(connection);
    process.signal(Signal::TERM);
    assert_eq!(process.exit_code(), 0);
}

#[tokio::test]
async fn nodes_accept_every_setting_from_every_source() {
    for source in [Source::Flags, Source::Variables, Source::File] {
        start_and_stop("rw-node", source).await;
        start_and_stop("ro-node", source).await;
    }
    // The fourth values include `transport = verbs`, for which an RO would need a device.
    start_and_stop("rw-node", Source::FileFromVariable).await;
}

/// Without this, a node that ignored a removed setting would pass the test above.
#[tokio::test]
async fn an_unknown_setting_exits_with_1() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("node.toml");
    fs::write(&file, "bogus = 1").unwrap();
    for variable in ["HEADWATER_BOGUS", "HEADWATER_CONFIG"] {
        let mut node = Node::rw(dir.path(), "rw");
        node.set_variable(variable, &file).spawn();
        assert_eq!(node.exited().await.code(), Some(1));
    }
}

#[tokio::test]
async fn the_cli_accepts_every_setting_and_a_user_of_the_release() {
    let dir = credentials();
    let dir = dir.path();
    let mut node = Node::rw(dir, "rw");
    for (flag, file) in [
        ("secret-file", "secret"),
        ("users", "users.toml"),
        ("tls-cert", "cert.pem"),
        ("tls-key", "key.pem"),
        ("tls-ca", "cert.pem"),
    ] {
        node.set(flag, dir.join(file).display());
    }
    node.start().await;
    let toml = fs::read_to_string(fixture("cli.toml")).unwrap().replace("$OWN", node.address());
    fs::write(dir.join("cli.toml"), toml).unwrap();
    succeed(&mut command(dir, "headwater --config cli.toml shards app/"));

    let exit_code = |variables: &[(&str, &str)]| {
        let mut append = command(dir, "headwater --deadline 60s append app/s data");
        append.env("HEADWATER_NODES", node.address()).env("HEADWATER_USER", "ann");
        append.envs(variables.iter().copied()).output().unwrap().status.code().unwrap()
    };
    let password = fs::read_to_string(dir.join("user-password.txt")).unwrap();
    let secret = ("HEADWATER_SECRET", password.trim());
    assert_eq!(exit_code(&[("HEADWATER_SECRET_FILE", "user-password.txt")]), 0);
    assert_eq!(exit_code(&[secret, ("HEADWATER_TLS_CA", "cert.pem")]), 0);
    assert_eq!(exit_code(&[secret, ("HEADWATER_TLS_CA", "missing.pem")]), 2);
    assert_eq!(exit_code(&[("HEADWATER_SECRET", "wrong")]), 1);
}
