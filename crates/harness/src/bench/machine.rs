//! The machine's baseline latencies: a disk flush and a network round trip.

use std::io::{self, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

const FLUSHES: usize = 200;
const BLOCK_BYTES: usize = 4096;
const ROUND_TRIPS: usize = 1000;

/// The p50 and p99 of `times`. Panics if it is empty.
pub fn quantiles(mut times: Vec<Duration>) -> (Duration, Duration) {
    times.sort();
    (times[times.len() / 2], times[times.len() * 99 / 100])
}

/// Times sequential 4 KiB overwrites of a file in `dir`, each followed by `fdatasync`: the disk's lowest flush latency.
pub fn flush_times(dir: &Path) -> io::Result<Vec<Duration>> {
    let file = tempfile::tempfile_in(dir)?;
    file.write_all_at(&vec![0; FLUSHES * BLOCK_BYTES], 0)?;
    file.sync_all()?;
    let block = [0x5a; BLOCK_BYTES];
    (0..FLUSHES)
        .map(|i| {
            let started = Instant::now();
            file.write_all_at(&block, (i * BLOCK_BYTES) as u64)?;
            file.sync_data()?;
            Ok(started.elapsed())
        })
        .collect()
}

/// Times one-byte TCP round trips between two threads over loopback.
pub fn round_trips() -> io::Result<Vec<Duration>> {
    let listener = TcpListener::bind(("127.0.0.1", 0))?;
    round_trips_via(&listener.local_addr()?.to_string(), &listener, ROUND_TRIPS)
}

/// Times `count` one-byte round trips to `listener`, reached through `address`.
pub fn round_trips_via(address: &str, listener: &TcpListener, count: usize) -> io::Result<Vec<Duration>> {
    let mut near = TcpStream::connect(address)?;
    let (mut far, _) = listener.accept()?;
    near.set_nodelay(true)?;
    far.set_nodelay(true)?;
    thread::scope(|scope| {
        let echo = scope.spawn(move || -> io::Result<()> {
            let mut byte = [0];
            for _ in 0..count {
                far.read_exact(&mut byte)?;
                far.write_all(&byte)?;
            }
            Ok(())
        });
        let times = (0..count)
            .map(|_| {
                let started = Instant::now();
                near.write_all(&[1])?;
                near.read_exact(&mut [0])?;
                Ok(started.elapsed())
            })
            .collect();
        // Ends the other side if this one failed.
        drop(near);
        echo.join().map_err(|_| io::Error::other("the echoing thread panicked"))??;
        times
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quantiles_are_of_the_sorted_times() {
        let times = (1..=200).rev().map(Duration::from_micros).collect();
        assert_eq!(quantiles(times), (Duration::from_micros(101), Duration::from_micros(199)));
    }
}
