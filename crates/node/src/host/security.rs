//! Builds a node's authentication and TLS state from its settings.

use std::net::IpAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use headwater_security::{Certificate, Guard, Identity, SecurityError, Users};
use tracing::warn;

use crate::config::{Anonymous, Common, ConfigError};

/// How often the users file is checked on behalf of open connections.
const USERS_POLL: Duration = Duration::from_secs(1);

fn unusable(setting: &str) -> impl Fn(SecurityError) -> ConfigError {
    move |error| ConfigError(format!("{setting}: {error}"))
}

/// Reads the files for incoming and for outgoing connections.
pub(super) fn open(common: &Common) -> Result<(Guard, Identity), ConfigError> {
    let (mut identity, mut users) = (Identity::default(), None);
    let list = common.users.as_ref().map(Path::new);
    if let Some(secret) = common.secret_file.as_ref().map(Path::new) {
        identity = identity.node(secret).map_err(unusable("secret_file"))?;
        users = Some(Arc::new(Users::open(list, secret).map_err(unusable("users"))?));
    } else if list.is_some() {
        return Err(ConfigError(
            "users: also set secret_file, so that nodes can authenticate to each other".into(),
        ));
    }
    if let Some(authorities) = &common.tls_ca {
        identity = identity.trusting(Path::new(authorities)).map_err(unusable("tls_ca"))?;
    }
    let certificate = match (&common.tls_cert, &common.tls_key) {
        (Some(chain), Some(key)) => Some(
            Certificate::open(Path::new(chain), Path::new(key)).map_err(unusable("tls_cert and tls_key"))?,
        ),
        (None, None) => None,
        _ => return Err(ConfigError("tls_cert and tls_key: set both or neither".into())),
    };
    Ok((Guard { users, certificate }, identity))
}

/// Applies changes of the users file to open connections, until the runtime shuts down.
pub(super) async fn revoke_outdated(users: Arc<Users>) {
    loop {
        tokio::time::sleep(USERS_POLL).await;
        let users = users.clone();
        let _ = tokio::task::spawn_blocking(move || users.revoke_outdated()).await;
    }
}

/// Requires authentication on a listener that other hosts can reach.
pub(crate) fn check_exposure(
    common: &Common,
    guard: &Guard,
    setting: &str,
    ip: IpAddr,
) -> Result<(), ConfigError> {
    match (&guard.users, common.anonymous) {
        _ if ip.is_loopback() => {}
        (None, Anonymous::Local) => {
            return Err(ConfigError(format!(
                "{setting}: refusing to listen on {ip} without authentication; set secret_file, or anonymous = \"on\" on a trusted network"
            )));
        }
        (None, Anonymous::On) => warn!(%ip, "UNSAFE: authentication is off; every client has full access"),
        (Some(_), _) if guard.certificate.is_none() => {
            warn!(%ip, "network traffic is not encrypted; set tls_cert and tls_key");
        }
        (Some(_), _) => {}
    }
    Ok(())
}
