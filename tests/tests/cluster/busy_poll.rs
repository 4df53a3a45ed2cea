//! The setting `busy_poll`, by counts of system calls. A sleep and a wake-up are both one.

use headwater_client::{Cas, Entry};
use headwater_protocol::Consistency::{self, Eventual, Strong};
use headwater_tests::cluster::{Node, PATIENCE, eventually};

use crate::embedded::start;
use crate::support::shard;
use crate::threads::{self, Trace};

/// Asserts that `threads` replicate without system calls, sleep once the writes end, and resume. `head` reads the
/// shard `s` on the replica.
pub(crate) async fn assert_polls(
    threads: &[String],
    rw: &Node,
    head: impl AsyncFn(Consistency) -> Option<Entry>,
) {
    const WRITES: usize = 60;
    let (writer, mut last) = (rw.client(PATIENCE).await, None);
    let mut replicate = async || {
        let written = writer.compare_and_set(&shard("s"), last, "new".into()).await.unwrap();
        let Cas::Committed(seqno, _) = written else { panic!("{written:?}") };
        last = Some(seqno);
        let has_it = async |level| head(level).await.filter(|entry| entry.seqno == seqno);
        // A strong read could apply the record itself, or wait for it and need a wake-up.
        eventually("the record is applied", async || has_it(Eventual).await).await;
        assert!(has_it(Strong).await.is_some());
    };
    // Soft-RoCE posts with `write`, and an emulated machine may need a call to read the clock.
    let Some(trace) = Trace::attach(threads, "trace=!write,clock_gettime").await else { return };
    for _ in 0..WRITES {
        replicate().await;
    }
    // Without polling, each write takes at least four. Some remain for the start, and for locks whose holder is preempted.
    let calls = trace.calls();
    assert!(calls.values().sum::<usize>() < WRITES, "{calls:?}");
    for thread in threads {
        let sleeps = async || threads::field(thread, "status", "State").starts_with('S').then_some(());
        eventually("an idle link's thread sleeps", sleeps).await;
    }
    replicate().await;
}

pub(crate) async fn assert_an_ro_polls(transport: &str) {
    let (cluster, _) = start(&[("busy-poll", "1s")]).await;
    let mut ro = cluster.ro("ro", cluster.rw.address(), transport);
    // With a data directory, it would also wake the thread that writes its log.
    ro.set("busy-poll", "1s").set("data-dir", "none").start().await;
    ro.attached().await;
    let threads = [cluster.rw.pid(), ro.pid()]
        .map(|pid| threads::named(pid, &["ship", "follow", "rdma-verbs"]))
        .concat();
    assert_eq!(threads.len(), if transport == "verbs" { 4 } else { 2 });
    let reader = ro.connect().await;
    let head = async |level| reader.head(&shard("s"), level, PATIENCE).await.unwrap().entry;
    assert_polls(&threads, &cluster.rw, head).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_shm_link_makes_no_system_calls_until_it_is_idle() {
    assert_an_ro_polls("shm").await;
}
