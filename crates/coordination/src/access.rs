//! Endpoints, TLS and credentials.
//!
//! Invariant: no error quotes an endpoint as configured, because it may contain a password.

use std::path::{Path, PathBuf};

use etcd_client::{Certificate, Identity, TlsOptions};
use headwater_settings::Address;
use percent_encoding::percent_decode_str;

/// etcd's client port. A URL without a port has that of its scheme instead.
const DEFAULT_PORT: u16 = 2379;

/// TLS and authentication settings. The files are read again for each new connection.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct Security {
    /// The certificate authorities of etcd's server certificates (PEM). Enables TLS.
    pub ca: Option<PathBuf>,
    /// The client certificate chain (PEM).
    pub cert: Option<PathBuf>,
    /// The client certificate's private key (PEM).
    pub key: Option<PathBuf>,
    /// The etcd user, unless an endpoint URL names it.
    pub user: Option<String>,
    /// The user's password, unless an endpoint URL contains it. A trailing line break is ignored.
    pub password_file: Option<PathBuf>,
}

/// Validated connection settings. Not `Debug`: it holds a password.
pub(crate) struct Access {
    /// `HOST:PORT` of each endpoint; safe to log.
    pub(crate) addresses: Vec<String>,
    security: Security,
    password: Option<String>,
}

impl Access {
    pub(crate) fn new(endpoints: &[String], security: Security) -> Result<Access, String> {
        if endpoints.is_empty() {
            return Err("no etcd endpoint is configured".into());
        }
        let mut access = Access { addresses: Vec::new(), security, password: None };
        for (number, endpoint) in (1..).zip(endpoints) {
            access.add(endpoint).map_err(|why| format!("endpoint {number} {why}"))?;
        }
        // Release 0.1.0 reached a proxy on port 80 by its name alone.
        if let [endpoint] = endpoints
            && let Ok(host @ Address { port: None, .. }) = Address::parse(endpoint)
            && access.security == Security::default()
        {
            access.addresses.push(host.with_port(80).to_string());
        }
        access.credentials()?;
        access.tls()?;
        Ok(access)
    }

    fn add(&mut self, endpoint: &str) -> Result<(), &'static str> {
        let (scheme, rest) = endpoint.split_once("://").unwrap_or(("", endpoint));
        let default_port = match (&*scheme.to_ascii_lowercase(), &self.security.ca) {
            ("", _) => DEFAULT_PORT,
            ("http", None) => 80,
            ("https", Some(_)) => 443,
            ("http", Some(_)) => return Err("uses http, but etcd_tls_ca is set: use https"),
            ("https", None) => return Err("uses https: set etcd_tls_ca"),
            _ => return Err("has a scheme other than http or https"),
        };
        let (userinfo, location) = rest.rsplit_once('@').unwrap_or(("", rest));
        let address = location.split_once('/').map_or(location, |(address, _)| address);
        let Ok(address) = Address::parse(address) else {
            return Err("is not [http[s]://][USER:PASSWORD@]HOST:PORT; write a comma in a password as %2C");
        };
        let (user, password) = userinfo.split_once(':').unwrap_or((userinfo, ""));
        merge(&mut self.security.user, user)?;
        merge(&mut self.password, password)?;
        self.addresses.push(address.or_port(default_port).to_string());
        Ok(())
    }

    /// The user and the current password.
    pub(crate) fn credentials(&self) -> Result<Option<(&str, String)>, String> {
        let password = match (&self.password, &self.security.password_file) {
            (Some(_), Some(_)) => {
                return Err("both a URL and etcd_password_file give a password: remove one".into());
            }
            (None, Some(file)) => Some(read("etcd_password_file", file)?),
            (password, None) => password.clone(),
        };
        match (&self.security.user, password) {
            (Some(user), Some(password)) => Ok(Some((user, password))),
            (None, None) => Ok(None),
            (Some(_), None) => Err("the user has no password: set etcd_password_file".into()),
            (None, Some(_)) => Err("the password has no user: set etcd_user".into()),
        }
    }

    pub(crate) fn uses_tls(&self) -> bool {
        self.security.ca.is_some()
    }

    pub(crate) fn tls(&self) -> Result<Option<TlsOptions>, String> {
        let Security { ca, cert, key, .. } = &self.security;
        let (ca, client) = match (ca, cert, key) {
            (None, None, None) => return Ok(None),
            (Some(ca), None, None) => (ca, None),
            (Some(ca), Some(cert), Some(key)) => (ca, Some((cert, key))),
            _ => return Err("a client certificate needs etcd_tls_cert, etcd_tls_key and etcd_tls_ca".into()),
        };
        let ca = read_pem("etcd_tls_ca", ca, "CERTIFICATE")?;
        let mut tls = TlsOptions::new().ca_certificate(Certificate::from_pem(ca));
        if let Some((cert, key)) = client {
            let cert = read_pem("etcd_tls_cert", cert, "CERTIFICATE")?;
            tls = tls.identity(Identity::from_pem(cert, read_pem("etcd_tls_key", key, "PRIVATE KEY")?));
        }
        Ok(Some(tls))
    }
}

