use std::panic;
use std::process;

use tracing::error;

use crate::logging::stderr::write_last;

/// A node ends with this when it finds a fault in itself.
pub const EXIT_FAULT: i32 = 70;

/// A node ends with this when its disk fails it (W5): what was not acknowledged may or may not be in the log.
pub const EXIT_DISK_FAILED: i32 = 74;

/// Ends the process when any of its threads panics: a node that goes on without one of them would look alive and be none.
pub fn exit_on_panic() {
    panic::set_hook(Box::new(|panic| {
        let thread = std::thread::current();
        error!(thread = thread.name(), "{panic}: this is a fault in Headwater; the node ends");
        write_last(&std::backtrace::Backtrace::force_capture().to_string());
        process::exit(EXIT_FAULT);
    }));
}
