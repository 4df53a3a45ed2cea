use bytes::Bytes;
use futures_util::FutureExt;
use headwater_protocol::commit::{Commit, Condition};
use headwater_protocol::{Consistency, Lsn, Seqno, ShardName};
use headwater_security::Role;

use super::*;
use crate::memory::{Memory, Plan};
use crate::reserved::CATALOG;

fn gate(name: &str, role: Role, shards: &str) -> Gate {
    Gate::new(
        Some(Principal { name: name.into(), role, prefixes: vec![shards.into()] }.into()),
        Account::unbounded(),
    )
}

fn admit(gate: &Gate, operation: Operation) -> Result<Operation, Error> {
    gate.admit(operation).now_or_never().unwrap().map(|admitted| admitted.operation)
}

fn name(name: &str) -> ShardName {
    ShardName::new(name).unwrap()
}

fn read(read: Read) -> Operation {
    Operation::Read(read, Consistency::Strong)
}

fn commit(commit: Commit) -> Operation {
    Operation::Write(Write::Commit(commit), None)
}

#[test]
fn each_role_includes_those_before_it() {
    for (role, permitted) in [(Role::Reader, 3), (Role::Writer, 5), (Role::Admin, 6)] {
        let operations = [
            Operation::Status,
            read(Read::Head { shard: name("a/1"), with_meta: false }),
            commit(Commit::new().if_head(&name("a/1"), None)),
            commit(Commit::new().append(&name("a/1"), "x")),
            Operation::Write(Write::Truncate { shard: name("a/1"), cut: Seqno::ZERO }, None),
            Operation::Command(Bytes::new()),
        ];
        let granted = operations.map(|operation| admit(&gate("u", role, "a/"), operation).is_ok());
        assert_eq!(granted, std::array::from_fn(|index| index < permitted), "{role:?}");
    }
}

#[test]
fn every_name_and_prefix_must_be_accessible() {
    let (own, other, data) = (name("a/1"), || name("b/1"), Bytes::new);
    let append = Commit::new().append(&own, "x");
    let mut everything = append.clone();
    everything.conditions.push(Condition::PrefixUnchanged { prefix: String::new(), since: Lsn::ZERO });
    for operation in [
        commit(everything),
        commit(append.clone().delete(&other())),
        commit(append.if_head(&other(), None)),
        Operation::Write(Write::CompareAndSet { shard: other(), expected: None, data: data() }, None),
        Operation::Write(Write::Begin { shard: other(), seqno: Seqno::ZERO, data: data() }, None),
        read(Read::Head { shard: name("a"), with_meta: false }),
        read(Read::HeadsWithMeta { shards: vec![own.clone(), other()], with_data: false }),
        read(Read::Heads { shards: vec![own.clone(), other()], with_data: false }),
        read(Read::Scan { shard: other(), from: Seqno::ZERO, limit: 1, bytes_max: 1, with_meta: false }),
        read(Read::Tail { shard: other(), limit: 1, bytes_max: 1, with_meta: false }),
        read(Read::Names { prefix: "b".into(), after: String::new(), limit: 1 }),
        Operation::Watch { shard: other(), from: Seqno::ZERO, with_meta: false },
        Operation::WatchPrefix { prefix: "b".into(), with_meta: false },
    ] {
        let denied = admit(&gate("u", Role::Admin, "a/"), operation);
        assert!(matches!(denied, Err(Error::Denied(_))), "{denied:?}");
    }
    let wider = Operation::WatchPrefix { prefix: "".into(), with_meta: false };
    let wider = admit(&gate("u", Role::Reader, "a/"), wider).unwrap();
    assert!(matches!(wider, Operation::WatchPrefix { prefix, .. } if prefix.parts() == ["a/"]));
}

