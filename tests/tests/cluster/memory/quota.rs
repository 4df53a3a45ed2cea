//! An RW at its quota.

use headwater_protocol::request::RequestFrame;
use headwater_protocol::status::ProblemKind::MemoryFull;
use headwater_protocol::{Consistency, ErrorKind};
use headwater_tests::kit::{
    NodeExt, connect_sql, http_get, seqno, shard as name, until_cleared, until_shown, with_stacks,
};
use tokio::task::JoinSet;

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn a_full_rw_rejects_appends_and_serves_everything_else() {
    let dir = tempfile::tempdir().unwrap();
    let mut rw = rw(dir.path());
    rw.set("memory-quota", "4MiB").start().await;
    let (catalog, oracle, table) = (name("catalog"), name("oracle"), name("table"));
    commit(&rw, Commit::new().append(&oracle, "0").append(&table, "row")).await.unwrap();
    assert_eq!(fill(&rw, "large", LARGE, 100).await, 15);
    assert!(fill(&rw, "medium", 8 << 10, 100).await < 100 && fill(&rw, "small", 1, 100).await < 100);

    let error = commit(&rw, Commit::new().append(&catalog, "drop").append(&oracle, "1")).await.unwrap_err();
    assert!(matches!(error, Error::MemoryQuota(_)) && error.kind() == ErrorKind::Determinate, "{error}");
    for part in ["4.0 MiB of 4.0 MiB", "Truncate or delete", "memory_quota"] {
        assert!(error.to_string().contains(part), "{error}");
    }
    let connection = rw.direct().await;
    let head = async |shard| connection.head(shard, Consistency::Strong, PATIENCE).await.unwrap().entry;
    assert_eq!((head(&catalog).await, head(&oracle).await.unwrap().seqno), (None, seqno(0)));
    until_shown(&rw, MemoryFull).await;
    assert_eq!(http_get(&rw.http_address().await, "/readyz", "").await.0, 200);

    // More than the reserve in total: these must not use it up.
    for head in 1..40 {
        let replace = Commit::new().append(&oracle, vec![0; 8 << 10]).truncate(&oracle, seqno(head));
        commit(&rw, replace).await.unwrap();
    }
    commit(&rw, Commit::new().delete(&table).append(&catalog, vec![0; 1000])).await.unwrap();
    let excuse = Commit::new().truncate(&name("medium"), seqno(1)).append(&catalog, vec![0; LARGE]);
    assert!(matches!(commit(&rw, excuse).await, Err(Error::MemoryQuota(_))));

    commit(&rw, Commit::new().delete(&name("large"))).await.unwrap();
    until_cleared(&rw, MemoryFull).await;
    assert_eq!(fill(&rw, "again", LARGE, 10).await, 10);
}

