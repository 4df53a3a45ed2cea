//! Compares the writer and the shard log with the proof's specification: each operation's result, the LSN that its
//! response awaits, and the slots that it stamps. `tests/proof/Cases/Reads.lean` generates the cases.

use std::collections::BTreeSet;

use headwater_node::{Found, Lookup};
use headwater_protocol::commit::{Commit, Condition, Effect, Operation, Outcome};
use headwater_protocol::{Entry, Epoch, Served};
use headwater_shard_log::Query;
use headwater_timestamp::Layout;
use serde_json::{Value, json};

use super::*;

/// The constructor of a Lean value, and its fields.
fn variant(value: &Value) -> (&str, &Value) {
    match value.as_object().and_then(|object| object.iter().next()) {
        Some((constructor, fields)) => (constructor, fields),
        None => (value.as_str().unwrap(), &Value::Null),
    }
}

fn number(value: &Value) -> u64 {
    value.as_u64().unwrap()
}

fn shard(value: &Value) -> ShardName {
    name(&value.to_string())
}

/// `ends` has the end of each record, because the proof's LSNs count records.
fn parse_commit(value: &Value, ends: &[Lsn]) -> Commit {
    let mut commit = Commit::new();
    for pair in value["conditions"].as_array().unwrap() {
        let shard = shard(&pair[0]);
        commit.conditions.push(match variant(&pair[1]) {
            ("head", fields) => Condition::Head { shard, expected: fields["expected"].as_u64().map(seqno) },
            (_, fields) => Condition::Version { shard, lsn: ends[number(&fields["lsn"]) as usize] },
        });
    }
    for pair in value["changes"].as_array().unwrap() {
        let (shard, (kind, fields)) = (shard(&pair[0]), variant(&pair[1]));
        let (data, at) = (fields["data"].to_string().into(), |field: &str| seqno(number(&fields[field])));
        commit.operations.push(match kind {
            "append" => Operation::Append { shard, data },
            "begin" => Operation::Begin { shard, seqno: at("seqno"), data },
            "truncate" => Operation::Truncate { shard, cut: at("cut") },
            "delete" => Operation::Delete { shard },
            "recreate" => Operation::Recreate { shard, seqno: at("seqno"), data },
            other => panic!("unknown change {other}"),
        });
    }
    commit
}

fn committed(effects: &[Effect]) -> Value {
    let effects = effects.iter().map(|effect| match effect {
        Effect::Appended(seqno) => json!({"appended": {"seqno": seqno.get()}}),
        Effect::Removed(count) => json!({"removed": {"count": count}}),
        other => panic!("unknown effect {other:?}"),
    });
    json!({"committed": {"effects": Vec::from_iter(effects)}})
}

fn conflict(condition: &Condition, head: Option<Seqno>, deleted: bool) -> Value {
    let (Condition::Head { shard, .. } | Condition::Version { shard, .. }) = condition else {
        unreachable!()
    };
    let state = if deleted { "deleted" } else { "live" };
    let head = head.map_or(json!("unwritten"), |head| json!({state: {"seqno": head.get()}}));
    json!({"conflict": {"shard": shard.as_str().parse::<u64>().unwrap(), "head": head}})
}

impl Unflushed {
    /// Runs `commit` through the method for its single operation, if there is one.
    fn single(&self, commit: Commit) -> Option<(Result<Value, Error>, Lsn)> {
        let [operation] = commit.operations.try_into().ok()?;
        let decided = match (commit.conditions.as_slice(), operation) {
            ([Condition::Head { shard: of, expected }], Operation::Append { shard, data })
                if *of == shard =>
            {
                self.writer.compare_and_set(shard, *expected, data, LOCAL)
            }
            ([], Operation::Begin { shard, seqno, data }) => self.writer.begin(shard, seqno, data, LOCAL),
            ([], Operation::Truncate { shard, cut }) => self.writer.truncate(shard, cut, LOCAL),
            _ => return None,
        };
        let result = match (decided.reply, commit.conditions.first()) {
            (Reply::Committed { seqno, .. }, _) => Ok(committed(&[Effect::Appended(seqno)])),
            (Reply::Truncated { removed, .. }, _) => Ok(committed(&[Effect::Removed(removed)])),
            (Reply::Mismatch { head, .. }, Some(condition)) => Ok(conflict(condition, head, false)),
            (Reply::Error(Error::ShardDeleted { head, .. }), Some(condition)) => {
                Ok(conflict(condition, Some(head), true))
            }
            (other, _) => Err(other.error().unwrap().clone()),
        };
        Some((result, decided.after))
    }

