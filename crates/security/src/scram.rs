//! The client side of SCRAM-SHA-256 (RFC 5802 and RFC 7677), without channel binding.
//!
//! The PostgreSQL libraries derive the keys from the secret in every exchange, which costs more than all the rest of a
//! connection's set-up. Here a client derives them once for each salt.

use std::collections::VecDeque;
use std::num::NonZeroU32;

use aws_lc_rs::digest::{SHA256, SHA256_OUTPUT_LEN, digest};
use aws_lc_rs::{hmac, pbkdf2};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use parking_lot::Mutex;

/// Bounds the CPU time of one authentication.
pub(crate) const ITERATIONS_MAX: u32 = 100_000;
/// A user has one salt in a cluster, but each node has its own for the cluster secret.
const CACHED_KEYS_MAX: usize = 64;
const NONCE_BYTES: usize = 18;
/// States that the client does not support channel binding.
const HEADER: &str = "n,,";

/// The node's message is invalid, or does not prove that the node has the user's verifier.
#[derive(Debug)]
pub(crate) struct Unverified;

/// Everything that a salted password depends on.
#[derive(PartialEq, Eq)]
struct Derivation {
    secret: String,
    salt: Vec<u8>,
    iterations: NonZeroU32,
}

type SaltedPassword = [u8; SHA256_OUTPUT_LEN];

/// The salted passwords that an identity has derived, the latest last.
#[derive(Default)]
pub(crate) struct KeyCache(Mutex<VecDeque<(Derivation, SaltedPassword)>>);

impl KeyCache {
    /// Derives under the lock, so that concurrent handshakes share one derivation.
    fn salted_password(&self, wanted: Derivation) -> SaltedPassword {
        let mut cached = self.0.lock();
        if let Some((_, password)) = cached.iter().find(|(derivation, _)| *derivation == wanted) {
            return *password;
        }
        // Like PostgreSQL, this uses a secret that SASLprep prohibits as it is.
        let secret = stringprep::saslprep(&wanted.secret).unwrap_or(wanted.secret.as_str().into());
        let mut password = SaltedPassword::default();
        pbkdf2::derive(
            pbkdf2::PBKDF2_HMAC_SHA256,
            wanted.iterations,
            &wanted.salt,
            secret.as_bytes(),
            &mut password,
        );
        if cached.len() == CACHED_KEYS_MAX {
            cached.pop_front();
        }
        cached.push_back((wanted, password));
        password
    }
}

/// An exchange that waits for the node's challenge.
pub(crate) struct Exchange {
    nonce: String,
}

/// An exchange that waits for the node's signature.
pub(crate) struct Proof {
    /// The client's final message.
    pub(crate) message: String,
    server_key: hmac::Key,
    transcript: String,
}

impl Exchange {
    pub(crate) fn start() -> Exchange {
        let mut nonce = [0; NONCE_BYTES];
        // The generator of `aws_lc_rs` is slow to start, and a client without TLS has no other use for it.
        getrandom::fill(&mut nonce).expect("the system provides random numbers");
        Exchange { nonce: STANDARD.encode(nonce) }
    }

    /// The client's first message. The user's name is sent beside it.
    pub(crate) fn message(&self) -> String {
        format!("{HEADER}n=,r={}", self.nonce)
    }

    /// Responds to the node's first message.
    pub(crate) fn prove(self, challenge: &[u8], secret: &str, keys: &KeyCache) -> Result<Proof, Unverified> {
        let challenge = str::from_utf8(challenge).map_err(|_| Unverified)?;
        let (nonce, derivation) = parse_challenge(challenge, secret).ok_or(Unverified)?;
        if !nonce.starts_with(&self.nonce) {
            return Err(Unverified);
        }
        let salted = key(&keys.salted_password(derivation));
        let client_key = hmac::sign(&salted, b"Client Key");
        let response = format!("c={},r={nonce}", STANDARD.encode(HEADER));
        let transcript = format!("{},{challenge},{response}", &self.message()[HEADER.len()..]);
        let signature =
            hmac::sign(&key(digest(&SHA256, client_key.as_ref()).as_ref()), transcript.as_bytes());
        let proof = Vec::from_iter(client_key.as_ref().iter().zip(signature.as_ref()).map(|(a, b)| a ^ b));
        Ok(Proof {
            message: format!("{response},p={}", STANDARD.encode(proof)),
            server_key: key(hmac::sign(&salted, b"Server Key").as_ref()),
            transcript,
        })
    }
}

impl Proof {
    /// Authenticates the node by its final message.
    pub(crate) fn verify(self, message: &[u8]) -> Result<(), Unverified> {
        let signature =
            STANDARD.decode(message.strip_prefix(b"v=").ok_or(Unverified)?).map_err(|_| Unverified)?;
        hmac::verify(&self.server_key, self.transcript.as_bytes(), &signature).map_err(|_| Unverified)
    }
}

fn key(bytes: &[u8]) -> hmac::Key {
    hmac::Key::new(hmac::HMAC_SHA256, bytes)
}

/// The nonce, and how to derive the keys from `secret`.
fn parse_challenge<'a>(challenge: &'a str, secret: &str) -> Option<(&'a str, Derivation)> {
    let mut fields = challenge.splitn(3, ',');
    let mut field = |name: &str| fields.next()?.strip_prefix(name);
    let nonce = field("r=")?;
    let salt = STANDARD.decode(field("s=")?).ok()?;
    let iterations = field("i=")?.parse().ok().filter(|count: &NonZeroU32| count.get() <= ITERATIONS_MAX)?;
    Some((nonce, Derivation { secret: secret.into(), salt, iterations }))
}

#[cfg(all(test, feature = "server"))]
mod tests;
