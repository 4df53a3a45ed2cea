//! The cluster's certificate authority.

use std::error::Error;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer,
    KeyPair, KeyUsagePurpose, PKCS_ECDSA_P256_SHA256, date_time_ymd,
};
use rustls::RootCertStore;
use rustls::client::verify_server_cert_signed_by_trust_anchor;
use rustls::crypto::aws_lc_rs;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::ParsedCertificate;
use uuid::Uuid;
use xxhash_rust::xxh3::xxh3_64;

use crate::failure::Failure;

const AUTHORITY_VALIDITY: Duration = Duration::from_secs(3650 * 24 * 3600);
/// A certificate starts this early, so that a host with a slower clock accepts it.
const CLOCK_SKEW: Duration = Duration::from_hours(1);

pub(super) struct Authority {
    issuer: Issuer<'static, KeyPair>,
    /// PEM. It may include other authorities.
    certificate: String,
}

impl Authority {
    pub(super) fn generate() -> Result<Authority, Failure> {
        let key = new_key()?;
        let params = authority_params(&key);
        let certificate = params.self_signed(&key).map_err(failed)?.pem();
        Ok(Authority { issuer: Issuer::new(params, key), certificate })
    }

    /// The authority whose PEM texts [`Authority::key`] and [`Authority::certificate`] returned.
    pub(super) fn from_pem(key: &str, certificate: String) -> Result<Authority, rcgen::Error> {
        let key = KeyPair::from_pem(key)?;
        Ok(Authority { issuer: Issuer::new(authority_params(&key), key), certificate })
    }

    pub(super) fn certificate(&self) -> &str {
        &self.certificate
    }

    pub(super) fn key(&self) -> String {
        self.issuer.key().serialize_pem()
    }

    /// A server certificate for `names`, as PEM. Fails unless a client that trusts this authority accepts it.
    pub(super) fn issue(
        &self,
        key: &KeyPair,
        names: &[String],
        valid_for: Duration,
    ) -> Result<String, Failure> {
        let mut params = CertificateParams::new(names).map_err(failed)?;
        identify(&mut params, "Headwater node", valid_for);
        params.is_ca = IsCa::ExplicitNoCa;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
        params.use_authority_key_identifier_extension = true;
        let certificate = params.signed_by(key, &self.issuer).map_err(failed)?;
        self.verify(certificate.der()).map_err(|error| {
            Failure::Failed(format!(
                "ca.pem does not accept a certificate signed with ca.key ({error}); both must be those that `init` wrote"
            ))
        })?;
        Ok(certificate.pem())
    }

    fn verify(&self, certificate: &CertificateDer<'_>) -> Result<(), Box<dyn Error>> {
        let mut roots = RootCertStore::empty();
        for root in CertificateDer::pem_slice_iter(self.certificate.as_bytes()) {
            roots.add(root?)?;
        }
        let algorithms = aws_lc_rs::default_provider().signature_verification_algorithms.all;
        let parsed = ParsedCertificate::try_from(certificate)?;
        Ok(verify_server_cert_signed_by_trust_anchor(&parsed, &roots, &[], UnixTime::now(), algorithms)?)
    }
}

/// P-256 is the curve that every TLS client supports, and the one with the fastest handshakes.
pub(super) fn new_key() -> Result<KeyPair, Failure> {
    KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).map_err(failed)
}

pub(super) fn check_validity(valid_for: Duration) -> Result<(), Failure> {
    if (Duration::from_secs(60)..=AUTHORITY_VALIDITY).contains(&valid_for) {
        return Ok(());
    }
    Err(Failure::Usage("--valid-for: expected 1m to 3650d".into()))
}

/// The name derives from the key, so the key alone is enough to issue further certificates.
fn authority_params(key: &KeyPair) -> CertificateParams {
    let mut params = CertificateParams::default();
    identify(
        &mut params,
        &format!("Headwater CA {:016x}", xxh3_64(key.public_key_raw())),
        AUTHORITY_VALIDITY,
    );
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    params
}

/// Sets the subject, the serial number and the validity period.
fn identify(params: &mut CertificateParams, common_name: &str, valid_for: Duration) {
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, common_name);
    // The default derives from the key, which a renewal keeps.
    params.serial_number = Some(Uuid::new_v4().as_bytes().to_vec().into());
    let now = date_time_ymd(1970, 1, 1) + SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    params.not_before = now - CLOCK_SKEW;
    params.not_after = now + valid_for;
}

fn failed(error: rcgen::Error) -> Failure {
    Failure::Failed(format!("cannot create a certificate: {error}"))
}
