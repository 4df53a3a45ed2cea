//! Reads the files that hold secrets, users and certificates.

use std::path::{Path, PathBuf};

use headwater_protocol::text::{Message, Name};
use headwater_settings::file::{self, BOM};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use thiserror::Error;

/// A file is unreadable or invalid. The message names the file and contains no secret.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
#[error("{}: {}", Name(&.path.to_string_lossy()), Message(.why))]
pub struct SecurityError {
    /// The file.
    pub path: PathBuf,
    /// The problem, and its line if that is known.
    pub why: String,
}

impl SecurityError {
    pub(crate) fn new(path: &Path, why: impl ToString) -> SecurityError {
        SecurityError { path: path.into(), why: why.to_string() }
    }

    /// An error on the line where `before`, the start of the file, ends.
    pub(crate) fn after(path: &Path, before: &[u8], why: &str) -> SecurityError {
        let line = before.split(|byte| *byte == b'\n').count();
        SecurityError::new(path, format!("line {line}: {why}"))
    }
}

pub(crate) fn read_text(path: &Path) -> Result<String, SecurityError> {
    file::read_text(path).map_err(|error| SecurityError::new(path, error))
}

/// The certificates in a PEM file; at least one.
pub(crate) fn read_certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, SecurityError> {
    read_pem(path, "certificate")
}

/// The sections of type `T` in a PEM file; at least one. `expected` names the type in errors.
pub(crate) fn read_pem<T: PemObject>(path: &Path, expected: &str) -> Result<Vec<T>, SecurityError> {
    let bytes = file::read(path).map_err(|error| SecurityError::new(path, error))?;
    // Concatenated files may each start with a BOM.
    let text = String::from_utf8_lossy(&bytes).replace(BOM, "");
    // The parser's own errors quote the file, which may hold a key.
    let found = match T::pem_slice_iter(text.as_bytes()).collect::<Result<Vec<T>, _>>() {
        Ok(sections) if !sections.is_empty() => return Ok(sections),
        _ if text.trim().is_empty() => "is empty",
        _ if text.contains("ENCRYPTED") => "holds an encrypted private key; decrypt it with `openssl pkey`",
        Err(_) => "is truncated or malformed; copy it again",
        _ if text.contains("PRIVATE KEY-") => "holds a private key; check whether the paths are swapped",
        _ if text.contains("CERTIFICATE-") => "holds a certificate; check whether the paths are swapped",
        _ if text.contains("CERTIFICATE REQUEST-") => "holds a signing request; have your CA sign it",
        _ => "has another format; convert it to PEM",
    };
    Err(SecurityError::new(path, format!("expected a PEM {expected}, but the file {found}")))
}
