//! The report: a line of text as each check ends, or one JSON document at the end.

use std::io;
use std::net::SocketAddr;

use headwater_protocol::text::Message;
use serde::Serialize;

use super::checks::{Check, Measured};
use super::device::Port;
use super::runner::Outcome;
use super::side::Fault;
use super::{Host, Transport};
use crate::exit::Exit;
use crate::output::{Output, Verdict};
use crate::units;

const DEVICE_ADVICE: &str = "run `headwater doctor` on that host, and select a device with --rdma";
const SETUP_ADVICE: &str = "check that the RDMA addresses reach each other, that UDP port 4791 is open for \
                            RoCE, and `ulimit -l`";
const LINK_ADVICE: &str =
    "check the other host, the MTU along the path, and the ports' error and drop counters";
const ABORT_ADVICE: &str = "check the other host's output and the network, then run both commands again";

#[derive(Serialize)]
pub(super) struct Report {
    #[serde(skip)]
    out: Output,
    worst: Verdict,
    client: Endpoint,
    listener: Endpoint,
    checks: Vec<Line>,
}

#[derive(Serialize)]
struct Endpoint {
    /// Its end of the control connection. tcp links use the same IP address.
    address: SocketAddr,
    rdma: Option<Port>,
}

#[derive(Serialize)]
struct Line {
    check: &'static str,
    transport: Transport,
    /// The initiator, or the host of a device.
    from: Option<Host>,
    verdict: Verdict,
    found: String,
    advice: &'static str,
    #[serde(flatten)]
    measured: Measured,
}

impl Report {
    pub(super) fn new(out: Output, (client, listener): (SocketAddr, SocketAddr)) -> Report {
        let endpoint = |address| Endpoint { address, rdma: None };
        let report = Report {
            out,
            worst: Verdict::Ok,
            client: endpoint(client),
            listener: endpoint(listener),
            checks: Vec::new(),
        };
        report.print(format!("client {client}, listener {listener}"));
        report.print(columns("", "check", "link", "from", "result"));
        report
    }

    pub(super) fn device(&mut self, host: Host, port: Result<Port, String>) {
        let line = Line::new("device", Transport::Verbs, Some(host));
        self.add(match &port {
            Ok(port) => Line { found: port.to_string(), ..line },
            Err(error) => line.failed(error, DEVICE_ADVICE),
        });
        let endpoint = if host == Host::Client { &mut self.client } else { &mut self.listener };
        endpoint.rdma = port.ok();
    }

    pub(super) fn check(&mut self, check: &Check, transport: Transport, from: Host, outcome: &Outcome) {
        let line = Line::new(check.name, transport, Some(from));
        self.add(match outcome {
            Outcome::Passed(measured) => Line { found: describe(measured), measured: *measured, ..line },
            Outcome::Failed(Fault::Violation(what)) => line.failed(what, check.advice),
            Outcome::Failed(Fault::Link(error)) => line.failed(error, LINK_ADVICE),
            Outcome::Failed(Fault::TimedOut) => line.failed("timed out", LINK_ADVICE),
            Outcome::Failed(Fault::PeerClosed) => line.failed("the link closed unexpectedly", LINK_ADVICE),
            Outcome::NoLink(errors) => Line::new("link setup", transport, None).failed(errors, SETUP_ADVICE),
        });
    }

    pub(super) fn aborted(&mut self, transport: Transport, error: &io::Error) {
        self.add(Line::new("control connection", transport, None).failed(&error.to_string(), ABORT_ADVICE));
    }

    pub(super) fn finish(self) -> Exit {
        let failed = self.checks.iter().filter(|line| line.verdict == Verdict::Fail).count();
        let exit = if failed == 0 { Exit::Done } else { Exit::Failed };
        self.out.outcome(exit, &self, || format!("{} passed, {failed} failed", self.checks.len() - failed))
    }

    fn add(&mut self, line: Line) {
        self.print(line.text());
        self.worst = self.worst.max(line.verdict);
        self.checks.push(line);
    }

    fn print(&self, text: String) {
        if !self.out.is_json() {
            // The peer needs this host to continue even if its output is closed.
            self.out.outcome(Exit::Done, &(), || text);
        }
    }
}

impl Line {
    fn new(check: &'static str, transport: Transport, from: Option<Host>) -> Line {
        let (found, measured) = (String::new(), Measured::default());
        Line { check, transport, from, verdict: Verdict::Ok, found, advice: "", measured }
    }

    fn failed(self, found: &str, advice: &'static str) -> Line {
        Line { verdict: Verdict::Fail, found: found.into(), advice, ..self }
    }

    fn text(&self) -> String {
        let Line { check, found, advice, .. } = self;
        let transport = if self.transport == Transport::Verbs { "verbs" } else { "tcp" };
        let from = self.from.map_or("", Host::name);
        match self.verdict {
            Verdict::Ok => columns("ok", check, transport, from, found),
            _ => format!("{}\n      hint: {advice}", columns("FAIL", check, transport, from, found)),
        }
    }
}

/// `result` may come from the peer, so it is escaped.
fn columns(verdict: &str, check: &str, transport: &str, from: &str, result: &str) -> String {
    format!("{verdict:<4}  {check:<21}  {transport:<5}  {from:<8}  {}", Message(result))
}

fn describe(measured: &Measured) -> String {
    match *measured {
        Measured { p50_us: Some(p50), p99_us: Some(p99), .. } => format!("p50 {p50:.1} µs, p99 {p99:.1} µs"),
        Measured { mb_per_s: Some(rate), .. } => format!("{rate:.1} MB/s"),
        Measured { rounds, staged: true, .. } => {
            format!(
                "{}, through a staging copy: zero-copy needs `ulimit -l unlimited`",
                units::of(rounds, "round", "rounds")
            )
        }
        Measured { rounds, .. } => units::of(rounds, "round", "rounds"),
    }
}
