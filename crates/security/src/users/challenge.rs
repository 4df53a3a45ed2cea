//! The server side of one SCRAM-SHA-256 exchange.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use pgwire::api::auth::sasl::scram::{ScramServerAuth, ScramServerAuthWaitingForClientFinal};

use super::verifier::Verifier;
use crate::{Principal, User, WrongSecret};

/// A SCRAM exchange that waits for the client's proof.
pub struct Challenge {
    exchange: ScramServerAuthWaitingForClientFinal,
    /// None for an unknown user.
    principal: Option<Principal>,
    also_accepted: Vec<Verifier>,
    client_first: String,
    server_first: String,
}

impl Challenge {
    /// Returns the server's first message, and the exchange.
    pub(super) fn start(
        user: User,
        principal: Option<Principal>,
        client_first: &[u8],
    ) -> Result<(String, Challenge), WrongSecret> {
        let (server_first, exchange) = ScramServerAuth::new()
            .on_client_first_message_with_secret(client_first, user.password.secret())
            .map_err(|_| WrongSecret)?;
        let (also_accepted, client_first) =
            (user.also_accepted, String::from_utf8_lossy(client_first).into());
        Ok((
            server_first.clone(),
            Challenge { exchange, principal, also_accepted, client_first, server_first },
        ))
    }

    /// Verifies the client's final message. Returns the server's final message, which authenticates the node, and the authenticated user.
    pub fn answered(self, client_final: &[u8]) -> Result<(String, Principal), WrongSecret> {
        let server_final = self.exchange.on_client_final_message(client_final).ok();
        let server_final = server_final.or_else(|| self.verify_also_accepted(client_final));
        server_final.zip(self.principal).ok_or(WrongSecret)
    }

    /// pgwire binds an exchange to one verifier, so the others are checked here (RFC 5802, sections 3 and 7).
    fn verify_also_accepted(&self, client_final: &[u8]) -> Option<String> {
        let bare = self.client_first.splitn(3, ',').nth(2)?;
        let header = STANDARD.encode(self.client_first.strip_suffix(bare)?);
        let without_proof = format!("c={header},{}", self.server_first.split(',').next()?);
        let proof = client_final.strip_prefix(without_proof.as_bytes())?.strip_prefix(b",p=")?;
        let proof = STANDARD.decode(proof).ok()?.try_into().ok()?;
        let message = format!("{bare},{},{without_proof}", self.server_first);
        let signature =
            self.also_accepted.iter().find_map(|verifier| verifier.countersign(&message, proof))?;
        Some(format!("v={}", STANDARD.encode(signature)))
    }
}
