//! The contents of the directories for hosts, clients and Prometheus.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fs, io};

use headwater_settings::file;
use rcgen::KeyPair;
use toml_edit::{DocumentMut, value};

use super::authority::{Authority, new_key};
use super::files::Files;
use super::host::{Host, addresses, certifiable_name};
use crate::cluster::NodeFile;
use crate::failure::Failure;

/// Where `install` puts a host's files.
pub(super) const INSTALLED_DIR: &str = "/etc/headwater/";

pub(super) const SETTINGS: &str = "node.toml";
pub(super) const SECRET: &str = "secret";
pub(super) const USERS: &str = "users.toml";
pub(super) const CA_CERTIFICATE: &str = "ca.pem";
pub(super) const CA_KEY: &str = "ca.key";
pub(super) const NODE_CERTIFICATE: &str = "node.pem";
pub(super) const NODE_KEY: &str = "node.key";
/// The further names of every certificate, one on each line.
pub(super) const ALIASES: &str = "aliases";
/// Each setting that names a file for etcd, and that file.
pub(super) const ETCD_FILES: [(&str, &str); 4] = [
    ("etcd_tls_ca", "etcd-ca.pem"),
    ("etcd_tls_cert", "etcd.pem"),
    ("etcd_tls_key", "etcd.key"),
    ("etcd_password_file", "etcd.password"),
];

pub(super) const CLIENT: &str = "client";
pub(super) const CLIENT_SETTINGS: &str = "client.toml";
pub(super) const ADMIN: &str = "admin";
/// Both a directory and a user.
pub(super) const PROMETHEUS: &str = "prometheus";

/// In every certificate, for clients behind a forwarded port or a tunnel.
const LOOPBACK_NAMES: [&str; 3] = ["localhost", "127.0.0.1", "::1"];

