//! `headwater erase`: requests an erasure, waits for the nodes, and names the remaining copies.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use clap::Args;
use headwater_client::{ClientError, ReadFrom};
use headwater_protocol::Lsn;
use headwater_protocol::status::{ErasureStatus, NodeStatus, Role};
use serde_json::json;

use crate::cluster::ClusterArgs;
use crate::exit::Exit;
use crate::failure::Failure;
use crate::output::Output;
use crate::units;

const ABSENT: &str = "it is absent, and erases when it returns";
const POLL: Duration = Duration::from_millis(250);
/// How long the command waits while only absent or failing nodes are left. A restart or a failover takes less.
const BLOCKED_MAX: Duration = Duration::from_secs(10);
/// The least time between two lines of progress.
const NOTE_EVERY: Duration = Duration::from_secs(2);

/// Arguments of `erase`.
#[derive(Args, Debug)]
pub(crate) struct EraseArgs {
    /// Wait for the last erasure instead of requesting another
    #[arg(long)]
    wait: bool,
}

/// One node's part of an erasure.
enum Part {
    /// What it has yet to replace.
    Working(String),
    /// Why it makes no progress.
    Blocked(String),
    /// The copies that it leaves alone.
    Done(Vec<String>),
}

impl Part {
    fn of(report: &Result<NodeStatus, ClientError>, lsn: Lsn) -> Part {
        let report = match report {
            Ok(report) => report,
            Err(error) => return Part::Blocked(format!("{ABSENT}: {error}")),
        };
        let is_detached = report.role == Role::Ro && report.upstream.as_ref().is_none_or(|rw| !rw.connected);
        let Some(erasure) = report.erasure.as_ref().filter(|erasure| erasure.lsn >= lsn) else {
            return match report.role {
                Role::Ro if !is_detached => Part::Working("the request".into()),
                _ => {
                    Part::Blocked("its log lacks the request; after a failover, run the command again".into())
                }
            };
        };
        let left = [
            (erasure.history_files > 0)
                .then(|| units::of(erasure.history_files, "history file", "history files")),
            erasure.log_pending.then(|| "the log".into()),
            erasure.archive_pending.then(|| "uploads to the archive".into()),
            erasure.producers_pending.then(|| "the search of the producers' receipts".into()),
        ];
        let left = Vec::from_iter(left.into_iter().flatten()).join(", ");
        let (history, is_last) =
            (report.history.as_ref(), erasure.history_files == 0 && !erasure.log_pending);
        let errors = [
            erasure.error.as_deref(),
            history.and_then(|history| history.error.as_deref().or(history.offload_error.as_deref())),
            history
                .filter(|history| is_last && history.corrupt_files > 0)
                .map(|_| "a history file is corrupt"),
            report.health.checkpoint_error.as_deref(),
            report.archive.as_ref().and_then(|archive| archive.error.as_deref()),
            is_detached.then_some("it has no link to the RW"),
        ];
        match errors.into_iter().flatten().next() {
            _ if left.is_empty() => Part::Done(remaining_copies(erasure)),
            Some(error) => Part::Blocked(format!("it has not finished {left}: {error}")),
            None => Part::Working(left),
        }
    }

    fn copies(&self) -> Vec<String> {
        match self {
            Part::Working(why) | Part::Blocked(why) => vec![why.clone()],
            Part::Done(copies) => copies.clone(),
        }
    }
}

/// What a node has found and cannot erase.
fn remaining_copies(erasure: &ErasureStatus) -> Vec<String> {
    let files = erasure.copies.iter().map(|file| format!("{file} is quarantined or corrupt"));
    let producers = (erasure.producers > 0).then(|| {
        let producers = units::of(erasure.producers, "producer", "producers");
        format!("the receipts of {producers} keep a deleted shard's name on every node; this node's log has the details")
    });
    files.chain(producers).collect()
}

