//! How `status` prints problems.

use std::collections::BTreeSet;

use headwater_protocol::status::{Problem, Severity};
use headwater_protocol::text::{Message, Name};

use super::{Node, Report};
use crate::output::Verdict;
use crate::units;

/// One line with the cluster's state, and the number and names of its problems by severity.
pub(super) fn verdict(report: &Report) -> String {
    if !report.any_known() {
        return "unknown: no node responds".into();
    }
    let (critical, warnings): (Vec<_>, Vec<_>) =
        report.problems.iter().partition(|problem| is_critical(problem));
    let critical = tally(&critical, "critical problem", "critical problems");
    match (critical, tally(&warnings, "warning", "warnings")) {
        (None, None) => "healthy: no problems".into(),
        (None, Some(warnings)) => format!("degraded: {warnings}"),
        (Some(critical), None) => format!("critical: {critical}"),
        (Some(critical), Some(warnings)) => format!("critical: {critical}, {warnings}"),
    }
}

/// The number of `problems` and their names, if there are any.
fn tally(problems: &[&Problem], one: &str, many: &str) -> Option<String> {
    let names = Vec::from_iter(BTreeSet::from_iter(problems.iter().map(|problem| problem.kind.name())));
    let count = units::of(problems.len() as u64, one, many);
    (!problems.is_empty()).then(|| format!("{count} ({})", names.join(", ")))
}

/// The names of the problems of the node at `address`, if it has any.
pub(super) fn of_node(report: &Report, address: &str) -> Option<(Verdict, String)> {
    let own = || report.problems.iter().filter(|problem| problem.address.as_deref() == Some(address));
    let verdict = if is_critical(own().next()?) { Verdict::Fail } else { Verdict::Warn };
    let mut names: Vec<_> = own().map(|problem| problem.kind.name()).collect();
    names.dedup();
    Some((verdict, names.join(", ")))
}

/// Each problem with its remedy; `None` for a healthy cluster.
pub(super) fn list(report: &Report) -> Option<String> {
    let lines = report.problems.iter().map(|problem| {
        let severity = if is_critical(problem) { "critical" } else { "warning" };
        let node = Name(problem.address.as_deref().map_or("cluster", |address| name_at(report, address)));
        let summary = problem.kind.summary();
        let remedy = problem.kind.remedy();
        format!("{severity} [{node}] {summary}: {}\n    {remedy}\n", Message(&problem.detail))
    });
    (!report.problems.is_empty()).then(|| lines.collect())
}

fn is_critical(problem: &Problem) -> bool {
    problem.kind.severity() == Severity::Critical
}

fn name_at<'a>(report: &'a Report, wanted: &'a str) -> &'a str {
    let name = report.nodes.iter().find_map(|node| match node {
        Node::Known { address, status } if address == wanted => Some(status.name.as_str()),
        _ => None,
    });
    name.unwrap_or(wanted)
}
