//! The data of a write: from an argument, a file or standard input.

use std::ffi::OsString;
use std::fs::File;
use std::io::{self, Read};
use std::os::unix::ffi::OsStringExt;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use clap::Args;
use headwater_client::ClientError;
use headwater_protocol::limits::ENTRY_BYTES_MAX;
use headwater_protocol::text::Name;

use crate::failure::Failure;
use crate::units;

/// The protocol's limit. The RW enforces its own `entry_bytes_max`, which clients do not know.
const LIMIT: u64 = ENTRY_BYTES_MAX as u64;

/// Exactly one source. Not a required group, which clap's usage line would put before `SHARD`.
#[derive(Args, Debug)]
pub(crate) struct DataArgs {
    /// Entry data, or `-` for standard input; required unless --file is given
    #[arg(required_unless_present = "file", conflicts_with = "file", allow_negative_numbers = true)]
    data: Option<OsString>,
    /// File to read the entry data from
    #[arg(long, value_name = "FILE")]
    file: Option<PathBuf>,
}

impl DataArgs {
    /// Reads the data, but never more than one byte beyond the limit.
    pub(crate) fn read(self) -> Result<Bytes, Failure> {
        match (self.data, self.file) {
            (Some(data), _) if data != "-" => Ok(data.into_vec().into()),
            (_, Some(path)) if path.as_os_str() != "-" || path.exists() => read_file(&path),
            _ => read_stream(io::stdin().lock(), Path::new("standard input")),
        }
    }
}

fn read_file(path: &Path) -> Result<Bytes, Failure> {
    let file = File::open(path).map_err(Failure::file("read", path))?;
    match file.metadata().map_err(Failure::file("read", path))?.len() {
        size if size > LIMIT => Err(too_large(path, &format!("the file ({} bytes)", units::count(size)))),
        // Pipes and devices report no size, and a file can grow.
        _ => read_stream(file, path),
    }
}

fn read_stream(stream: impl Read, path: &Path) -> Result<Bytes, Failure> {
    let mut data = Vec::new();
    stream.take(LIMIT + 1).read_to_end(&mut data).map_err(Failure::file("read", path))?;
    if data.len() > ENTRY_BYTES_MAX { Err(too_large(path, "the input")) } else { Ok(data.into()) }
}

fn too_large(path: &Path, what: &str) -> Failure {
    let limit = units::bytes(LIMIT);
    let why = format!("{what} exceeds the largest possible entry ({limit}); split it into several entries");
    Failure::of(Name(&path.to_string_lossy()))(ClientError::InvalidArgument(why))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stream_is_read_only_up_to_the_limit() {
        let mut stream = io::repeat(0).take(2 * LIMIT + 1);
        assert_eq!(read_stream(&mut stream, Path::new("pipe")).err().unwrap().code(), "invalid-argument");
        assert_eq!(read_stream(&mut stream, Path::new("pipe")).unwrap().len(), ENTRY_BYTES_MAX);
    }
}
