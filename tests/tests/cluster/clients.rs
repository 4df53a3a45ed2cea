//! A client stays with one cluster, and a watch with one history.

use std::ops::Range;
use std::time::Duration;

use headwater_client::{Client, ClientError, Connection, Identity, Options, Promotion, ReadFrom, Watch};
use headwater_protocol::{Consistency, Entry, ErrorKind, Lsn, Seqno};
use headwater_tests::cluster::{Cluster, Node, PATIENCE, connect, eventually};
use headwater_tests::kit::{ClusterExt, NodeExt, shard};
use tokio::io::AsyncWriteExt;
use tokio::net::TcpListener;
use tokio::time::timeout;

fn entry(number: u64) -> Entry {
    Entry { seqno: Seqno::new(number).unwrap(), data: format!("entry {number}").into() }
}

/// Appends these entries on the RW; returns the last one's LSN.
async fn write(rw: &Node, numbers: Range<u64>) -> Lsn {
    let client = connect(Options { read_from: ReadFrom::Rw, ..rw.options() }).await;
    for Entry { seqno, data } in numbers.map(entry) {
        assert_eq!(client.append(&shard("s"), data).await.unwrap().0, seqno);
    }
    client.position()
}

async fn next(watch: &mut Watch) -> Result<Entry, ClientError> {
    timeout(PATIENCE, watch.next()).await.expect("the watch is silent").unwrap()
}

/// A watch that has delivered entry 0, which an RO has on its disk.
async fn started_watch(cluster: &Cluster, read_from: ReadFrom) -> (Client, Watch) {
    cluster.rw.on_an_ros_disk(write(&cluster.rw, 0..1).await).await;
    let client = connect(Options { read_from, ..cluster.options() }).await;
    let mut watch = client.watch(&shard("s"), Seqno::ZERO).await.unwrap();
    assert_eq!(next(&mut watch).await, Ok(entry(0)));
    (client, watch)
}