/// The part of each node that has responded, has failed to, or is a member.
fn parts(reports: &[(String, Result<NodeStatus, ClientError>)], lsn: Lsn) -> BTreeMap<String, Part> {
    let mut parts =
        BTreeMap::from_iter(reports.iter().map(|(node, report)| (node.clone(), Part::of(report, lsn))));
    let present = || reports.iter().flat_map(|(_, report)| report);
    // The ROs wait for the RW's records, and for its uploads.
    let is_rw = |report: &NodeStatus| report.role == Role::Rw;
    let mut rws = reports.iter().filter(|(_, report)| report.as_ref().is_ok_and(is_rw));
    if rws.all(|(node, _)| matches!(parts[node], Part::Blocked(_))) {
        for part in parts.values_mut() {
            if let Part::Working(left) = part {
                *part = Part::Blocked(format!("it has not finished {left}, and the RW makes no progress"));
            }
        }
    }
    let members = present().map(|report| &report.members).max_by_key(|members| members.version());
    for member in members.iter().flat_map(|members| &members.nodes) {
        if present().all(|report| report.node != member.node) {
            parts.entry(member.address.clone()).or_insert(Part::Blocked(ABSENT.into()));
        }
    }
    parts
}

pub(crate) async fn run(out: Output, cluster: &ClusterArgs, args: EraseArgs) -> Result<Exit, Failure> {
    let client = cluster.client(ReadFrom::Rw).await?;
    let lsn = if args.wait {
        client.status().await.into_iter().filter_map(|(_, report)| Some(report.ok()?.erasure?.lsn)).max()
    } else {
        Some(client.erase().await.map_err(Failure::of("requesting the erasure"))?)
    };
    let Some(lsn) = lsn else {
        out.note(format_args!("no erasure was requested; run `headwater erase`"));
        return Ok(out.outcome(Exit::Nothing, &json!({ "lsn": null }), String::new));
    };
    let (mut worked, mut noted, mut has_archive) = (Instant::now(), (String::new(), Instant::now()), false);
    let parts = loop {
        let reports = client.status().await;
        has_archive |=
            reports.iter().any(|(_, report)| report.as_ref().is_ok_and(|report| report.archive.is_some()));
        let parts = parts(&reports, lsn);
        let working = parts.iter().filter_map(|(node, part)| match part {
            Part::Working(left) => Some(format!("{node} ({left})")),
            _ => None,
        });
        let working = Vec::from_iter(working).join(", ");
        if !working.is_empty() {
            worked = Instant::now();
            if noted.0.is_empty() || (noted.0 != working && noted.1.elapsed() >= NOTE_EVERY) {
                out.note(format_args!("waiting for {working}"));
                noted = (working, worked);
            }
        } else if worked.elapsed() >= BLOCKED_MAX || parts.values().all(|part| matches!(part, Part::Done(_)))
        {
            break parts;
        }
        tokio::time::sleep(POLL).await;
    };
    Ok(conclude(out, lsn, &parts, has_archive))
}

fn conclude(out: Output, lsn: Lsn, parts: &BTreeMap<String, Part>, has_archive: bool) -> Exit {
    let erased =
        Vec::from_iter(parts.iter().filter(|(_, part)| part.copies().is_empty()).map(|(node, _)| node));
    let copies = Vec::from_iter(
        parts.iter().flat_map(|(node, part)| part.copies().into_iter().map(move |why| (node, why))),
    );
    let listed = Vec::from_iter(copies.iter().map(|(node, why)| json!({ "node": node, "why": why })));
    let json = json!({ "lsn": lsn, "erased": erased, "copies": listed, "archive": has_archive });
    out.outcome(if copies.is_empty() { Exit::Done } else { Exit::Failed }, &json, || {
        let nodes = units::of(parts.len() as u64, "node", "nodes");
        let mut lines =
            vec![format!("erased what was removed before LSN {lsn}, on {} of {nodes}", erased.len())];
        lines.extend(copies.iter().map(|(node, why)| format!("{node} may still have a copy: {why}")));
        lines.extend(has_archive.then(|| {
            "the archive has a copy until `headwater archive prune` drops the time before this erasure".into()
        }));
        lines.join("\n")
    })
}
