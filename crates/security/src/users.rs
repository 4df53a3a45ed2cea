//! The users that a node accepts.

mod challenge;
mod file;
mod verifier;

use std::collections::BTreeMap;
use std::path::Path;

use aws_lc_rs::digest::{Context, SHA256};
use headwater_protocol::text::Name;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use thiserror::Error;
use tracing::warn;

use crate::access::Tracked;
use crate::grant::Grant;
use crate::secret::{bom_variant, cluster_secrets};
use crate::watched::Watched;
use crate::{NODE, Principal, Role, SecurityError};
pub use challenge::Challenge;
pub use file::UsersFile;
use verifier::Verifier;

/// A node's users and cluster secret. Changed files apply within a second.
pub struct Users {
    listed: Option<Watched<BTreeMap<String, User>>>,
    /// The cluster's nodes.
    node: Watched<User>,
    pub(crate) tracked: Mutex<Tracked>,
}

/// One entry of the users file.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields, expecting = "a table with `role` and `password`")]
pub struct User {
    role: Role,
    #[serde(default, deserialize_with = "Grant::deserialize_checked", skip_serializing_if = "Grant::is_all")]
    shards: Grant,
    password: Verifier,
    /// Further cluster secrets during a rotation, with the salt of `password`.
    #[serde(skip)]
    also_accepted: Vec<Verifier>,
}

/// Authentication failed. It does not reveal whether the user exists.
#[derive(Clone, Copy, Debug, Error)]
#[error("wrong name or secret")]
pub struct WrongSecret;

impl Users {
    /// Reads the users file `list`, if any, and the cluster secret.
    pub fn open(list: Option<&Path>, secret: &Path) -> Result<Users, SecurityError> {
        let listed = list.map(|path| {
            let file = path.to_owned();
            Watched::open(vec![path.into()], move || read_list(&file))
        });
        let file = secret.to_owned();
        let node = Watched::open(vec![secret.into()], move || read_secret(&file))?;
        Ok(Users { listed: listed.transpose()?, node, tracked: Mutex::default() })
    }

    /// A number that grows whenever the users or the cluster secret are reloaded. Cached credentials are valid only while it is unchanged.
    pub fn generation(&self) -> u64 {
        self.node.generation() + self.listed.as_ref().map_or(0, Watched::generation)
    }

    pub(crate) fn reload_errors(&self) -> impl Iterator<Item = SecurityError> {
        self.node.reload_error().into_iter().chain(self.listed.as_ref().and_then(Watched::reload_error))
    }

    /// A user's current permissions, if it exists.
    pub fn principal(&self, name: &str) -> Option<Principal> {
        if name == NODE {
            return Some(self.node.get().principal(name));
        }
        Some(self.listed.as_ref()?.get().get(name)?.principal(name))
    }

    /// A digest of the listed users, for comparing nodes. The file's order and layout do not affect it.
    ///
    /// Invariant: it covers no key, so it cannot confirm a guessed secret. A new secret still changes it, through its
    /// salt, which every client receives before it has authenticated.
    pub fn digest(&self) -> String {
        let mut hash = Context::new(&SHA256);
        let listed = self.listed.as_ref().map(Watched::get);
        for (name, user) in listed.iter().flat_map(|listed| listed.iter()) {
            // Nodes of all supported releases must compute the same digest.
            let shards: String = match &user.shards.disjoint()[..] {
                [one] => one.clone(),
                several => several.iter().map(|prefix| format!("\u{ffff}{prefix}")).collect(),
            };
            for part in [name.as_bytes(), user.role.name().as_bytes(), shards.as_bytes(), &user.password.salt]
            {
                hash.update(&(part.len() as u64).to_le_bytes());
                hash.update(part);
            }
        }
        hash.finish().as_ref()[..8].iter().map(|byte| format!("{byte:02x}")).collect()
    }

    /// Authenticates a user by a plaintext secret. Key derivation takes milliseconds of CPU time.
    pub fn check(&self, name: &str, secret: &str) -> Result<Principal, WrongSecret> {
        let (user, principal) = self.look_up(name);
        let given = user.password.with_secret(secret);
        principal.filter(|_| given == user.password || user.also_accepted.contains(&given)).ok_or(WrongSecret)
    }

    /// Starts a SCRAM-SHA-256 exchange from the client's first message, and returns the server's.
    pub fn challenge(&self, name: &str, client_first: &[u8]) -> Result<(String, Challenge), WrongSecret> {
        let (user, principal) = self.look_up(name);
        Challenge::start(user, principal, client_first)
    }

    /// Stands in for an unknown user. Like a real user's salt, its salt is the same on every node with this users file.
    fn decoy(&self, name: &str) -> User {
        // Only a client that knows all names knows all salts. Deriving the salt from a secret would allow offline guessing.
        let salts = |listed: &Watched<BTreeMap<String, User>>| -> Vec<u8> {
            listed.get().values().flat_map(|user| user.password.salt.clone()).collect()
        };
        let password = Verifier::decoy(&self.listed.as_ref().map_or_else(Vec::new, salts), name);
        User { role: Role::Reader, shards: Grant::default(), password, also_accepted: Vec::new() }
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

impl User {
    /// A user limited to the prefix `shards`. Only a verifier of `secret` is stored.
    pub fn new(role: Role, shards: &str, secret: &str) -> User {
        User {
            role,
            shards: Grant::One(shards.into()),
            password: Verifier::generate(secret),
            also_accepted: Vec::new(),
        }
    }

    /// Replaces the user's prefixes, or says why they are invalid.
    pub fn with_prefixes(self, prefixes: &[String]) -> Result<User, &'static str> {
        let shards =
            if let [one] = prefixes { Grant::One(one.clone()) } else { Grant::List(prefixes.into()) };
        shards.check()?;
        Ok(User { shards, ..self })
    }

    /// The user's prefixes as written. One empty prefix stands for all shards.
    pub fn prefixes(&self) -> &[String] {
        self.shards.prefixes()
    }

    /// Describes each prefix that looks like a pattern or a list.
    pub fn warnings(&self) -> impl Iterator<Item = String> {
        self.shards.warnings()
    }

    /// The user's role.
    pub fn role(&self) -> Role {
        self.role
    }

    /// The user's table in the users file.
    pub fn entry(&self, name: &str) -> String {
        toml::to_string(&BTreeMap::from([(name, self)])).expect("a table of strings is valid TOML")
    }

    /// The user's permissions.
    pub fn principal(&self, name: &str) -> Principal {
        Principal { name: name.into(), role: self.role, prefixes: self.shards.disjoint() }
    }
}

fn read_list(path: &Path) -> Result<BTreeMap<String, User>, SecurityError> {
    let file = UsersFile::read(path)?;
    for name in &file.repeated {
        warn!(file = %path.display(), user = %Name(name), "user has several entries; using the last one");
    }
    for (name, user) in &file.users {
        for warning in user.warnings() {
            warn!(file = %path.display(), user = %Name(name), "{warning}");
        }
    }
    Ok(file.users)
}

fn read_secret(path: &Path) -> Result<User, SecurityError> {
    let secrets = cluster_secrets(path)?;
    let user = User::new(Role::Admin, "", &secrets[0]);
    let others = secrets[1..].iter().cloned().chain(secrets.iter().filter_map(|secret| bom_variant(secret)));
    let also_accepted = others.map(|secret| user.password.with_secret(&secret)).collect();
    Ok(User { also_accepted, ..user })
}

#[cfg(test)]
mod tests;
