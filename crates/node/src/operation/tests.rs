use headwater_protocol::commit::Condition;

use super::*;

fn user(role: Role, shards: &str) -> Principal {
    Principal { name: "u".into(), role, shards: shards.into() }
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
        let granted = operations.map(|mut operation| operation.authorize(&user(role, "a/")).is_ok());
        assert_eq!(granted, std::array::from_fn(|index| index < permitted), "{role:?}");
    }
}

#[test]
fn every_name_and_prefix_must_be_accessible() {
    let (own, other, data) = (name("a/1"), || name("b/1"), Bytes::new);
    let append = Commit::new().append(&own, "x");
    let mut everything = append.clone();
    everything.conditions.push(Condition::PrefixUnchanged { prefix: String::new(), since: Lsn::ZERO });
    for mut operation in [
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
        let denied = operation.authorize(&user(Role::Admin, "a/"));
        assert!(matches!(denied, Err(Error::Denied(_))), "{operation:?}");
    }
    let mut wider = Operation::WatchPrefix { prefix: "".into(), with_meta: false };
    wider.authorize(&user(Role::Reader, "a/")).unwrap();
    assert!(matches!(wider, Operation::WatchPrefix { prefix, .. } if prefix.parts() == ["a/"]));
}
