//! Presents results as Markdown tables and bar charts.

use std::collections::BTreeMap;
use std::io::{self, Write};
use std::path::Path;

use benches::figures::{Bar, Spread, bar_chart, table};

use self::Column::*;
use crate::Result;
use crate::results::Figure::*;
use crate::results::*;
use crate::targets::{Finding, Target};

/// A title, a pattern of scenarios, and groups of columns. Each case is a row. Empty columns are left out.
pub(crate) struct Table<'a>(pub(crate) &'a str, pub(crate) &'a str, pub(crate) &'a [&'a [Column]]);

/// A header, and how the column summarizes a case's rounds.
pub(crate) enum Column {
    Median(&'static str, Figure),
    /// The median, minimum and maximum.
    Range(&'static str, Figure),
    Max(&'static str, Figure),
    Text(&'static str, fn(Row<'_>) -> String),
}

pub(crate) const LOAD: &[Column] = &[
    Median("reads/s", Field(READ_RATE)),
    Median("p50 µs", Field(READ_P50)),
    Median("p99 µs", Field(READ_P99)),
    Median("writes/s", Field(WRITE_RATE)),
    Median("write p50 µs", Field(WRITE_P50)),
    Median("write p99 µs", Field(WRITE_P99)),
];

pub(crate) const SERVED: &[Column] =
    &[Median("fetches/read", Per("/fetches", "/served")), Text("served, %", served)];

fn served(row: Row<'_>) -> String {
    let mut counts = BTreeMap::<&str, f64>::new();
    for (level, count) in row.samples().filter_map(|sample| sample.figures["served"].as_object()).flatten() {
        *counts.entry(level).or_default() += count.as_f64().unwrap_or_default();
    }
    let percent = counts.values().sum::<f64>() / 100.0;
    counts.retain(|_, count| *count / percent >= 0.05);
    let mut parts = Vec::from_iter(counts.iter().map(|(level, n)| format!("{level} {:.1}", n / percent)));
    let lost = row.samples().filter(|sample| sample.figures["lease_lost"] == true).count();
    parts.extend((lost > 0).then(|| format!("**lease lost in {lost} of {} rounds**", row.samples().count())));
    parts.join(", ")
}

fn number(value: f64) -> String {
    let digits =
        [100.0, 10.0, 1.0].iter().filter(|&&limit| value.abs() < limit && value.fract() != 0.0).count();
    format!("{value:.digits$}")
}

fn range(Spread { median, least, most }: Spread) -> String {
    let [median, least, most] = [median, least, most].map(number);
    if least == most { median } else { format!("{median} ({least} to {most})") }
}

impl Column {
    fn cell(&self, row: Row<'_>) -> Option<String> {
        match *self {
            Median(_, figure) => Some(number(row.spread(figure)?.median)),
            Range(_, figure) => row.spread(figure).map(range),
            Max(_, figure) => Some(number(row.spread(figure)?.most)),
            Text(_, text) => Some(text(row)).filter(|text| !text.is_empty()),
        }
    }
}

fn section(title: &str, table: comfy_table::Table) -> io::Result<()> {
    if table.is_empty() { Ok(()) } else { writeln!(io::stdout(), "### {title}\n\n{table}\n") }
}

/// Prints the tables, then the targets. Leaves out what was not measured.
pub(crate) fn print(results: &Results, tables: &[Table<'_>], targets: &[Target]) -> Result {
    for Table(title, scenarios, columns) in tables {
        let (rows, mut columns) =
            (results.rows(scenarios), Vec::from_iter(columns.iter().copied().flatten()));
        columns.retain(|column| rows.iter().any(|&row| column.cell(row).is_some()));
        let headers = columns.iter().map(|(Median(h, _) | Range(h, _) | Max(h, _) | Text(h, _))| *h);
        let mut table = table(2, ["scenario", "case"].into_iter().chain(headers));
        for row in rows {
            let cells = columns.iter().map(|column| column.cell(row).unwrap_or_default());
            table.add_row([row.scenario.into(), row.contender.into()].into_iter().chain(cells));
        }
        section(title, table)?;
    }
    let [mut all, mut summary] =
        ["case", "worst case"].map(|case| table(5, ["target", "aim", "median (range)", case, ""]));
    for target in targets {
        let cells = |findings: &[Finding<'_>]| {
            let verdict = match (findings.iter().filter(|found| found.margin < 0.0).count(), findings.len()) {
                (0, _) => "met".into(),
                (_, 1) => "**missed**".into(),
                (missed, cases) => format!("**missed** in {missed} of {cases}"),
            };
            let Finding { row, spread, .. } = findings.first()?;
            let case = format!("{}; {}", row.scenario, row.contender);
            Some([target.text.into(), target.aim.to_string(), range(*spread), case, verdict])
        };
        let findings = target.evaluate(results);
        all.add_rows(findings.chunks(1).filter(|_| findings.len() > 1).filter_map(cells));
        summary.add_rows(cells(&findings));
    }
    section("Targets with several cases", all)?;
    Ok(section("Targets", summary)?)
}

/// Call it first, so that an unwritable path fails before the measurement.
pub(crate) fn create_plot_dir(dir: Option<&Path>) -> Result {
    dir.map_or(Ok(()), |dir| {
        std::fs::create_dir_all(dir).map_err(|e| format!("{}: {e}", dir.display()).into())
    })
}

/// Draws a scenario's rates, with a bar for each contender that has one. Draws nothing for fewer than `bars_min`.
pub(crate) fn chart(results: &Results, scenario: &str, what: &str, bars_min: usize, path: &Path) -> Result {
    let bars = Vec::from_iter(results.rows(scenario).into_iter().filter_map(|row| {
        let spread = Spread::of(row.samples().filter_map(|s| s.figures[what]["per_s"].as_f64()).collect())?;
        Some(Bar { name: row.contender, spread, is_ours: row.contender.starts_with("Headwater") })
    }));
    if bars.len() >= bars_min {
        let title = format!("{scenario}: {what} per second");
        bar_chart(path, &title, &bars).map_err(|e| format!("{}: {e}", path.display()))?;
    }
    Ok(())
}
