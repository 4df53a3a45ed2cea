//! The errors of this crate, and how to handle them.

use std::io;
use std::path::{Path, PathBuf};

use headwater_protocol::{Epoch, Lsn};
use rustix::io::Errno;
use thiserror::Error;

/// Why the bytes at a position are not a valid record or segment.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
pub enum Flaw {
    /// Nothing but padding.
    #[error("no record: only zeros")]
    Zeros,
    /// A kind of record that this version does not know.
    #[error("unknown record kind {0}")]
    Kind(u8),
    /// The length is invalid for the record's kind.
    #[error("invalid record length: {0} bytes")]
    Length(u64),
    /// Bytes that must be zero are not.
    #[error("nonzero padding or reserved bytes")]
    NotZero,
    /// The record's LSN does not match its position.
    #[error("misplaced record: its header has LSN {0}")]
    Lsn(Lsn),
    /// The record belongs to another epoch.
    #[error("the record belongs to epoch {found}, not {expected}")]
    Epoch {
        /// The epoch that it carries.
        found: Epoch,
        /// The log's epoch at this position.
        expected: Epoch,
    },
    /// The commit LSN in its header is not a valid position, or is past the record's own start.
    #[error("the record header has the invalid commit LSN {0}")]
    Flushed(Lsn),
    /// The chained checksum does not continue that of the record before it.
    #[error("chained checksum mismatch in the record header")]
    Chain,
    /// The body does not match the checksum in the header.
    #[error("checksum mismatch in the record body")]
    Body,
    /// The checksums match, but the body cannot be decoded.
    #[error("malformed record body")]
    Content,
    /// An epoch-start record contradicts the log's history, or appears where no epoch starts.
    #[error("the record contradicts the log's epoch history")]
    History,
    /// The record extends past the end of the log.
    #[error("the record extends past the end of the log")]
    PastEnd,
    /// A segment file is missing.
    #[error("the segment file is missing")]
    Missing,
    /// A segment file has the wrong length.
    #[error("the segment file has {found} bytes, not {expected}")]
    FileLength {
        /// The actual size in bytes.
        found: u64,
        /// The expected size in bytes.
        expected: u64,
    },
}

/// An operation on one file failed.
#[derive(Debug, Error)]
#[error("cannot {op} {}: {source}", file.display())]
pub struct FileError {
    /// The operation, as a verb phrase.
    pub op: &'static str,
    /// The file or directory.
    pub file: PathBuf,
    /// The operating system's error.
    pub source: io::Error,
}

impl FileError {
    /// For `map_err`: names the operation and the file.
    pub fn of<E: Into<io::Error>>(op: &'static str, file: &Path) -> impl FnOnce(E) -> FileError {
        move |source| FileError { op, file: file.to_owned(), source: source.into() }
    }

    /// Whether the disk or its quota is full, or the process is out of file descriptors. The disk is then
    /// healthy, and an operator can free the resource.
    pub fn is_out_of_resources(&self) -> bool {
        self.is_disk_full() || self.is_out_of_descriptors()
    }

    /// Whether a read failed because the file is missing or short, or has a bad sector.
    pub fn is_data_loss(&self) -> bool {
        matches!(self.source.kind(), io::ErrorKind::NotFound | io::ErrorKind::UnexpectedEof)
            || self.source.raw_os_error() == Some(Errno::IO.raw_os_error())
    }

    /// Whether the disk or its quota is full.
    pub(crate) fn is_disk_full(&self) -> bool {
        matches!(self.source.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
    }

    /// Whether `open` failed for lack of descriptors or kernel memory. Nothing was written, so a retry is safe (W5).
    pub(crate) fn is_out_of_descriptors(&self) -> bool {
        let errno = self.source.raw_os_error().map(Errno::from_raw_os_error);
        matches!(self.op, "open" | "create")
            && matches!(errno, Some(Errno::MFILE | Errno::NFILE | Errno::NOMEM))
    }
}

/// Corruption of bytes that were durable. Errors box it, because it is large and rare.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Corruption {
    /// The segment file.
    pub file: PathBuf,
    /// The byte offset in that file.
    pub offset: u64,
    /// The same position as an LSN.
    pub lsn: Lsn,
    /// What is wrong there.
    pub what: Flaw,
}

