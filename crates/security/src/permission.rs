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
    /// The prefix of the shards that the user can access; empty for all shards.
    pub shards: String,
}

impl Principal {
    /// The principal of every client when authentication is off. It has full access.
    pub fn anybody() -> Principal {
        Principal { name: String::new(), role: Role::Admin, shards: String::new() }
    }

    /// Whether the user may attach as an RO, which receives all shards.
    pub fn may_attach(&self) -> bool {
        self.role == Role::Admin && self.shards.is_empty()
    }

    /// Returns [`Error::Denied`] unless the user has the role `needed` for a shard, or for all with a prefix.
    #[inline]
    pub fn require(&self, needed: Role, name: &str) -> Result<(), Error> {
        if self.role < needed {
            let (name, role, needed) = (Name(&self.name), self.role.name(), needed.name());
            return Err(Error::Denied(format!(
                "user {name} has the role {role}, but this request requires {needed}"
            )));
        }
        // `memcmp` can be very slow on the dangling pointer of an empty string.
        if !self.shards.is_empty() && !name.starts_with(&self.shards) {
            let (name, prefix) = (Name(&self.name), Name(&self.shards));
            return Err(Error::Denied(format!(
                "user {name} can access only shards with the prefix {prefix}"
            )));
        }
        Ok(())
    }
}

impl Role {
    /// The role's name in the users file.
    pub fn name(self) -> &'static str {
        match self {
            Role::Reader => "reader",
            Role::Writer => "writer",
            Role::Admin => "admin",
        }
    }
}
