//! The version files of one log. A version becomes the entry with the same seqno.

use std::path::{Path, PathBuf};
use std::{fs, io};

use bytes::Bytes;
use headwater_protocol::limits::ENTRY_BYTES_MAX;
use headwater_protocol::{Seqno, ShardName};

use crate::failure::Failure;
use crate::units;

/// Width of the number in the file names that Delta Lake and `export` write.
pub(super) const PADDED_DIGITS: usize = 20;

/// The contiguous versions of one log.
#[derive(Debug)]
pub(crate) struct Versions {
    /// The shard.
    pub(crate) shard: ShardName,
    /// The first version; the others follow it.
    pub(crate) first: Seqno,
    /// The data of each version. Never empty.
    pub(crate) sources: Vec<Source>,
}

/// The location of a version's data.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Source {
    /// In a file.
    File(PathBuf),
    /// In this program.
    BuiltIn(&'static [u8]),
}

impl Source {
    /// Reads the data.
    pub(crate) fn read(&self) -> Result<Bytes, Failure> {
        match self {
            Source::File(path) => Ok(fs::read(path).map_err(Failure::file("read", path))?.into()),
            Source::BuiltIn(bytes) => Ok(Bytes::from_static(bytes)),
        }
    }
}

impl Versions {
    /// Orders files by their digits. Fails if a version is missing, duplicated, out of range or unusable.
    pub(super) fn from_files<'a>(
        shard: ShardName,
        files: impl Iterator<Item = (&'a str, &'a Path)>,
    ) -> Result<Versions, String> {
        let mut numbered = Vec::new();
        for (digits, file) in files {
            let seqno = digits.parse().ok().and_then(|number| Seqno::new(number).ok());
            let seqno =
                seqno.ok_or_else(|| format!("version {digits} exceeds the largest seqno, {}", Seqno::MAX))?;
            check_file(file).map_err(|error| format!("cannot read {}: {error}", file.display()))?;
            numbered.push((seqno, file));
        }
        numbered.sort();
        numbered.windows(2).try_for_each(|pair| check_adjacent(pair[0].0.get(), pair[1].0.get()))?;
        let (first, _) = *numbered.first().ok_or("the log has no NUMBER.json files")?;
        let sources = numbered.into_iter().map(|(_, file)| Source::File(file.to_owned())).collect();
        Ok(Versions { shard, first, sources })
    }

    /// The last version.
    pub(crate) fn last(&self) -> Seqno {
        self.at(self.sources.len() - 1)
    }

    /// The version of the source at that index.
    pub(crate) fn at(&self, index: usize) -> Seqno {
        debug_assert!(index < self.sources.len());
        Seqno::new(self.first.get() + index as u64).expect("versions are contiguous seqnos")
    }

    /// The source of that version, if it is one of these.
    pub(crate) fn source(&self, seqno: Seqno) -> Option<&Source> {
        let index = seqno.get().checked_sub(self.first.get())?;
        self.sources.get(usize::try_from(index).ok()?)
    }
}

/// The name of an exported entry's file.
pub(crate) fn file_name(seqno: Seqno) -> String {
    format!("{:0PADDED_DIGITS$}.json", seqno.get())
}

/// The digits of `NUMBER.json`.
pub(super) fn version_digits(name: &str) -> Option<&str> {
    name.strip_suffix(".json")
        .filter(|digits| !digits.is_empty() && digits.bytes().all(|b| b.is_ascii_digit()))
}

fn check_file(file: &Path) -> io::Result<()> {
    let metadata = fs::metadata(file)?;
    let limit = ENTRY_BYTES_MAX as u64;
    if !metadata.is_file() {
        Err(io::Error::other("not a regular file"))
    } else if metadata.len() > limit {
        Err(io::Error::other(format!("it exceeds the largest entry size, {}", units::bytes(limit))))
    } else {
        Ok(())
    }
}

fn check_adjacent(before: u64, after: u64) -> Result<(), String> {
    match after - before {
        0 => Err(format!("version {after} has two files; remove one")),
        1 => Ok(()),
        2 => Err(format!("version {} is missing, between {before} and {after}", before + 1)),
        _ => {
            Err(format!("versions {} to {} are missing, between {before} and {after}", before + 1, after - 1))
        }
    }
}
