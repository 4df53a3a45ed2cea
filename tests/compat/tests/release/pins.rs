//! Pins that may only grow: every `name: value` line in a fixture's `[section]` must be observed.
//!
//! `name: a|b` accepts either value. Facts that are observed but not pinned are allowed.

use std::collections::BTreeSet;

use serde_json::Value;

use crate::support::fixture_lines;

pub(crate) type Facts = BTreeSet<String>;

/// JSON fields on whose values programs branch. For all other fields, only the type is a fact.
const DISCRIMINANTS: [&str; 10] =
    ["code", "commit", "committed", "kind", "ok", "outcome", "role", "state", "transport", "workload"];

pub(crate) fn check(file: &str, section: &str, facts: &Facts) {
    let header = format!("[{section}]");
    let lines = fixture_lines(file).into_iter().skip_while(|line| *line != header).skip(1);
    let pins: Vec<_> = lines.take_while(|line| !line.starts_with('[')).collect();
    // Shown on failure and with --nocapture, in the fixture's syntax.
    println!("\n# Observed for {file}\n{header}\n{}\n", Vec::from_iter(facts.clone()).join("\n"));
    assert!(!pins.is_empty(), "{file} has no section {header}");
    let holds = |pin: &str| {
        let (name, values) = pin.split_once(": ").expect(pin);
        values.split('|').any(|value| facts.contains(&format!("{name}: {value}")))
    };
    let broken: Vec<_> = pins.iter().filter(|pin| !holds(pin)).collect();
    assert!(broken.is_empty(), "incompatible with the release: {file} {header} requires {broken:#?}");
}

/// The path and type of every value in a JSON document.
pub(crate) fn fields(value: &Value) -> Facts {
    let mut facts = Facts::new();
    collect("$", value, &mut facts);
    facts
}

fn collect(path: &str, value: &Value, facts: &mut Facts) {
    for (key, field) in value.as_object().into_iter().flatten() {
        collect(&format!("{path}.{key}"), field, facts);
    }
    for item in value.as_array().into_iter().flatten() {
        collect(&format!("{path}[]"), item, facts);
    }
    let kind: &str = match value {
        _ if !value.is_u64() && DISCRIMINANTS.contains(&path.rsplit('.').next().unwrap()) => {
            &value.to_string()
        }
        Value::Object(_) => "object",
        Value::Array(_) => "array",
        Value::Null => "null",
        Value::Bool(_) => "boolean",
        Value::Number(number) if number.is_f64() => "float",
        Value::Number(_) => "integer",
        Value::String(_) => "string",
    };
    facts.insert(format!("{path}: {kind}"));
}
