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

/// The longest time before its expiry for which a certificate is reported.
const NOTICE_MAX: Duration = Duration::from_secs(30 * 24 * 3600);
/// The minimum time between two reads of a file.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// From the validity periods of a file's certificates, where known, selects those that the file depends on.
type Select = fn(Vec<Option<Validity>>) -> Vec<Validity>;

/// A certificate's validity period.
#[derive(Clone, Copy)]
struct Validity {
    not_before: SystemTime,
    not_after: SystemTime,
}

impl Validity {
    /// Whether the certificate should have been renewed by `now`. Automatic renewal commonly happens when a third of the
    /// lifetime is left, so the notice is at most a quarter.
    fn is_overdue(&self, now: SystemTime) -> bool {
        let lifetime = self.not_after.duration_since(self.not_before).unwrap_or_default();
        self.not_after < now + NOTICE_MAX.min(lifetime / 4)
    }
}

/// Watches the expiry date of a PEM file of certificates. The code that uses the file reports if it is invalid.
pub struct CertificateExpiry {
    path: PathBuf,
    select: Select,
    /// When the file was last read, and the periods that it depends on.
    seen: Mutex<Option<(Instant, Vec<Validity>)>>,
}

impl CertificateExpiry {
    /// For a certificate chain, which expires with its first certificate to do so.
    pub fn of_chain(path: &Path) -> CertificateExpiry {
        CertificateExpiry::new(path, |periods| periods.into_iter().flatten().collect())
    }

    /// For trusted CAs. They expire with the last one, because a bundle may keep CAs that are no longer in use.
    pub fn of_authorities(path: &Path) -> CertificateExpiry {
        CertificateExpiry::new(path, |periods| {
            let known = Option::<Vec<_>>::from_iter(periods).unwrap_or_default();
            Vec::from_iter(known.into_iter().max_by_key(|period| period.not_after))
        })
    }

    fn new(path: &Path, select: Select) -> CertificateExpiry {
        CertificateExpiry { path: path.into(), select, seen: Mutex::default() }
    }

    /// Names the file and the date, if at `now` it has expired, or has less than 30 days and less than a quarter of its
    /// lifetime left.
    pub fn warning(&self, now: SystemTime) -> Option<SecurityError> {
        let expires = self.overdue_expiry(now)?;
        let verb = if expires < now { "expired" } else { "expires" };
        let date = humantime::format_rfc3339_seconds(expires);
        Some(SecurityError::new(&self.path, format!("the certificate {verb} at {date}")))
    }

    /// The earliest expiry among the certificates that are overdue for renewal.
    fn overdue_expiry(&self, now: SystemTime) -> Option<SystemTime> {
        let mut seen = self.seen.lock();
        seen.take_if(|(read, _)| read.elapsed() >= POLL_INTERVAL);
        let (_, periods) = seen.get_or_insert_with(|| (Instant::now(), self.read().unwrap_or_default()));
        periods.iter().filter(|period| period.is_overdue(now)).map(|period| period.not_after).min()
    }

    fn read(&self) -> Option<Vec<Validity>> {
        // A pipe cannot be read twice.
        let certificates = self.path.is_file().then(|| read_certificates(&self.path))?.ok()?;
        Some((self.select)(certificates.iter().map(validity).collect()))
    }
}

/// The validity period; `None` unless the certificate is X.509 version 3.
///
/// rustls has no accessor for it. But its verifier checks the period first, and names the violated bound in its error.
fn validity(certificate: &CertificateDer<'_>) -> Option<Validity> {
    let parsed = ParsedCertificate::try_from(certificate).ok()?;
    let roots = RootCertStore::empty();
    let bound_violated_at = |time| {
        let time = UnixTime::since_unix_epoch(time);
        match verify_server_cert_signed_by_trust_anchor(&parsed, &roots, &[], time, &[]) {
            Err(Error::InvalidCertificate(
                CertificateError::ExpiredContext { not_after: bound, .. }
                | CertificateError::NotValidYetContext { not_before: bound, .. },
            )) => Some(UNIX_EPOCH + Duration::from_secs(bound.as_secs())),
            _ => None,
        }
    };
    let not_before = bound_violated_at(Duration::ZERO).unwrap_or(UNIX_EPOCH);
    Some(Validity { not_before, not_after: bound_violated_at(Duration::MAX)? })
}

#[cfg(test)]
mod tests {
    use rcgen::{BasicConstraints, CertificateParams, IsCa, KeyPair, date_time_ymd};

    use super::*;

    #[test]
    fn a_chain_expires_with_its_first_certificate_and_a_bundle_with_its_last() {
        let pem = |year, is_ca| {
            let mut params = CertificateParams::default();
            params.not_after = date_time_ymd(year, 1, 31);
            params.is_ca = is_ca;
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

    #[test]
    fn a_short_lived_certificate_is_reported_in_the_last_quarter_of_its_lifetime() {
        const HOUR: Duration = Duration::from_secs(3600);
        let issued = date_time_ymd(2030, 1, 1);
        let pem = |not_before, not_after| {
            let mut params = CertificateParams::default();
            params.not_before = not_before;
            params.not_after = not_after;
            params.self_signed(&KeyPair::generate().unwrap()).unwrap().pem()
        };
        let file = tempfile::NamedTempFile::new().unwrap();
        let why = |expiry: &CertificateExpiry, age: Duration| {
            expiry.warning(SystemTime::from(issued) + age).map(|warning| warning.why)
        };
        for (days, silent_hours) in [(1, 18), (7, 126), (90, 1620), (365, 335 * 24)] {
            std::fs::write(&file, pem(issued, issued + HOUR * 24 * days)).unwrap();
            for watch in [CertificateExpiry::of_chain, CertificateExpiry::of_authorities] {
                let expiry = watch(file.path());
                assert_eq!(why(&expiry, Duration::ZERO), None, "{days} days");
                assert_eq!(why(&expiry, HOUR * silent_hours), None, "{days} days");
                assert!(why(&expiry, HOUR * (silent_hours + 1)).unwrap().contains("expires"), "{days} days");
            }
        }

        // A fresh certificate does not hide that its issuer expires, although the issuer outlives it.
        let issuer = pem(date_time_ymd(2025, 1, 1), date_time_ymd(2030, 1, 20));
        std::fs::write(&file, pem(issued, issued + HOUR * 24) + &issuer).unwrap();
        let chain = CertificateExpiry::of_chain(file.path());
        assert_eq!(why(&chain, HOUR).unwrap(), "the certificate expires at 2030-01-20T00:00:00Z");
        assert_eq!(why(&chain, HOUR * 25).unwrap(), "the certificate expired at 2030-01-02T00:00:00Z");
    }
}
