use headwater_protocol::Error;
use headwater_protocol::text::Name;
use serde::{Deserialize, Serialize};

/// A user's permissions. Each role includes those before it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Role {
    /// Read, watch, list, and view status and metrics.
    #[serde(alias = "Reader", alias = "READER")]
    Reader,
    /// Also run an embedded replica.
    #[serde(alias = "Replica", alias = "REPLICA")]
    Replica,
    /// Also write.
    #[serde(alias = "Writer", alias = "WRITER")]
    Writer,
    /// Also send control commands: promote and remove members.
    #[serde(alias = "Admin", alias = "ADMIN")]
    Admin,
}

/// An authenticated user and its permissions.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Principal {
    /// The user name, for logs and errors.
    pub name: String,
    /// The user's role.
    pub role: Role,
    /// The prefixes of the shards that the user can access, sorted and disjoint. The empty prefix stands for all shards.
    pub prefixes: Vec<String>,
}

impl Principal {
    /// The principal of every client when authentication is off. It has full access.
    pub fn unrestricted() -> Principal {
        Principal { name: String::new(), role: Role::Admin, prefixes: vec![String::new()] }
    }

    /// Whether the user may attach as an RO, which receives all shards.
    pub fn may_attach(&self) -> bool {
        self.role == Role::Admin && self.can_access(b"")
    }

    /// Whether the user may run an embedded replica, which receives the log of all shards.
    pub fn may_embed(&self) -> bool {
        self.role >= Role::Replica && self.can_access(b"")
    }

    /// Whether the user can access a shard, or all with a prefix.
    #[inline]
    pub fn can_access(&self, name: &[u8]) -> bool {
        // `memcmp` can be very slow on the dangling pointer of an empty string.
        self.prefixes.iter().any(|prefix| prefix.is_empty() || name.starts_with(prefix.as_bytes()))
    }

    /// The parts of `prefix` that the user can access, sorted and disjoint. Returns [`Error::Denied`] if there are none.
    pub fn narrow(&self, prefix: &str) -> Result<Vec<String>, Error> {
        if self.can_access(prefix.as_bytes()) {
            return Ok(vec![prefix.into()]);
        }
        let parts = Vec::from_iter(self.prefixes.iter().filter(|own| own.starts_with(prefix)).cloned());
        if parts.is_empty() { Err(self.inaccessible()) } else { Ok(parts) }
    }

    /// Returns [`Error::Denied`] unless the user has the role `needed` for a shard, or for all with a prefix.
    #[inline]
    pub fn require(&self, needed: Role, name: &str) -> Result<(), Error> {
        self.require_role(needed)?;
        if self.can_access(name.as_bytes()) { Ok(()) } else { Err(self.inaccessible()) }
    }

    /// Like [`Principal::require`], for a request that names no shard.
    #[inline]
    pub fn require_role(&self, needed: Role) -> Result<(), Error> {
        if self.role < needed {
            let (name, role, needed) = (Name(&self.name), self.role.name(), needed.name());
            return Err(Error::Denied(format!(
                "user {name} has the role {role}, but this request requires {needed}"
            )));
        }
        Ok(())
    }

    #[cold]
    fn inaccessible(&self) -> Error {
        let prefixes =
            Vec::from_iter(self.prefixes.iter().map(|prefix| Name(prefix).to_string())).join(" or ");
        Error::Denied(format!("user {} can access only shards with the prefix {prefixes}", Name(&self.name)))
    }
}

impl Role {
    /// The role's name in the users file.
    pub fn name(self) -> &'static str {
        match self {
            Role::Reader => "reader",
            Role::Replica => "replica",
            Role::Writer => "writer",
            Role::Admin => "admin",
        }
    }
}