/// Whether the top level needs this name for something other than a host.
pub(super) fn is_reserved(name: &str) -> bool {
    [SETTINGS, SECRET, USERS, CA_CERTIFICATE, CA_KEY, ALIASES, CLIENT, PROMETHEUS].contains(&name)
        || ETCD_FILES.iter().any(|(_, file)| *file == name)
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Purpose {
    /// The only host that may bootstrap the cluster.
    FirstVoter,
    Voter,
    Reader,
}

/// The top-level files, from which the directory of each host is made.
pub(super) struct SharedFiles {
    settings: DocumentMut,
    /// The files that every host gets unchanged. The authority's key is never among them.
    copied: BTreeMap<&'static str, Vec<u8>>,
    aliases: Vec<String>,
    authority: Authority,
}

impl SharedFiles {
    pub(super) fn read(dir: &Path) -> Result<SharedFiles, Failure> {
        let read = |name: &str| match file::read(&dir.join(name)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            contents => contents.map(Some).map_err(Failure::file("read", &dir.join(name))),
        };
        SharedFiles::load(read, dir)
    }

    /// `read` returns the contents of a top-level file, if it exists. `dir` only appears in errors.
    pub(super) fn load(
        read: impl Fn(&str) -> Result<Option<Vec<u8>>, Failure>,
        dir: &Path,
    ) -> Result<SharedFiles, Failure> {
        let invalid = |name: &str, why: &str| Failure::file("use", &dir.join(name))(io::Error::other(why));
        let required = |name: &str| {
            read(name)?.ok_or_else(|| {
                let path = dir.join(name);
                Failure::Usage(format!(
                    "{} is missing; --dir must be a directory that `init` wrote",
                    path.display()
                ))
            })
        };
        let text =
            |name: &str| String::from_utf8(required(name)?).map_err(|_| invalid(name, "invalid UTF-8"));
        // The complete error would quote a line, which may contain a password.
        let settings = text(SETTINGS)?
            .parse()
            .map_err(|error: toml_edit::TomlError| invalid(SETTINGS, error.message()))?;
        let mut copied = BTreeMap::new();
        for name in [SECRET, USERS, CA_CERTIFICATE] {
            copied.insert(name, required(name)?);
        }
        for (_, name) in ETCD_FILES {
            copied.extend(read(name)?.map(|contents| (name, contents)));
        }
        let aliases = Result::from_iter(text(ALIASES)?.split_whitespace().map(certifiable_name));
        let aliases = aliases.map_err(|why| invalid(ALIASES, &why))?;
        let authority = Authority::from_pem(&text(CA_KEY)?, text(CA_CERTIFICATE)?);
        let authority = authority.map_err(|error| invalid(CA_KEY, &error.to_string()))?;
        Ok(SharedFiles { settings, copied, aliases, authority })
    }

    /// A certificate for `host`, as PEM.
    pub(super) fn certify(&self, host: &Host, key: &KeyPair, valid_for: Duration) -> Result<String, Failure> {
        let names =
            [host.name()].into_iter().chain(self.aliases.iter().map(String::as_str)).chain(LOOPBACK_NAMES);
        self.authority.issue(key, &Vec::from_iter(names.map(str::to_owned)), valid_for)
    }

    /// Adds the directory of `host`, and its target for Prometheus.
    pub(super) fn add_host(
        &self,
        files: &mut Files,
        host: &Host,
        purpose: Purpose,
        voters: &[Host],
        valid_for: Duration,
    ) -> Result<(), Failure> {
        let dir = PathBuf::from(host.directory());
        let key = new_key()?;
        files.add_public(dir.join(NODE_CERTIFICATE), self.certify(host, &key, valid_for)?);
        files.add_private(dir.join(NODE_KEY), key.serialize_pem());
        files.add_private(dir.join(SETTINGS), self.settings_of(host, purpose, voters));
        for (name, contents) in &self.copied {
            match *name {
                CA_CERTIFICATE => files.add_public(dir.join(name), contents.clone()),
                _ => files.add_private(dir.join(name), contents.clone()),
            }
        }
        files.add_script(dir.join("install"), self.install_script(purpose));
        let target = format!("- targets: [\"{}\"]\n", host.http_address());
        files.add_public(format!("{PROMETHEUS}/targets/{}.yml", host.directory()), target);
        Ok(())
    }

    fn settings_of(&self, host: &Host, purpose: Purpose, voters: &[Host]) -> String {
        let mut own = DocumentMut::new();
        own["name"] = value(host.name());
        own["listen"] = value(host.listen_address());
        if host.listen_address() != host.address() {
            own["advertise"] = value(host.address());
        }
        own["peers"] = value(addresses(voters));
        if purpose == Purpose::Reader {
            own["voter"] = value("off");
        }
        let mut shared = self.settings.clone();
        shared.retain(|key, _| !own.contains_key(key));
        format!(
            "# `rw-node --help` lists every setting. After a change, check this file with --check-config.\n\n{own}{shared}"
        )
    }

    fn install_script(&self, purpose: Purpose) -> String {
        let names = [SETTINGS, NODE_CERTIFICATE, NODE_KEY].into_iter().chain(self.copied.keys().copied());
        include_str!("install.sh")
            .replace("@ROLE@", if purpose == Purpose::FirstVoter { "rw" } else { "ro" })
            .replace("@FILES@", &Vec::from_iter(names).join(" "))
    }
}

pub(super) fn add_client(files: &mut Files, voters: &[Host], secret: &str, authority: &str) {
    let dir = Path::new(CLIENT);
    let nodes = addresses(voters);
    let settings = format!(
        "# For `headwater --config`.\nnodes = \"{nodes}\"\nuser = \"{ADMIN}\"\n\
         secret_file = \"{ADMIN}.secret\"\ntls_ca = \"{CA_CERTIFICATE}\"\n"
    );
    files.add_public(dir.join(CLIENT_SETTINGS), settings);
    files.add_private(dir.join(format!("{ADMIN}.secret")), format!("{secret}\n"));
    files.add_public(dir.join(CA_CERTIFICATE), authority);
}

pub(super) fn add_prometheus(files: &mut Files, cluster: &str, secret: &str, authority: &str) {
    let dir = Path::new(PROMETHEUS);
    files
        .add_public(dir.join("prometheus.yml"), include_str!("prometheus.yml").replace("@CLUSTER@", cluster));
    files.add_public(dir.join("alerts.yml"), include_str!("../../../../deploy/prometheus/alerts.yml"));
    files.add_private(dir.join(format!("{PROMETHEUS}.secret")), format!("{secret}\n"));
    files.add_public(dir.join(CA_CERTIFICATE), authority);
}

/// A host that has a directory.
pub(super) struct KnownHost {
    pub(super) host: Host,
    pub(super) dir: PathBuf,
    pub(super) is_voter: bool,
}

/// The hosts of the cluster in `dir`, sorted by name.
pub(super) fn hosts_in(dir: &Path) -> Result<Vec<KnownHost>, Failure> {
    let mut hosts = Vec::new();
    for entry in fs::read_dir(dir).map_err(Failure::file("list", dir))? {
        let entry = entry.map_err(Failure::file("list", dir))?;
        let path = entry.path().join(SETTINGS);
        let text = match file::read_text(&path) {
            Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory) => {
                continue;
            }
            text => text.map_err(Failure::file("read", &path))?,
        };
        let invalid = |why: String| Failure::file("use", &path)(io::Error::other(why));
        let no_address = || invalid("`listen` is missing".into());
        let settings = NodeFile::parse(&path, &text)?.ok_or_else(no_address)?;
        let host = Host::parse(&settings.own_address()?.ok_or_else(no_address)?).map_err(invalid)?;
        hosts.push(KnownHost { host, dir: entry.path(), is_voter: settings.is_voter()? });
    }
    hosts.sort_by(|a, b| a.dir.cmp(&b.dir));
    Ok(hosts)
}
