//! `headwater check-rdma` between two processes. `scripts/test-rdma` runs it over verbs between two hosts.

use std::io::Write;
use std::net::TcpStream;

use headwater_tests::kit::{Cli, Process, cli};
use serde_json::Value;

fn command(args: &str) -> Cli {
    cli("check-rdma").args(args)
}

struct Listener {
    process: Process,
    address: String,
}

impl Listener {
    fn start(args: &str) -> Listener {
        let mut process = command("--listen 127.0.0.1:0 --json").args(args).spawn();
        let address = process.stderr_line().strip_prefix("headwater: listening on ").unwrap().trim().into();
        Listener { process, address }
    }

    /// Its exit code and its report.
    fn finish(self) -> (i32, Value) {
        let output = self.process.finish();
        (output.code, output.json())
    }
}

#[test]
fn all_checks_pass_over_tcp_after_other_connections_were_rejected() {
    let mut listener = Listener::start("");
    for (sent, expected) in
        [("GET / HTTP/1.1\r\n", "invalid message"), ("{\"headwater_check_rdma\":0}\n", "the same release")]
    {
        let mut stream = TcpStream::connect(&listener.address).unwrap();
        stream.write_all(sent.as_bytes()).unwrap();
        let note = listener.process.stderr_line();
        assert!(note.contains("rejected a connection") && note.contains(expected), "{note}");
    }

    let client = command(&format!("{} --transport tcp --duration 10ms", listener.address)).run_blocking();
    let text = client.stdout;
    assert!(client.code == 0 && text.ends_with("\n24 passed, 0 failed\n"), "{text}");

    let address = listener.address.clone();
    let (code, report) = listener.finish();
    assert_eq!((code, &report["worst"]), (0, &"ok".into()), "{report}");
    assert_eq!(report["listener"]["address"], address);
    for from in ["client", "listener"] {
        let mut checks = report["checks"].as_array().unwrap().iter().filter(|check| check["from"] == from);
        let mut next = |name: &str| checks.find(|check| check["check"] == name).unwrap();
        assert_eq!(next("fencing")["rounds"], 3);
        for latency in [next("write round trip"), next("timestamp fetch")] {
            let (p50, p99) = (latency["p50_us"].as_f64().unwrap(), latency["p99_us"].as_f64().unwrap());
            assert!(0.0 < p50 && p50 <= p99, "{latency}");
            assert!(text.contains(latency["found"].as_str().unwrap()), "the hosts' reports differ: {text}");
        }
        assert!(next("throughput")["mb_per_s"].is_f64());
    }
}

#[test]
fn a_missing_device_fails_on_both_hosts_without_a_fallback() {
    let listener = Listener::start("--rdma absent0");
    let client = command(&format!("{} --rdma absent0", listener.address)).run_blocking();
    let text = client.stdout;
    assert_eq!(client.code, 1, "{text}");
    assert!(text.contains("FAIL  device") && text.contains("hint: run `headwater doctor`"), "{text}");
    assert!(text.ends_with("\n0 passed, 2 failed\n"), "{text}");
    let (code, report) = listener.finish();
    assert_eq!((code, &report["worst"]), (1, &"fail".into()), "{report}");
}

#[test]
fn a_killed_client_fails_the_listener() {
    let listener = Listener::start("");
    let mut client = command(&format!("{} --transport tcp --duration 1m", listener.address)).spawn();
    // The first line follows the handshake.
    client.wait_for_output();
    client.kill();
    let (code, report) = listener.finish();
    assert_eq!(code, 1, "{report}");
    assert_eq!(report["checks"][0]["check"], "control connection", "{report}");
}

#[test]
fn waiting_for_the_other_host_is_bounded() {
    let closed = tokio::net::TcpSocket::new_v4().unwrap();
    closed.bind(([127, 0, 0, 1], 0).into()).unwrap();
    for (args, expected) in [
        ("--listen 127.0.0.1:0".to_owned(), "no client connected within 300ms"),
        (closed.local_addr().unwrap().to_string(), "Connection refused"),
    ] {
        let output = command(&format!("{args} --wait 300ms")).run_blocking();
        let error = output.stderr;
        assert!(output.code == 1 && error.contains(expected), "{error}");
    }
}

#[test]
fn the_listener_rejects_the_clients_options() {
    for option in ["127.0.0.1", "--transport tcp", "--duration 1s", "--rdma-tos 106"] {
        let output = command(&format!("--listen 127.0.0.1:0 --wait 1ms {option}")).run_blocking();
        assert_eq!(output.code, 2, "{option}");
    }
}
