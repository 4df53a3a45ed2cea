use std::process::ExitCode;

/// The exit codes, shared by all commands.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[repr(u8)]
pub(crate) enum Exit {
    /// Success.
    Done = 0,
    /// Full or partial failure. What failed did not happen and can be retried.
    Failed = 1,
    /// The command line or the configuration is invalid. clap exits with this code too.
    Usage = 2,
    /// A compare-and-set found another head than the expected one, or a commit's condition failed.
    Mismatch = 3,
    /// A write may or may not have happened.
    Unknown = 4,
    /// The shard or policy does not exist, or the archive has nothing for that point.
    Nothing = 5,
    /// Corrupt data, a lost write, a stale read or diverged nodes.
    Damaged = 6,
    /// Ended by a signal before it was done.
    Interrupted = 130,
}

impl Exit {
    /// The codes, for `--help`.
    pub(crate) const HELP: &'static str = "\
Exit codes:
    0  success
    1  full or partial failure; what failed did not happen and can be retried
    2  invalid command line or configuration, or neither --nodes nor a local node
    3  mismatch: the head is not the expected one, or a condition does not hold
    4  outcome unknown: the write may have happened, or still may; see the message before retrying
    5  not found: the shard or policy does not exist, or the archive has nothing for that point
    6  corrupt WAL, checkpoint or archive; lost write, stale read or diverged nodes
  130  interrupted by a signal";
}

impl From<Exit> for ExitCode {
    fn from(exit: Exit) -> ExitCode {
        ExitCode::from(exit as u8)
    }
}