fn is_other_cluster(error: &ClientError) -> bool {
    matches!(error, ClientError::OtherCluster { why, .. } if why.contains("another cluster"))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_connects_to_few_ros_and_outlasts_them_and_its_seed() {
    let mut cluster = Cluster::start(&[], &["tcp"; 5]).await;
    write(&cluster.rw, 0..1).await;
    let client = connect(cluster.rw.options()).await;
    let read = async |consistency| client.head(&shard("s"), consistency).await.unwrap().entry;
    assert_eq!(read(Consistency::Strong).await, Some(entry(0)));
    let used = eventually("only two ROs have a client", async || {
        let mut used = Vec::new();
        for (index, ro) in cluster.ros.iter().enumerate() {
            // The status request has a connection too.
            used.extend((ro.status().await.connections > 1).then_some(index));
        }
        (used.len() == 2).then_some(used)
    });
    let used = used.await;
    for ro in &cluster.ros {
        ro.until("it has the entry", |status| status.entries == 1).await;
    }
    cluster.rw.kill();
    used.into_iter().for_each(|index| cluster.ros[index].kill());
    assert_eq!(read(Consistency::Eventual).await, Some(entry(0)));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_does_not_reconnect_to_another_cluster() {
    let mut cluster = Cluster::start(&[], &[]).await;
    let client = connect(Options { deadline: Duration::from_secs(5), ..cluster.rw.options() }).await;
    cluster.rw.kill();
    std::fs::remove_dir_all(cluster.rw.data_dir()).unwrap();
    cluster.rw.start().await;
    write(&cluster.rw, 0..1).await;
    let shard = shard("s");
    let (write, read, watch) = tokio::join!(
        client.compare_and_set(&shard, Some(Seqno::ZERO), "x".into()),
        client.head(&shard, Consistency::Strong),
        async { next(&mut client.watch(&shard, Seqno::ZERO).await.unwrap()).await },
    );
    let status = client.status().await.remove(0).1;
    for error in [write.unwrap_err(), read.unwrap_err(), watch.unwrap_err(), status.unwrap_err()] {
        assert!(is_other_cluster(&error), "{error}");
    }
    assert_eq!(cluster.rw.status().await.entries, 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stray_cluster_at_a_members_address_does_not_win_by_being_named_first() {
    let mut cluster = Cluster::start_of_equals(&[], &["tcp", "tcp"]).await;
    write(&cluster.rw, 0..1).await;
    cluster.ros[0].kill();
    let mut stray = Node::rw(cluster.dir.path(), "stray");
    stray.listen_at(cluster.ros[0].address());
    stray.start().await;
    let options =
        Options { nodes: vec![stray.address().into(), cluster.rw.address().into()], ..stray.options() };
    let client = connect(options.clone()).await;
    assert_eq!(client.append(&shard("s"), "x".into()).await.unwrap().0.get(), 1);

    cluster.ros[1].kill();
    let error = Client::connect(options).await.err().expect("one node against one");
    assert!(is_other_cluster(&error), "{error}");
    assert_eq!(stray.status().await.entries, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_promotion_ends_only_the_watches_that_passed_a_lost_entry() {
    let mut cluster = Cluster::start_of_equals(&[], &["tcp"]).await;
    let (client, mut watch) = started_watch(&cluster, ReadFrom::Replicas).await;
    let intact = shard("intact");
    cluster.rw.on_an_ros_disk(client.append(&intact, entry(0).data).await.unwrap().1).await;
    let mut unaffected = client.watch_next(&intact).await.unwrap();
    cluster.ros[0].kill();
    write(&cluster.rw, 1..2).await;
    assert_eq!(next(&mut watch).await, Ok(entry(1)));
    let mut idle = client.watch_next(&shard("s")).await.unwrap();
    let mut command = cluster.rw.cli("watch s --start 1").with_json().spawn();
    let mut line = || command.json_line().unwrap();
    assert_eq!(line()["seqno"], 1);

    cluster.rw.kill();
    cluster.ros[0].start().await;
    client.promote(&Promotion::default()).await.unwrap();
    // Without any further write.
    for watch in [&mut watch, &mut idle] {
        let error = next(watch).await.unwrap_err();
        assert!(error.is_history_changed(), "{error}");
        assert_eq!(watch.next().await, None);
    }
    for _ in 0..2 {
        client.append(&shard("s"), "new".into()).await.unwrap();
    }
    assert_eq!(line()["error"]["code"], "history-changed");
    assert_eq!(command.exit_code(), 1);
    client.append(&intact, entry(1).data).await.unwrap();
    assert_eq!(next(&mut unaffected).await, Ok(entry(1)));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_watch_leaves_a_frozen_ro() {
    let cluster = Cluster::start(&[], &["tcp"]).await;
    let (_, mut watch) = started_watch(&cluster, ReadFrom::Replicas).await;
    cluster.ros[0].pause();
    write(&cluster.rw, 1..2).await;
    assert_eq!(next(&mut watch).await, Ok(entry(1)));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_watch_leaves_a_frozen_rw_for_its_successor() {
    let cluster = Cluster::start_of_equals(&[], &["tcp"]).await;
    let (_, mut watch) = started_watch(&cluster, ReadFrom::Rw).await;
    let operator = connect(cluster.options()).await;
    cluster.rw.pause();
    operator.promote(&Promotion { rw_is_fenced: true, ..Promotion::default() }).await.unwrap();
    write(&cluster.ros[0], 1..2).await;
    assert_eq!(next(&mut watch).await, Ok(entry(1)));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_watch_for_the_next_write_delivers_it_wherever_the_log_begins() {
    let cluster = Cluster::start(&[], &["tcp"]).await;
    let client = connect(cluster.options()).await;
    for first in [0, 7, Seqno::MAX.get()].map(entry) {
        let shard = shard(&format!("from {}", first.seqno));
        let mut early = client.watch_next(&shard).await.unwrap();
        client.begin(&shard, first.seqno, first.data.clone()).await.unwrap();
        assert_eq!(next(&mut early).await.as_ref(), Ok(&first));
        let mut late = client.watch_next(&shard).await.unwrap();
        let second = first.seqno.next().map(|seqno| entry(seqno.get()));
        if let Some(second) = &second {
            client.append(&shard, second.data.clone()).await.unwrap();
        }
        for watch in [&mut early, &mut late] {
            assert_eq!(next(watch).await.ok(), second);
        }
    }
}

/// A node between two roles closes connections, before or after the client's first bytes have arrived.
#[tokio::test(flavor = "multi_thread")]
async fn a_connection_that_is_closed_at_once_is_a_transient_error() {
    let authority = tempfile::NamedTempFile::new().unwrap();
    let certified = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
    std::fs::write(&authority, certified.cert.pem()).unwrap();
    let tls = Identity::default().trusting(authority.path()).unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    for identity in [Identity::default(), tls] {
        for resets in [false, true] {
            let close = async {
                let (mut stream, _) = listener.accept().await.unwrap();
                if resets {
                    stream.readable().await.unwrap();
                    return None;
                }
                stream.shutdown().await.unwrap();
                Some(stream)
            };
            let identity = identity.clone().user("ann", "secret");
            let (opened, _stream) = tokio::join!(Connection::open_as(&identity, &address, PATIENCE), close);
            let error = opened.err().unwrap();
            assert!(error.is_transient() && error.kind() == ErrorKind::Determinate, "{error}");
        }
    }
}
