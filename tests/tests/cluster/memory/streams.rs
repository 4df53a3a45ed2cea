//! Streams that are numerous, idle, stalled or large stay within the memory for clients (C4).

use std::fs;

use futures_util::future::join_all;
use headwater_client::{Consistency, FeedStart};
use headwater_protocol::request::Request;
use headwater_tests::kit::{Http, NodeExt, seqno, shard as name, with_stacks};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use super::clients::paused;
use super::http_api::limited_rw;
use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn one_large_entry_reaches_every_stream() {
    const BYTES: usize = 512 << 10;
    let dir = tempfile::tempdir().unwrap();
    let rw = limited_rw(dir.path()).await;
    let (mut streams, mut watches) = (Vec::new(), Vec::new());
    for path in ["/feed", "/watch/a"].repeat(40) {
        let mut stream = rw.http().await.stream(path).await;
        stream.event("caught-up").await;
        streams.push(stream);
        // Unlike a client's watch, this one does not reconnect.
        watches.push(rw.direct().await.watch(&name("a"), Seqno::ZERO).await.unwrap());
    }
    assert!(memory(&rw).await.client_budget_bytes < (streams.len() * BYTES) as u64);
    rw.http().await.call("POST /shards/a", vec![b'x'; BYTES]).await.ok();
    join_all(streams.iter_mut().map(async |stream| {
        let event = loop {
            match stream.next().await.unwrap() {
                comment if comment.starts_with(':') => {}
                event => break event,
            }
        };
        assert!(event.starts_with("event: message") && event.len() > BYTES, "{event:.300}");
    }))
    .await;
    for mut watch in watches {
        assert_eq!(watch.next().await.unwrap().unwrap().data.len(), BYTES);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn data_displaces_idle_streams_and_the_largest_entry_stays_readable_everywhere() {
    const BYTES: usize = 2 << 20;
    let maximum = getrlimit(Resource::Nofile).maximum;
    setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum }).unwrap();
    let dir = tempfile::tempdir().unwrap();
    let mut rw = rw(dir.path());
    rw.limit_memory("rw-node", 'd', with_stacks(128));
    rw.set("http-api", "on").set("pg-listen", "127.0.0.1:0").start().await;
    // In JSON, each of these bytes takes six.
    fill(&rw, "largest", BYTES, 1).await;
    let address = rw.http_address().await;
    let native = rw.direct().await;
    let mut http = rw.http().await;
    http.get("/shards").await.ok();
    let mut feed = rw.http().await.stream("/feed?prefix=none&follow=false").await;
    while feed.next().await.is_some() {}
    let sql = rw.sql().await;

    let mut idle = Vec::new();
    loop {
        let mut stream = Http::at(&address).await;
        if stream.get("/watch/quiet").await.status == 503 {
            break;
        }
        stream.event("caught-up").await;
        idle.push(stream);
    }
    let (quota, data) = (memory(&rw).await.quota_bytes, Bytes::from(vec![7; 32 << 10]));
    for index in 0..(quota / 10 * 9 - BYTES as u64) / data.len() as u64 {
        let expected = index.checked_sub(1).map(seqno);
        let written = native.compare_and_set(&name("data"), expected, data.clone(), PATIENCE).await;
        assert!(matches!(written, Ok(Cas::Committed(..))), "{index}: {written:?}");
    }
    assert_eq!(idle.last_mut().unwrap().failure().await["retryable"], true);
    // There is room for one such entry at a time. The node releases closed connections and sent responses a little
    // after their clients have seen them.
    let has_room = async || {
        let fits = |memory: &MemoryStatus| {
            memory.client_bytes + BYTES as u64 / 4 * 5 < memory.client_budget_bytes / 4 * 5
        };
        rw.until("the idle connections leave room", |report| report.memory.as_ref().is_some_and(fits)).await;
    };
    has_room().await;
    http.call("POST /shards/quiet", "x").await.ok();
    idle[0].event("message").await;

    let head = native.head(&name("largest"), Consistency::Strong, PATIENCE).await.unwrap();
    assert_eq!(head.entry.unwrap().data.len(), BYTES);
    has_room().await;
    let row = sql.query_one("SELECT data FROM consensus WHERE shard = 'largest'", &[]).await.unwrap();
    assert_eq!(row.get::<_, &[u8]>(0).len(), BYTES);
    let text = "\u{7}".repeat(BYTES);
    has_room().await;
    assert!(http.get("/shards/largest").await.ok()["entry"]["data"] == text);
    has_room().await;
    assert!(http.get("/entries/largest").await.ok()["entries"][0]["data"] == text);
    assert!(feed.stream("/feed?prefix=largest").await.event("message").await.1["changes"][0]["data"] == text);
}

