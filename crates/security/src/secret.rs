//! Secret files.

use std::path::Path;

use headwater_settings::file::BOM;
use tracing::warn;

use crate::SecurityError;
use crate::file::read_text;

/// A shorter cluster secret could be guessed.
const CLUSTER_SECRET_BYTES_MIN: usize = 16;
/// Introduces a further secret. A line break alone cannot, because `openssl rand` wraps long secrets.
const ALSO_ACCEPT: &str = "also-accept:";

/// The secrets in a file, at least one. Clients authenticate with the first; a node accepts all of its own.
///
/// A BOM stays in the secret: SCRAM's normalization (RFC 4013) usually removes it. See [`bom_variant`].
fn read_secrets(path: &Path, check: fn(&str) -> Result<(), String>) -> Result<Vec<String>, SecurityError> {
    let text = read_text(path)?;
    // ASCII case folding keeps every offset.
    let folded = text.to_ascii_lowercase();
    // Otherwise a secret that is commented out would silently stay valid.
    for (at, _) in folded.match_indices(ALSO_ACCEPT) {
        if !text[..at].trim_end_matches([' ', '\t']).ends_with('\n') {
            let why = format!(
                "`{ALSO_ACCEPT}` must start a line after the first secret; to revoke a secret, delete it"
            );
            return Err(SecurityError::after(path, &text.as_bytes()[..at], &why));
        }
    }
    let mut start = 0;
    let secrets = folded.split(ALSO_ACCEPT).map(|part| {
        let secret = text[start..start + part.len()].trim();
        check(secret).map_err(|why| SecurityError::after(path, &text.as_bytes()[..start], &why))?;
        // Only a warning, because release 0.1.0 accepts such a secret.
        if secret.contains('\n') || secret.starts_with('#') {
            warn!(
                file = %path.display(),
                "all text in the secret file is part of the secret, including comments and further lines"
            );
        }
        start += part.len() + ALSO_ACCEPT.len();
        Ok(secret.to_owned())
    });
    secrets.collect()
}

pub(crate) fn cluster_secrets(path: &Path) -> Result<Vec<String>, SecurityError> {
    read_secrets(path, |secret| match secret.len() {
        CLUSTER_SECRET_BYTES_MIN.. => Ok(()),
        _ => Err(format!(
            "the cluster secret needs at least {CLUSTER_SECRET_BYTES_MIN} bytes; generate one with `openssl rand -base64 32`"
        )),
    })
}

/// The same cluster secret as read from a file with a BOM if this one has none, and vice versa.
///
/// SCRAM does not normalize a secret of several lines, so the two differ. A node accepts both, and sends its own
/// unchanged, as earlier releases expect.
#[cfg(feature = "server")]
pub(crate) fn bom_variant(secret: &str) -> Option<String> {
    let variant = secret.strip_prefix(BOM).map_or_else(|| format!("{BOM}{secret}"), String::from);
    secret.contains(char::is_control).then_some(variant)
}

pub(crate) fn user_secrets(path: &Path) -> Result<Vec<String>, SecurityError> {
    read_secrets(path, |secret| match secret.trim_start_matches(BOM) {
        "" => Err("the secret is empty; save the one that `headwater user` printed".into()),
        _ => Ok(()),
    })
}
