//! What a log's writer reports about its disk.

use std::fs::{self, File};
use std::sync::{Arc, mpsc};
use std::time::{Duration, Instant};

use headwater_protocol::status::HealthStatus;
use headwater_protocol::{LastRecord, Lsn};
use headwater_wal::{DataDir, LogCopy, Receiver};
use rustix::fs::{CWD, FileType, Mode, mknodat};

use crate::support::*;

#[test]
fn f16_an_ro_reports_a_disk_that_hangs_after_the_flush_of_a_batch() {
    let (rw, ro) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let (log, dir) = (Log::open(rw.path()).unwrap(), Arc::new(DataDir::open(ro.path()).unwrap()));
    let (sender, persisted) = mpsc::channel();
    let (on_persisted, on_failed) = (move |lsn| sender.send(lsn).unwrap(), |error| panic!("{error}"));
    let (identity, start) = (log.wal.identity(), LastRecord::default());
    let copy = LogCopy::spawn(dir.clone(), identity, start, on_persisted, on_failed, || true).unwrap();
    let history = log.wal.history().clone();
    let mut receiver = Receiver::new(log.words.clone(), FIRST_WORD, RING_BYTES, history, Lsn::ZERO, 0);
    let received = receiver.receive(log.wal.appended()).unwrap().unwrap();
    // Opening a FIFO blocks until its other end is open.
    let (fifo, mark) = (ro.path().join("fifo"), ro.path().join("log.flushed"));
    mknodat(CWD, &fifo, FileType::Fifo, Mode::RWXU, 0).unwrap();
    fs::rename(fifo, &mark).unwrap();
    copy.enqueue(&received, receiver.words().0, receiver.words().1);

    let wait_ms = || {
        let mut health = HealthStatus::default();
        dir.health().report(&mut health);
        health.disk_wait_ms
    };
    let began = Instant::now();
    while wait_ms() < 1000 && began.elapsed() < DEADLINE {
        std::thread::sleep(Duration::from_millis(10));
    }
    let while_hung = wait_ms();
    let _other_end = File::options().read(true).write(true).open(mark).unwrap();
    assert_eq!(persisted.recv_timeout(DEADLINE), Ok(received.end));
    assert!(while_hung >= 1000, "{while_hung} ms");
    assert_eq!(wait_ms(), 0);
}
