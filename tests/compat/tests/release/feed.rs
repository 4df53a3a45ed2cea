//! The feed of stored data, stored positions, and nodes that have neither a feed nor retention.
//!
//! `format-3-removals.tar.gz` has a killed `rw` and `expected.json`. Only its checkpoint has the removals: truncates of
//! `f/resident` and `f/evicted`, and deletions of `f/deleted` and `f/recreated`. `changes` is the feed of `f/`. Each of the
//! `positions` has the shards of its `gap`, and the index of its `next` change.

use std::path::Path;

use serde_json::{Value, json};

use crate::stored_data::node;
use crate::support::{cli, command, read_json, succeed, unpack};

/// The changes, and the report of an error or a gap.
pub(crate) fn feed(dir: &Path, address: &str, args: &str) -> (Vec<Value>, Value) {
    let output = cli(dir, address, &format!("feed {args}")).output().unwrap();
    let report: Value =
        if output.stderr.is_empty() { Value::Null } else { serde_json::from_slice(&output.stderr).unwrap() };
    assert_eq!(output.status.code(), Some(report.get("error").is_some().into()), "{report}");
    (serde_json::Deserializer::from_slice(&output.stdout).into_iter().map(Result::unwrap).collect(), report)
}

/// The changes may have more fields than the stored ones.
#[track_caller]
pub(crate) fn assert_matches(changes: &[Value], stored: &[Value], context: &str) {
    assert_eq!(changes.len(), stored.len(), "{context}");
    for (change, stored) in changes.iter().zip(stored) {
        for (field, value) in stored.as_object().unwrap() {
            assert_eq!(change.get(field), Some(value), "{context}: {field}");
        }
    }
}

#[tokio::test]
async fn the_feed_has_every_stored_entry() {
    for name in ["format-1", "format-2", "format-2-f1d3f16", "format-3", "format-3-history"] {
        let (dir, is_old) = (unpack(&format!("{name}.tar.gz")), name < "format-3");
        let dir = dir.path();
        if is_old {
            succeed(&mut command(dir, "headwater restore archive --to restored"));
        }
        let mut node = node(dir, if is_old { "restored" } else { "rw" });
        node.start().await;
        succeed(&mut cli(dir, node.address(), "append @new text"));

        let (all, report) = feed(dir, node.address(), "");
        assert_eq!((report, &all[all.len() - 1]["shard"]), (Value::Null, &json!("@new")), "{name}");
        assert_matches(&all[..1], &[json!({ "lsn": null, "time": null, "ends_commit": true })], name);
        assert!(
            all.is_sorted_by_key(|c| (c["lsn"].as_u64(), c["step"].as_u64(), c["shard"].as_str())),
            "{name}"
        );
        for (shard, entries) in read_json(dir.join("expected.json"))["shards"].as_object().unwrap() {
            let found = all.iter().filter(|change| change["shard"] == *shard && change["kind"] == "append");
            assert_matches(
                &Vec::from_iter(found.cloned()),
                entries.as_array().unwrap(),
                &format!("{name}: {shard}"),
            );
        }
        for index in [0, all.len() / 2, all.len() - 2] {
            let after = format!("--after {}", all[index]["position"].as_str().unwrap());
            assert_matches(
                &feed(dir, node.address(), &after).0,
                &all[index + 1..],
                &format!("{name}: {after}"),
            );
        }
    }
}

#[tokio::test]
async fn stored_positions_resume_and_report_their_gaps() {
    let dir = unpack("format-3-removals.tar.gz");
    let dir = dir.path();
    let (mut node, expected) = (node(dir, "rw"), read_json(dir.join("expected.json")));
    // The WAL still has the removed entries.
    node.set("feed-wal", "off").start().await;
    let stored = expected["changes"].as_array().unwrap();
    assert_matches(&feed(dir, node.address(), "f/").0, stored, "from the beginning");
    for (name, case) in expected["positions"].as_object().unwrap() {
        let args = format!("f/ --skip-gaps --after {}", case["position"].as_str().unwrap());
        let (changes, report) = feed(dir, node.address(), &args);
        assert_eq!(report["gap"]["shards"], case["gap"], "{name}");
        assert!(report.is_null() || report["gap"]["is_certain"] == true, "{name}: {report}");
        assert_matches(&changes, &stored[case["next"].as_u64().unwrap() as usize..], name);
    }
}
