//! The node's side of these exchanges is `pgwire`, an independent implementation.

#![allow(clippy::unwrap_used, reason = "the helpers belong to tests too")]

use pgwire::api::auth::sasl::scram::{ScramSecret, ScramServerAuth, gen_salted_password};

use super::*;

/// The client's proof and the node's signature, if the node accepts the proof.
fn exchange(
    keys: &KeyCache,
    given: &str,
    (secret, salt, iterations): (&str, &[u8], usize),
) -> Option<(Proof, String)> {
    let salted = gen_salted_password(secret, salt, iterations).unwrap();
    let verifier = ScramSecret::verifier_from_salted_password(salt.into(), salted, iterations);
    let client = Exchange::start();
    let (challenge, node) = ScramServerAuth::new()
        .on_client_first_message_with_secret(client.message().as_bytes(), verifier)
        .unwrap();
    let proof = client.prove(challenge.as_bytes(), given, keys).unwrap();
    let signature = node.on_client_final_message(proof.message.as_bytes()).ok()?;
    Some((proof, signature))
}

#[test]
fn a_key_is_derived_once_for_each_secret_salt_and_iteration_count() {
    let keys = KeyCache::default();
    // SASLprep changes the fourth secret, and prohibits the fifth.
    let users: [(_, &[u8], _); 6] = [
        ("a", b"s", 2),
        ("a", b"t", 2),
        ("a", b"s", 3),
        ("I\u{ad}X", b"s", 2),
        ("\u{7}", b"s", 2),
        ("b", b"s", 2),
    ];
    for user in users.into_iter().chain(users) {
        let (proof, signature) = exchange(&keys, user.0, user).unwrap();
        proof.verify(signature.as_bytes()).unwrap();
    }
    assert_eq!(keys.0.lock().len(), users.len());
    assert!(exchange(&keys, "b", users[0]).is_none());

    for salt in 0..=CACHED_KEYS_MAX {
        exchange(&keys, "a", ("a", &salt.to_le_bytes(), 1)).unwrap();
    }
    assert_eq!(keys.0.lock().len(), CACHED_KEYS_MAX);
}

#[test]
fn a_node_must_sign_this_exchange() {
    let keys = KeyCache::default();
    let user = ("a", &b"s"[..], 1);
    let (_, replayed) = exchange(&keys, "a", user).unwrap();
    for signature in [&replayed[..], "v=", "e=other-error", ""] {
        exchange(&keys, "a", user).unwrap().0.verify(signature.as_bytes()).unwrap_err();
    }
}

#[test]
fn an_invalid_challenge_is_rejected_before_any_derivation() {
    let keys = KeyCache::default();
    let prove = |challenge: &str| Exchange { nonce: "ours".into() }.prove(challenge.as_bytes(), "a", &keys);
    for challenge in [
        "r=other,s=cw==,i=1",
        "r=ours1,s=cw==,i=0",
        "r=ours1,s=cw==,i=100001",
        "r=ours1,s=?,i=1",
        "r=ours1,s=cw==",
        "",
    ] {
        assert!(prove(challenge).is_err(), "{challenge}");
    }
    assert!(keys.0.lock().is_empty());
    assert!(prove("r=ours1,s=cw==,i=1").is_ok());
}
