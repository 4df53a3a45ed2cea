//! The warning about etcd versions in which a replaced leader can revoke leases that its successor has renewed.

use etcd_client::Client;
use tracing::{debug, warn};

/// Warns if the member at `endpoint` is affected. A failure is no problem: etcd or a proxy may deny these requests.
pub(crate) async fn check(mut client: Client, endpoint: String) {
    let status = match client.status().await {
        Ok(status) => status,
        Err(error) => return debug!(endpoint, %error, "cannot read the etcd version"),
    };
    let version = status.version();
    // A single member is never replaced as the leader.
    if expires_leases_early(version)
        && !client.member_list().await.is_ok_and(|list| list.members().len() == 1)
    {
        warn!(endpoint, version, "this etcd version can expire leases early; upgrade to 3.5.13 or later");
    }
}

fn expires_leases_early(version: &str) -> bool {
    let numbers = Vec::from_iter(version.split(['.', '-', '+']).map_while(|part| part.parse::<u32>().ok()));
    matches!(numbers[..], [3, 0..4, ..] | [3, 4, 0..31, ..] | [3, 5, 0..13, ..])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_fix_is_in_3_4_31_and_3_5_13() {
        for version in ["3.3.27", "3.4.4", "3.4.30", "3.5.0-beta.4", "3.5.9+git", "3.5.12"] {
            assert!(expires_leases_early(version), "{version}");
        }
        for version in ["3.4.31", "3.5.13", "3.5.100", "3.6.0", "3.10.0", "4.0.0", "3.5", "unknown", ""] {
            assert!(!expires_leases_early(version), "{version}");
        }
    }
}
