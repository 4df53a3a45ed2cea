//! Decides whether a client's request may be executed, for all endpoints (C1).

pub(crate) mod permissions;

use std::sync::{Arc, LazyLock};

use futures_util::future::BoxFuture;
use headwater_protocol::Error;
use headwater_protocol::forwarding::Author;
use headwater_protocol::text::Name;
use headwater_security::{Access, Guard, Principal, Users};

use self::permissions::Permissions;
use crate::memory::{Account, BufferCharge};
use crate::{Operation, Read, Write, reserved};

/// The memory of a decoded condition or operation, and of a name in a read of heads, without their text.
const COMMIT_ITEM_BYTES: usize = 128;
const NAME_BYTES: usize = 48;
/// A connection's fixed share of memory covers requests of up to this size in total.
pub(crate) const UNCHARGED_BYTES: usize = 4 << 10;

static UNRESTRICTED: LazyLock<Principal> = LazyLock::new(Principal::unrestricted);

/// One client's permissions and memory.
pub struct Gate {
    user: Option<Arc<Principal>>,
    account: Account,
    is_sql: bool,
    access: Option<Arc<Access>>,
    /// The node's users, against which it checks forwarded writes.
    users: Option<Arc<Users>>,
}

/// A request that has passed a [`Gate`]. An endpoint can execute or forward nothing else, and cannot change it.
///
/// ```compile_fail,E0308
/// # use headwater_node::{Current, Operation, Origin};
/// async fn skip_the_gate(current: &Current, operation: Operation, origin: Origin<'_>) {
///     current.serve(operation, origin).await;
/// }
/// ```
pub struct Admitted {
    operation: Operation,
    charge: Option<BufferCharge>,
    /// The authenticated user of a write.
    writer: Option<Arc<Principal>>,
    is_sql: bool,
}

/// A request that has passed the checks that need no waiting.
pub(crate) enum Checked {
    Admitted(Admitted),
    /// It writes the SQL catalog, which can take long to validate.
    Validating(BoxFuture<'static, Result<Admitted, Error>>),
}

impl Gate {
    /// The gate of a client. `user` is `None` only if authentication is off.
    pub fn new(user: Option<Arc<Principal>>, account: Account) -> Gate {
        Gate { user, account, is_sql: false, access: None, users: None }
    }

    /// The gate of the node's own requests. It has full access, and no memory limit.
    pub fn internal() -> Gate {
        Gate::new(None, Account::unbounded())
    }

    /// Makes it the gate of a SQL session. The node builds such a session's requests, and they also name the catalog and
    /// the markers of the user's shards.
    pub fn for_sql(self) -> Gate {
        Gate { is_sql: true, ..self }
    }

    /// [Closes](Account::closed) the connection once its user is removed, or loses a permission.
    pub fn until_revoked(self, guard: &Guard) -> Gate {
        let Some(users) = &guard.users else { return self };
        let access = users.track(self.user(), false);
        access.on_revoke(self.account.closer("its user was removed or has lost permissions"));
        Gate { access: Some(access), users: Some(users.clone()), ..self }
    }

    /// The client's user.
    #[inline]
    pub fn user(&self) -> &Principal {
        self.user.as_deref().unwrap_or_else(|| &UNRESTRICTED)
    }

    /// The connection's memory.
    #[inline]
    pub fn account(&self) -> &Account {
        &self.account
    }

    /// Whether the connection is closed because its user can no longer access some shards.
    pub(crate) fn has_lost_shards(&self) -> bool {
        self.access.as_ref().is_some_and(|access| access.has_lost_shards())
    }

    /// Whether it would admit a head or scan of this shard.
    #[inline]
    pub(crate) fn may_read(&self, shard: &[u8]) -> bool {
        self.user().can_access(shard) && self.account.close_reason().is_none()
    }

    /// Authorizes a request, charges its memory, and checks that it leaves the [reserved] shards valid. A listing or
    /// stream is narrowed to the user's prefixes, and a request id is bound to the user.
    ///
    /// A connection that is being closed gets [`Error::Stopping`].
    pub async fn admit(&self, operation: Operation) -> Result<Admitted, Error> {
        match self.check(operation)? {
            Checked::Admitted(admitted) => Ok(admitted),
            Checked::Validating(admitted) => admitted.await,
        }
    }

