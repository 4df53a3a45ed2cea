//! `headwater init`, its script `install`, and `--check-config`. `manual::deploy` starts a cluster from these files.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use headwater_security::{Certificate, Guard, Identity};
use headwater_tests::cluster::program;
use headwater_tests::kit::{Output, cli};
use tempfile::TempDir;

fn init(dir: &Path, args: &str) -> Output {
    cli("init").args(args).dir(dir).run_blocking()
}

fn initialized(args: &str) -> TempDir {
    let dir = tempfile::tempdir().unwrap();
    succeeds(init(dir.path(), args));
    dir
}

#[track_caller]
fn succeeds(output: Output) -> Output {
    assert_eq!(output.code, 0, "{}", output.stderr);
    output
}

#[track_caller]
fn fails(output: Output, code: i32, cause: &str) {
    assert!(output.code == code && output.stderr.contains(cause), "{}: {}", output.code, output.stderr);
}

/// The contents of every file below `dir`.
fn files(dir: &Path) -> BTreeMap<PathBuf, String> {
    let paths = fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path());
    let below = |path: PathBuf| match path.is_dir() {
        true => files(&path),
        false => BTreeMap::from([(path.clone(), fs::read_to_string(path).unwrap())]),
    };
    paths.flat_map(below).collect()
}

fn settings(host_dir: &Path) -> BTreeMap<String, String> {
    toml::from_str(&fs::read_to_string(host_dir.join("node.toml")).unwrap()).unwrap()
}

/// Whether a client that trusts the cluster's authority accepts the host's certificate at `address`.
fn is_accepted(host_dir: &Path, address: &str) -> bool {
    let certificate = Certificate::open(&host_dir.join("node.pem"), &host_dir.join("node.key")).unwrap();
    let client = Identity::default().trusting(&host_dir.join("../client/ca.pem")).unwrap();
    Guard { users: None, certificate: Some(certificate) }.certificate_errors(address, &client).is_empty()
}

fn install(host_dir: &Path, root: &Path, args: &[&str]) -> Output {
    Output::of(Command::new("sh").arg(host_dir.join("install")).args(args).env("DESTDIR", root))
}

#[test]
fn the_files_are_safe_by_default_and_secrets_are_private() {
    let dir = tempfile::tempdir().unwrap();
    fs::write(dir.path().join("password"), "sesame").unwrap();
    let options = "--cluster shop --alias db.example --archive s3://bucket/shop --rdma mlx5_0 --read-lease \
        --etcd e1,e2 --etcd-user shop --etcd-password-file password";
    let printed = succeeds(init(dir.path(), &format!("db1 db2:7000 [2001:db8::3] {options}"))).stdout;
    let cluster = dir.path().join("cluster");

    let host = cluster.join("db2");
    for (key, value) in [
        ("read_lease", "on"),
        ("cluster", "shop"),
        ("listen", "0.0.0.0:7000"),
        ("advertise", "db2:7000"),
        ("peers", "db1:7600,db2:7000,[2001:db8::3]:7600"),
        ("http_api", "on"),
        ("pg_forward_writes", "on"),
        ("archive", "s3://bucket/shop"),
        ("rdma", "mlx5_0"),
        ("etcd", "e1,e2"),
        ("etcd_password_file", "/etc/headwater/etcd.password"),
    ] {
        assert_eq!(settings(&host)[key], value);
    }
    assert!(!settings(&host).contains_key("commit"), "the mode must follow the voters");
    assert_eq!(fs::read_to_string(host.join("etcd.password")).unwrap(), "sesame");
    for (address, expected) in
        [("db2:1", true), ("db.example:1", true), ("localhost:1", true), ("db1:1", false)]
    {
        assert_eq!(is_accepted(&host, address), expected, "{address}");
    }
    assert!(is_accepted(&cluster.join("2001_db8__3"), "[2001:db8::3]:1"));

    let files = files(&cluster);
    let holders = |name: &str| {
        let secret = files[&cluster.join(name)].trim();
        assert!(!printed.contains(secret), "{name} is printed");
        Vec::from_iter(files.iter().filter(|(_, text)| text.contains(secret)).map(|(path, _)| path))
    };
    for (name, copies) in [
        ("ca.key", 1),
        ("db1/node.key", 1),
        ("client/admin.secret", 1),
        ("prometheus/prometheus.secret", 1),
        ("secret", 4),
        ("users.toml", 4),
        ("etcd.password", 4),
    ] {
        let modes =
            holders(name).into_iter().map(|path| path.metadata().unwrap().permissions().mode() & 0o777);
        assert_eq!(Vec::from_iter(modes), vec![0o600; copies], "{name}");
    }
}

#[test]
fn bad_input_writes_nothing() {
    let dir = tempfile::tempdir().unwrap();
    for (args, cause) in [
        ("a b", "needs 3 hosts"),
        ("a b A:7601", "a is listed twice"),
        ("a b client", "for its own files"),
        ("a b c --archive backup", "absolute path"),
        ("a b c --rdma auto", "name of a device"),
        ("a b c --etcd-user ann", "--etcd"),
        ("a b c --valid-for 0s", "--valid-for"),
        ("a b c --renew", "cannot be used with"),
        ("--add-voter d --archive /backup", "cannot be used with"),
        ("--add-reader d", "a directory that `init` wrote"),
        ("--renew", "a directory that `init` wrote"),
    ] {
        fails(init(dir.path(), args), 2, cause);
    }
    fails(init(dir.path(), "a b c --etcd e --etcd-tls-ca missing.pem"), 1, "missing.pem");
    assert_eq!(fs::read_dir(&dir).unwrap().count(), 0);
}

