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
