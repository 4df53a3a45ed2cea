//! The choices for a new cluster, and the settings that all its nodes share.

use std::net::IpAddr;
use std::path::PathBuf;

use clap::Args;
use headwater_settings::{file, is_off, list};
use toml_edit::Value;

use super::RECOMMENDED;
use super::files::Files;
use super::host::certifiable_name;
use super::layout::{
    ALIASES, CA_CERTIFICATE, ETCD_FILES, INSTALLED_DIR, NODE_CERTIFICATE, NODE_KEY, SECRET, SETTINGS, USERS,
};
use crate::failure::Failure;

#[derive(Args, Debug)]
pub(super) struct ClusterOptions {
    /// Name of the cluster [default: headwater]
    #[arg(long, value_name = "NAME", value_parser = cluster_name)]
    cluster: Option<String>,
    /// Backup location: a directory that every host mounts, or s3://BUCKET/PREFIX
    #[arg(long, value_name = "DIR|URL", value_parser = archive)]
    archive: Option<String>,
    /// RDMA device that the hosts replicate over; RDMA traffic is not encrypted
    #[arg(long, value_name = "DEVICE", value_parser = rdma_device)]
    rdma: Option<String>,
    /// Serve strong reads without a round trip, by trusting the clocks; unsafe on virtual machines that get paused or migrated
    #[arg(long)]
    read_lease: bool,
    /// Further name or IP address for every certificate, such as a load balancer's; repeat it for several
    #[arg(long, value_name = "NAME", value_parser = certifiable_name)]
    alias: Vec<String>,
    /// Endpoints of a running etcd, which then chooses the next RW [default: the voters elect it]
    #[arg(long, value_name = "HOST[:PORT],…", value_parser = endpoints)]
    etcd: Option<String>,
    /// Certificate authorities of etcd's servers (PEM)
    #[arg(long, value_name = "FILE", requires = "etcd")]
    etcd_tls_ca: Option<PathBuf>,
    /// Client certificate for etcd (PEM)
    #[arg(long, value_name = "FILE", requires_all = ["etcd_tls_ca", "etcd_tls_key"])]
    etcd_tls_cert: Option<PathBuf>,
    /// Private key of --etcd-tls-cert (PEM)
    #[arg(long, value_name = "FILE", requires = "etcd_tls_cert")]
    etcd_tls_key: Option<PathBuf>,
    /// etcd user
    #[arg(long, value_name = "NAME", requires_all = ["etcd", "etcd_password_file"])]
    etcd_user: Option<String>,
    /// File with the etcd user's password
    #[arg(long, value_name = "FILE", requires = "etcd_user")]
    etcd_password_file: Option<PathBuf>,
}

impl ClusterOptions {
    pub(super) fn cluster_name(&self) -> &str {
        self.cluster.as_deref().unwrap_or("headwater")
    }

    /// The shared settings, and the other top-level files that follow from the options.
    pub(super) fn files(&self) -> Result<Files, Failure> {
        let mut files = Files::default();
        let line = |key: &str, value: &str| format!("{key} = {}\n", Value::from(value));
        let file_line = |key: &str, name: &str| line(key, &format!("{INSTALLED_DIR}{name}"));
        let mut settings = line("cluster", self.cluster_name()) + &line("data_dir", "/var/lib/headwater");
        settings += &format!("\n{RECOMMENDED}\n");
        settings += &file_line("secret_file", SECRET);
        settings += &file_line("users", USERS);
        settings += &file_line("tls_cert", NODE_CERTIFICATE);
        settings += &file_line("tls_key", NODE_KEY);
        settings += &file_line("tls_ca", CA_CERTIFICATE);
        if self.read_lease {
            settings += &line("read_lease", "on");
        }
        let values = [
            ("archive", &self.archive),
            ("rdma", &self.rdma),
            ("etcd", &self.etcd),
            ("etcd_user", &self.etcd_user),
        ];
        settings.extend(values.into_iter().filter_map(|(key, value)| Some(line(key, value.as_ref()?))));
        let sources = [&self.etcd_tls_ca, &self.etcd_tls_cert, &self.etcd_tls_key, &self.etcd_password_file];
        for ((key, name), source) in ETCD_FILES.into_iter().zip(sources) {
            if let Some(path) = source {
                files.add_private(name, file::read(path).map_err(Failure::file("read", path))?);
                settings += &file_line(key, name);
            }
        }
        // An etcd endpoint may contain a password.
        files.add_private(SETTINGS, settings);
        files.add_public(ALIASES, String::from_iter(self.alias.iter().map(|name| format!("{name}\n"))));
        Ok(files)
    }

    /// What the operator must know about these choices.
    pub(super) fn notes(&self) -> Vec<String> {
        let archive = match &self.archive {
            None => "The cluster has no backups. To get them, set `archive` on every node.".into(),
            Some(dir) if dir.starts_with('/') => {
                format!("Every host must mount the same {dir}, writable by the user headwater.")
            }
            Some(_) => format!(
                "If the hosts have no instance role for the bucket, put the AWS_ variables in {INSTALLED_DIR}archive.env."
            ),
        };
        let rdma = self
            .rdma
            .as_ref()
            .map(|_| "RDMA traffic is not encrypted, so it needs an isolated network.".into());
        [archive].into_iter().chain(rdma).collect()
    }
}

fn is_plain(text: &str, punctuation: &str) -> bool {
    !text.is_empty() && text.chars().all(|c| c.is_ascii_alphanumeric() || punctuation.contains(c))
}

fn cluster_name(text: &str) -> Result<String, &'static str> {
    is_plain(text, "-_.").then(|| text.into()).ok_or("expected letters, digits, dashes, underscores and dots")
}

fn archive(text: &str) -> Result<String, &'static str> {
    let is_valid = match text.strip_prefix("s3://") {
        Some(location) => {
            location.starts_with(|c: char| c.is_ascii_alphanumeric()) && !location.contains(['@', '?'])
        }
        None => text.starts_with('/'),
    };
    is_valid
        .then(|| text.into())
        .ok_or("expected an absolute path, or s3://BUCKET/PREFIX without credentials or options")
}

fn rdma_device(text: &str) -> Result<String, &'static str> {
    let is_keyword = is_off(text) || text.eq_ignore_ascii_case("auto");
    if is_keyword || text.parse::<IpAddr>().is_ok() || !is_plain(text, "-_.") {
        return Err(
            "expected the name of a device that every host has, such as mlx5_0; `ibv_devices` lists them",
        );
    }
    Ok(text.into())
}

/// The nodes check the syntax of each endpoint, when `install` runs.
fn endpoints(text: &str) -> Result<String, &'static str> {
    list(text).next().filter(|_| !is_off(text)).map(|_| text.into()).ok_or("expected at least one endpoint")
}
