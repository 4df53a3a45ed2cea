//! The command's options.

use std::ffi::OsStr;
use std::ops::RangeInclusive;
use std::time::Duration;

use clap::builder::{EnumValueParser, PossibleValue, TypedValueParser};
use clap::{Arg, ArgAction, Args, Command};
use headwater_protocol::CommitMode;
use headwater_settings::{InvalidValue, duration, number};

use super::catalog::Fault;
use super::cluster::LEASE;
use crate::arguments::number_in;

/// A shorter timeout would replace healthy RWs. With a longer one, the slowest elections would fail the liveness checks.
const ELECTION_TIMEOUTS: RangeInclusive<Duration> = LEASE.saturating_mul(2)..=Duration::from_secs(3);

/// What to do to a cluster, and for how long.
#[derive(Args, Debug)]
pub(crate) struct ChaosArgs {
    /// Duration of the run, in seconds
    #[arg(long, value_name = "N", default_value_t = 60, value_parser = number)]
    pub(super) seconds: u64,
    /// How many times to inject each fault, instead of running for --seconds
    #[arg(long, value_name = "N", conflicts_with = "seconds", value_parser = number_in(1..=u64::MAX))]
    pub(super) rounds: Option<u64>,
    /// Each client's pause between operations, in ms; a longer one saves CPU time and memory
    #[arg(long, value_name = "N", default_value_t = 3, value_parser = number_in(1..=1000_u64))]
    pub(super) pace_ms: u64,
    /// Seed of the fault schedule [default: random]
    #[arg(long, value_name = "N", value_parser = number)]
    pub(super) seed: Option<u64>,
    /// Commit mode; local skips the promotions that would lose writes
    #[arg(long, value_name = "MODE", default_value_t = CommitMode::Received(2))]
    pub(super) commit: CommitMode,
    /// Whether the ROs on tcp links request read leases
    #[arg(long, value_name = "on|off", default_value = "off", action = ArgAction::Set)]
    #[arg(value_parser = headwater_settings::switch)]
    pub(super) read_lease: bool,
    /// Whether the nodes fail over through a private etcd, from PATH; adds the faults that check liveness
    #[arg(long, value_name = "on|off", default_value = "off", action = ArgAction::Set)]
    #[arg(value_parser = headwater_settings::switch)]
    pub(super) etcd: bool,
    /// The nodes' election_timeout, from 400ms to 3s; with or without etcd, it adds the faults that check liveness
    #[arg(long, value_name = "TIME", value_parser = election_timeout)]
    pub(super) election_timeout: Option<Duration>,
    /// Whether nodes and clients use TLS and authenticate, with generated credentials
    #[arg(long, value_name = "on|off", default_value = "off", action = ArgAction::Set)]
    #[arg(value_parser = headwater_settings::switch)]
    pub(super) tls: bool,
    /// For tests: also run, kill and freeze applications with embedded replicas; needs `embedded-test-app`
    #[arg(long, hide = true)]
    pub(super) embedded: bool,
    /// Inject only these faults
    #[arg(long, value_name = "FAULT,…", value_delimiter = ',', ignore_case = true, value_parser = Trimmed(EnumValueParser::new()))]
    pub(super) only: Vec<Fault>,
    /// Keep logs, files and history even if the run passes
    #[arg(long)]
    pub(super) keep: bool,
}

fn election_timeout(text: &str) -> Result<Duration, InvalidValue> {
    Some(duration(text)?).filter(|timeout| ELECTION_TIMEOUTS.contains(timeout)).ok_or_else(|| {
        let (min, max) = ELECTION_TIMEOUTS.into_inner();
        InvalidValue::expected(&format!("a duration from {min:?} to {max:?}"), text)
    })
}

/// Allows spaces around the items of a list.
#[derive(Clone)]
struct Trimmed(EnumValueParser<Fault>);

impl TypedValueParser for Trimmed {
    type Value = Fault;

    fn parse_ref(&self, command: &Command, arg: Option<&Arg>, value: &OsStr) -> Result<Fault, clap::Error> {
        self.0.parse_ref(command, arg, value.to_string_lossy().trim().as_ref())
    }

    fn possible_values(&self) -> Option<Box<dyn Iterator<Item = PossibleValue> + '_>> {
        self.0.possible_values()
    }
}
