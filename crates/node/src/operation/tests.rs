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

#[test]
fn i4_only_a_node_may_name_the_user_of_a_request_id() {
    use headwater_protocol::request_id::{Attempt, RequestId};

    let key = |id: RequestId, user: &str, role| {
        let mut write = Write::Truncate { shard: name("a"), cut: Seqno::ZERO }.with_id(Attempt::first(id));
        write.authorize(&Principal { name: user.into(), role, shards: String::new() }).ok()?;
        let Write::Identified(write) = write else { unreachable!() };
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
