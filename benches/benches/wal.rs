//! Measures the WAL: encoding a record, appending it to the ring buffer, receiving it, and flushing it.

use std::hint::black_box;
use std::sync::mpsc;
use std::time::{Duration, Instant};

use benches::{append, new_log, receiver, ring_memory, shard};
use criterion::{BenchmarkId, Criterion, Throughput, criterion_group, criterion_main};
use headwater_wal::{Prepared, spawn_flusher, turn_flushing_off};
use xxhash_rust::xxh3::xxh3_64;

const DATA_BYTES: [usize; 3] = [64, 1024, 16 << 10];

/// The hash of a record's body, which each node computes once.
fn checksum(c: &mut Criterion) {
    let mut group = c.benchmark_group("checksum");
    for data_bytes in DATA_BYTES {
        let data = vec![7; data_bytes];
        group.throughput(Throughput::Bytes(data_bytes as u64));
        group.bench_function(BenchmarkId::new("data", data_bytes), |b| b.iter(|| xxh3_64(black_box(&data))));
    }
    group.finish();
}

/// Before the lock: a copy of the data and a hash over it.
fn prepare(c: &mut Criterion) {
    let mut group = c.benchmark_group("prepare");
    for data_bytes in DATA_BYTES {
        let change = append(shard(1), 1, data_bytes);
        group.throughput(Throughput::Bytes(data_bytes as u64));
        group.bench_function(BenchmarkId::new("data", data_bytes), |b| {
            b.iter(|| Prepared::new(black_box(&change)));
        });
    }
    group.finish();
}

/// Under the lock: the chained checksum and a copy into the ring. No flusher runs: a full ring is exchanged for an empty one,
/// which is not timed.
fn append_to_ring(c: &mut Criterion) {
    let memory = ring_memory();
    let mut group = c.benchmark_group("append");
    for data_bytes in DATA_BYTES {
        let record = Prepared::new(&append(shard(1), 1, data_bytes));
        group.throughput(Throughput::Bytes(record.log_bytes()));
        group.bench_function(BenchmarkId::new("data", data_bytes), |b| {
            b.iter_custom(|appends| {
                let (mut left, mut took) = (appends, Duration::ZERO);
                while left > 0 {
                    let (_dir, wal, mut appender) = new_log(memory.clone());
                    let now = left.min(wal.space_left() / record.log_bytes());
                    let began = Instant::now();
                    for _ in 0..now {
                        black_box(appender.append(black_box(&record)).expect("there is room"));
                    }
                    took += began.elapsed();
                    left -= now;
                }
                took
            });
        });
    }
    group.finish();
}

/// On an RO: a record copied out of the ring, verified and read. The records take a mebibyte.
fn receive(c: &mut Criterion) {
    let memory = ring_memory();
    let mut group = c.benchmark_group("receive");
    for data_bytes in DATA_BYTES {
        let record = Prepared::new(&append(shard(1), 1, data_bytes));
        let (_dir, wal, mut appender) = new_log(memory.clone());
        for _ in 0..(1 << 20) / record.log_bytes() {
            appender.append(&record).expect("there is room");
        }
        let mut records = receiver(memory.clone(), &wal);
        group.throughput(Throughput::Bytes(record.log_bytes()));
        group.bench_function(BenchmarkId::new("data", data_bytes), |b| {
            b.iter(|| {
                loop {
                    if let Some(received) = records.receive(wal.appended()).expect("the records are valid") {
                        break received;
                    }
                    records = receiver(memory.clone(), &wal);
                }
            });
        });
    }
    group.finish();
}

/// What a commit waits for on the RW: a batch of records appended, written and flushed, and heard of.
fn flush(c: &mut Criterion) {
    batches(c, "flush");
}

/// The same, but the batch is only written into its segment. It comes last, as this process flushes nothing any more.
fn write(c: &mut Criterion) {
    turn_flushing_off();
    batches(c, "write");
}

fn batches(c: &mut Criterion, name: &str) {
    let mut group = c.benchmark_group(name);
    let record = Prepared::new(&append(shard(1), 1, 256));
    for records in [1, 64] {
        let (_dir, wal, mut appender) = new_log(ring_memory());
        let (flushed, heard) = mpsc::channel();
        let on_flushed = move |lsn| flushed.send(lsn).expect("the receiver exists");
        let flusher = spawn_flusher(wal, || {}, on_flushed, |error| panic!("{error}")).expect("a thread");
        group.throughput(Throughput::Elements(records));
        group.bench_function(BenchmarkId::new("records", records), |b| {
            b.iter(|| {
                let ends = (0..records).map(|_| appender.append(&record).expect("the ring is large"));
                let end = ends.last().expect("at least one");
                while heard.recv().expect("the flusher runs") < end {}
            });
        });
        flusher.stop();
    }
    group.finish();
}

criterion_group! {
    name = benches;
    config = Criterion::default().measurement_time(Duration::from_secs(3)).warm_up_time(Duration::from_secs(1)).sample_size(20);
    targets = checksum, prepare, append_to_ring, receive, flush, write
}
criterion_main!(benches);
