//! Keeps writes from corrupting the shards that hold the SQL endpoint's own state, the retention policies, and
//! receipts.
//!
//! The names are not forbidden, because `headwater import` writes them like any other, and an operator repairs
//! a catalog by appending to it. Instead, a write must leave a state that SQL statements could have left.
//!
//! The check does not depend on stored data. An import writes a catalog's versions and its tables' shards in any
//! order, so nothing may relate the two.

pub mod catalog;
pub mod policies;

use bytes::Bytes;
use headwater_protocol::commit::Operation;
use headwater_protocol::request_id::RequestId;
use headwater_protocol::shard_write::Action;
use headwater_protocol::{Error, Seqno, ShardName, receipt, retention};

use crate::memory::Plan;
use crate::{Identified, Write, unblock};

/// The prefix of all reserved shards.
pub const PREFIX: &str = retention::EXEMPT;
/// The shard whose head is the catalog.
pub const CATALOG: &str = "@pg/tables";
/// A shard has a marker row if the shard with this prefix before its name exists.
pub const MARKERS: &str = "@pg/.markers/";

/// The largest first seqno of a catalog or marker. It leaves enough seqnos for all later changes.
const FIRST_SEQNO_MAX: u64 = 1 << 62;
/// A larger catalog is validated in [`unblock`], so that it does not delay other sessions.
const INLINE_BYTES_MAX: usize = 32 << 10;

/// Whether a write changes a reserved shard.
#[inline]
pub fn is_affected(write: &Write) -> bool {
    match write {
        Write::CompareAndSet { shard, .. } | Write::Begin { shard, .. } => is_protected(shard),
        // A truncate keeps the head, and only the heads of these shards are read.
        Write::Truncate { .. } => false,
        Write::Retention(_) => false,
        Write::Commit(commit) => commit.operations.iter().any(|operation| is_protected(operation.shard())),
        Write::Shard(write) => is_protected(&write.shard),
        Write::Identified(identified) => has_protected_producer(identified) || is_affected(&identified.write),
    }
}

fn has_protected_producer(identified: &Identified) -> bool {
    matches!(&identified.attempt.id, RequestId::Producer { shard, .. } if is_protected(shard))
}

#[inline]
fn is_protected(shard: &ShardName) -> bool {
    let name = shard.as_str();
    name.starts_with(PREFIX)
        && (matches!(name, CATALOG | retention::SHARD | receipt::SHARD) || name.starts_with(MARKERS))
}

/// Checks that a node with this memory plan can use the catalog.
pub(crate) async fn check_catalog(json: &[u8], plan: &Plan) -> Result<(), Error> {
    let validate = || catalog::validate(json, catalog::objects_max(plan));
    let result = if json.len() > INLINE_BYTES_MAX { unblock(validate).await } else { validate() };
    result.map_err(|why| rejected(format_args!("the head of {CATALOG} must be a valid catalog ({why})")))
}

/// Checks everything but the catalog's contents. Returns the catalog's head after the write, if that changes.
pub(crate) fn new_catalog(write: &Write) -> Result<Option<&Bytes>, Error> {
    let operations = match write {
        Write::CompareAndSet { shard, data, .. } => return new_entry(shard, Seqno::ZERO, data),
        Write::Begin { shard, seqno, data } => return new_entry(shard, *seqno, data),
        Write::Truncate { .. } | Write::Retention(_) => return Ok(None),
        Write::Commit(commit) => &commit.operations[..],
        Write::Shard(write) => match write.data() {
            Some(data) => return new_entry(&write.shard, Seqno::ZERO, data),
            None if write.action != Action::Delete => return Ok(None),
            None if write.shard.as_str() == CATALOG => return Err(catalog_deleted()),
            None => return protect_policies(&write.shard).map(|()| None),
        },
        Write::Identified(identified) if has_protected_producer(identified) => {
            return Err(Error::InvalidArgument(
                "the producer's shard is reserved; choose another name".into(),
            ));
        }
        Write::Identified(identified) => return new_catalog(&identified.write),
    };
    let (mut head, mut is_deleted) = (None, false);
    for operation in operations.iter().filter(|operation| is_protected(operation.shard())) {
        let written = match operation {
            Operation::Append { shard, data } => new_entry(shard, Seqno::ZERO, data)?,
            Operation::Begin { shard, seqno, data } | Operation::Recreate { shard, seqno, data } => {
                new_entry(shard, *seqno, data)?
            }
            Operation::Delete { shard } => {
                protect_policies(shard)?;
                is_deleted |= shard.as_str() == CATALOG;
                None
            }
            Operation::Truncate { .. } => None,
            _ => return Err(rejected("this operation is not allowed on it")),
        };
        if written.is_some() {
            (head, is_deleted) = (written, false);
        }
    }
    if is_deleted { Err(catalog_deleted()) } else { Ok(head) }
}

fn catalog_deleted() -> Error {
    rejected(format_args!("{CATALOG} cannot be deleted"))
}

/// Checks an entry of a protected shard, and returns it if it is a catalog. `first` is its seqno if it starts the
/// shard.
fn new_entry<'a>(shard: &ShardName, first: Seqno, data: &'a Bytes) -> Result<Option<&'a Bytes>, Error> {
    protect_policies(shard)?;
    if shard.as_str() == receipt::SHARD {
        // I4: such an entry could pass for another user's receipt.
        Err(Error::InvalidArgument("the shard is reserved for request ids. Nothing was written".into()))
    } else if first.get() > FIRST_SEQNO_MAX {
        Err(rejected(format_args!("its first seqno must not exceed {FIRST_SEQNO_MAX}")))
    } else if shard.as_str() == CATALOG {
        Ok(Some(data))
    } else if data.is_empty() {
        Ok(None)
    } else {
        Err(rejected(format_args!("the entries under {MARKERS} must be empty")))
    }
}

/// T1: a policy removes entries of other shards, so only [`Write::Retention`] may change one.
fn protect_policies(shard: &ShardName) -> Result<(), Error> {
    if shard.as_str() != retention::SHARD {
        return Ok(());
    }
    Err(Error::InvalidArgument(
        "the shard is reserved for retention policies. Nothing was written; use `headwater retention`".into(),
    ))
}

fn rejected(why: impl std::fmt::Display) -> Error {
    Error::InvalidArgument(format!(
        "the shard is reserved for the SQL endpoint: {why}. Nothing was written; use SQL to change tables"
    ))
}
