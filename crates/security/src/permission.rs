use headwater_protocol::Error;
use headwater_protocol::request::Request;
use serde::{Deserialize, Serialize};

/// What a user may do; each may do what those before it may.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Role {
    /// Read, watch, and see how the nodes do.
    Reader,
    /// Write.
    Writer,
    /// Give nodes orders: change the RW, forget a node.
    Admin,
}

/// Who asks, as far as that matters for what he is given.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Principal {
    /// His name; for logs.
    pub name: String,
    /// What he may do.
    pub role: Role,
    /// The beginning of the names of all shards that he may touch; empty for every shard.
    pub shards: String,
}

impl Principal {
    /// Whoever comes to a node that asks nobody who he is.
    pub fn anybody() -> Principal {
        Principal { name: String::new(), role: Role::Admin, shards: String::new() }
    }

    /// Whether he may attach as an RO, which has every shard.
    pub fn may_attach(&self) -> bool {
        self.role == Role::Admin && self.shards.is_empty()
    }

    /// [`Error::Denied`] if he may not ask for that.
    pub fn permits(&self, request: &Request) -> Result<(), Error> {
        let (needed, name) = match request {
            Request::Head { shard, .. } | Request::Scan { shard, .. } | Request::Watch { shard, .. } => {
                (Role::Reader, shard.as_str())
            }
            Request::Shards { prefix, .. } => (Role::Reader, prefix.as_str()),
            Request::CompareAndSet { shard, .. }
            | Request::Begin { shard, .. }
            | Request::Truncate { shard, .. } => (Role::Writer, shard.as_str()),
            // They say nothing of what is in a shard.
            Request::Status | Request::Unwatch { .. } => (Role::Reader, self.shards.as_str()),
            Request::Order(_) => (Role::Admin, self.shards.as_str()),
        };
        if self.role < needed {
            let (name, role, needed) = (&self.name, self.role, needed);
            return Err(Error::Denied(format!(
                "{name} is a {}, and this takes a {}",
                role.name(),
                needed.name()
            )));
        }
        if !name.starts_with(&self.shards) {
            let (name, shards) = (&self.name, &self.shards);
            return Err(Error::Denied(format!(
                "{name} may touch no shards but those whose names begin with {shards:?}"
            )));
        }
        Ok(())
    }
}

impl Role {
    /// As it is written in the list of users.
    pub fn name(self) -> &'static str {
        match self {
            Role::Reader => "reader",
            Role::Writer => "writer",
            Role::Admin => "admin",
        }
    }
}

#[cfg(test)]
mod tests {
    use headwater_protocol::{Consistency, Seqno, ShardName};

    use super::*;

    #[test]
    fn each_role_may_do_what_those_before_it_may_in_its_shards() {
        let of = |name: &str| ShardName::new(name).unwrap();
        let head = |name| Request::Head { shard: of(name), consistency: Consistency::Strong };
        let truncate = |name| Request::Truncate { shard: of(name), cut: Seqno::ZERO, commit: None };
        let list = |prefix: &str| Request::Shards {
            prefix: prefix.into(),
            after: String::new(),
            limit: 1,
            consistency: Consistency::Strong,
        };
        let user = |role, shards: &str| Principal { name: "u".into(), role, shards: shards.into() };
        let may = |role, shards, request: &Request| user(role, shards).permits(request).is_ok();

        for (role, permitted) in [(Role::Reader, 1), (Role::Writer, 2), (Role::Admin, 3)] {
            let asked = [head("a/1"), truncate("a/1"), Request::Order(Default::default())];
            assert_eq!(asked.iter().filter(|request| may(role, "", request)).count(), permitted, "{role:?}");
        }
        assert!(may(Role::Writer, "a/", &truncate("a/1")) && !may(Role::Writer, "a/", &truncate("b/1")));
        assert!(may(Role::Reader, "a/", &head("a/1")) && !may(Role::Reader, "a/", &head("a")));
        assert!(may(Role::Reader, "a/", &list("a/b")) && !may(Role::Reader, "a/", &list("")));
        assert!(may(Role::Reader, "a/", &Request::Status));
        let attach = [(Role::Writer, ""), (Role::Admin, "a/"), (Role::Admin, "")];
        assert_eq!(attach.map(|(role, shards)| user(role, shards).may_attach()), [false, false, true]);
    }
}
