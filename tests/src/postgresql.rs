//! PostgreSQL as a process.

use std::fs::{self, File};
use std::os::unix::fs::chown;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::cluster::{eventually, free_port};

/// One server. It is killed when dropped, and prints the end of its log if the test is failing.
pub struct PostgreSql {
    dir: TempDir,
    address: String,
    process: Child,
}

impl PostgreSql {
    /// Starts an empty server with `fsync` off, and waits until it serves.
    pub async fn start() -> PostgreSql {
        PostgreSql::new(&std::env::temp_dir(), &["-F"]).await
    }

    /// Like [`PostgreSql::start`], but with default durability and its data under `parent`.
    pub async fn durable(parent: &Path) -> PostgreSql {
        PostgreSql::new(parent, &[]).await
    }

    async fn new(parent: &Path, options: &[&str]) -> PostgreSql {
        let dir = own_dir(parent);
        let made = command("initdb", dir.path())
            .args(["--no-sync", "--auth=trust", "--username=postgres", "--encoding=UTF8", "--no-locale"])
            .status();
        assert!(made.is_ok_and(|made| made.success()), "initdb: {}", log(dir.path()));
        PostgreSql::serve(dir, options).await
    }

    /// Starts a second server that follows this one, and configures commits here to wait until they are applied there.
    pub async fn standby(&self, parent: &Path) -> PostgreSql {
        self.standby_via(parent, &self.address).await
    }

    /// Like [`PostgreSql::standby`], but the standby reaches this server through `address`.
    pub async fn standby_via(&self, parent: &Path, address: &str) -> PostgreSql {
        let dir = own_dir(parent);
        let (host, port) = address.rsplit_once(':').expect("an address has a port");
        let copied = command("pg_basebackup", dir.path())
            .args(["-h", host, "-p", port, "-U", "postgres", "-R", "-X", "stream", "-c", "fast"])
            .status();
        assert!(copied.is_ok_and(|copied| copied.success()), "pg_basebackup: {}", log(dir.path()));
        let standby = PostgreSql::serve(dir, &[]).await;
        let settings = self.dir.path().join("data/postgresql.auto.conf");
        let waits = "synchronous_standby_names = '*'\nsynchronous_commit = remote_apply\n";
        fs::write(settings, waits).expect("the settings can be written");
        let reloaded = command("pg_ctl", self.dir.path()).arg("reload").status();
        assert!(reloaded.is_ok_and(|reloaded| reloaded.success()), "pg_ctl: {}", log(self.dir.path()));
        standby
    }

    async fn serve(dir: TempDir, options: &[&str]) -> PostgreSql {
        let port = free_port().to_string();
        // No socket in the file system.
        let process = command("postgres", dir.path())
            .args(["-h", "127.0.0.1", "-p", &port, "-k", ""])
            .args(options)
            .spawn()
            .expect("PostgreSQL can be started");
        let server = PostgreSql { dir, address: format!("127.0.0.1:{port}"), process };
        eventually("PostgreSQL serves", async || accepts_sessions(&server.address).await.ok()?.then_some(()))
            .await;
        server
    }

    /// Its `HOST:PORT`.
    pub fn address(&self) -> &str {
        &self.address
    }
}

/// Whether the server accepts sessions. While it starts up, it responds with an error instead of an
/// authentication request.
async fn accepts_sessions(address: &str) -> std::io::Result<bool> {
    let mut stream = TcpStream::connect(address).await?;
    let parameters = b"user\0postgres\0\0";
    let bytes = 8 + parameters.len() as u32;
    stream.write_u32(bytes).await?;
    // Protocol 3.0.
    stream.write_u32(3 << 16).await?;
    stream.write_all(parameters).await?;
    Ok(stream.read_u8().await? == b'R')
}

/// A temporary directory that the server's user owns.
fn own_dir(parent: &Path) -> TempDir {
    let dir = tempfile::tempdir_in(parent).expect("a temporary directory can be made");
    if let Some((uid, gid)) = unprivileged() {
        chown(dir.path(), Some(uid), Some(gid)).expect("root can give a folder away");
    }
    dir
}

/// A command for the PostgreSQL program `name`, with its data and log in `dir`.
fn command(name: &str, dir: &Path) -> Command {
    let log = File::options().create(true).append(true).open(dir.join("log")).expect("a log can be made");
    let mut command = Command::new(program(name));
    if let Some((uid, gid)) = unprivileged() {
        command.uid(uid).gid(gid);
    }
    command.current_dir(dir).arg("-D").arg(dir.join("data"));
    command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(log);
    command
}

fn log(dir: &Path) -> String {
    fs::read_to_string(dir.join("log")).unwrap_or_default()
}

impl Drop for PostgreSql {
    fn drop(&mut self) {
        let _ = self.process.kill().and_then(|()| self.process.wait());
        if std::thread::panicking() {
            let log = log(self.dir.path());
            let lines: Vec<&str> = log.lines().collect();
            eprintln!(
                "--- the end of PostgreSQL's log\n{}",
                lines[lines.len().saturating_sub(20)..].join("\n")
            );
        }
    }
}

/// The path of a PostgreSQL program. Debian installs them in one directory per version.
fn program(name: &str) -> PathBuf {
    let versions = fs::read_dir("/usr/lib/postgresql").into_iter().flatten().flatten();
    let found =
        versions.map(|version| version.path().join("bin").join(name)).filter(|path| path.exists()).max();
    // A server in PATH comes first, so that a benchmark can use a newer version than the distribution's.
    let path = std::env::var_os("PATH").unwrap_or_default();
    let chosen = std::env::split_paths(&path).find(|dir| dir.join("initdb").exists());
    let program = chosen.map(|dir| dir.join(name)).or(found).unwrap_or_else(|| name.into());
    let runs = Command::new(&program).arg("--version").stdout(Stdio::null()).status().is_ok();
    assert!(
        runs,
        "these tests need PostgreSQL's `{name}`: run `scripts/install-deps --postgres` (Debian's package postgresql)"
    );
    program
}

/// PostgreSQL refuses to run as root. For root, returns the uid and gid of the user that its package created.
fn unprivileged() -> Option<(u32, u32)> {
    if !rustix::process::geteuid().is_root() {
        return None;
    }
    let users = fs::read_to_string("/etc/passwd").expect("there is a list of users");
    let user = users.lines().find(|line| line.starts_with("postgres:")).expect("there is a user postgres");
    let fields: Vec<&str> = user.split(':').collect();
    let id = |field: &str| field.parse().expect("an id is a number");
    Some((id(fields[2]), id(fields[3])))
}
