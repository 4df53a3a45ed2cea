use std::collections::BTreeMap;
use std::fmt;
use std::path::{Path, PathBuf};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use pgwire::api::auth::sasl::scram::{
    SCRAM_ITERATIONS, ScramSecret, ScramServerAuth, ScramServerAuthWaitingForClientFinal,
    gen_salted_password, random_nonce,
};
use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::identity::cluster_secret;
use crate::watched::Watched;
use crate::{NODE, Principal, Role, SecurityError};

/// What a password begins with that is kept as PostgreSQL keeps it.
const SCHEME: &str = "SCRAM-SHA-256$";
const KEY_BYTES: usize = 32;
/// Random bytes of a salt, which is their text in base64.
const SALT_BYTES: usize = 18;
/// More would only keep a client busy.
const ITERATIONS_MAX: usize = 100_000;

/// Who may come in. The files are read again when they change.
pub struct Users {
    listed: Option<Watched<BTreeMap<String, User>>>,
    /// The cluster's nodes.
    node: Watched<User>,
}

/// One user, as the list has him: a table of TOML under his name.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct User {
    role: Role,
    /// Only shards whose names begin so.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    shards: String,
    password: Verifier,
}

/// What a secret is checked by: `SCRAM-SHA-256$iterations:salt$stored key:server key`, the form in which PostgreSQL keeps passwords.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
struct Verifier {
    iterations: usize,
    salt: Vec<u8>,
    stored_key: Vec<u8>,
    server_key: Vec<u8>,
}

/// A user who has said his name and is asked for his secret.
pub struct Challenge {
    expected: ScramServerAuthWaitingForClientFinal,
    principal: Option<Principal>,
}

/// Whoever it was does not know the secret, or is not listed: nobody says which.
#[derive(Clone, Copy, Debug, Error)]
#[error("wrong name or secret")]
pub struct WrongSecret;

impl Users {
    /// Reads the list of users, if there is one, and the cluster's secret.
    pub fn open(list: Option<&Path>, secret: &Path) -> Result<Users, SecurityError> {
        let listed = list.map(|path| {
            let file = path.to_owned();
            Watched::open(vec![path.into()], move || read_list(&file))
        });
        let file = secret.to_owned();
        let node = Watched::open(vec![secret.into()], move || read_secret(&file))?;
        Ok(Users { listed: listed.transpose()?, node })
    }

    /// What a user's secret is checked by, and who he is then; none of an unknown one, who is to be asked all the same.
    pub fn find(&self, name: &str) -> (ScramSecret, Option<Principal>) {
        let (user, principal) = self.look_up(name);
        (user.password.secret(), principal)
    }

    /// Who that is, if he has said the right secret. Takes some ms of computing, as it is meant to.
    pub fn check(&self, name: &str, secret: &str) -> Result<Principal, WrongSecret> {
        let (user, principal) = self.look_up(name);
        let said = Verifier::new(user.password.salt.clone(), user.password.iterations, secret);
        principal.filter(|_| said == user.password).ok_or(WrongSecret)
    }

    /// Begins the exchange of SCRAM-SHA-256 with the client's first message; gives the server's.
    pub fn challenge(&self, name: &str, client_first: &[u8]) -> Result<(String, Challenge), WrongSecret> {
        let (secret, principal) = self.find(name);
        let begun = ScramServerAuth::new().on_client_first_message_with_secret(client_first, secret);
        let (server_first, expected) = begun.map_err(|_| WrongSecret)?;
        Ok((server_first, Challenge { expected, principal }))
    }

    /// A user whose secret nobody knows. As long as the list is the same, so is his salt, on every node: he cannot tell that he is not on it.
    fn decoy(&self, name: &str) -> User {
        // All salts are known only to who knows all names. Nothing here may follow from a secret: whoever asks could guess it at his leisure.
        let salts = |listed: &Watched<BTreeMap<String, User>>| -> Vec<u8> {
            listed.get().values().flat_map(|user| user.password.salt.clone()).collect()
        };
        let key = STANDARD.encode(self.listed.as_ref().map_or_else(Vec::new, salts));
        // One iteration is an HMAC.
        let random = gen_salted_password(&key, name.as_bytes(), 1);
        // As those that are listed have it.
        let salt = STANDARD.encode(&random[..SALT_BYTES]).into_bytes();
        let (stored_key, server_key) = (vec![0; KEY_BYTES], vec![0; KEY_BYTES]);
        let password = Verifier { iterations: SCRAM_ITERATIONS, salt, stored_key, server_key };
        User { role: Role::Reader, shards: String::new(), password }
    }

    fn look_up(&self, name: &str) -> (User, Option<Principal>) {
        let user = match &self.listed {
            _ if name == NODE => Some((*self.node.get()).clone()),
            Some(listed) => listed.get().get(name).cloned(),
            None => None,
        };
        let principal = user.as_ref().map(|user| user.principal(name));
        (user.unwrap_or_else(|| self.decoy(name)), principal)
    }
}

impl Challenge {
    /// Ends the exchange with the client's last message: the server's, by which he knows it as one that has his secret, and who he is.
    pub fn answered(self, client_final: &[u8]) -> Result<(String, Principal), WrongSecret> {
        let server_final = self.expected.on_client_final_message(client_final).map_err(|_| WrongSecret)?;
        Ok((server_final, self.principal.ok_or(WrongSecret)?))
    }
}

impl User {
    /// A user with that secret, of which only what it is checked by is kept.
    pub fn new(role: Role, shards: &str, secret: &str) -> User {
        let salt = random_nonce().into_bytes();
        User { role, shards: shards.into(), password: Verifier::new(salt, SCRAM_ITERATIONS, secret) }
    }

