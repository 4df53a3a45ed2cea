//! The format of a *layer*: an immutable history file with the entries of one LSN range, sorted by shard and seqno.
//!
//! A layer is an ordinary Parquet file. Between its last row group and its footer it has an index that other programs
//! ignore. A node reads through that index, for two reasons:
//!
//! - The footer grows with the file, so it would have to be parsed for each read, or kept in memory for each file.
//! - The index has a checksum for each row group. The Parquet decoder therefore never sees corrupt bytes.
//!
//! Each row group is followed by a directory of its small data pages, so that a read of a few entries touches only theirs.
//!
//! `docs/internals/formats.md` has the byte layout. Errors of the kind `InvalidData` mean corruption.

mod columns;
mod cursor;
mod index;
mod name;
mod pages;
mod stub;
mod writer;

use std::{fmt, io};

pub use cursor::{Cursor, Found, Index, ReadAt, Selection, verify};
pub use index::Run;
pub use name::{LayerName, cover};
pub use stub::{Stubbed, write_stub};
pub use writer::Writer;

fn corrupt(why: impl fmt::Display) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("corrupt history file: {why}"))
}