/// What is wrong with a part of a checkpoint file.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
pub enum CheckpointFlaw {
    /// The file is shorter than any checkpoint.
    #[error("the file is too short")]
    Short,
    /// The file lacks a checkpoint's magic number.
    #[error("not a Headwater checkpoint")]
    Magic,
    /// This part does not match its checksum.
    #[error("checksum mismatch")]
    Checksum,
    /// The file does not end with the trailer that matches its header: it was truncated or extended.
    #[error("the trailer is missing or does not match the header")]
    Trailer,
    /// The file's length differs from the one in its trailer.
    #[error("the file has {found} bytes, not {expected}")]
    Length {
        /// The actual size in bytes.
        found: u64,
        /// The expected size in bytes.
        expected: u64,
    },
    /// The checksums match, but the contents are invalid: a faulty program wrote them.
    #[error("{0}, although the checksums match")]
    Content(&'static str),
}

/// Why a log was not opened. Nothing in it was changed.
#[derive(Debug, Error)]
pub enum OpenError {
    /// The options are invalid: correct the configuration.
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
        /// The operating system's error.
        source: io::Error,
    },
    /// There is no log in this directory. Only [`check_log`](crate::check_log) returns this.
    #[error("there is no log in {}", .0.display())]
    NoLog(PathBuf),
    /// The log belongs to another cluster: correct the directory or the cluster name.
    #[error(
        "{} belongs to the cluster '{found}', not '{expected}': check the cluster name and the data \
         directory",
        file.display()
    )]
    OtherCluster {
        /// The file that names the cluster.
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
    /// A segment's header is corrupt, or belongs to another log: restore the file.
    #[error("{} has an invalid segment header: {what}", file.display())]
    Header {
        /// The file.
        file: PathBuf,
        /// What is wrong with it.
        what: &'static str,
    },
    /// A metadata file is corrupt or missing: restore it. No default is substituted.
    #[error("{} is corrupt: {what}", file.display())]
    SmallFile {
        /// The file.
        file: PathBuf,
        /// What is wrong with it.
        what: &'static str,
    },
    /// Durable records are corrupt: restore the log, or rebuild from another node. Starting anyway would lose
    /// acknowledged writes.
    #[error(
        "the log is corrupt at LSN {} (byte {} of {}): {}. These bytes were durable, so opening the log \
         could lose acknowledged writes; run `headwater wal check` for details",
        .0.lsn, .0.offset, .0.file.display(), .0.what
    )]
    Damaged(Box<Corruption>),
    /// A record is larger than the ring buffer, through which it must be shipped to ROs: configure a larger
    /// one.
    #[error(
        "the log has a record of {record_bytes} bytes at LSN {lsn}, which a ring buffer of {ring_bytes} \
         bytes cannot ship to ROs: increase ring_bytes"
    )]
    RingBytes {
        /// The record's LSN.
        lsn: Lsn,
        /// Its size in bytes.
        record_bytes: u64,
        /// The configured ring buffer size in bytes.
        ring_bytes: u64,
    },
    /// The file is torn, corrupt or not a checkpoint: use an older one, or replay the log from its start.
    #[error("the checkpoint {} is corrupt at byte {offset}: {what}", file.display())]
    Checkpoint {
        /// The file.
        file: PathBuf,
        /// The byte offset of the invalid part.
        offset: u64,
        /// What is wrong there.
        what: CheckpointFlaw,
    },
    /// The state machine rejected a change from the log: the log and the program disagree.
    #[error("the record that ends at LSN {lsn} cannot be applied: {what}")]
    Replay {
        /// The record's LSN.
        lsn: Lsn,
        /// The state machine's error.
        what: String,
    },
    /// The disk or the file system failed.
    #[error(transparent)]
    Io(#[from] FileError),
}

/// Why an append was rejected. Nothing was appended.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
pub enum AppendError {
    /// The limit on data in flight is reached (W6): retry later.
    #[error("the log has reached its limit of unflushed bytes")]
    Overloaded,
    /// The disk is full (W5). Appends resume automatically when there is space.
    #[error("the log cannot grow: out of disk space or file descriptors")]
    DiskFull,
    /// The log was closed, or its disk failed: this process appends no more.
    #[error("the log is closed")]
    Closed,
}

/// A write or flush failed, and this process flushes nothing more (W5): a second `fdatasync` would say
/// nothing about what the first one lost. A restart may or may not recover the unflushed records.
#[derive(Debug, Error)]
#[error("the WAL is no longer writable: {0}")]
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
        /// The position.
        at: Lsn,
        /// What is wrong there.
        what: Flaw,
    },
    /// The disk or the file system failed.
    #[error(transparent)]
    Io(#[from] FileError),
}

/// The bytes may have been overwritten in the ring buffer during the copy (S5), or were never in it: read
/// them from the segment files.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
#[error("the ring buffer no longer holds these bytes")]
pub struct Overwritten;

/// The bytes in the ring buffer are not a valid record (S2): wait, or have them shipped again.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
#[error("no valid record at LSN {at}: {what}")]
pub struct Unverified {
    /// Where the record should begin.
    pub at: Lsn,
    /// What is wrong there.
    pub what: Flaw,
}
