use super::*;

const LSN: Lsn = Lsn::new(8);

fn seqno(n: u64) -> Seqno {
    Seqno::new(n).unwrap()
}

fn filled(n: u64) -> Shard {
    let meta = headwater_protocol::EntryMeta::new(LSN, 0, 0).into();
    let mut shard = Shard::new(Seqno::ZERO, Bytes::new(), LSN, meta, Lsn::ZERO);
    for i in 1..n {
        shard.append(seqno(i), Bytes::new(), LSN, meta).unwrap();
    }
    shard
}

#[test]
fn stays_small() {
    assert!(size_of::<Shard>() <= 88);
    let mut one = filled(2);
    one.truncate(seqno(1), LSN).unwrap();
    let loaded = Shard::of(Seqno::ZERO, Lsn::ZERO, VecDeque::from([Bytes::new()]), VecDeque::new());
    for one in [filled(1), one, loaded] {
        assert_eq!(one.older.capacity(), 0);
    }
}

#[test]
fn few_entries_take_few_places() {
    for n in 2..100 {
        let (shard, older) = (filled(n), n as usize - 1);
        assert!(shard.older.capacity() <= 1 + older * 3 / 2, "{older} in {}", shard.older.capacity());
    }
}

#[test]
fn big_truncates_release_memory() {
    let mut shard = filled(10_000);
    let removed = shard.truncate(seqno(9_998), LSN).unwrap().0;
    assert_eq!(removed.len(), 9_998);
    assert!(shard.older.capacity() < 16, "{}", shard.older.capacity());
}

#[test]
fn many_small_truncates_release_memory_too() {
    let mut shard = filled(10_000);
    for cut in 1..=9_998 {
        assert_eq!(shard.truncate(seqno(cut), LSN).unwrap().0.len(), 1);
    }
    assert!(shard.older.capacity() < 16, "{}", shard.older.capacity());
}

#[test]
fn digest_tells_where_an_entry_ends() {
    let digest = |first: &'static [u8], second: &'static [u8]| {
        let mut shard = Shard::new(Seqno::ZERO, first.into(), LSN, PackedMeta::NONE, Lsn::ZERO);
        shard.append(seqno(1), second.into(), LSN, PackedMeta::NONE).unwrap();
        shard.digest("s")
    };
    assert_ne!(digest(b"ab", b"c"), digest(b"a", b"bc"));
}
