//! Finds certificates that will expire soon.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use parking_lot::Mutex;
use rustls::client::verify_server_cert_signed_by_trust_anchor;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, Error, RootCertStore};

use crate::SecurityError;
use crate::file::read_certificates;

/// How long before its expiry a certificate is reported.
const NOTICE: Duration = Duration::from_secs(30 * 24 * 3600);
/// The minimum time between two reads of a file.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Combines the expiry dates of a file's certificates, where known, into the file's.
type Combine = fn(Vec<Option<SystemTime>>) -> Option<SystemTime>;

/// Watches the expiry date of a PEM file of certificates. The code that uses the file reports if it is invalid.
#[non_exhaustive]
pub struct CertificateExpiry {
    path: PathBuf,
    combine: Combine,
    /// When the file was last read, and its expiry date.
    seen: Mutex<Option<(Instant, Option<SystemTime>)>>,
}

impl CertificateExpiry {
    /// For a certificate chain, which expires with its first certificate to do so.
    pub fn of_chain(path: &Path) -> CertificateExpiry {
        CertificateExpiry::new(path, |dates| dates.into_iter().flatten().min())
    }

    /// For trusted CAs. They expire with the last one, because a bundle may keep CAs that are no longer in use.
    pub fn of_authorities(path: &Path) -> CertificateExpiry {
        CertificateExpiry::new(path, |dates| Option::<Vec<_>>::from_iter(dates)?.into_iter().max())
    }

    fn new(path: &Path, combine: Combine) -> CertificateExpiry {
        CertificateExpiry { path: path.into(), combine, seen: Mutex::default() }
    }

    /// Names the file and the date, if it has expired at `now` or will within 30 days.
    pub fn warning(&self, now: SystemTime) -> Option<SecurityError> {
        let expires = self.expires().filter(|expires| *expires < now + NOTICE)?;
        let verb = if expires < now { "expired" } else { "expires" };
        let date = humantime::format_rfc3339_seconds(expires);
        Some(SecurityError::new(&self.path, format!("the certificate {verb} at {date}")))
    }

    fn expires(&self) -> Option<SystemTime> {
        let mut seen = self.seen.lock();
        seen.take_if(|(read, _)| read.elapsed() >= POLL_INTERVAL);
        seen.get_or_insert_with(|| (Instant::now(), self.read())).1
    }

    fn read(&self) -> Option<SystemTime> {
        // A pipe cannot be read twice.
        let certificates = self.path.is_file().then(|| read_certificates(&self.path))?.ok()?;
        (self.combine)(certificates.iter().map(not_after).collect())
    }
}

/// The end of the validity period; `None` unless the certificate is X.509 version 3.
///
/// rustls has no accessor for it. But its verifier checks the period first, and names the date in its error.
fn not_after(certificate: &CertificateDer<'_>) -> Option<SystemTime> {
    let (parsed, roots) = (ParsedCertificate::try_from(certificate).ok()?, RootCertStore::empty());
    let end_of_time = UnixTime::since_unix_epoch(Duration::MAX);
    match verify_server_cert_signed_by_trust_anchor(&parsed, &roots, &[], end_of_time, &[]) {
        Err(Error::InvalidCertificate(CertificateError::ExpiredContext { not_after, .. })) => {
            Some(UNIX_EPOCH + Duration::from_secs(not_after.as_secs()))
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use rcgen::{BasicConstraints, CertificateParams, IsCa, KeyPair, date_time_ymd};

    use super::*;

    #[test]
    fn a_chain_expires_with_its_first_certificate_and_a_bundle_with_its_last() {
        let pem = |year, is_ca| {
            let mut params = CertificateParams::default();
            (params.not_after, params.is_ca) = (date_time_ymd(year, 1, 31), is_ca);
            params.self_signed(&KeyPair::generate().unwrap()).unwrap().pem()
        };
        let file = tempfile::NamedTempFile::new().unwrap();
        let certificates = pem(2040, IsCa::Ca(BasicConstraints::Unconstrained)) + &pem(2030, IsCa::NoCa);
        std::fs::write(&file, certificates).unwrap();
        let why = |expiry: &CertificateExpiry, day: &str| {
            let now = humantime::parse_rfc3339(&format!("{day}T12:00:00Z")).unwrap();
            expiry.warning(now).map(|warning| warning.why)
        };
        let chain = CertificateExpiry::of_chain(file.path());
        assert_eq!(why(&chain, "2029-12-31"), None);
        assert_eq!(why(&chain, "2030-01-01").unwrap(), "the certificate expires at 2030-01-31T00:00:00Z");
        assert_eq!(why(&chain, "2035-01-01").unwrap(), "the certificate expired at 2030-01-31T00:00:00Z");
        let bundle = CertificateExpiry::of_authorities(file.path());
        assert_eq!(why(&bundle, "2035-01-01"), None);
        assert_eq!(why(&bundle, "2040-01-01").unwrap(), "the certificate expires at 2040-01-31T00:00:00Z");
    }
}
