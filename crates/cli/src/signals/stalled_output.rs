//! Lets a signal end a command that is blocked writing to standard output or standard error.
//!
//! A command that handles signals must get back to its cleanup. After a signal, a stream that accepts nothing is therefore
//! redirected to `/dev/null`.

use std::fs::File;
use std::io;
use std::os::fd::AsFd;
use std::thread;
use std::time::Duration;

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::process::{Signal, getpid, kill_process};
use rustix::stdio::{dup2_stderr, dup2_stdout};

use super::Signals;

const STALL_TIMEOUT: Timespec = Timespec { tv_sec: 1, tv_nsec: 0 };
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Discards stalled output from the first of `signals` until the process exits.
pub(super) fn discard_after(mut signals: Signals) -> io::Result<()> {
    let null = File::options().write(true).open("/dev/null")?;
    let run = move || -> io::Result<()> {
        // A runtime of its own: the command's has shut down when the last message is written.
        tokio::runtime::Builder::new_current_thread().enable_io().build()?.block_on(signals.next());
        loop {
            thread::sleep(POLL_INTERVAL);
            if is_stalled(io::stdout()) {
                dup2_stdout(&null)?;
            } else if is_stalled(io::stderr()) {
                dup2_stderr(&null)?;
            } else {
                continue;
            }
            // Linux delivers this to the main thread, whose blocked write then restarts on the new file.
            kill_process(getpid(), Signal::TERM)?;
        }
    };
    thread::Builder::new().name("stalled-output".into()).spawn(run).map(drop)
}

/// A value that changes when standard output is discarded.
pub(crate) fn stdout_identity() -> Option<impl PartialEq> {
    rustix::fs::fstat(io::stdout()).ok().map(|stat| (stat.st_dev, stat.st_ino))
}

fn is_stalled(stream: impl AsFd) -> bool {
    poll(&mut [PollFd::new(&stream, PollFlags::OUT)], Some(&STALL_TIMEOUT)) == Ok(0)
}