#[test]
fn later_commands_overwrite_nothing() {
    let dir = initialized("a b c --alias lb");
    let cluster = dir.path().join("cluster");
    succeeds(cli("user ann --role writer --file users.toml").dir(&cluster).run_blocking());
    let before = files(&cluster);
    fails(init(dir.path(), "x y z"), 2, "is not empty");
    fails(init(dir.path(), "--add-voter a"), 2, "cluster/a exists");
    assert_eq!(files(&cluster), before);

    succeeds(init(dir.path(), "--add-reader r"));
    succeeds(init(dir.path(), "--add-voter d"));
    let after = files(&cluster);
    assert!(before.iter().all(|(path, text)| after[path] == *text));
    assert_eq!(settings(&cluster.join("r"))["voter"], "off");
    assert_eq!(settings(&cluster.join("d"))["peers"], "a:7600,b:7600,c:7600,d:7600");
    assert!(after[&cluster.join("d/users.toml")].contains("[ann]"));
    assert!(after[&cluster.join("prometheus/targets/r.yml")].contains("r:7800"));

    succeeds(init(dir.path(), "--renew"));
    let renewed = files(&cluster);
    for (path, text) in &after {
        assert_eq!(renewed[path] != *text, path.ends_with("node.pem"), "{}", path.display());
        assert!(renewed.values().any(|kept| kept == text), "{} is lost", path.display());
    }
    assert!(["a", "d", "r"].iter().all(|host| is_accepted(&cluster.join(host), "lb:1")));

    // The key of another authority would sign certificates that every client rejects.
    fs::copy(initialized("a b c").path().join("cluster/ca.key"), cluster.join("ca.key")).unwrap();
    let before = files(&cluster);
    fails(init(dir.path(), "--renew"), 1, "ca.pem does not accept");
    assert_eq!(files(&cluster), before);
}

#[test]
fn only_the_original_first_host_may_bootstrap() {
    let dir = initialized("a b c");
    let service = |host: &str| {
        let root = tempfile::tempdir().unwrap();
        succeeds(install(&dir.path().join("cluster").join(host), root.path(), &[])).stdout
    };
    assert!(service("a").contains("headwater-rw") && service("b").contains("headwater-ro"));
    fs::rename(dir.path().join("cluster/a"), dir.path().join("old")).unwrap();
    succeeds(init(dir.path(), "--add-voter a"));
    assert!(service("a").contains("headwater-ro"));
}

#[test]
fn install_replaces_only_the_packages_settings_and_a_renewed_certificate() {
    let dir = initialized("a b c");
    let host = |name: &str| dir.path().join("cluster").join(name);
    let root = dir.path().join("root");
    let installed = root.join("etc/headwater");
    fs::create_dir_all(&installed).unwrap();
    fs::write(installed.join("node.toml"), include_str!("../../../deploy/debian/node.toml")).unwrap();

    succeeds(install(&host("a"), &root, &["--move"]));
    assert_eq!(settings(&installed)["name"], "a");
    assert_eq!(installed.join("node.key").metadata().unwrap().permissions().mode() & 0o777, 0o600);
    // The original is still there, and a second run changes nothing.
    let before = files(&root);
    succeeds(install(&host("a"), &root, &[]));
    fails(install(&host("b"), &root, &[]), 1, "exists and differs");
    fails(install(&host("b"), &root, &["--renew"]), 1, "is this the right host?");
    assert_eq!(files(&root), before);

    fs::write(installed.join("users.toml"), "# edited on the host").unwrap();
    succeeds(init(dir.path(), "--renew"));
    succeeds(install(&host("a"), &root, &["--renew"]));
    assert_eq!(fs::read(installed.join("node.pem")).unwrap(), fs::read(host("a").join("node.pem")).unwrap());
    assert_eq!(fs::read_to_string(installed.join("users.toml")).unwrap(), "# edited on the host");
}

#[test]
fn check_config_finds_what_would_prevent_a_start_and_changes_nothing() {
    // The check binds nothing, so the port may be taken.
    let taken = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let dir = initialized(&format!("{} b c", taken.local_addr().unwrap()));
    let host = dir.path().join("cluster/127.0.0.1");
    let valid = fs::read_to_string(host.join("node.toml")).unwrap().replace("/etc/headwater/", "");
    let valid = valid.replace("/var/lib/headwater", "data");
    let check = |text: &str| {
        fs::write(host.join("checked.toml"), text).unwrap();
        let mut command = Command::new(program("rw-node"));
        Output::of(
            command.args(["--config", "checked.toml", "--check-config"]).current_dir(&host).env_clear(),
        )
    };
    assert_eq!(succeeds(check(&valid)).stdout, "the settings are valid\n");
    assert!(succeeds(check(&format!("{valid}archive = 'unmounted'"))).stderr.contains("no such directory"));
    for (text, cause) in [
        (format!("{valid}comit = 'auto'"), "did you mean commit?"),
        (valid.replace("node.key", "../b/node.key"), "tls_key"),
        (valid.replace("users.toml", "missing.toml"), "missing.toml"),
        (valid.replace("\"data\"", "\"secret\""), "is not a directory"),
        (format!("{valid}voter = 'off'"), "always a voter"),
        (format!("{valid}archive = 'ftp://a/b'"), "archive"),
        (format!("{valid}etcd = 'https://127.0.0.1'"), "set etcd_tls_ca"),
        ("http_listen = '0.0.0.0'".into(), "without authentication"),
    ] {
        fails(check(&text), 1, cause);
    }
    assert!(!host.join("data").exists());
}
