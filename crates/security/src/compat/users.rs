//! The superseded lookup of a user's verifier, whose result is a type of pgwire 0.42.

use pgwire::api::auth::sasl::scram::ScramSecret;
use pgwire_0_42::api::auth::sasl::scram::ScramSecret as ReleasedScramSecret;

use crate::{Principal, Users};

impl Users {
    /// A user's verifier and permissions. An unknown user has a decoy verifier, and should be challenged like any other.
    #[deprecated(note = "its result is a type of pgwire 0.42, which nodes no longer use")]
    pub fn find(&self, name: &str) -> (ReleasedScramSecret, Option<Principal>) {
        let (secret, principal) = self.credentials(name);
        let ScramSecret::Verifier { iterations, salt, stored_key, server_key } = secret else {
            unreachable!("a node stores only verifiers");
        };
        (ReleasedScramSecret::Verifier { iterations, salt, stored_key, server_key }, principal)
    }
}

#[cfg(test)]
#[allow(deprecated)]
mod tests {
    use std::fs;

    use pgwire_0_42::api::auth::sasl::scram::ScramServerAuth;
    use postgres_protocol::authentication::sasl::{ChannelBinding, ScramSha256};

    use crate::{Role, User, Users};

    #[test]
    fn pgwire_0_42_authenticates_with_the_verifier_that_is_found() {
        let dir = tempfile::tempdir().unwrap();
        let list = dir.path().join("users.toml");
        let cluster_secret = dir.path().join("secret");
        fs::write(&list, User::new(Role::Writer, "", "sesame").entry("ann")).unwrap();
        fs::write(&cluster_secret, "0123456789abcdef\n").unwrap();
        let users = Users::open(Some(&list), &cluster_secret).unwrap();

        for (name, is_known) in [("ann", true), ("bob", false)] {
            let (verifier, principal) = users.find(name);
            let mut client = ScramSha256::new(b"sesame", ChannelBinding::unsupported());
            let (server_first, exchange) = ScramServerAuth::new()
                .on_client_first_message_with_secret(client.message(), verifier)
                .unwrap();
            client.update(server_first.as_bytes()).unwrap();
            assert_eq!(exchange.on_client_final_message(client.message()).is_ok(), is_known, "{name}");
            assert_eq!(principal.is_some(), is_known, "{name}");
        }
    }
}
