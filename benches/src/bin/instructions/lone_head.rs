//! Counts what a node's connection task executes for one strong head, from its wake-up until it waits again.
//!
//! It runs the tests' build of `rw-node`, because a release build would add minutes to CI. That build is lightly
//! optimized and has debug assertions, so its count is several times that of a release.

use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::path::Path;
use std::process::{Child, Stdio};
use std::time::Duration;
use std::{env, fs, thread};

use benches::shard;
use bytes::BytesMut;
use headwater_protocol::Consistency;
use headwater_protocol::frame::{CLIENT, OPENING_BYTES, opening, split};
use headwater_protocol::limits::FRAME_BYTES_MAX;
use headwater_protocol::request::{Request, RequestFrame};
use headwater_protocol::response::Response;
use rustix::process::{Pid, Signal, kill_process};

use crate::{DATA_BYTES, NO_VALGRIND, callgrind, collected};

/// Its row in the table.
pub(crate) const NAME: &str = "lone strong head, whole path (test build)";
/// So many that the shard's first write, which is counted too, adds under 1 %.
const HEADS: u64 = 4000;

/// A node under valgrind. Dropping it kills the process.
struct Node(Child);

impl Drop for Node {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// The instructions per request.
pub(crate) fn count() -> u64 {
    let programs =
        env::var_os("TEST_PROGRAMS").expect("TEST_PROGRAMS is not set; run scripts/bench instructions");
    let dir = tempfile::tempdir().expect("cannot create a temporary directory");
    let (ready_file, log_file) = (dir.path().join("ready"), dir.path().join("log"));
    let log = || fs::read_to_string(&log_file).expect("cannot read the node's log");
    let mut command = callgrind("<headwater_node::pace::Sliced<*> as *>::poll");
    command.arg(Path::new(&programs).join("rw-node"));
    command.args(["--listen=127.0.0.1:0", "--pg-listen=off", "--http-listen=off", "--rdma=off"]);
    command.args(["--session-threads=1", "--ring-bytes=256KiB", "--entry-bytes-max=16KiB"]);
    command.args(["--segment-bytes=64KiB", "--data-dir"]).arg(dir.path().join("data"));
    command.arg("--ready-file").arg(&ready_file).stdin(Stdio::null());
    command.stderr(fs::File::create(&log_file).expect("cannot create the node's log"));
    let mut node = Node(command.spawn().expect(NO_VALGRIND));
    // On a loaded machine, the node may also be too slow for its own handshake timeout.
    let mut socket = loop {
        assert!(matches!(node.0.try_wait(), Ok(None)), "the node has exited:\n{}", log());
        match connect(&ready_file) {
            Ok(socket) => break socket,
            Err(_) => thread::sleep(Duration::from_millis(50)),
        }
    };

    let data = vec![7; DATA_BYTES].into();
    call(&mut socket, Request::CompareAndSet { shard: shard(1), expected: None, data, commit: None });
    for _ in 0..HEADS {
        let response = call(&mut socket, Request::Head { shard: shard(1), consistency: Consistency::Strong });
        assert!(matches!(response, Response::Head { entry: Some(_), .. }), "{response:?}");
    }
    drop(socket);
    kill_process(Pid::from_child(&node.0), Signal::TERM).expect("cannot stop the node");
    node.0.wait().expect("cannot wait for the node");
    collected(&log()).unwrap_or_else(|| panic!("valgrind did not count the requests:\n{}", log())) / HEADS
}

fn connect(ready_file: &Path) -> io::Result<TcpStream> {
    let mut socket = TcpStream::connect(fs::read_to_string(ready_file)?.trim())?;
    socket.write_all(&opening(CLIENT))?;
    socket.read_exact(&mut [0; OPENING_BYTES])?;
    Ok(socket)
}

fn call(socket: &mut TcpStream, request: Request) -> Response {
    let (mut bytes, mut buffer) = (BytesMut::new(), [0; 1024]);
    RequestFrame { id: 1, deadline_ms: 600_000, request }.encode(&mut bytes);
    socket.write_all(&bytes.split()).expect("cannot send a request");
    loop {
        if let Some(frame) = split(&mut bytes, FRAME_BYTES_MAX).expect("well-formed") {
            return Response::decode(frame.kind, frame.body).expect("well-formed");
        }
        let read = socket.read(&mut buffer).expect("cannot read a response");
        assert!(read > 0, "the node closed the connection");
        bytes.extend_from_slice(&buffer[..read]);
    }
}
