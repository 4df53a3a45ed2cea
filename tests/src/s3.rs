//! A private S3 server on loopback, with dummy credentials. `scripts/install-deps --s3` installs it.

use std::path::Path;
use std::process::{Child, Command, Stdio};

use tempfile::TempDir;

use crate::cluster::{eventually, free_port};

const KEY_ID: &str = "dummy-key-id";
const SECRET: &str = "dummy-secret";
const REGION: &str = "us-east-1";

/// A server with one bucket, named `bucket`. It is killed when dropped.
pub struct S3 {
    address: String,
    process: Child,
    dir: TempDir,
}

impl S3 {
    /// Starts MinIO, or Moto if only that is installed, and waits until the bucket exists.
    pub async fn start() -> S3 {
        let test = std::env::current_exe().expect("the test has a path");
        let installed = test.ancestors().map(|dir| dir.join("s3-server")).find(|dir| dir.exists());
        let installed = installed.expect("no S3 server: run scripts/install-deps --s3");
        let dir = tempfile::tempdir().expect("a temporary directory can be created");
        let port = free_port().to_string();
        let address = format!("127.0.0.1:{port}");
        let minio = installed.join("minio/bin/minio");
        let mut command = Command::new(&minio);
        if minio.exists() {
            command.args(["server", "--quiet", "--address", &address]).arg(dir.path().join("data"));
            command.env_clear().env("HOME", dir.path());
            command.envs([("MINIO_ROOT_USER", KEY_ID), ("MINIO_ROOT_PASSWORD", SECRET)]);
            command.envs([("MINIO_UPDATE", "off"), ("MINIO_BROWSER", "off"), ("MINIO_CI_CD", "on")]);
        } else {
            command = Command::new("python3");
            command.args(["-m", "moto.server", "--host", "127.0.0.1", "--port", &port]);
            command.env("PYTHONPATH", installed.join("moto")).stderr(Stdio::null());
            command.envs(S3::variables(&address));
        }
        let process =
            command.stdin(Stdio::null()).stdout(Stdio::null()).spawn().expect("the S3 server starts");
        let server = S3 { address, process, dir };
        eventually("the S3 server creates a bucket", || async {
            server.request("PUT", "/bucket").then_some(())
        })
        .await;
        server
    }

    /// Its `HOST:PORT`.
    pub fn address(&self) -> &str {
        &self.address
    }

    /// The directory with MinIO's files.
    pub fn dir(&self) -> &Path {
        self.dir.path()
    }

    /// The environment for a client that reaches the server at `address`. With explicit keys, a client looks for no
    /// other credentials.
    pub fn variables(address: &str) -> [(&'static str, String); 9] {
        let endpoint = format!("http://{address}");
        [
            ("AWS_ACCESS_KEY_ID", KEY_ID),
            ("AWS_SECRET_ACCESS_KEY", SECRET),
            ("AWS_SESSION_TOKEN", ""),
            ("AWS_REGION", REGION),
            ("AWS_ENDPOINT", &endpoint),
            ("AWS_ENDPOINT_URL", &endpoint),
            ("AWS_ENDPOINT_URL_S3", &endpoint),
            ("AWS_ALLOW_HTTP", "true"),
            ("NO_PROXY", "127.0.0.1"),
        ]
        .map(|(name, value)| (name, value.to_owned()))
    }

    /// Sends a signed request without a body, and returns whether it succeeded.
    pub fn request(&self, method: &str, path: &str) -> bool {
        let mut curl = Command::new("curl");
        curl.args(["--silent", "--fail", "--noproxy", "*", "--request", method]);
        curl.args(["--aws-sigv4", &format!("aws:amz:{REGION}:s3"), "--user", &format!("{KEY_ID}:{SECRET}")]);
        curl.arg(format!("http://{}{path}", self.address)).output().expect("curl runs").status.success()
    }
}

impl Drop for S3 {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}
