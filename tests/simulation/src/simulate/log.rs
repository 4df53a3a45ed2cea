//! Writes the nodes' logs to a file, without changing the run.

use std::fs::File;
use std::io::Write;
use std::sync::Mutex;

use tracing::subscriber::{Interest, set_global_default};
use tracing::{Event, Metadata, Subscriber};
use tracing_subscriber::layer::{Context, SubscriberExt};
use tracing_subscriber::{EnvFilter, Layer, fmt, registry};

use crate::kernel;

/// Logs the events that match the filter `level`.
pub(super) fn write_to(file: File, level: &str) {
    let lines = fmt::layer().with_ansi(false).without_time().with_writer(Log(Mutex::new(file)));
    let subscriber = registry().with(lines).with(FreeReadings).with(EnvFilter::new(level));
    set_global_default(subscriber).expect("there is no other subscriber");
}

/// An event's fields are evaluated only if it is logged. So their clock readings must take no time, or a seed would
/// run differently with a log.
struct FreeReadings;

impl<S: Subscriber> Layer<S> for FreeReadings {
    fn register_callsite(&self, _: &'static Metadata<'static>) -> Interest {
        Interest::sometimes()
    }

    fn enabled(&self, metadata: &Metadata<'_>, _: Context<'_, S>) -> bool {
        kernel::set_readings_free(metadata.is_event());
        true
    }

    fn on_event(&self, _: &Event<'_>, _: Context<'_, S>) {
        kernel::set_readings_free(false);
    }
}

/// A real file. Each line starts with the simulated time in seconds, and its host.
struct Log(Mutex<File>);

impl<'a> fmt::MakeWriter<'a> for Log {
    type Writer = Line<'a>;
    fn make_writer(&'a self) -> Line<'a> {
        Line(self)
    }
}

struct Line<'a>(&'a Log);

impl Write for Line<'_> {
    fn write(&mut self, line: &[u8]) -> std::io::Result<usize> {
        kernel::outside(|| {
            let mut file = self.0.0.lock().expect("the lock is not poisoned");
            file.write_all(
                &[
                    format!("{:11.6} host {} ", kernel::now() as f64 / 1e9, kernel::host_of_this_thread())
                        .as_bytes(),
                    line,
                ]
                .concat(),
            )?;
            Ok(line.len())
        })
    }
    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}