    fn principal(&self, name: &str) -> Principal {
        Principal { name: name.into(), role: self.role, shards: self.shards.clone() }
    }
}

fn read_list(path: &Path) -> Result<BTreeMap<String, User>, SecurityError> {
    let text = std::fs::read_to_string(path).map_err(|e| SecurityError::new(path, e))?;
    // Its whole error shows the line, and with it what may be a secret.
    let users: BTreeMap<String, User> =
        toml::from_str(&text).map_err(|e| SecurityError::new(path, e.message()))?;
    if users.contains_key(NODE) {
        return Err(SecurityError::new(path, format!("{NODE:?} is the name of the cluster's own nodes")));
    }
    Ok(users)
}

fn read_secret(path: &PathBuf) -> Result<User, SecurityError> {
    Ok(User::new(Role::Admin, "", &cluster_secret(path)?))
}

impl Verifier {
    fn new(salt: Vec<u8>, iterations: usize, secret: &str) -> Verifier {
        let salted = gen_salted_password(secret, &salt, iterations);
        match ScramSecret::verifier_from_salted_password(salt, salted, iterations) {
            ScramSecret::Verifier { salt, iterations, stored_key, server_key } => {
                Verifier { iterations, salt, stored_key, server_key }
            }
            ScramSecret::SaltedPassword { .. } => unreachable!("a verifier was asked for"),
        }
    }

    fn secret(&self) -> ScramSecret {
        let Verifier { iterations, salt, stored_key, server_key } = self.clone();
        ScramSecret::Verifier { iterations, salt, stored_key, server_key }
    }
}

impl TryFrom<String> for Verifier {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Verifier, &'static str> {
        let parse = || {
            let (head, keys) = text.strip_prefix(SCHEME)?.split_once('$')?;
            let ((iterations, salt), (stored, server)) = (head.split_once(':')?, keys.split_once(':')?);
            let bytes = |text: &str| STANDARD.decode(text).ok();
            let key = |text| bytes(text).filter(|key| key.len() == KEY_BYTES);
            let iterations =
                iterations.parse().ok().filter(|iterations| (1..=ITERATIONS_MAX).contains(iterations))?;
            Some(Verifier {
                iterations,
                salt: bytes(salt)?,
                stored_key: key(stored)?,
                server_key: key(server)?,
            })
        };
        parse()
            .ok_or("a password is kept as PostgreSQL keeps it, SCRAM-SHA-256$...; `headwater user` makes one")
    }
}

impl From<Verifier> for String {
    fn from(verifier: Verifier) -> String {
        let [salt, stored, server] =
            [verifier.salt, verifier.stored_key, verifier.server_key].map(|bytes| STANDARD.encode(bytes));
        format!("{SCHEME}{}:{salt}${stored}:{server}", verifier.iterations)
    }
}

/// Nothing of it belongs in a log.
impl fmt::Debug for Verifier {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Verifier")
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use postgres_protocol::authentication::sasl::{ChannelBinding, ScramSha256};

    use super::*;

    /// The exchange with a client that was written elsewhere.
    fn log_in(users: &Users, name: &str, secret: &str) -> Result<Principal, WrongSecret> {
        let mut client = ScramSha256::new(secret.as_bytes(), ChannelBinding::unsupported());
        let (server_first, challenge) = users.challenge(name, client.message())?;
        client.update(server_first.as_bytes()).unwrap();
        let (server_final, principal) = challenge.answered(client.message())?;
        client.finish(server_final.as_bytes()).unwrap();
        Ok(principal)
    }

    #[test]
    fn who_knows_his_secret_comes_in_as_what_he_is_listed() {
        let dir = tempfile::tempdir().unwrap();
        let (list, secret) = (dir.path().join("users.toml"), dir.path().join("secret"));
        let listed = BTreeMap::from([("ann", User::new(Role::Writer, "a/", "sesame"))]);
        fs::write(&list, toml::to_string(&listed).unwrap()).unwrap();
        fs::write(&secret, "0123456789abcdef\n").unwrap();
        let users = Users::open(Some(&list), &secret).unwrap();

        let ann = Principal { name: "ann".into(), role: Role::Writer, shards: "a/".into() };
        assert_eq!(log_in(&users, "ann", "sesame").unwrap(), ann);
        assert_eq!(users.check("ann", "sesame").unwrap(), ann);
        assert_eq!(log_in(&users, NODE, "0123456789abcdef").unwrap().role, Role::Admin);
        for (name, secret) in [("ann", "Sesame"), ("ann", ""), ("bob", "sesame"), (NODE, "sesame"), ("", "")]
        {
            assert!(
                log_in(&users, name, secret).is_err() && users.check(name, secret).is_err(),
                "{name} {secret}"
            );
        }
    }

    /// Whoever asks for many names learns nothing of who is listed.
    #[test]
    fn an_unknown_name_is_asked_as_a_known_one_is() {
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
    fn a_bad_list_is_refused_without_telling_its_secrets() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("users.toml");
        let plain = "[ann]\nrole = 'writer'\npassword = 'sesame'\n";
        let reigns = toml::to_string(&BTreeMap::from([(NODE, User::new(Role::Admin, "", "s"))])).unwrap();
        for (text, expected) in
            [(plain, "headwater user"), (&*reigns, "cluster's own"), ("[ann]\nrole = 'king'\n", "king")]
        {
            fs::write(&file, text).unwrap();
            let error = read_list(&file).unwrap_err().to_string();
            assert!(error.contains(expected) && !error.contains("sesame"), "{error}");
        }
        fs::write(&file, "short").unwrap();
        assert!(read_secret(&file).err().unwrap().to_string().contains("16 bytes"));
    }
}
