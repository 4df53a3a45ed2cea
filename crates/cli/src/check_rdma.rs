//! `headwater check-rdma`: checks the link layer's guarantees between two hosts, and measures its speed.
//!
//! The listener and the client run the same list of checks in lockstep, and print the same report.

mod checks;
mod control;
mod device;
mod links;
mod meeting;
mod report;
mod runner;
mod side;
#[cfg(test)]
mod tests;

use std::io;
use std::time::Duration;

use clap::{Args, ValueEnum};
use headwater_settings::{Address, InvalidValue};
use serde::{Deserialize, Serialize};

use self::control::Control;
use self::device::Agreement;
use self::links::Links;
use self::meeting::Plan;
use self::report::Report;
use self::runner::{Outcome, Runner};
use self::side::Limits;
use crate::arguments::number_in;
use crate::exit::Exit;
use crate::failure::Failure;
use crate::output::Output;

const DEFAULT_PORT: u16 = 7690;
/// The longest `--duration` and `--wait`.
const TIME_MAX: Duration = Duration::from_hours(1);
/// The limit for setting up a link, and for a check to end after its duration.
const TIMEOUT: Duration = Duration::from_secs(20);

/// Arguments of `check-rdma`.
#[derive(Args, Debug)]
pub(crate) struct CheckRdmaArgs {
    /// The listener's address, as HOST or HOST:PORT; the default port is 7690
    #[arg(required_unless_present = "listen", value_parser = address)]
    peer: Option<String>,
    /// The TCP address at which to wait for one client, as HOST or HOST:PORT
    #[arg(long, value_name = "ADDRESS", value_parser = address)]
    #[arg(conflicts_with_all = ["peer", "rdma_tos", "transport", "duration"])]
    listen: Option<String>,
    /// This host's RDMA device, by name or IP address [default: the one that leads to the other host]
    #[arg(long, value_name = "DEVICE")]
    rdma: Option<String>,
    /// The IP type of service of RoCE packets in both directions, like the setting rdma_tos
    #[arg(long, value_name = "N", value_parser = number_in(0..=u8::MAX))]
    rdma_tos: Option<u8>,
    /// The transport to check; with verbs, tcp is measured for comparison
    #[arg(long, value_enum, default_value = "verbs")]
    transport: Transport,
    /// How long each check runs in each direction
    #[arg(long, value_name = "TIME", default_value = "1s", value_parser = time)]
    duration: Duration,
    /// How long to wait for the other host to start
    #[arg(long, value_name = "TIME", default_value = "2m", value_parser = time)]
    wait: Duration,
}

/// A transport between two hosts.
#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Transport {
    Verbs,
    Tcp,
}

/// One of the two processes.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
#[serde(rename_all = "lowercase")]
enum Host {
    Client,
    Listener,
}

impl Host {
    fn name(self) -> &'static str {
        match self {
            Host::Client => "client",
            Host::Listener => "listener",
        }
    }

    /// Orders this host's value and the peer's as (client's, listener's).
    fn order<T>(self, ours: T, theirs: T) -> (T, T) {
        if self == Host::Client { (ours, theirs) } else { (theirs, ours) }
    }
}

fn address(text: &str) -> Result<String, InvalidValue> {
    Ok(Address::parse(text)?.or_port(DEFAULT_PORT).to_string())
}

fn time(text: &str) -> Result<Duration, InvalidValue> {
    let time = headwater_settings::duration(text)?;
    let is_valid = (Duration::from_millis(1)..=TIME_MAX).contains(&time);
    is_valid.then_some(time).ok_or_else(|| InvalidValue::expected("a duration from 1ms to 1h", text))
}

/// Runs the listener or the client.
pub(crate) async fn run(out: Output, args: CheckRdmaArgs) -> Result<Exit, Failure> {
    let checked = tokio::task::spawn_blocking(move || run_blocking(out, &args)).await;
    checked.map_err(|error| Failure::Failed(format!("the checks were aborted: {error}")))?
}

fn run_blocking(out: Output, args: &CheckRdmaArgs) -> Result<Exit, Failure> {
    let (mut control, mut links, plan) = match (&args.listen, &args.peer) {
        (Some(address), _) => meeting::listen(out, address, args.wait)?,
        (None, Some(peer)) => meeting::connect(
            out,
            peer,
            args.wait,
            Plan { transport: args.transport, duration: args.duration },
        )?,
        (None, None) => unreachable!("clap requires PEER or --listen"),
    };
    if plan.transport == Transport::Tcp && (args.rdma.is_some() || args.rdma_tos.is_some()) {
        out.note("warning: --rdma and --rdma-tos have no effect with --transport tcp");
    }
    let mut report = Report::new(out, links.host().order(control.local, control.peer));
    if let Err(error) = run_checks(args, plan, &mut control, &mut links, &mut report) {
        report.aborted(plan.transport, &error);
    }
    Ok(report.finish())
}

/// Fails only if the control connection does. Every other failure is in the report.
fn run_checks(
    args: &CheckRdmaArgs,
    plan: Plan,
    control: &mut Control,
    links: &mut Links,
    report: &mut Report,
) -> io::Result<()> {
    if plan.transport == Transport::Verbs {
        let Agreement { client, listener } = device::agree(control, links, args)?;
        let is_usable = client.is_ok() && listener.is_ok();
        report.device(Host::Client, client);
        report.device(Host::Listener, listener);
        if !is_usable {
            return Ok(());
        }
    }
    let limits = Limits { duration: plan.duration, timeout: TIMEOUT };
    let mut runner = Runner { control, host: links.host(), limits };
    if plan.transport == Transport::Verbs {
        let check = &checks::proof::CHECK;
        let outcome =
            runner.run(check, Host::Client, |exports| links.open(plan.transport, exports, limits))?;
        report.check(check, plan.transport, Host::Client, &outcome);
        // Most other checks would only time out.
        if !matches!(outcome, Outcome::Passed(_)) {
            return Ok(());
        }
    }
    for (check, transport) in checks::schedule(plan.transport) {
        for initiator in [Host::Client, Host::Listener] {
            let outcome = runner.run(check, initiator, |exports| links.open(transport, exports, limits))?;
            report.check(check, transport, initiator, &outcome);
            if matches!(outcome, Outcome::NoLink(_)) {
                return Ok(());
            }
        }
    }
    Ok(())
}