/// Opens native and HTTP watches of the shard `log` that stop reading. The node may refuse some.
async fn stall(node: &Node, pairs: usize) -> Vec<(TcpStream, Http)> {
    let address = node.http_address().await;
    let mut stalled = Vec::new();
    for _ in 0..pairs {
        let native = paused(node, Request::Watch { shard: name("log"), from: Seqno::ZERO }).await;
        let mut http = Http::at(&address).await;
        http.get("/watch/log?from=0&timeout_ms=60000").await;
        stalled.push((native, http));
    }
    stalled
}

/// The bytes in the send queue of the node's end of a connection.
fn unsent(client: &TcpStream) -> u64 {
    let ports = [client.peer_addr(), client.local_addr()].map(|address| address.unwrap().port());
    let (table, ends) = (
        fs::read_to_string("/proc/net/tcp").unwrap(),
        format!(":{:04X} 0100007F:{:04X} 01 ", ports[0], ports[1]),
    );
    table.split_once(&ends).map_or(0, |(_, rest)| u64::from_str_radix(&rest[..8], 16).unwrap())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_send_queues_of_stalled_streams_are_capped() {
    let dir = tempfile::tempdir().unwrap();
    let rw = limited_rw(dir.path()).await;
    fill(&rw, "log", 16 << 10, 400).await;
    let (native, http) = stall(&rw, 1).await.remove(0);
    assert_eq!(crate::fixtures::feed::read(&rw.reader().await, "log", FeedStart::Beginning).await.len(), 400);
    for socket in [&native, http.socket.get_ref()] {
        let bytes =
            eventually("it is blocked", async || Some(unsent(socket)).filter(|bytes| *bytes > 0)).await;
        assert!(bytes < 512 << 10, "{bytes}");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs TEST_CGROUP, an empty cgroup v2 with the memory controller; scripts/test-rdma provides one"]
async fn an_ro_in_a_cgroup_survives_stalled_streams() {
    let cgroup = std::path::PathBuf::from(std::env::var("TEST_CGROUP").unwrap());
    fs::write(cgroup.join("memory.max"), "128M").unwrap();
    let dir = tempfile::tempdir().unwrap();
    let mut rw = rw(dir.path());
    rw.set("lease", "10s").start().await;
    let mut ro = ro(dir.path(), &rw);
    ro.limit_memory("ro-node", 'c', 0);
    // Files in a tmpfs would count toward the limit.
    ro.set_variable("CGROUP", &cgroup).set("data-dir", "none").set("http-api", "on").start().await;
    assert!(memory(&ro).await.quota_source.contains("cgroup"));
    fill(&rw, "log", 16 << 10, 300).await;
    let _stalled = stall(&ro, 50).await;
    let count = memory(&ro).await.quota_bytes / 4 * 3 / LARGE as u64;
    fill(&rw, "data", LARGE, count).await;
    let head = ro.reader().await.head(&name("data"), Consistency::Strong).await.unwrap();
    assert_eq!(head.entry.unwrap().seqno, seqno(count - 1));
    let read = |file| fs::read_to_string(cgroup.join(file)).unwrap();
    assert!(read("memory.events").contains("oom 0\n"), "{}", read("memory.events"));
    let stat = read("memory.stat");
    let sockets: u64 = stat.lines().find_map(|line| line.strip_prefix("sock ")).unwrap().parse().unwrap();
    assert!(sockets < 24 * MIB, "{stat}");
}
