//! What can go wrong, and what the caller can do about it.

use std::io;
use std::path::{Path, PathBuf};

use headwater_protocol::{Epoch, Lsn};
use rustix::io::Errno;
use thiserror::Error;

/// What is wrong with the bytes at a place where a record, or a segment of records, should be.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
pub enum Flaw {
    /// Nothing but zeros.
    #[error("no record: only zeros")]
    Zeros,
    /// A kind of record that this version does not know.
    #[error("unknown record kind {0}")]
    Kind(u8),
    /// A length that no record of its kind has.
    #[error("invalid record length: {0} bytes")]
    Length(u64),
    /// Bytes that must be zero are not.
    #[error("nonzero padding or reserved bytes")]
    NotZero,
    /// The record says that it ends elsewhere.
    #[error("misplaced record: its header has LSN {0}")]
    Lsn(Lsn),
    /// The record is of another epoch.
    #[error("the record belongs to epoch {found}, not {expected}")]
    Epoch {
        /// The epoch that it carries.
        found: Epoch,
        /// The epoch that the log is in at this place.
        expected: Epoch,
    },
    /// It says that the log was flushed before it was appended up to where no record can end, or to after its own start.
    #[error("the record header has the invalid commit LSN {0}")]
    Flushed(Lsn),
    /// The chained checksum does not continue that of the record before it.
    #[error("chained checksum mismatch in the record header")]
    Chain,
    /// The body does not have the checksum that the header says.
    #[error("checksum mismatch in the record body")]
    Body,
    /// The checksums hold, but the body means nothing.
    #[error("malformed record body")]
    Content,
    /// An epoch-start record that disagrees with the log's history, or one at a place where no epoch starts.
    #[error("the record contradicts the log's epoch history")]
    History,
    /// It would reach past the end of the log's bytes.
    #[error("the record extends past the end of the log")]
    PastEnd,
    /// A segment file is not there.
    #[error("the segment file is missing")]
    Missing,
    /// A segment file has the wrong length.
    #[error("the segment file has {found} bytes, not {expected}")]
    FileLength {
        /// Bytes that it has.
        found: u64,
        /// Bytes that it should have.
        expected: u64,
    },
}

/// An operation on one file failed.
#[derive(Debug, Error)]
#[error("cannot {op} {}: {source}", file.display())]
pub struct FileError {
    /// What was tried: a verb.
    pub op: &'static str,
    /// The file or directory.
    pub file: PathBuf,
    /// What the system said.
    pub source: io::Error,
}

impl FileError {
    /// For `map_err`: names the operation and the file.
    pub fn of<E: Into<io::Error>>(op: &'static str, file: &Path) -> impl FnOnce(E) -> FileError {
        move |source| FileError { op, file: file.to_owned(), source: source.into() }
    }

    /// Whether the disk, or a quota on it, is full, or the process may open no more files: nothing is wrong with the disk, and
    /// somebody may make room.
    pub fn is_shortage(&self) -> bool {
        matches!(self.source.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
            || self.is_want_of_files()
    }

    /// Whether a file was not opened because no more can be: it was not touched.
    pub(crate) fn is_want_of_files(&self) -> bool {
        let errno = self.source.raw_os_error().map(Errno::from_raw_os_error);
        matches!(self.op, "open" | "create")
            && matches!(errno, Some(Errno::MFILE | Errno::NFILE | Errno::NOMEM))
    }
}

/// Bytes that had been durable are not what they were. Boxed in errors: it is large and rare.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Damage {
    /// The segment file.
    pub file: PathBuf,
    /// Byte in that file.
    pub offset: u64,
    /// The same place as a position in the log.
    pub lsn: Lsn,
    /// What is wrong there.
    pub what: Flaw,
}

