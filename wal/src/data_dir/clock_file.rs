//! The file `clock`: a [`ClockRecord`] as one line of JSON, then a line with the XXH3-64 of that JSON.

use std::fs::{self, File};
use std::io::{self, Write};

use headwater_protocol::clock::ClockRecord;
use tracing::warn;
use xxhash_rust::xxh3::xxh3_64;

use super::DataDir;
use crate::durable::flush_all;
use crate::error::FileError;
use crate::segment::{TEMP_EXTENSION, sync_dir};

const CLOCK_FILE: &str = "clock";

impl DataDir {
    /// The stored record, or `None` if there is no file. An unreadable file yields a record without a trusted time.
    pub fn clock(&self) -> Option<ClockRecord> {
        let file = self.path.join(CLOCK_FILE);
        let _writing = self.clock_file.lock();
        let record = match fs::read_to_string(&file) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return None,
            text => text.ok().and_then(|text| decode(&text)),
        };
        if record.is_none() {
            warn!(file = %file.display(), "the clock file is corrupt or unreadable; ignoring it");
        }
        Some(record.unwrap_or_default())
    }

    /// Persists the record. It leaves the failover reserve alone, and overwrites the file in place on a full disk.
    pub fn set_clock(&self, record: &ClockRecord) -> Result<(), FileError> {
        let path = self.path.join(CLOCK_FILE);
        let json = serde_json::to_string(record).map_err(FileError::of("write", &path))?;
        let text = format!("{json}\n{}\n", checksum(&json));
        let write = |path| {
            let mut file = File::options().create(true).truncate(false).write(true).open(path)?;
            file.write_all(text.as_bytes())?;
            flush_all(&file)
        };
        let temp = path.with_extension(TEMP_EXTENSION);
        let _writing = self.clock_file.lock();
        let replaced = write(&temp).and_then(|()| fs::rename(&temp, &path));
        if let Err(error) = replaced.map_err(FileError::of("write", &path)) {
            // If this fails, the next start removes the file.
            let _ = fs::remove_file(&temp);
            if !error.is_disk_full() {
                return Err(error);
            }
            write(&path).map_err(FileError::of("write", &path))?;
        }
        sync_dir(&self.path)
    }
}

fn checksum(json: &str) -> String {
    format!("{:016x}", xxh3_64(json.as_bytes()))
}

/// Ignores further lines, which remain of a longer record that was overwritten.
fn decode(text: &str) -> Option<ClockRecord> {
    let mut lines = text.lines();
    let json = lines.next()?;
    serde_json::from_str(json).ok().filter(|_| lines.next() == Some(&checksum(json)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn t5_a_corrupt_clock_file_has_no_trusted_time() {
        let temp = tempfile::tempdir().unwrap();
        let (dir, file) = (DataDir::open(temp.path()).unwrap(), temp.path().join(CLOCK_FILE));
        assert_eq!(dir.clock(), None);
        let mut record = ClockRecord::default();
        (record.wall_ms, record.trusted_ms) = (12, Some(34));
        dir.set_clock(&record).unwrap();
        assert_eq!(dir.clock(), Some(record));
        let bytes = fs::read(&file).unwrap();
        for at in 0..bytes.len() - 1 {
            let mut flipped = bytes.clone();
            flipped[at] ^= 1;
            for corrupt in [&flipped, &bytes[..at]] {
                fs::write(&file, corrupt).unwrap();
                assert_eq!(dir.clock(), Some(ClockRecord::default()), "{at}");
            }
        }
    }
}
