//! Explains TLS failures to an operator.

use std::time::{Duration, UNIX_EPOCH};

use rustls::pki_types::UnixTime;
use rustls::{CertificateError, Error};

/// The cause of `error`, and the remedy.
pub(crate) fn explain(error: &Error) -> String {
    match error {
        Error::InvalidCertificate(error) => format!("the certificate {}", certificate_problem(error)),
        Error::InvalidMessage(_) => {
            "the response is not TLS. Check the address, and that the node has tls_cert and tls_key".into()
        }
        other => other.to_string(),
    }
}

fn certificate_problem(error: &CertificateError) -> String {
    let date = |time: &UnixTime| humantime::format_rfc3339(UNIX_EPOCH + Duration::from_secs(time.as_secs()));
    match error {
        CertificateError::NotValidForNameContext { expected, presented } => {
            let host = expected.to_str();
            if presented.is_empty() {
                return format!("has no subjectAltName, and its CN does not count. Reissue it for {host}");
            }
            let names = Vec::from_iter(presented.iter().map(|name| bare_name(name))).join(", ");
            format!(
                "is valid for {names}, not for {host}. Connect to and advertise a name that it covers, or add {host} to its subjectAltName"
            )
        }
        // The signature is bad if another CA has the same name.
        CertificateError::UnknownIssuer | CertificateError::BadSignature => {
            "is not signed by a trusted CA. Put its CA in tls_ca (--tls-ca), and any intermediate certificates in the node's tls_cert".into()
        }
        CertificateError::ExpiredContext { time, not_after } => {
            format!("expired at {}, and this host's time is {}. Renew it", date(not_after), date(time))
        }
        CertificateError::NotValidYetContext { time, not_before } => format!(
            "is not valid before {}, and this host's time is {}. Check the clocks",
            date(not_before),
            date(time)
        ),
        CertificateError::Expired => "expires before it becomes valid. Reissue it".into(),
        CertificateError::InvalidPurposeContext { .. } => {
            "is not a server certificate. Reissue it with extendedKeyUsage=serverAuth".into()
        }
        CertificateError::BadEncoding => "is not valid X.509. Copy it again, or reissue it".into(),
        CertificateError::Other(other) => match other.0.downcast_ref() {
            Some(webpki::Error::CaUsedAsEndEntity) => {
                "is a CA certificate. Issue one for the node, with basicConstraints=CA:FALSE".into()
            }
            Some(webpki::Error::UnsupportedCertVersion) => {
                "is not X.509 version 3. Reissue it with a subjectAltName".into()
            }
            _ => format!("is invalid ({other}). Reissue it"),
        },
        other => format!("is invalid ({other}). Reissue it"),
    }
}

/// rustls reports names as `DnsName("a")` or `IpAddress(::1)`.
fn bare_name(name: &str) -> &str {
    name.split_once('(').map_or(name, |(_, name)| name.trim_matches(['"', ')']))
}
