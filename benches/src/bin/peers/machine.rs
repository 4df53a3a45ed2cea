//! The machine's limits, against which single clients and large entries are compared.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::time::{Duration, Instant};

use benches::system::Failure;
use headwater_harness::bench::load::Summary;
use headwater_harness::bench::machine::{flush_times, quantiles, round_trips};
use headwater_harness::bench::workers::payload;

use crate::contender::sync;
use crate::workload::{LARGE_BYTES, LARGE_STREAMS};

/// Each sample uses a new file and a new thread. One alone depends on where the scheduler puts that thread.
const SAMPLES: usize = 5;

/// The sequential write stops at this file size.
const FILE_BYTES_MAX: u64 = 2 << 30;

const TMPFS_MAGIC: i64 = 0x0102_1994;

/// Whether `dir` is in memory, where a flush does nothing.
pub(crate) fn is_in_memory(dir: &Path) -> Result<bool, Failure> {
    let file_system = rustix::fs::statfs(dir).map_err(|e| format!("{}: {e}", dir.display()))?;
    Ok(i128::from(file_system.f_type) == i128::from(TMPFS_MAGIC))
}

/// The median latencies in µs of a 4 KiB overwrite with `fdatasync` in `dir`, and of a loopback round trip.
pub(crate) fn flush_and_round_trip(dir: &Path) -> Result<(f64, f64), Failure> {
    sync(dir)?;
    let (mut flushes, mut trips) = (Vec::new(), Vec::new());
    for _ in 0..SAMPLES {
        flushes.extend(flush_times(dir).map_err(|e| format!("cannot measure fdatasync: {e}"))?);
        trips.extend(round_trips().map_err(|e| format!("cannot measure the round trip: {e}"))?);
    }
    let median = |times| quantiles(times).0.as_secs_f64() * 1e6;
    Ok((median(flushes), median(trips)))
}

/// The rates of sequential writes to a new file in `dir`, and of overwriting that file. Each write has [`LARGE_BYTES`],
/// and `fdatasync` follows every [`LARGE_STREAMS`] writes.
pub(crate) fn sequential_writes(dir: &Path, seconds: f64) -> Result<(Summary, Summary), Failure> {
    sync(dir)?;
    let lasts = Duration::from_secs_f64(seconds);
    let measured = tempfile::tempfile_in(dir).and_then(|file| {
        let appended = write_through(&file, FILE_BYTES_MAX, lasts)?;
        Ok((appended, write_through(&file, file.metadata()?.len(), lasts)?))
    });
    measured.map_err(|e| format!("cannot measure sequential writes in {}: {e}", dir.display()))
}

/// Writes from the start of the file until `end`, or until the time is up.
fn write_through(file: &File, end: u64, lasts: Duration) -> io::Result<Summary> {
    let block = payload(LARGE_BYTES);
    let (started, mut count) = (Instant::now(), 0);
    while count * (LARGE_BYTES as u64) < end && started.elapsed() < lasts {
        for _ in 0..LARGE_STREAMS {
            file.write_all_at(&block, count * LARGE_BYTES as u64)?;
            count += 1;
        }
        file.sync_data()?;
    }
    Ok(Summary {
        count,
        per_s: (count as f64 / started.elapsed().as_secs_f64()).round(),
        ..Summary::default()
    })
}
