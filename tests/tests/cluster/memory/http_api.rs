//! HTTP clients that pause cannot exhaust a node's memory (C4).

use headwater_tests::kit::flags::API;
use headwater_tests::kit::{NodeExt, with_stacks};

use super::*;

const ENTRY_BYTES: usize = 1 << 20;

pub(super) async fn limited_rw(dir: &Path) -> Node {
    let mut rw = rw(dir);
    rw.set_flags(&API);
    rw.limit_memory("rw-node", 'd', with_stacks(128));
    rw.start().await;
    rw
}

#[tokio::test]
async fn unread_responses_are_refused_and_then_shed() {
    let dir = tempfile::tempdir().unwrap();
    let rw = limited_rw(dir.path()).await;
    let mut http = rw.http().await;
    // In JSON, each byte takes six, which exceeds the sockets' buffers.
    http.call("POST /shards/a", vec![1; ENTRY_BYTES]).await.ok();
    let mut paused = Vec::new();
    // The refused connection stays open too, so that only shedding frees memory.
    let (status, _refused) = loop {
        let mut reader = rw.http().await;
        reader.send("GET /shards/a", "").await;
        match reader.receive_head().await.status {
            200 => paused.push(reader),
            status => break (status, reader),
        }
    };
    assert!(status == 503 && !paused.is_empty(), "{status}");
    http.call("POST /shards/small", "x").await.ok();
    // After this time, the readers count as idle.
    tokio::time::sleep(std::time::Duration::from_secs(5)).await;
    let head = eventually("there is room", async || {
        Some(http.get("/shards/a").await).filter(|head| head.status != 503)
    });
    assert_eq!(head.await.ok()["entry"]["bytes"], ENTRY_BYTES);
    rw.logged("shedding the largest connection").await;
}

#[tokio::test]
async fn unfinished_bodies_are_refused_or_shed() {
    let dir = tempfile::tempdir().unwrap();
    let (rw, mut paused) = (limited_rw(dir.path()).await, Vec::new());
    for _ in 0..200 {
        let mut writer = rw.http().await;
        writer
            .send(&format!("POST /shards/a | Content-Length: {ENTRY_BYTES}"), vec![1; ENTRY_BYTES - 1])
            .await;
        paused.push(writer);
    }
    let mut http = rw.http().await;
    http.call("POST /shards/small", "x").await.ok();
    let last = paused.last_mut().unwrap();
    last.socket.write_all(&[1]).await.unwrap();
    last.receive().await.error(503, "overloaded");
    drop(paused);
    rw.until("the memory is free", |report| report.memory.as_ref().unwrap().client_bytes < 1 << 20).await;
    assert_eq!(http.call("POST /shards/a", vec![1; ENTRY_BYTES]).await.ok()["seqno"], 0);
}

#[tokio::test]
async fn writes_that_the_rw_does_not_read_do_not_accumulate_on_an_ro() {
    let dir = tempfile::tempdir().unwrap();
    let mut rw = rw(dir.path());
    // The RO stays attached while the RW is paused.
    rw.set("lease", "60s").start().await;
    let mut ro = ro(dir.path(), &rw);
    ro.set("http-api", "on").start().await;
    let mut http = ro.http().await;
    http.call("POST /shards/a?timeout_ms=60000", "x").await.ok();
    rw.pause();
    let before = allocated_bytes(&ro);
    for _ in 0..40 {
        // This client leaves once its write is on the way.
        let mut leaving = ro.http().await;
        leaving.send("POST /shards/a", vec![1; 2 * ENTRY_BYTES]).await;
        tokio::time::sleep(std::time::Duration::from_millis(50)).await;
    }
    assert!(allocated_bytes(&ro) < before + 40 * MIB);
    rw.resume();
    http.call("POST /shards/a?timeout_ms=60000", "x").await.ok();
}