#[test]
fn i4_only_a_node_may_name_the_user_of_a_request_id() {
    use headwater_protocol::request_id::{RequestId, WriteAttempt};

    let key = |id: RequestId, user: &str, role| {
        let write = Write::Truncate { shard: name("a"), cut: Seqno::ZERO }.with_id(WriteAttempt::first(id));
        let write = admit(&gate(user, role, ""), Operation::Write(write, None)).ok()?;
        let Operation::Write(Write::Identified(write), _) = write else { unreachable!() };
        write.key().map(|(_, key)| u128::from_le_bytes(key))
    };
    let chosen = |user: Option<&str>| RequestId::Chosen { text: "k".into(), user: user.map(String::from) };
    // Receipts store it, so it must never change.
    let anns = Some(0x24f83c3945b83c765c89887da076155a);
    assert_eq!(key(chosen(None), "ann", Role::Writer), anns);
    assert_eq!(key(chosen(Some("ann")), "node", Role::Admin), anns);
    assert_eq!(key(chosen(Some("ann")), "bob", Role::Writer), None);
    for id in [chosen(None), RequestId::Generated(1)] {
        assert_ne!(key(id.clone(), "ann", Role::Writer), key(id, "bob", Role::Writer));
    }
}

#[test]
fn c1_a_sql_session_reaches_only_its_shards_their_markers_and_the_catalog() {
    let head = |shard| read(Read::Head { shard: name(shard), with_meta: false });
    let list = |prefix: &str| {
        read(Read::List { prefix: prefix.into(), after: String::new(), limit: 1, with_deleted: true })
    };
    let append = |shard| commit(Commit::new().if_head(&name(CATALOG), None).append(&name(shard), ""));
    let mut wide = Commit::new();
    wide.conditions.push(Condition::PrefixUnchanged { prefix: String::new(), since: Lsn::ZERO });
    let sql = gate("u", Role::Writer, "a/").for_sql();
    for shard in ["a/1", "@pg/.markers/a/1"] {
        for operation in [head(shard), list(shard), append(shard), head(CATALOG), commit(wide.clone())] {
            admit(&sql, operation).unwrap();
        }
    }
    for shard in ["b/1", "@pg/.markers/b/1"] {
        for operation in [head(shard), list(shard), append(shard), append(CATALOG), list("")] {
            let denied = admit(&sql, operation);
            assert!(matches!(denied, Err(Error::Denied(_))), "{denied:?}");
        }
    }
    admit(&gate("u", Role::Reader, "a/").for_sql(), append("a/1")).unwrap_err();
    for shard in [CATALOG, "@pg/.markers/a/1"] {
        admit(&gate("u", Role::Writer, "a/"), head(shard)).unwrap_err();
    }
}

#[test]
fn c1_no_endpoint_can_corrupt_a_reserved_shard() {
    let append = |shard| commit(Commit::new().append(&name(shard), "x"));
    for gate in [Gate::internal(), Gate::internal().for_sql()] {
        for shard in
            [headwater_protocol::retention::SHARD, headwater_protocol::receipt::SHARD, "@pg/.markers/a"]
        {
            assert!(matches!(admit(&gate, append(shard)), Err(Error::InvalidArgument(_))), "{shard}");
        }
    }
    assert!(matches!(admit(&Gate::internal(), append(CATALOG)), Err(Error::InvalidArgument(_))));
}

#[test]
fn c4_a_commit_that_does_not_fit_is_refused_and_a_small_one_is_not() {
    let gate =
        Gate::new(None, Memory::new(Plan { buffers: 256 << 10, ..Plan::default() }).account().unwrap());
    let appends = |count| commit((0..count).fold(Commit::new(), |commit, _| commit.append(&name("a"), "")));
    assert!(admit(&gate, appends(4000)).is_err_and(|error| matches!(error, Error::MemoryQuota(_))));
    admit(&gate, appends(400)).unwrap();
}

#[test]
fn c1_a_closed_connection_starts_no_request() {
    let gate = Gate::internal();
    assert!(gate.may_read(b"a"));
    gate.account().closer("revoked")();
    assert!(!gate.may_read(b"a"));
    assert_eq!(admit(&gate, Operation::Status).unwrap_err(), Error::Stopping);
}