    /// Like [`Gate::admit`], for a caller that must act before it waits.
    #[inline(always)]
    pub(crate) fn check(&self, mut operation: Operation) -> Result<Checked, Error> {
        Permissions { user: self.user(), is_sql: self.is_sql }.authorize(&mut operation)?;
        if self.account.close_reason().is_some() {
            return Err(Error::Stopping);
        }
        let charge = self.charge(&operation)?;
        let catalog = match &operation {
            Operation::Write(write, _) if reserved::is_affected(write) => reserved::new_catalog(write)?,
            _ => None,
        };
        // The node itself has encoded a SQL session's catalog.
        let catalog = catalog.filter(|_| !self.is_sql).cloned();
        let is_write = matches!(operation, Operation::Write(..));
        let writer = self.user.as_ref().filter(|user| is_write && !user.name.is_empty()).cloned();
        let admitted = Admitted { operation, charge, writer, is_sql: self.is_sql };
        let Some(catalog) = catalog else { return Ok(Checked::Admitted(admitted)) };
        let account = self.account.clone();
        Ok(Checked::Validating(Box::pin(async move {
            reserved::check_catalog(&catalog, account.plan()).await?;
            Ok(admitted)
        })))
    }

    /// P4: checks a write that the client forwards against this node's entry for its `author`. The write must still pass
    /// [`Gate::check`], so naming a user gains a client nothing.
    pub(crate) fn check_author(&self, author: &Author, operation: &Operation) -> Result<(), Error> {
        let Some(users) = &self.users else { return Ok(()) };
        let Operation::Write(write, _) = operation else { return Ok(()) };
        // The response would reveal whether a user exists.
        if !self.user().may_attach() {
            return Err(Error::Denied("only a node may forward another user's write".into()));
        }
        let user = users.principal(&author.user).ok_or_else(|| {
            Error::Denied(format!("user {} is not in the RW's users file", Name(&author.user)))
        })?;
        Permissions { user: &user, is_sql: author.is_sql }.write(write)
    }

    #[inline(always)]
    fn charge(&self, operation: &Operation) -> Result<Option<BufferCharge>, Error> {
        let bytes = decoded_bytes(operation);
        // A SQL transaction is charged for its names and writes in advance, so that `COMMIT` needs no further memory.
        if bytes <= UNCHARGED_BYTES || self.is_sql {
            return Ok(None);
        }
        let mut charge = self.account.charge();
        charge.raise_to(bytes as u64)?;
        Ok(Some(charge))
    }
}

impl Admitted {
    /// The request.
    #[inline]
    pub fn operation(&self) -> &Operation {
        &self.operation
    }

    /// The user whom a node names when it forwards this write; `None` without authentication.
    pub fn author(&self) -> Option<Author> {
        self.writer.as_ref().map(|user| Author { user: user.name.clone(), is_sql: self.is_sql })
    }

    /// The memory that was too small for a charge of its own. A connection with many requests in flight adds it up.
    #[inline]
    pub(crate) fn uncharged_bytes(&self) -> usize {
        if self.charge.is_some() { 0 } else { decoded_bytes(&self.operation) }
    }

    #[inline]
    pub(super) fn into_parts(self) -> (Operation, Option<BufferCharge>) {
        (self.operation, self.charge)
    }
}

/// The memory of a request beyond the bytes that its client has sent. An endpoint charges those as they arrive.
#[inline]
fn decoded_bytes(operation: &Operation) -> usize {
    match operation {
        Operation::Read(Read::Heads { shards, .. } | Read::HeadsWithMeta { shards, .. }, _) => {
            shards.len() * NAME_BYTES
        }
        Operation::Write(write, _) => match write.plain() {
            Write::Commit(commit) => (commit.conditions.len() + commit.operations.len()) * COMMIT_ITEM_BYTES,
            _ => 0,
        },
        _ => 0,
    }
}

#[cfg(test)]
mod tests;
