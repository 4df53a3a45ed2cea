//! Measures timestamps: stamping a write, a strong read's shared or own fetch, and advancing a position.

use std::hint::black_box;
use std::time::Duration;

use benches::{seqno, shard, timestamp, timestamps};
use criterion::{Criterion, criterion_group, criterion_main};
use headwater_protocol::Lsn;
use headwater_timestamp::{Lamport, Nanos, Position};

const SHARDS: usize = 1000;

fn stamp(c: &mut Criterion) {
    let table = timestamps();
    let names: Vec<_> = (0..SHARDS).map(shard).collect();
    let mut lsn = Lsn::ZERO;
    let mut next = names.iter().cycle();
    c.bench_function("stamp/append", |b| {
        b.iter(|| {
            lsn = lsn.advance(64);
            table.stamp_append(next.next().expect("endless").as_str(), seqno(lsn.get() / 64), lsn);
        });
    });
    c.bench_function("stamp/truncate/pages=100", |b| {
        b.iter(|| {
            lsn = lsn.advance(64);
            let shard = next.next().expect("endless");
            table.stamp_truncate(shard.as_str(), seqno(0)..seqno(6400), lsn);
        });
    });
    c.bench_function("stamp/global", |b| {
        b.iter(|| {
            lsn = lsn.advance(64);
            table.stamp_global(lsn);
        });
    });
}

fn lamport(c: &mut Criterion) {
    let lamport = Lamport::new();
    timestamp(&lamport, Nanos(1));
    c.bench_function("lamport/reused", |b| {
        b.iter(|| {
            let (lsn, reused) = timestamp(black_box(&lamport), Nanos(1));
            assert!(reused);
            lsn
        });
    });
    let mut now = 1;
    c.bench_function("lamport/fetched", |b| {
        b.iter(|| {
            now += 1;
            timestamp(black_box(&lamport), Nanos(now))
        });
    });
}

fn position(c: &mut Criterion) {
    let position = Position::new(Lsn::ZERO);
    let mut lsn = Lsn::ZERO;
    c.bench_function("position/advance/waiting=0", |b| {
        b.iter(|| {
            lsn = lsn.advance(64);
            position.advance(lsn);
        });
    });
}

criterion_group! {
    name = benches;
    config = Criterion::default().measurement_time(Duration::from_secs(2)).warm_up_time(Duration::from_secs(1));
    targets = stamp, lamport, position
}
criterion_main!(benches);
