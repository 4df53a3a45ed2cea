//! The results as Markdown.

use std::collections::BTreeMap;

use benches::figures::table;
use clap::ValueEnum;
use comfy_table::Table;

use crate::matrix::{Workload, name};
use crate::results::{Results, Rounds, Sample, median};
use crate::targets::TARGETS;

pub(crate) fn markdown(results: &Results) -> String {
    let mut sections = vec![("Measured round trips".to_owned(), round_trips(results))];
    for &workload in Workload::value_variants() {
        let help =
            workload.to_possible_value().and_then(|value| value.get_help().cloned()).unwrap_or_default();
        let rows = if workload.is_outage() { outages } else { latencies };
        sections.push((format!("`{}`: {help}", name(workload)), rows(results, workload)));
    }
    sections.push(("Targets by cell".into(), targets_by_cell(results)));
    sections.push(("Targets".into(), targets(results)));
    sections.retain(|(_, table)| !table.is_empty());
    sections.iter().map(|(title, table)| format!("### {title}\n\n{table}\n")).collect::<Vec<_>>().join("\n")
}

fn round_trips(results: &Results) -> Table {
    let mut table = table(1, ["link", "p50 µs", "p99 µs"]);
    for (&link, (p50, p99)) in &results.round_trips {
        table.add_row([name(link), format!("{p50:.0}"), format!("{p99:.0}")]);
    }
    table
}

fn latencies(results: &Results, workload: Workload) -> Table {
    type Column = (&'static str, usize, fn(&Sample) -> Option<f64>);
    let columns: [Column; 7] = [
        ("p50 µs", 0, |s| Some(s.reads?.p50_us)),
        ("p99 µs", 0, |s| Some(s.reads?.p99_us)),
        ("reads/s", 0, |s| Some(s.reads?.per_s)),
        ("fetches/read", 2, Sample::fetches_per_read),
        ("write p50 µs", 0, |s| Some(s.writes?.p50_us)),
        ("write p99 µs", 0, |s| Some(s.writes?.p99_us)),
        ("writes/s", 0, |s| Some(s.writes?.per_s)),
    ];
    let columns = &columns[if workload == Workload::Commit { 4 } else { 0 }..];
    let header = ["link", "clients", "contender"].into_iter().chain(columns.iter().map(|column| column.0));
    let mut table = table(3, header.chain(["served, %"]));
    for ((cell, contender), rounds) in
        results.samples.iter().filter(|((cell, _), _)| cell.workload == workload)
    {
        let mut row = vec![name(cell.link), cell.clients.to_string(), name(*contender)];
        for &(_, digits, figure) in columns {
            row.push(median(rounds, figure).map(|x| format!("{x:.digits$}")).unwrap_or_default());
        }
        row.push(served(rounds));
        table.add_row(row);
    }
    table
}

fn served(rounds: &Rounds) -> String {
    let mut counts = BTreeMap::<&str, f64>::new();
    for (level, &count) in rounds.values().flat_map(|sample| &sample.served) {
        *counts.entry(level).or_default() += count as f64;
    }
    let percent = counts.values().sum::<f64>() / 100.0;
    counts.retain(|_, count| *count / percent >= 0.05);
    let mut parts: Vec<_> =
        counts.iter().map(|(level, count)| format!("{level} {:.1}", count / percent)).collect();
    let lost = rounds.values().filter(|sample| sample.lease_lost).count();
    if lost > 0 {
        parts.push(format!("**lease lost in {lost} of {} slices**", rounds.len()));
    }
    parts.join(", ")
}

fn outages(results: &Results, workload: Workload) -> Table {
    let mut table = table(
        2,
        [
            "link",
            "clients",
            "write pauses",
            "flushes over 32 ms",
            "longest write, ms",
            "reads checked",
            "stale",
        ],
    );
    for ((cell, _), rounds) in results.samples.iter().filter(|((cell, _), _)| cell.workload == workload) {
        for outage in rounds.values().filter_map(|sample| sample.outage) {
            table.add_row([
                name(cell.link),
                cell.clients.to_string(),
                outage.pauses.to_string(),
                outage.slow_flushes.to_string(),
                format!("{:.0}", outage.longest_ms),
                outage.checked_reads.to_string(),
                outage.stale_reads.to_string(),
            ]);
        }
    }
    table
}

fn targets_by_cell(results: &Results) -> Table {
    let mut table = table(5, ["target", "aim", "cell", "median (range)", ""]);
    for target in TARGETS {
        for found in target.evaluate(results) {
            let verdict = if found.met { "met" } else { "**missed**" };
            table.add_row([
                target.text,
                &target.aim.to_string(),
                &found.cell.to_string(),
                &found.spread.to_string(),
                verdict,
            ]);
        }
    }
    table
}

fn targets(results: &Results) -> Table {
    let mut table = table(6, ["", "target", "aim", "measured", "worst cell", ""]);
    for target in TARGETS {
        let findings = target.evaluate(results);
        let Some(worst) = target.worst(&findings) else { continue };
        let verdict = match (findings.iter().filter(|found| !found.met).count(), findings.len()) {
            (0, 1) => "met".into(),
            (_, 1) => "**missed**".into(),
            (0, cells) => format!("met in all {cells} cells"),
            (missed, cells) => format!("**missed** in {missed} of {cells} cells"),
        };
        table.add_row([
            target.number.to_string(),
            target.text.into(),
            target.aim.to_string(),
            format!("{:.2}", worst.value),
            worst.cell.to_string(),
            verdict,
        ]);
    }
    table
}
