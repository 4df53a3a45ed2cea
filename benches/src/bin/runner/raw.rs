//! Files of raw results, with one JSON object per line.

use std::collections::HashSet;
use std::path::Path;

use benches::load::Summary;
use serde_json::{Value, json};

use crate::Result;
use crate::results::{Results, Sample, merged};

/// A sample's line, if it has one.
pub(crate) type Encode = fn(&Sample) -> Option<Value>;
pub(crate) type Decode = fn(Value) -> Option<Sample>;

pub(crate) fn read(path: &Path, decode: Decode) -> Result<Results> {
    let text = std::fs::read_to_string(path).map_err(|e| format!("{}: {e}", path.display()))?;
    let (mut results, mut seen) = (Results::default(), HashSet::new());
    for (number, line) in (1..).zip(text.lines()) {
        let invalid = |why: &str| format!("{}:{number}: {why}", path.display());
        let line = serde_json::from_str(line).map_err(|e| invalid(&e.to_string()))?;
        let sample = decode(line).ok_or_else(|| invalid("not a result of this suite"))?;
        if seen.insert((sample.scenario.clone(), sample.contender.clone(), sample.round)) {
            results.0.push(sample);
        } else if sample.scenario != ROUND_TRIP {
            return Err(invalid("duplicate sample; keep each run in its own file").into());
        }
    }
    if results.0.iter().all(|sample| sample.scenario == ROUND_TRIP) {
        return Err(format!("{} contains no measurements", path.display()).into());
    }
    Ok(results)
}

pub(crate) fn plain(sample: &Sample) -> Option<Value> {
    Some(json!(sample))
}

pub(crate) fn from_plain(line: Value) -> Option<Sample> {
    serde_json::from_value(line).ok()
}

pub(crate) fn peers(Sample { scenario, contender, round, figures }: &Sample) -> Option<Value> {
    let line = json!({
        "workload": scenario, "system": contender, "round": round, "reads": Summary::default(),
        "writes": Summary::default(), "figure_us": null, "errors": 0, "first_error": null, "cpu_us": null,
        "bytes_per_s": null, "memory": [],
    });
    Some(merged(line, figures))
}

pub(crate) fn ablations(Sample { scenario, contender, round, figures }: &Sample) -> Option<Value> {
    let (transport, contender) = contender.split_once(": ")?;
    let line = json!({
        "workload": scenario.split(';').next(), "transport": transport, "contender": contender, "round": round,
        "reads": Summary::default(), "writes": Summary::default(),
    });
    Some(merged(line, figures))
}

/// The line of `overload` contains its steps.
pub(crate) fn growth(Sample { scenario, figures, .. }: &Sample) -> Option<Value> {
    (scenario != "overload step").then(|| json!({ "part": scenario, "figures": figures }))
}

/// Only the output of `headwater bench`.
pub(crate) fn measure(Sample { scenario, figures, .. }: &Sample) -> Option<Value> {
    (scenario != "machine").then(|| figures.clone())
}

/// The scenario of `read-latency` whose contenders are the links.
pub(crate) const ROUND_TRIP: &str = "round trip";

/// The name of each other scenario of `read-latency`.
pub(crate) fn cell(workload: &str, link: &str, clients: u64) -> String {
    format!("{workload}, {link}, {clients} client{}", if clients == 1 { "" } else { "s" })
}

pub(crate) fn read_latency(Sample { scenario, contender, round, figures }: &Sample) -> Option<Value> {
    let [workload, link, clients] = Vec::from_iter(scenario.split(", "))[..] else {
        return Some(merged(json!({ "kind": "round-trip", "link": contender }), figures));
    };
    let clients: u64 = clients.split(' ').next()?.parse().ok()?;
    let empty = json!({
        "reads": null, "writes": null, "served": {}, "fetches": 0, "lease_lost": false, "outage": null,
    });
    Some(json!({
        "kind": "slice", "cell": { "workload": workload, "link": link, "clients": clients },
        "contender": contender, "round": round, "sample": merged(empty, figures),
    }))
}

pub(crate) fn from_read_latency(line: Value) -> Option<Sample> {
    let text = |pointer| line.pointer(pointer)?.as_str();
    if text("/kind")? == "round-trip" {
        return Some(Sample::new(ROUND_TRIP, text("/link")?, 0, line.clone()));
    }
    let scenario = cell(text("/cell/workload")?, text("/cell/link")?, line["cell"]["clients"].as_u64()?);
    let figures = line["sample"].as_object()?.clone().into();
    Some(Sample::new(&scenario, text("/contender")?, line["round"].as_u64()? as usize, figures))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn released_read_latency_lines_are_read_and_written_unchanged() {
        let round_trip = json!({ "kind": "round-trip", "link": "0.2ms", "p50_us": 250.0, "p99_us": 300.0 });
        let slice = json!({
            "kind": "slice", "cell": { "workload": "head-open", "link": "1ms", "clients": 16 },
            "contender": "lease", "round": 2,
            "sample": {
                "reads": { "p50_us": 1.0, "p99_us": 2.0, "per_s": 3.0 }, "writes": null,
                "served": { "waited": 4 }, "fetches": 5, "lease_lost": true, "outage": null,
            },
        });
        for line in [round_trip, slice] {
            assert_eq!(read_latency(&from_read_latency(line.clone()).unwrap()), Some(line));
        }
    }
}
