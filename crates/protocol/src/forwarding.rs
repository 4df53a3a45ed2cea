//! How a write passes from a client through an RO to the RW (P4).

use bytes::{BufMut, BytesMut};

use crate::Malformed;
use crate::wire::{Fields, put_text};

/// The part of a forwarded write's way that a request covers.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Hop {
    /// From a client that cannot reach the RW. An RO forwards the request, and the RW executes it.
    ToAnyNode,
    /// From a node, for one of its clients. The receiver never forwards it again.
    ToRw(Author),
}

/// The user for whom a node forwards a write. The RW checks the write against its own entry for that user.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Author {
    /// The user's name.
    pub user: String,
    /// Whether the node has built the write for one of the user's SQL statements.
    pub is_sql: bool,
}

impl Hop {
    pub(crate) fn put(&self, out: &mut BytesMut) {
        match self {
            Hop::ToAnyNode => out.put_u8(0),
            Hop::ToRw(Author { user, is_sql }) => {
                out.put_u8(1);
                put_text(out, user);
                out.put_u8((*is_sql).into());
            }
        }
    }

    pub(crate) fn take(f: &mut Fields) -> Result<Hop, Malformed> {
        Ok(match f.u8()? {
            0 => Hop::ToAnyNode,
            1 => Hop::ToRw(Author { user: f.text()?, is_sql: f.flag()? }),
            code => return Err(Malformed::Unknown { what: "hop", code: code.into() }),
        })
    }
}