/// etcd's members share their users, so the credentials of one URL apply to all endpoints.
fn merge(known: &mut Option<String>, encoded: &str) -> Result<(), &'static str> {
    let value =
        percent_decode_str(encoded).decode_utf8().map_err(|_| "has credentials that are not UTF-8")?;
    if !value.is_empty() && *known.get_or_insert_with(|| value.to_string()) != value {
        return Err("has credentials that differ from etcd_user or from another endpoint's");
    }
    Ok(())
}

fn read(setting: &str, file: &Path) -> Result<String, String> {
    match headwater_settings::file::read_text(file).as_ref().map(|text| text.trim_end_matches(['\r', '\n'])) {
        Ok("") => Err(format!("{setting}: {} is empty", file.display())),
        Ok(text) => Ok(text.into()),
        Err(error) => Err(format!("{setting}: cannot read {}: {error}", file.display())),
    }
}

fn read_pem(setting: &str, file: &Path, label: &str) -> Result<String, String> {
    // Concatenated files may each start with a BOM.
    let pem = read(setting, file)?.replace(headwater_settings::file::BOM, "");
    if !pem.contains(&format!("{label}-----")) {
        return Err(format!("{setting}: {} contains no PEM {label}", file.display()));
    }
    Ok(pem)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn access(endpoints: &str, security: &Security) -> Result<Access, String> {
        Access::new(&Vec::from_iter(endpoints.split(',').map(String::from)), security.clone())
    }

    #[test]
    fn credentials_are_decoded_and_removed_from_addresses() {
        let access = access("a:1,http://ann:p@s/s:%2C@b:2/,[::1]:3,c", &Security::default()).unwrap();
        assert_eq!(access.addresses, ["a:1", "b:2", "[::1]:3", "c:2379"]);
        assert_eq!(access.credentials(), Ok(Some(("ann", "p@s/s:,".into()))));
    }

    #[test]
    fn default_ports() {
        let addresses = |endpoints| access(endpoints, &Security::default()).unwrap().addresses;
        assert_eq!(addresses("a,::1,HTTP://b"), ["a:2379", "[::1]:2379", "b:80"]);
        assert_eq!(addresses("proxy"), ["proxy:2379", "proxy:80"]);
    }

    #[test]
    fn errors_name_the_mistake_but_not_the_password() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("file");
        std::fs::write(&file, "sesame\n").unwrap();
        let none = Security::default();
        let ca = Security { ca: Some(file.clone()), ..none.clone() };
        let cert = Security { cert: Some(file.clone()), ..none.clone() };
        let password = Security { password_file: Some(file), ..none.clone() };
        let missing = Security { password_file: Some(dir.path().join("missing")), ..none.clone() };
        for (endpoints, security, expected) in [
            ("http://ann:sesame,sesame@a:1", &none, "%2C"),
            ("ann:sesame@", &none, "HOST:PORT"),
            ("ftp://ann:sesame@a:1", &none, "scheme"),
            ("https://ann:sesame@a:1", &none, "set etcd_tls_ca"),
            ("http://ann:sesame@a:1", &ca, "use https"),
            ("ann:sesame@a:1,ann:other@b:1", &none, "endpoint 2"),
            ("sesame@a:1", &none, "no password"),
            ("a:1", &password, "no user"),
            ("ann:sesame@a:1", &password, "remove one"),
            ("ann@a:1", &missing, "cannot read"),
            ("a:1", &ca, "no PEM CERTIFICATE"),
            ("a:1", &cert, "etcd_tls_key"),
        ] {
            let error = access(endpoints, security).err().expect(endpoints);
            assert!(error.contains(expected) && !error.contains("sesame"), "{endpoints}: {error}");
        }
    }
}
