//! SCRAM-SHA-256 verifiers.

use std::fmt;

use aws_lc_rs::constant_time::verify_slices_are_equal;
use aws_lc_rs::digest::{SHA256, digest};
use aws_lc_rs::hmac;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use pgwire::api::auth::sasl::scram::{
    MAX_SCRAM_ITERATIONS, SCRAM_ITERATIONS, ScramSecret, gen_salted_password, random_nonce,
};
use serde::{Deserialize, Serialize};

use crate::scram::ITERATIONS_MAX;

const SCHEME: &str = "SCRAM-SHA-256$";
const KEY_BYTES: usize = 32;
/// The random bytes in a salt, before base64 encoding.
const SALT_BYTES: usize = 18;

/// Checks a secret without storing it. Its text is PostgreSQL's: `SCRAM-SHA-256$iterations:salt$stored key:server key`.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub(super) struct Verifier {
    iterations: usize,
    pub(super) salt: Vec<u8>,
    stored_key: Vec<u8>,
    server_key: Vec<u8>,
}

impl Verifier {
    fn new(salt: Vec<u8>, iterations: usize, secret: &str) -> Verifier {
        let salted = salted_password(secret, &salt, iterations);
        match ScramSecret::verifier_from_salted_password(salt, salted, iterations) {
            ScramSecret::Verifier { salt, iterations, stored_key, server_key } => {
                Verifier { iterations, salt, stored_key, server_key }
            }
            ScramSecret::SaltedPassword { .. } => unreachable!("the secret was created as a verifier"),
        }
    }

    /// A verifier with a random salt.
    pub(super) fn generate(secret: &str) -> Verifier {
        Verifier::new(random_nonce().into_bytes(), SCRAM_ITERATIONS, secret)
    }

    /// A verifier of `secret` with the same salt and iterations.
    pub(super) fn with_secret(&self, secret: &str) -> Verifier {
        Verifier::new(self.salt.clone(), self.iterations, secret)
    }

    /// A verifier that matches no secret. Its salt looks generated, but depends only on `key` and `name`.
    pub(super) fn decoy(key: &[u8], name: &str) -> Verifier {
        // One iteration is an HMAC.
        let random = salted_password(&STANDARD.encode(key), name.as_bytes(), 1);
        let salt = STANDARD.encode(&random[..SALT_BYTES]).into_bytes();
        let (stored_key, server_key) = (vec![0; KEY_BYTES], vec![0; KEY_BYTES]);
        Verifier { iterations: SCRAM_ITERATIONS, salt, stored_key, server_key }
    }

    /// The server's signature of `message`, if the client's `proof` of it is valid.
    pub(super) fn countersign(&self, message: &str, proof: [u8; KEY_BYTES]) -> Option<hmac::Tag> {
        let sign = |key| hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key), message.as_bytes());
        let client_signature = sign(&self.stored_key);
        let client_key = Vec::from_iter(proof.iter().zip(client_signature.as_ref()).map(|(a, b)| a ^ b));
        verify_slices_are_equal(digest(&SHA256, &client_key).as_ref(), &self.stored_key).ok()?;
        Some(sign(&self.server_key))
    }

    pub(super) fn secret(&self) -> ScramSecret {
        let Verifier { iterations, salt, stored_key, server_key } = self.clone();
        ScramSecret::Verifier { iterations, salt, stored_key, server_key }
    }
}

/// Invariant: a verifier's iterations are between 1 and [`ITERATIONS_MAX`], all of which pgwire accepts.
fn salted_password(secret: &str, salt: &[u8], iterations: usize) -> Vec<u8> {
    const { assert!(ITERATIONS_MAX as usize <= MAX_SCRAM_ITERATIONS) };
    gen_salted_password(secret, salt, iterations).expect("the iteration count is within pgwire's limits")
}

impl TryFrom<String> for Verifier {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Verifier, &'static str> {
        let parse = || {
            let (head, keys) = text.strip_prefix(SCHEME)?.split_once('$')?;
            let ((iterations, salt), (stored, server)) = (head.split_once(':')?, keys.split_once(':')?);
            let bytes = |text: &str| STANDARD.decode(text).ok();
            let key = |text| bytes(text).filter(|key| key.len() == KEY_BYTES);
            let iterations = iterations
                .parse()
                .ok()
                .filter(|iterations| (1..=ITERATIONS_MAX as usize).contains(iterations))?;
            Some(Verifier {
                iterations,
                salt: bytes(salt)?,
                stored_key: key(stored)?,
                server_key: key(server)?,
            })
        };
        parse().ok_or("`password` must be a verifier (SCRAM-SHA-256$...); generate one with `headwater user`")
    }
}

impl From<Verifier> for String {
    fn from(verifier: Verifier) -> String {
        let [salt, stored, server] =
            [verifier.salt, verifier.stored_key, verifier.server_key].map(|bytes| STANDARD.encode(bytes));
        format!("{SCHEME}{}:{salt}${stored}:{server}", verifier.iterations)
    }
}

/// Keeps the keys out of logs.
impl fmt::Debug for Verifier {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Verifier")
    }
}
