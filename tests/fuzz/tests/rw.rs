//! Sends an RW the RO and client sessions of the corpus, with changed numbers and reordered messages.

#![allow(clippy::unwrap_used)]

use std::ffi::OsString;
use std::fs;
use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::path::Path;
use std::time::{Duration, Instant};

use bytes::BytesMut;
use fastrand::Rng;
use headwater_protocol::frame::{CLIENT, Frame, OPENING_BYTES, REPLICATION, opening, split};
use headwater_protocol::limits::FRAME_BYTES_MAX;
use headwater_protocol::replication::{ToRo, ToRw, receive, send};
use headwater_protocol::request::{Request, RequestFrame};
use headwater_protocol::response::Response;
use headwater_server::{Program, run_with};
use serde_json::{Value, json};

/// Conversations of each kind.
const CONVERSATIONS: u64 = 300;
/// Far longer than anything here takes.
const DEADLINE: Duration = Duration::from_secs(60);

/// A panic of any of the node's threads ends this process, and so fails the test.
#[test]
fn an_rw_outlives_whatever_it_is_told() {
    let folder = tempfile::tempdir().unwrap();
    let (data_dir, ready_file) = (folder.path().join("data"), folder.path().join("ready"));
    let mut args: Vec<OsString> =
        ["rw-node", "--listen=127.0.0.1:0", "--ring-bytes=1MiB", "--entry-bytes-max=64KiB"]
            .into_iter()
            .chain(["--fsync=off", "--rdma=off", "--lease=100ms", "--retention-every=10ms"])
            .map(Into::into)
            .collect();
    args.extend(["--data-dir".into(), data_dir.into(), "--ready-file".into(), ready_file.clone().into()]);
    let node = std::thread::spawn(|| run_with(Program::Rw, args));
    let started = Instant::now();
    let address = loop {
        match fs::read_to_string(&ready_file) {
            Ok(address) if address.ends_with('\n') => break address.trim().to_owned(),
            _ => assert!(started.elapsed() < DEADLINE && !node.is_finished(), "it does not begin to serve"),
        }
        std::thread::yield_now();
    };

    let kept =
        |name: &str| fs::read(Path::new(env!("CARGO_MANIFEST_DIR")).join("corpus").join(name)).unwrap();
    let (messages, requests) = (
        kept("messages/to-rw"),
        ["frames/requests", "frames/requests-2", "frames/feed-requests", "frames/retention-requests"]
            .map(kept)
            .concat(),
    );
    let mut attached = 0;
    for seed in 0..CONVERSATIONS {
        let mut random = Rng::with_seed(seed);
        attached += u32::from(attach(&address, &messages, &mut random).is_ok_and(|attached| attached));
        ask(&address, &requests, &mut random);
    }
    assert!(attached > 0, "none got as far as to a link");

    rustix::process::kill_process(rustix::process::getpid(), rustix::process::Signal::TERM).unwrap();
    node.join().unwrap().unwrap();
}

fn connect(address: &str, protocol: [u8; 8]) -> io::Result<TcpStream> {
    let mut stream = TcpStream::connect(address)?;
    stream.set_read_timeout(Some(DEADLINE))?;
    stream.write_all(&opening(protocol))?;
    stream.read_exact(&mut [0; OPENING_BYTES])?;
    Ok(stream)
}

/// What an RO says, some of it other than it should be. Whether it came to a link. An error: the RW hung up, as it may.
fn attach(address: &str, messages: &[u8], random: &mut Rng) -> io::Result<bool> {
    let mut rest = messages;
    let mut said = Vec::new();
    while let Ok(message) = receive::<Value>(&mut rest) {
        said.push(message);
    }
    let mut stream = connect(address, REPLICATION)?;
    for step in 0..3 {
        let mut message = if random.u8(..8) > 0 && step < 2 {
            said[step].clone()
        } else {
            random.choice(&said).unwrap().clone()
        };
        // As an old member, it would keep every commit from being written.
        if let Some(node) = message["node"].as_str().map(str::to_owned) {
            message["formats"] = json!({ node: 2 });
        }
        if random.bool() {
            renumber(&mut message, random);
        }
        send(&mut stream, &message)?;
        if let ToRo::Attached { token, .. } = receive(&mut stream)? {
            let mut second = connect(address, REPLICATION)?;
            send(&mut second, &ToRw::Join { token })?;
            // The two announcements of a link; then nonsense, to which the RW's agent listens.
            let nonsense: Vec<u8> = (0..random.usize(..400)).map(|_| random.u8(..)).collect();
            stream.write_all(&nonsense)?;
            second.write_all(&nonsense)?;
            return Ok(true);
        }
    }
    Ok(false)
}

/// Puts other numbers in the place of some: zero, the largest, or what is a place in a log, or nearly.
fn renumber(value: &mut Value, random: &mut Rng) {
    match value {
        Value::Number(_) if random.u8(..3) == 0 => {
            let near =
                random.choice([0, 8, 128, 752, 1 << 16, 1 << 24, 1 << 63, u64::MAX - 7]).unwrap_or_default();
            *value = near.wrapping_add(random.u64(..3)).wrapping_sub(1).into();
        }
        Value::Object(fields) => fields.values_mut().for_each(|value| renumber(value, random)),
        _ => {}
    }
}

/// What a client asks, some of it other than it should be; then what the node is, which it must answer unless it hung up.
fn ask(address: &str, requests: &[u8], random: &mut Rng) {
    const LAST: u64 = u64::MAX;
    let mut stream = connect(address, CLIENT).unwrap();
    let mut rest = BytesMut::from(requests);
    let mut out = BytesMut::new();
    while let Ok(Some(Frame { kind, id, body })) = split(&mut rest, FRAME_BYTES_MAX) {
        let mut body = body.to_vec();
        for _ in 0..random.usize(..4) {
            let at = random.usize(..body.len());
            let bytes = [0, 1, 0x7f, 0xff][random.usize(..4)];
            let end = (at + random.usize(1..9)).min(body.len());
            body[at..end].fill(bytes);
        }
        // An order would have it stand down, which is no fault.
        if let Ok(request) = RequestFrame::decode(kind, id, body.into())
            && !matches!(request.request, Request::Order(_))
        {
            request.encode(&mut out);
        }
    }
    RequestFrame::new(LAST, 0, Request::Status).encode(&mut out);
    stream.write_all(&out).unwrap();
    let mut answers = BytesMut::new();
    loop {
        while let Some(Frame { kind, id, body }) = split(&mut answers, FRAME_BYTES_MAX).unwrap() {
            let answer = Response::decode(kind, body).unwrap();
            if id == LAST {
                assert!(matches!(answer, Response::Status(_)), "{answer:?}");
                return;
            }
        }
        let mut bytes = [0; 4096];
        let read = stream.read(&mut bytes).unwrap();
        assert!(read > 0, "it hung up on requests that can be read");
        answers.extend_from_slice(&bytes[..read]);
    }
}
