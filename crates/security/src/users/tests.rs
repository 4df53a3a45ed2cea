use std::fs;

use postgres_protocol::authentication::sasl::{ChannelBinding, ScramSha256};

use super::*;

/// Authenticates with an independent SCRAM client implementation.
fn log_in(users: &Users, name: &str, secret: &str) -> Result<Principal, WrongSecret> {
    let mut client = ScramSha256::new(secret.as_bytes(), ChannelBinding::unsupported());
    let (server_first, challenge) = users.challenge(name, client.message())?;
    client.update(server_first.as_bytes()).unwrap();
    let (server_final, principal) = challenge.answered(client.message())?;
    client.finish(server_final.as_bytes()).unwrap();
    Ok(principal)
}

#[test]
fn only_the_right_secret_authenticates() {
    let dir = tempfile::tempdir().unwrap();
    let (list, secret) = (dir.path().join("users.toml"), dir.path().join("secret"));
    let listed = BTreeMap::from([("ann", User::new(Role::Writer, "a/", "sesame"))]);
    fs::write(&list, toml::to_string(&listed).unwrap()).unwrap();
    fs::write(&secret, "0123456789abcdef\n").unwrap();
    let users = Users::open(Some(&list), &secret).unwrap();

    let ann = Principal { name: "ann".into(), role: Role::Writer, prefixes: vec!["a/".into()] };
    assert_eq!(log_in(&users, "ann", "sesame").unwrap(), ann);
    assert_eq!(users.check("ann", "sesame").unwrap(), ann);
    assert_eq!(log_in(&users, NODE, "0123456789abcdef").unwrap().role, Role::Admin);
    for (name, secret) in [("ann", "Sesame"), ("ann", ""), ("bob", "sesame"), (NODE, "sesame"), ("", "")] {
        assert!(
            log_in(&users, name, secret).is_err() && users.check(name, secret).is_err(),
            "{name} {secret}"
        );
    }
}

/// A client must not be able to find out which user names exist.
#[test]
fn an_unknown_user_is_challenged_like_a_known_one() {
    let dir = tempfile::tempdir().unwrap();
    let (list, secret) = (dir.path().join("users.toml"), dir.path().join("secret"));
    let listed = BTreeMap::from([("eve", User::new(Role::Writer, "", "sesame"))]);
    fs::write(&list, toml::to_string(&listed).unwrap()).unwrap();
    let open = |cluster_secret: &str| {
        fs::write(&secret, cluster_secret).unwrap();
        Users::open(Some(&list), &secret).unwrap()
    };
    let users = open("0123456789abcdef");
    let salt_of = |users: &Users, name: &str| {
        let client = ScramSha256::new(b"x", ChannelBinding::unsupported());
        let (server_first, _) = users.challenge(name, client.message()).ok().unwrap();
        server_first.split(',').find_map(|part| part.strip_prefix("s=")).unwrap().to_owned()
    };
    let salt = |name| salt_of(&users, name);
    assert_eq!(
        salt("ann"),
        salt_of(&open("fedcba9876543210"), "ann"),
        "also by another node, and no secret tells"
    );
    assert_ne!(salt("ann"), salt("bob"));
    assert_eq!(salt("ann").len(), salt(NODE).len());
}

#[test]
fn a_node_accepts_each_secret_in_its_file() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let (first, wrapped) = ("0123456789abcdef", "a secret that is long\nand wrapped by openssl");
    fs::write(&file, format!("\u{feff}{first}\r\nalso-accept: {wrapped}\r\n\r\n")).unwrap();
    let users = Users::open(None, file.path()).unwrap();
    for (secret, is_valid) in [(first, true), (wrapped, true), ("a secret that is long", false), ("", false)]
    {
        assert_eq!(log_in(&users, NODE, secret).is_ok(), is_valid, "{secret}");
        assert_eq!(users.check(NODE, secret).is_ok(), is_valid, "{secret}");
        assert!(log_in(&users, "ann", secret).is_err());
    }

    let mut client = ScramSha256::new(wrapped.as_bytes(), ChannelBinding::unsupported());
    let [(server_first, own), (_, other)] =
        [(); 2].map(|()| users.challenge(NODE, client.message()).unwrap());
    client.update(server_first.as_bytes()).unwrap();
    assert!(own.answered(client.message()).is_ok());
    assert!(other.answered(client.message()).is_err(), "a proof is valid in one exchange only");
}

#[test]
fn a_bom_counts_toward_the_minimum_length_as_in_the_first_release() {
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(&file, "\u{feff}0123456789abc").unwrap();
    log_in(&Users::open(None, file.path()).unwrap(), NODE, "0123456789abc").unwrap();
}

#[test]
fn an_invalid_secret_file_is_explained_without_its_contents() {
    let file = tempfile::NamedTempFile::new().unwrap();
    for (contents, expected) in [
        (&b"sesame"[..], "line 1: the cluster secret needs at least 16 bytes"),
        (b"sesame 0123456789\nalso-accept:\n", "line 2: the cluster secret needs"),
        (b"sesame 0123456789\n# also-accept: sesame 9876543210\n", "line 2: `also-accept:` must start"),
        (b"\xff\xfes\0e\0", "UTF-16"),
        (b"sesame\n\x80", "line 2: invalid UTF-8"),
    ] {
        fs::write(&file, contents).unwrap();
        let error = read_secret(file.path()).unwrap_err().to_string();
        assert!(error.contains(expected) && !error.contains("sesame"), "{error}");
    }
}
