//! Measures the encoding and decoding of requests and responses.

use std::hint::black_box;
use std::time::Duration;

use benches::{compare_and_set, scanned};
use bytes::{Buf, BytesMut};
use criterion::{Criterion, Throughput, criterion_group, criterion_main};
use headwater_protocol::frame::{Outgoing, split};
use headwater_protocol::limits::FRAME_BYTES_MAX;
use headwater_protocol::request::RequestFrame;
use headwater_protocol::response::Response;

const DATA_BYTES: usize = 256;

fn request(c: &mut Criterion) {
    let frame = compare_and_set(DATA_BYTES);
    let mut encoded = BytesMut::new();
    frame.encode(&mut encoded);
    let mut group = c.benchmark_group(format!("request/cas/data={DATA_BYTES}"));
    group.throughput(Throughput::Elements(1));
    let mut out = BytesMut::new();
    group.bench_function("encode", |b| {
        b.iter(|| {
            out.clear();
            black_box(&frame).encode(&mut out);
        });
    });
    group.bench_function("split-and-decode", |b| {
        b.iter_batched(
            || encoded.clone(),
            |mut bytes| {
                let frame = split(&mut bytes, FRAME_BYTES_MAX).expect("well-formed").expect("whole");
                RequestFrame::decode(frame.kind, frame.id, frame.body).expect("well-formed")
            },
            criterion::BatchSize::SmallInput,
        );
    });
    group.finish();
}

fn response(c: &mut Criterion) {
    for (entries, data_bytes) in [(1, DATA_BYTES), (100, DATA_BYTES), (100, 4096)] {
        let name = format!("response/scan/entries={entries}/data={data_bytes}");
        let response = scanned(entries, data_bytes);
        let mut encoded = Outgoing::default();
        response.encode(1, &mut encoded);
        let encoded = encoded.copy_to_bytes(encoded.remaining());
        let mut group = c.benchmark_group(name);
        group.throughput(Throughput::Bytes(encoded.len() as u64));
        group.bench_function("encode", |b| {
            b.iter(|| {
                let mut out = Outgoing::default();
                black_box(&response).encode(1, &mut out);
                out
            });
        });
        group.bench_function("decode", |b| {
            let (kind, body) = (encoded[4], encoded.slice(13..));
            b.iter(|| Response::decode(kind, black_box(body.clone())).expect("well-formed"));
        });
        group.finish();
    }
}

criterion_group! {
    name = benches;
    config = Criterion::default().measurement_time(Duration::from_secs(2)).warm_up_time(Duration::from_secs(1));
    targets = request, response
}
criterion_main!(benches);