    fn atomic(&self, commit: Commit) -> (Result<Value, Error>, Lsn) {
        let (outcome, after) = self.commit(commit.clone());
        let result = outcome.map(|outcome| match outcome {
            Outcome::Committed { effects, .. } => committed(&effects),
            Outcome::Conflict { condition, head, deleted, .. } => {
                conflict(&commit.conditions[condition as usize], head, deleted)
            }
            other => panic!("unknown outcome {other:?}"),
        });
        (result, after)
    }

    fn read(&self, query: &Value) -> Value {
        let (kind, fields) = variant(query);
        let shard = shard(&fields["shard"]);
        let lookup = if kind == "head" {
            Lookup::Head(shard)
        } else {
            let (from, limit) = (seqno(number(&fields["start"])), number(&fields["limit"]) as u32);
            Lookup::Scan { shard, from, limit, bytes_max: u32::MAX, with_meta: false }
        };
        let pair = |entry: Entry| [serde_json::from_slice(&entry.data).unwrap(), entry.seqno.get()];
        let Found::Reply(reply) = lookup.execute(&self.log, Lsn::ZERO, Served::Rw).0 else {
            panic!("no entry is evicted");
        };
        match reply {
            Reply::Head { entry, .. } => json!({"heads": {"entries": [entry.map(pair)]}}),
            Reply::Scan { entries, more, .. } => {
                json!({"scanned": {"entries": Vec::from_iter(entries.into_iter().map(pair)), "more": more}})
            }
            other => panic!("unexpected reply {other:?}"),
        }
    }

    /// The shard and page slots of the records that end after `lsn`.
    fn stamped_after(&self, lsn: Lsn, layout: Layout) -> BTreeSet<usize> {
        let words = Arc::new(Vec::from_iter((0..layout.words()).map(|_| AtomicU64::new(0))));
        let table = Table::new(words.clone(), layout, Epoch::NONE, Lsn::ZERO);
        self.writer.state.lock().in_flight.iter().for_each(|record| record.write.stamp(&table, record.lsn));
        (0..words.len()).filter(|word| words[*word].load(Relaxed) > lsn.get()).collect()
    }
}

fn slots(keys: &Value, layout: Layout) -> BTreeSet<usize> {
    let slot = |(level, fields): (&str, &Value)| match level {
        "global" => None,
        "shard" => Some(layout.shard(&fields["name"].to_string())),
        _ => Some(layout.page(&fields["name"].to_string(), number(&fields["page"]))),
    };
    keys.as_array().unwrap().iter().map(variant).filter_map(slot).collect()
}

#[test]
fn operations_match_the_specification() {
    let mut seen = BTreeSet::new();
    let cases = include_str!("../../../../../tests/proof/generated/operations.jsonl").lines();
    for (case, is_atomic) in cases.flat_map(|case| [(case, false), (case, true)]) {
        let (page_entries, steps): (u32, Vec<Value>) = serde_json::from_str(case).unwrap();
        let layout = Layout { shard_slots: 64, page_slots: 512, page_entries };
        let (test, mut ends) = (unflushed(100, 64 << 10), vec![Lsn::ZERO]);
        for step in &steps {
            let (kind, fields) = variant(step);
            let (operation, expected) = (&fields[0], &fields[1]);
            seen.insert(variant(expected).0.to_owned());
            if kind == "read" {
                test.make_visible();
                assert_eq!(test.read(operation), *expected, "{step}");
                continue;
            }
            let (commit, before) = (parse_commit(operation, &ends), test.wal.appended());
            let single = if is_atomic { None } else { test.single(commit.clone()) };
            let (result, after) = single.unwrap_or_else(|| test.atomic(commit));
            match result {
                Ok(result) => assert_eq!(result, *expected, "{step}"),
                Err(error) => assert_eq!(variant(expected).0, "invalid", "{step}: {error}"),
            }
            ends.extend(Some(test.wal.appended()).filter(|end| *end > before));
            assert_eq!(after, ends[number(&fields[2]) as usize], "{step}");
            assert_eq!(test.stamped_after(before, layout), slots(&fields[3], layout), "{step}");
        }
    }
    assert_eq!(Vec::from_iter(seen), ["committed", "conflict", "heads", "invalid", "scanned"]);
}