#[tokio::test(flavor = "multi_thread")]
async fn tiny_entries_and_shards_count_with_their_overhead() {
    let entries: fn(u64) -> ShardName = |_| name("s");
    for shard in [entries, |n| name(&format!("{n:0200}"))] {
        let dir = tempfile::tempdir().unwrap();
        let mut rw = rw(dir.path());
        rw.limit_memory("rw-node", 'd', with_stacks(80));
        rw.start().await;
        let empty = allocated_bytes(&rw);
        let mut batch = 0;
        let error = loop {
            match commit(&rw, appends(5000, b"x", |n| shard(batch * 5000 + n))).await {
                Ok(()) => batch += 1,
                Err(error) => break error,
            }
        };
        let (memory, grown) = (memory(&rw).await, allocated_bytes(&rw) - empty);
        assert!(
            matches!(error, Error::MemoryQuota(_)) && memory.quota_source.contains("RLIMIT_DATA"),
            "{error} {memory:?}"
        );
        assert!((memory.quota_bytes / 2..memory.quota_bytes * 3 / 2).contains(&grown), "{grown} {memory:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn concurrent_large_writes_are_rejected_instead_of_aborting() {
    for (flag, mib) in [('d', 128), ('v', 320)] {
        let dir = tempfile::tempdir().unwrap();
        let mut rw = rw(dir.path());
        rw.limit_memory("rw-node", flag, with_stacks(mib));
        rw.start().await;
        let (data, mut writes) = (Bytes::from(vec![7; 2 << 20]), JoinSet::new());
        // Each request lacks its last byte until the node has taken all of them off their sockets.
        let mut streams = Vec::new();
        for n in 0..mib / 2 {
            let request = Request::Commit {
                commit: Commit::new().append(&name(&n.to_string()), data.clone()),
                mode: None,
            };
            let mut bytes = BytesMut::from(&opening(CLIENT)[..]);
            RequestFrame::new(1, 0, request).encode(&mut bytes);
            let mut stream = TcpStream::connect(rw.address()).await.unwrap();
            stream.write_all(&bytes[..bytes.len() - 1]).await.unwrap();
            streams.push((stream, bytes[bytes.len() - 1]));
        }
        assert_eq!(fill(&rw, "small", 100, 3).await, 3);
        for (mut stream, last) in streams {
            writes.spawn(async move {
                stream.write_u8(last).await.unwrap();
                let mut bytes = BytesMut::new();
                stream.read_exact(&mut [0; OPENING_BYTES]).await.unwrap();
                loop {
                    assert!(stream.read_buf(&mut bytes).await.unwrap() > 0, "the node closed the connection");
                    if let Some(frame) = frame::split(&mut bytes, FRAME_BYTES_MAX).unwrap() {
                        return Response::decode(frame.kind, frame.body).unwrap();
                    }
                }
            });
        }
        let responses = writes.join_all().await;
        let errors = Vec::from_iter(responses.iter().filter_map(Response::error));
        assert!(errors.iter().all(|error| matches!(error, Error::Overloaded(_))), "{errors:?}");
        let committed = (responses.len() - errors.len()) as u64;
        assert!(committed > 0 && !errors.is_empty(), "{committed} of {}", responses.len());
        assert_eq!(rw.status().await.shards, committed + 1);
        assert_eq!(fill(&rw, "alone", 2 << 20, 1).await, 1);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn uncommitted_writes_count() {
    let dir = tempfile::tempdir().unwrap();
    let mut rw = rw(dir.path());
    rw.set("memory-quota", "1MiB").set("commit", "flushed:1").start().await;
    let mut ro = ro(dir.path(), &rw);
    ro.start().await;
    assert_eq!(fill(&rw, "first", 1, 1).await, 1);
    ro.pause();
    let connection = rw.direct().await;
    let mut writes = JoinSet::new();
    for n in 0..8 {
        let (connection, data) = (connection.clone(), Bytes::from(vec![7; LARGE]));
        writes.spawn(
            async move { connection.compare_and_set(&name(&n.to_string()), None, data, PATIENCE).await },
        );
    }
    for _ in 0..5 {
        let result = writes.join_next().await.unwrap().unwrap();
        assert!(matches!(&result, Err(error) if error.is_memory_quota()), "{result:?}");
    }
    assert!(memory(&rw).await.used_bytes > 3 * LARGE as u64);
    ro.resume();
    assert!(writes.join_all().await.iter().all(|result| matches!(result, Ok(Cas::Committed(..)))));
    assert!(memory(&rw).await.used_bytes < MIB);
}

/// Truncates leave holes between live entries, and each round's entries are too large for the earlier holes.
#[tokio::test(flavor = "multi_thread")]
async fn a_fragmented_heap_rejects_appends_instead_of_aborting() {
    static DATA: [u8; 100_000] = [7; 100_000];
    let dir = tempfile::tempdir().unwrap();
    let mut rw = rw(dir.path());
    rw.limit_memory("rw-node", 'd', with_stacks(160));
    rw.set("ring-bytes", "64MiB").set("entry-bytes-max", "16MiB").set("fsync", "off").start().await;
    for bytes in [1_500, 6_000, 25_000, 100_000] {
        let (shard, kept) = (name(&bytes.to_string()), name("kept"));
        let append =
            |commit: Commit, n| commit.append(if n % 4 == 0 { &kept } else { &shard }, &DATA[..bytes]);
        let error = loop {
            if let Err(error) = commit(&rw, (0..400_000 / bytes).fold(Commit::new(), append)).await {
                break error;
            }
        };
        assert!(matches!(error, Error::MemoryQuota(_)), "{error}");
        if error.to_string().contains("fragmented") {
            rw.restart().await;
            return commit(&rw, Commit::new().append(&shard, &DATA[..bytes])).await.unwrap();
        }
        commit(&rw, Commit::new().delete(&shard)).await.unwrap();
    }
    panic!("the heap did not fragment");
}

#[tokio::test(flavor = "multi_thread")]
async fn open_sql_transactions_are_rejected_instead_of_aborting() {
    let dir = tempfile::tempdir().unwrap();
    let mut rw = rw(dir.path());
    rw.limit_memory("rw-node", 'd', with_stacks(128));
    rw.set("pg-listen", "127.0.0.1:0").start().await;

    let config = format!("postgres://me@{}/any", rw.pg_address().await).parse().unwrap();
    let data = vec![7_u8; 1 << 20];
    let mut open = Vec::new();
    for n in 0..160 {
        let client = connect_sql(&config).await.unwrap();
        client.batch_execute("BEGIN").await.unwrap();
        match client.execute("INSERT INTO consensus VALUES ($1, 0, $2)", &[&n.to_string(), &data]).await {
            Ok(_) => open.push(client),
            Err(error) => assert_eq!(error.code().map(|code| code.code()), Some("40001"), "{error:?}"),
        }
    }
    assert!((1..160).contains(&open.len()), "{}", open.len());
    for client in &open {
        client.batch_execute("COMMIT").await.unwrap();
    }
    assert_eq!(rw.status().await.shards, open.len() as u64);
    assert_eq!(fill(&rw, "alone", 2 << 20, 1).await, 1);
}
