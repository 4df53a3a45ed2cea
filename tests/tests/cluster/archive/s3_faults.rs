//! Buckets that are slow, locked or partly unreadable.

use headwater_protocol::status::NodeStatus;
use headwater_tests::kit::{NodeExt, S3Fault, S3Proxy, cli};
use headwater_tests::s3::S3;
use tempfile::TempDir;

use super::s3::{ARCHIVE, append_and_archive, restored_state, use_archive};
use super::*;

async fn prepare() -> (TempDir, S3, S3Proxy, Node) {
    let (dir, server) = (tempfile::tempdir().unwrap(), S3::start().await);
    let proxy = S3Proxy::start(&server).await;
    let mut rw = Node::rw(dir.path(), "rw").as_shipped();
    use_archive(&mut rw, ARCHIVE, proxy.address());
    rw.set("checkpoint-bytes", "1MiB");
    (dir, server, proxy, rw)
}

async fn write_two_checkpoints(rw: &Node) {
    for count in [1, 2] {
        append_and_archive(rw, &[1, count << 20]).await;
        let is_archived =
            || async { (rw.log().matches("checkpoint archived").count() == count).then_some(()) };
        eventually("a checkpoint is archived", is_archived).await;
    }
}

fn error(report: &NodeStatus) -> &str {
    report.archive.as_ref().unwrap().error.as_deref().unwrap_or_default()
}

#[tokio::test(flavor = "multi_thread")]
async fn checksums_are_sent_once_a_bucket_requires_them() {
    let (dir, server, proxy, mut rw) = prepare().await;
    rw.start().await;
    for (is_required, size) in [(false, 1), (true, 9 << 20)] {
        proxy.inject(move |request| {
            let is_rejected =
                request.starts_with("PUT") && request.contains("x-amz-checksum-") != is_required;
            is_rejected.then_some(S3Fault::Status(400))
        });
        append_and_archive(&rw, &[1, size]).await;
    }
    rw.logged("checkpoint archived").await;
    assert!(restored_state(&server, dir.path()).await == rw.state().await);
}

#[tokio::test(flavor = "multi_thread")]
async fn slow_transfers_outlast_the_timeout_but_a_silent_server_does_not() {
    let (_dir, _server, proxy, mut rw) = prepare().await;
    proxy.throttle(512 << 10);
    rw.set_variable("AWS_TIMEOUT", "1s").start().await;
    append_and_archive(&rw, &[1 << 20]).await;
    rw.logged("checkpoint archived").await;
    for size in [1, 128 << 10] {
        let mut fault = Some(S3Fault::NoResponse);
        proxy.inject(move |request| fault.take_if(|_| request.starts_with("PUT")));
        append_and_archive(&rw, &[size]).await;
    }
    let variables = [&S3::variables(proxy.address())[..], &[("AWS_TIMEOUT", "1s".into())]].concat();
    let (code, report) = cli(&["archive", "verify", ARCHIVE]).variables(&variables).json().await;
    assert_eq!((code, &report["checkpoints"]), (0, &1.into()), "{report}");
}

#[tokio::test(flavor = "multi_thread")]
async fn unreadable_objects_are_reported_and_logged_once() {
    let (_dir, _server, proxy, mut rw) = prepare().await;
    rw.set("archive-every", "10ms").start().await;
    append_and_archive(&rw, &[1 << 20]).await;
    rw.logged("checkpoint archived").await;
    append_and_archive(&rw, &[1, 1, 1]).await;
    let last = proxy.uploads(".log").pop().unwrap().path.rsplit('/').next().unwrap().to_owned();
    for (warnings, name) in [(1, ".checkpoint"), (2, &last)] {
        let cold = format!("{name} HTTP");
        proxy.inject(move |request| {
            (request.starts_with("GET") && request.contains(&cold)).then_some(S3Fault::Status(403))
        });
        let first = rw.until("it names the object", |report| error(report).contains(name)).await;
        let second = rw.until("it fails again", |report| error(report) != error(&first)).await;
        assert!(error(&second).contains(name));
        append_and_archive(&rw, &[1]).await;
        proxy.inject(|_| None);
        rw.until("it is healthy", |report| error(report).is_empty()).await;
        let count = |text| rw.log().matches(text).count();
        eventually("it logs that", || async {
            (count("the archive has recovered") == warnings).then_some(())
        })
        .await;
        assert_eq!(count("cannot read an object"), warnings);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_checkpoint_that_cannot_be_deleted_keeps_its_log() {
    let (_dir, _server, proxy, mut rw) = prepare().await;
    rw.start().await;
    write_two_checkpoints(&rw).await;
    let (deletions, seen) = std::sync::mpsc::channel();
    proxy.inject(move |request| {
        request
            .contains("?delete")
            .then(|| deletions.send(request.to_owned()).unwrap())
            .map(|()| S3Fault::Status(403))
    });
    let variables = S3::variables(proxy.address());
    assert_eq!(cli(&["archive", "prune", ARCHIVE, "--keep", "0s"]).variables(&variables).json().await.0, 1);
    let requests = String::from_iter(seen.try_iter());
    assert!(requests.contains(".checkpoint<") && !requests.contains(".log<"), "{requests}");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_audit_lists_only_recent_objects_and_still_repairs_them() {
    let (_dir, server, proxy, mut rw) = prepare().await;
    rw.set("segment-bytes", "4MiB").set("archive-every", "10ms").start().await;
    // The new epoch starts a ring buffer later, and two checkpoints let the RW delete the first.
    append_and_archive(&rw, &[1]).await;
    rw.restart().await;
    write_two_checkpoints(&rw).await;
    let (listings, seen) = tokio::sync::watch::channel(0);
    proxy.inject(move |request| {
        if request.contains("list-type") && !request.contains("delimiter") {
            listings.send_modify(|in_a_row| {
                *in_a_row = if request.contains("start-after") { *in_a_row + 1 } else { 0 }
            });
        }
        None
    });
    eventually("two audits skip the old objects", || async { (*seen.borrow() >= 6).then_some(()) }).await;
    append_and_archive(&rw, &[1]).await;
    let last = proxy.uploads(".log").pop().unwrap().path;
    assert!(server.request("DELETE", &last));
    eventually("it is uploaded again", || async { server.request("GET", &last).then_some(()) }).await;
    assert!(!rw.log().contains("has a gap"), "{}", rw.log());
}
