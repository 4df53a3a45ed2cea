//! A write to one shard whose seqno and precondition the RW decides, so that concurrent writers never retry (W1).

use bytes::{BufMut, Bytes, BytesMut};

use crate::request::{own, put_data};
use crate::wire::{Fields, put_name};
use crate::{Malformed, Seqno, ShardName};

/// The most seqnos in a precondition. The head of an HTTP request cannot list more.
pub const HEADS_MAX: usize = 8192;

/// One change to one shard.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ShardWrite {
    /// The shard.
    pub shard: ShardName,
    /// The change.
    pub action: Action,
    /// If it does not hold, the result is a conflict.
    pub precondition: Option<Box<Precondition>>,
}

/// What a [`ShardWrite`] does.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Action {
    /// Adds an entry after the head, or at 0 in a new shard.
    Append(Bytes),
    /// Recreates a deleted shard, and appends to any other.
    Put(Bytes),
    /// Adds an entry after the last head of a deleted shard.
    Recreate(Bytes),
    /// Removes the entries below this seqno.
    Truncate(Seqno),
    /// Removes all entries.
    Delete,
}

/// What a [`ShardWrite`] requires of its shard.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Precondition {
    /// It is deleted, or was never written.
    Absent,
    /// It has a head.
    Exists,
    /// Its head is one of up to [`HEADS_MAX`] seqnos.
    HeadIn(Vec<Seqno>),
}

impl Precondition {
    /// `head` is `None` for a shard that is deleted or was never written.
    pub fn holds(&self, head: Option<Seqno>) -> bool {
        match self {
            Precondition::Absent => head.is_none(),
            Precondition::Exists => head.is_some(),
            Precondition::HeadIn(heads) => head.is_some_and(|head| heads.contains(&head)),
        }
    }
}

impl ShardWrite {
    /// A write without a precondition.
    pub fn new(shard: &ShardName, action: Action) -> ShardWrite {
        ShardWrite { shard: shard.clone(), action, precondition: None }
    }

    /// The entry that it adds, if any.
    pub fn data(&self) -> Option<&Bytes> {
        match &self.action {
            Action::Append(data) | Action::Put(data) | Action::Recreate(data) => Some(data),
            Action::Truncate(_) | Action::Delete => None,
        }
    }

    /// The size of its name and data.
    pub fn bytes(&self) -> usize {
        self.shard.as_str().len() + self.data().map_or(0, Bytes::len)
    }

    /// The codes of its action and precondition, and the precondition's seqnos.
    pub(crate) fn codes(&self) -> (u8, u8, &[Seqno]) {
        let action = match self.action {
            Action::Append(_) => 1,
            Action::Put(_) => 2,
            Action::Truncate(_) => 3,
            Action::Delete => 4,
            Action::Recreate(_) => 5,
        };
        match self.precondition.as_deref() {
            None => (action, 0, &[]),
            Some(Precondition::Absent) => (action, 1, &[]),
            Some(Precondition::Exists) => (action, 2, &[]),
            Some(Precondition::HeadIn(heads)) => (action, 3, heads),
        }
    }

    pub(crate) fn put(&self, out: &mut BytesMut) {
        let (action, precondition, heads) = self.codes();
        put_name(out, &self.shard);
        out.put_u8(precondition);
        if let Some(Precondition::HeadIn(_)) = self.precondition.as_deref() {
            out.put_u32_le(heads.len() as u32);
            heads.iter().for_each(|head| out.put_u64_le(head.get()));
        }
        out.put_u8(action);
        if let Action::Truncate(cut) = self.action {
            out.put_u64_le(cut.get());
        }
        self.data().into_iter().for_each(|data| put_data(out, data));
    }

    pub(crate) fn take(f: &mut Fields) -> Result<ShardWrite, Malformed> {
        let shard = f.name()?;
        let precondition = match f.u8()? {
            0 => None,
            1 => Some(Precondition::Absent),
            2 => Some(Precondition::Exists),
            3 => match f.u32()? {
                count if count as usize > HEADS_MAX => {
                    return Err(Malformed::Unknown { what: "number of heads", code: count.into() });
                }
                count => Some(Precondition::HeadIn((0..count).map(|_| f.seqno()).collect::<Result<_, _>>()?)),
            },
            code => return Err(Malformed::Unknown { what: "precondition", code: code.into() }),
        };
        let action = match f.u8()? {
            1 => Action::Append(own(&f.data()?)),
            2 => Action::Put(own(&f.data()?)),
            3 => Action::Truncate(f.seqno()?),
            4 => Action::Delete,
            5 => Action::Recreate(own(&f.data()?)),
            code => return Err(Malformed::Unknown { what: "action", code: code.into() }),
        };
        Ok(ShardWrite { shard, action, precondition: precondition.map(Box::new) })
    }
}
