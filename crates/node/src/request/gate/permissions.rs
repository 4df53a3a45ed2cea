//! The role and the access that each request needs. No I/O.

use headwater_protocol::Error;
use headwater_protocol::commit::{Commit, Condition};
use headwater_protocol::request_id::RequestId;
use headwater_protocol::shard_write::ShardWrite;
use headwater_protocol::text::Name;
use headwater_security::{Principal, Role};
use xxhash_rust::xxh3::xxh3_128;

use crate::reserved::{CATALOG, MARKERS};
use crate::{Operation, Prefix, Read, Write};

#[derive(Clone, Copy)]
pub(crate) struct Permissions<'a> {
    pub(crate) user: &'a Principal,
    /// Whether the node has built the request for one of the user's SQL statements.
    pub(crate) is_sql: bool,
}

impl Permissions<'_> {
    /// Checks that the user's role suffices, and that every name and prefix is accessible.
    #[inline]
    pub(crate) fn authorize(self, operation: &mut Operation) -> Result<(), Error> {
        match operation {
            Operation::Read(
                Read::Head { shard, .. } | Read::Scan { shard, .. } | Read::Tail { shard, .. },
                _,
            )
            | Operation::Watch { shard, .. } => self.shard(Role::Reader, shard.as_str()),
            Operation::Read(Read::Heads { shards, .. } | Read::HeadsWithMeta { shards, .. }, _) => {
                shards.iter().try_for_each(|shard| self.shard(Role::Reader, shard.as_str()))
            }
            Operation::Read(
                Read::Names { prefix, .. } | Read::List { prefix, .. } | Read::Policies { prefix },
                _,
            )
            | Operation::WatchPrefix { prefix, .. }
            | Operation::Feed { prefix, .. } => self.prefix(prefix),
            // Never narrowed: a stored view would not notice that its user's access has changed.
            Operation::View(view) => self.user.require(Role::Reader, &view.prefix),
            Operation::Write(write, _) => {
                self.write(write)?;
                if let Write::Identified(identified) = write {
                    self.bind(&mut identified.attempt.id)
                } else {
                    Ok(())
                }
            }
            // A status reveals no shard's contents.
            Operation::Status | Operation::LogEnd => self.user.require_role(Role::Reader),
            Operation::Command(_) => self.user.require_role(Role::Admin),
        }
    }

    #[inline(always)]
    fn shard(self, role: Role, name: &str) -> Result<(), Error> {
        match self.is_sql {
            false => self.user.require(role, name),
            // Every statement depends on the catalog.
            true if role == Role::Reader && name == CATALOG => Ok(()),
            true => self.user.require(role, owner(name)),
        }
    }

    fn prefix(self, prefix: &mut Prefix) -> Result<(), Error> {
        if !self.is_sql {
            return prefix.narrow(self.user);
        }
        // A statement relies on complete listings, so it has narrowed its prefixes itself.
        prefix.parts().iter().try_for_each(|part| self.user.require(Role::Reader, owner(part)))
    }

    pub(super) fn write(self, write: &Write) -> Result<(), Error> {
        match write {
            Write::CompareAndSet { shard, .. }
            | Write::Begin { shard, .. }
            | Write::Truncate { shard, .. }
            | Write::Shard(ShardWrite { shard, .. }) => self.shard(Role::Writer, shard.as_str()),
            Write::Commit(commit) => self.commit(commit),
            Write::Retention(change) => self.user.require(Role::Admin, &change.policy.prefix),
            Write::Identified(identified) => {
                self.write(&identified.write)?;
                match &identified.attempt.id {
                    RequestId::Producer { shard, .. } => self.user.require(Role::Writer, shard.as_str()),
                    _ => Ok(()),
                }
            }
        }
    }

    fn commit(self, commit: &Commit) -> Result<(), Error> {
        // A commit without operations only reads.
        self.user.require_role(if commit.operations.is_empty() { Role::Reader } else { Role::Writer })?;
        for (index, condition) in commit.conditions.iter().enumerate() {
            // A transaction that has listed too many prefixes requires their common one to be unchanged.
            if !(self.is_sql && matches!(condition, Condition::PrefixUnchanged { .. })) {
                self.item(Role::Reader, "condition", index, condition.name())?;
            }
        }
        for (index, operation) in commit.operations.iter().enumerate() {
            self.item(Role::Writer, "operation", index, operation.shard().as_str())?;
        }
        Ok(())
    }

    /// Checks a commit's condition or operation. The error says which one is inaccessible.
    #[inline]
    fn item(self, role: Role, what: &str, index: usize, name: &str) -> Result<(), Error> {
        match self.shard(role, name) {
            Err(Error::Denied(why)) => Err(Error::Denied(format!(
                "{why}, but the commit's {what} at index {index} names `{}`",
                Name(name)
            ))),
            result => result,
        }
    }

    /// I4: binds a request id to the user.
    fn bind(self, id: &mut RequestId) -> Result<(), Error> {
        let principal = self.user;
        match id {
            RequestId::Generated(number) => *number ^= id_mask(&principal.name),
            RequestId::Chosen { user: user @ None, .. } => *user = Some(principal.name.clone()),
            RequestId::Chosen { .. } if principal.may_attach() => {}
            RequestId::Producer { .. } => {}
            _ => return Err(Error::Denied("only a node may send another user's request id".into())),
        }
        Ok(())
    }
}

/// I4: what a gate XORs into the generated request ids of `user`. No other user can guess an id, so the hash need not
/// resist collisions.
pub fn id_mask(user: &str) -> u128 {
    xxh3_128(user.as_bytes())
}

/// In SQL, a marker is a row of its shard.
fn owner(name: &str) -> &str {
    name.strip_prefix(MARKERS).unwrap_or(name)
}
