//! Retention policies as text and as JSON.

use headwater_client::RetentionPolicy;
use headwater_protocol::text::Name;
use serde_json::{Value, json};

use crate::output::Output;
use crate::units;

/// Unlike the stored form, it has null for an unset limit.
pub(super) fn json(policy: &RetentionPolicy) -> Value {
    let RetentionPolicy { prefix, max_entries, max_bytes, max_age_ms, tombstone_age_ms, .. } = policy;
    json!({
        "prefix": prefix,
        "max_entries": max_entries,
        "max_bytes": max_bytes,
        "max_age_ms": max_age_ms,
        "tombstone_age_ms": tombstone_age_ms,
    })
}

pub(super) fn prefix(prefix: &str) -> String {
    if prefix.is_empty() { "'' (all shards)".into() } else { Name(prefix).to_string() }
}

pub(super) fn effect(policy: &RetentionPolicy) -> String {
    format!("each shard under {} keeps {}", prefix(&policy.prefix), limits(policy))
}

/// The effect of a new policy, the limits that it replaces, and the policies that take precedence over it.
pub(super) fn change(policy: &RetentionPolicy, before: &[RetentionPolicy]) -> String {
    let mut text = effect(policy);
    for other in before.iter().filter(|other| *other != policy && other.prefix.starts_with(&policy.prefix)) {
        text += &if other.prefix == policy.prefix {
            format!("\nprevious policy: {}", limits(other))
        } else {
            format!("\nexception: {}", effect(other))
        };
    }
    text
}

pub(super) fn table(out: Output, policies: &[RetentionPolicy]) -> String {
    if policies.is_empty() {
        return "no retention policies".into();
    }
    let mut table = out.table(["prefix", "each shard keeps"], &[]);
    for policy in policies {
        table.add_row([prefix(&policy.prefix), limits(policy)]);
    }
    table.to_string()
}

fn limits(policy: &RetentionPolicy) -> String {
    let tombstone =
        policy.tombstone_age_ms.map_or(String::new(), |ms| format!(", and its tombstone for {}", age(ms)));
    if policy.keeps_all() {
        return format!("all entries{tombstone}");
    }
    let limits = [
        policy.max_entries.map(|entries| units::of(entries, "entry", "entries")),
        policy.max_bytes.map(units::bytes),
        policy.max_age_ms.map(|ms| format!("{} of history", age(ms))),
    ];
    format!("at most {}{tombstone}", Vec::from_iter(limits.into_iter().flatten()).join(" and "))
}

/// The exact time, with its units spelled out: `1m` could be read as a month.
fn age(mut ms: u64) -> String {
    let mut parts = Vec::new();
    for (unit, length) in
        [("day", 86_400_000), ("hour", 3_600_000), ("minute", 60_000), ("second", 1000), ("millisecond", 1)]
    {
        if ms >= length {
            parts.push(units::of(ms / length, unit, &format!("{unit}s")));
            ms %= length;
        }
    }
    parts.join(" ")
}
