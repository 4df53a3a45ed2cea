//! Corrupts and removes files.

use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::{fmt, io};

/// The size of a disk block.
pub const BLOCK_BYTES: u64 = 4096;

/// What happens to one file. Offsets are in bytes from its start.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum FileDamage {
    /// One bit is inverted.
    FlipBit {
        /// The offset of its byte.
        offset: u64,
        /// Its number in that byte, from 0 to 7.
        bit: u8,
    },
    /// The block that contains this offset is overwritten with zeros. The file keeps its length.
    ZeroBlock(u64),
    /// The file loses its bytes from this offset on.
    Truncate(u64),
    /// The file is deleted.
    Remove,
}

impl FileDamage {
    /// Damages the file. Fails if the file lacks the byte that is to change.
    pub fn apply(self, path: &Path) -> io::Result<()> {
        let file = File::options().read(true).write(true).open(path)?;
        match self {
            FileDamage::FlipBit { offset, bit } => {
                let mut byte = [0];
                file.read_exact_at(&mut byte, offset)?;
                file.write_all_at(&[byte[0] ^ (1 << bit)], offset)
            }
            FileDamage::ZeroBlock(offset) => {
                file.read_exact_at(&mut [0], offset)?;
                let start = offset - offset % BLOCK_BYTES;
                let bytes = BLOCK_BYTES.min(file.metadata()?.len() - start);
                file.write_all_at(&vec![0; bytes as usize], start)
            }
            FileDamage::Truncate(offset) => file.set_len(offset),
            FileDamage::Remove => fs::remove_file(path),
        }
    }
}

/// Completes a sentence whose subject is the file.
impl fmt::Display for FileDamage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            FileDamage::FlipBit { offset, .. } => write!(f, "has a flipped bit in byte {offset}"),
            FileDamage::ZeroBlock(offset) => write!(f, "has a zeroed block around byte {offset}"),
            FileDamage::Truncate(offset) => write!(f, "is truncated at byte {offset}"),
            FileDamage::Remove => f.write_str("is deleted"),
        }
    }
}

/// The files directly in `dir` that have one of these extensions, sorted by name.
pub fn files_with_extension(dir: &Path, extensions: &[&str]) -> io::Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    for entry in fs::read_dir(dir)? {
        let path = entry?.path();
        if path.extension().is_some_and(|found| extensions.iter().any(|wanted| found == *wanted)) {
            files.push(path);
        }
    }
    files.sort();
    Ok(files)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_damage_changes_only_its_own_bytes() {
        let run = |byte: u8, count: usize| vec![byte; count];
        let cases = [
            (FileDamage::FlipBit { offset: 1, bit: 7 }, Some([vec![1, 129], run(1, 4998)].concat())),
            (FileDamage::ZeroBlock(4095), Some([run(0, 4096), run(1, 904)].concat())),
            (FileDamage::ZeroBlock(4100), Some([run(1, 4096), run(0, 904)].concat())),
            (FileDamage::Truncate(3), Some(run(1, 3))),
            (FileDamage::Remove, None),
        ];
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("file");
        for (damage, expected) in cases {
            fs::write(&path, run(1, 5000)).unwrap();
            damage.apply(&path).unwrap();
            assert!(fs::read(&path).ok() == expected, "{damage:?}");
        }
    }

    #[test]
    fn a_byte_beyond_the_end_cannot_be_changed() {
        let file = tempfile::NamedTempFile::new().unwrap();
        fs::write(&file, [1; 10]).unwrap();
        for damage in [FileDamage::FlipBit { offset: 10, bit: 0 }, FileDamage::ZeroBlock(10)] {
            assert_eq!(damage.apply(file.path()).unwrap_err().kind(), io::ErrorKind::UnexpectedEof);
        }
    }
}
