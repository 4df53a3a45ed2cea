use std::panic;
use std::process;

use tracing::error;

use crate::logging::stderr::write_last;

/// The exit code after an internal error, such as a panic.
pub const EXIT_FAULT: i32 = 70;

/// The exit code after a disk failure (W5). Unacknowledged writes may or may not be in the log.
pub const EXIT_DISK_FAILED: i32 = 74;

/// Makes a panic in any thread exit the process. A node that lost a thread would look alive but not work.
pub fn exit_on_panic() {
    panic::set_hook(Box::new(|panic| {
        let thread = std::thread::current();
        error!(thread = thread.name(), "{panic}: exiting. This is a bug in Headwater");
        write_last(&std::backtrace::Backtrace::force_capture().to_string());
        process::exit(EXIT_FAULT);
    }));
}
