//! `init --renew`: new certificates for the hosts' existing keys.
//!
//! A key stays so that a host replaces one file, and never has a certificate without its key.

use std::path::Path;
use std::time::Duration;
use std::{fs, io};

use headwater_settings::file;
use rcgen::KeyPair;
use xxhash_rust::xxh3::xxh3_64;

use super::files::{Files, flush_directory};
use super::instructions::Instructions;
use super::layout::{KnownHost, NODE_CERTIFICATE, NODE_KEY, SharedFiles, hosts_in};
use crate::failure::Failure;

/// The directory, within a host's, that keeps its earlier certificates.
const PREVIOUS: &str = "previous";

pub(super) fn renew(dir: &Path, valid_for: Duration) -> Result<Instructions, Failure> {
    let shared = SharedFiles::read(dir)?;
    let hosts = hosts_in(dir)?;
    if hosts.is_empty() {
        return Err(Failure::Usage(format!("{} has no directory of a host", dir.display())));
    }
    // All are issued first, so that one invalid key changes nothing.
    let issue =
        |known: &KnownHost| shared.certify(&known.host, &read_key(&known.dir.join(NODE_KEY))?, valid_for);
    let certificates = Result::<Vec<_>, _>::from_iter(hosts.iter().map(issue))?;
    for (known, certificate) in hosts.iter().zip(certificates) {
        replace_certificate(&known.dir, certificate)?;
    }
    Ok(Instructions::to_renew(dir, &hosts))
}

fn read_key(path: &Path) -> Result<KeyPair, Failure> {
    let key = file::read_text(path).and_then(|pem| KeyPair::from_pem(&pem).map_err(io::Error::other));
    key.map_err(Failure::file("read", path))
}

fn replace_certificate(host_dir: &Path, certificate: String) -> Result<(), Failure> {
    let current = host_dir.join(NODE_CERTIFICATE);
    let unique_name = |contents: &[u8]| format!("{PREVIOUS}/{:016x}.pem", xxh3_64(contents));
    let mut files = Files::default();
    match fs::read(&current) {
        Ok(old) => files.add_public(unique_name(&old), old),
        Err(error) if error.kind() == io::ErrorKind::NotFound => {}
        Err(error) => return Err(Failure::file("read", &current)(error)),
    }
    let draft = unique_name(certificate.as_bytes());
    files.add_public(&draft, certificate);
    files.create_in(host_dir)?;
    fs::rename(host_dir.join(draft), &current).map_err(Failure::file("replace", &current))?;
    flush_directory(host_dir)
}