/// What is wrong with a part of a checkpoint file.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
pub enum CheckpointFlaw {
    /// It is shorter than any checkpoint.
    #[error("the file is too short")]
    Short,
    /// It does not begin as a checkpoint does.
    #[error("not a Headwater checkpoint")]
    Magic,
    /// The bytes of this part are not what was written there.
    #[error("checksum mismatch")]
    Checksum,
    /// The file does not end with the trailer that belongs to its header: it was cut off, or something follows it.
    #[error("the trailer is missing or does not match the header")]
    Trailer,
    /// The file has another length than its trailer says.
    #[error("the file has {found} bytes, not {expected}")]
    Length {
        /// Bytes that it has.
        found: u64,
        /// Bytes that it should have.
        expected: u64,
    },
    /// The checksums hold, but this cannot be: a faulty program wrote it.
    #[error("{0}, although the checksums match")]
    Content(&'static str),
}

/// Why a log was not opened. Nothing in it was changed.
#[derive(Debug, Error)]
pub enum OpenError {
    /// The options make no sense: correct the configuration.
    #[error("invalid option: {0}")]
    InvalidOptions(&'static str),
    /// Another process has the log open: stop it, or use another directory.
    #[error("{} is in use by another process: stop that process, or use another data directory", .0.display())]
    InUse(PathBuf),
    /// The directory cannot be created or written: correct its path, owner or mode.
    #[error("{} is not writable: {source}", dir.display())]
    Unwritable {
        /// The log's directory.
        dir: PathBuf,
        /// What the system said.
        source: io::Error,
    },
    /// There is no log in this directory (only [`check`](crate::check) says so).
    #[error("there is no log in {}", .0.display())]
    NoLog(PathBuf),
    /// The log is another cluster's: correct the directory or the name.
    #[error(
        "{} belongs to the cluster '{found}', not '{expected}': check the cluster name and the data \
         directory",
        file.display()
    )]
    OtherCluster {
        /// The file that says so.
        file: PathBuf,
        /// The name in it.
        found: String,
        /// The name in the options.
        expected: String,
    },
    /// A later version of Headwater wrote it: use that version.
    #[error(
        "{} has format version {found}, but this program supports version {known}: use a newer release",
        file.display()
    )]
    Version {
        /// The file.
        file: PathBuf,
        /// Its version.
        found: u32,
        /// The version that this program reads and writes.
        known: u32,
    },
    /// A segment file's header is damaged, or is not of this log: restore the file.
    #[error("{} has an invalid segment header: {what}", file.display())]
    Header {
        /// The file.
        file: PathBuf,
        /// What is wrong with it.
        what: &'static str,
    },
    /// One of the small files beside the log is damaged: restore it. Nothing is guessed in its place.
    #[error("{} is corrupt: {what}", file.display())]
    SmallFile {
        /// The file.
        file: PathBuf,
        /// What is wrong with it.
        what: &'static str,
    },
    /// The log is damaged where it had been durable: restore it, or rebuild from another node. Starting anyway
    /// would lose acknowledged writes.
    #[error(
        "the log is corrupt at LSN {} (byte {} of {}): {}. These bytes were durable, so opening the log \
         could lose acknowledged writes; run `headwater wal check` for details",
        .0.lsn, .0.offset, .0.file.display(), .0.what
    )]
    Damaged(Box<Damage>),
    /// A record in the log is larger than the ring, by which every RO gets it: configure a larger one.
    #[error(
        "the log has a record of {record_bytes} bytes at LSN {lsn}, which a ring buffer of {ring_bytes} \
         bytes cannot ship to ROs: increase ring_bytes"
    )]
    RingBytes {
        /// The record's LSN.
        lsn: Lsn,
        /// Its bytes.
        record_bytes: u64,
        /// The ring's size in the options, bytes.
        ring_bytes: u64,
    },
    /// A checkpoint is torn, damaged or none at all: use an older one, or the log from its beginning.
    #[error("the checkpoint {} is corrupt at byte {offset}: {what}", file.display())]
    Checkpoint {
        /// The file.
        file: PathBuf,
        /// Byte in the file: where the part begins in which something is wrong.
        offset: u64,
        /// What is wrong there.
        what: CheckpointFlaw,
    },
    /// A change in the log was not accepted: the log and the program disagree.
    #[error("the record that ends at LSN {lsn} cannot be applied: {what}")]
    Replay {
        /// The record's LSN.
        lsn: Lsn,
        /// What the state machine said.
        what: String,
    },
    /// The disk or the file system failed.
    #[error(transparent)]
    Io(#[from] FileError),
}

/// A determinate refusal: nothing was appended.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
pub enum AppendError {
    /// As much is in flight as is allowed (W6): try again later.
    #[error("the log has reached its limit of unflushed bytes")]
    Overloaded,
    /// No disk space is left for it (W5): it heals by itself when there is room.
    #[error("the log cannot grow: out of disk space or file descriptors")]
    DiskFull,
    /// The log was closed, or its disk failed: this process appends no more.
    #[error("the log is closed")]
    Closed,
}

/// A write or flush failed: nothing more will be flushed by this process (W5). What was appended and not flushed
/// may or may not be found by a restart.
#[derive(Debug, Error)]
#[error("WAL write or fsync failed: {0}")]
pub struct FlushError(#[from] pub FileError);

/// Why log bytes were not read.
#[derive(Debug, Error)]
pub enum ReadError {
    /// The range is not wholly inside the flushed bytes of one epoch.
    #[error("LSNs {from} to {to} are not within the flushed log of one epoch")]
    OutOfRange {
        /// Where the range begins.
        from: Lsn,
        /// Where it ends.
        to: Lsn,
    },
    /// No record begins there.
    #[error("no record begins at LSN {at}: {what}")]
    NotARecord {
        /// The place.
        at: Lsn,
        /// What is wrong there.
        what: Flaw,
    },
    /// The disk or the file system failed.
    #[error(transparent)]
    Io(#[from] FileError),
}

/// The bytes were, or may have been, overwritten in the ring while they were copied (S5), or were never in it: read
/// them from the segment files.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
#[error("the ring buffer no longer holds these bytes")]
pub struct Overwritten;

/// Bytes in the ring that should be a record are none (S2): wait, or have them written again.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
#[error("no valid record at LSN {at}: {what}")]
pub struct Unverified {
    /// Where the record should begin.
    pub at: Lsn,
    /// What is wrong there.
    pub what: Flaw,
}
