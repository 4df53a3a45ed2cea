//! Prints the warnings that libraries log about the user's input, such as a skipped checkpoint.

use std::io::{self, Write};

use crate::output::Output;

/// The other crates log events of nodes and retries, which a command reports in its own words.
const FILTER: &str = "headwater_archive=warn,headwater_security=warn";

pub(crate) fn print_as_notes(out: Output) {
    let format = tracing_subscriber::fmt().without_time().with_level(false).with_target(false);
    format.with_ansi(false).with_env_filter(FILTER).with_writer(move || Notes(out)).init();
}

/// Receives each event in one write.
struct Notes(Output);

impl Write for Notes {
    fn write(&mut self, event: &[u8]) -> io::Result<usize> {
        self.0.note(format_args!("warning: {}", String::from_utf8_lossy(event).trim()));
        Ok(event.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
