//! Against the S3 server: joining, and a bucket that hangs or refuses.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use headwater_client::FeedStart::{AfterLsn, Beginning};
use headwater_client::{ClientError, RetentionPolicy};
use headwater_protocol::Error;
use headwater_protocol::status::ProblemKind::OffloadFailing;
use headwater_tests::cluster::until_resumed;
use headwater_tests::kit::{
    ClusterExt, NodeExt, S3Fault, S3Proxy, seqno, shard as name, until_cleared, until_shown,
};
use headwater_tests::promotion::hand_over;
use headwater_tests::s3::S3;
use tokio::task::JoinSet;

use super::*;
use crate::cold::replicas::age;
use crate::fixtures::feed::{assert_filled, read};
use crate::fixtures::history::{assert_entries, assert_serves, data, files, fill};

/// Fails the reads of history files, and counts those of more than a byte.
fn fail_reads(proxy: &S3Proxy, fault: S3Fault) -> Arc<AtomicUsize> {
    let count = Arc::new(AtomicUsize::new(0));
    let counted = count.clone();
    proxy.inject(move |request| {
        request.lines().next().filter(|line| line.starts_with("GET") && line.contains(".parquet"))?;
        counted.fetch_add((!request.contains("bytes=0-0")).into(), Relaxed);
        Some(fault)
    });
    count
}

#[tokio::test(flavor = "multi_thread")]
async fn a4_a_new_ro_serves_before_it_reads_an_archived_file_and_can_become_the_rw() {
    let server = S3::start().await;
    let backup = Backup::in_bucket(&server);
    let proxy = S3Proxy::start(&server).await;
    let mut cluster = start(&backup, |rw| rw.use_s3(server.address()).set("log-keep-bytes", "128KiB")).await;
    let end = age(&cluster).await;
    offloaded(&cluster.rw).await;

    fail_reads(&proxy, S3Fault::Status(403));
    let ro = join(&cluster, &backup, |ro| ro.use_s3(proxy.address())).await;
    let head = ro.direct().await.head(&name("a"), Strong, PATIENCE).await.unwrap();
    assert_eq!(head.entry.unwrap().data, data("a", end - 1));
    let refused = ro.direct().await.scan(&name("a"), seqno(0), 1, Strong, PATIENCE).await.unwrap_err();
    assert!(matches!(refused, ClientError::Refused(Error::HistoryUnreadable { .. })), "{refused}");
    until_shown(&ro, OffloadFailing).await;
    let status = ro.history_status().await;
    assert!(
        status.offloaded_files > 0 && (status.fetched_bytes, status.corrupt_files) == (0, 0),
        "{status:?}"
    );
    proxy.inject(|_| None);
    assert_serves(&ro, 0..end).await;
    assert_filled(&read(&ro.reader().await, "", Beginning).await, 0..end);
    until_cleared(&ro, OffloadFailing).await;

    hand_over(&cluster.client().await, ro.address()).await;
    cluster.rw = ro;
    fill(&cluster, end..end + 100).await;
    offloaded(&cluster.rw).await;
    backup.checkpoint_after(&cluster.rw, Lsn::ZERO).await;
    backup.prune(0).await;
    assert_serves(&cluster.rw, 0..end + 100).await;
    // An RO without access to the bucket gets the offloaded files through the RW.
    let mut full = cluster.ro("full", cluster.rw.address(), "tcp");
    full.start().await;
    full.attached().await;
    assert_serves(&full, 0..end + 100).await;

    let bytes = (50..end + 100).map(|seqno| data("b", seqno).len() as u64).sum();
    let client = cluster.unrecorded_client().await;
    client.set_retention(&RetentionPolicy::new("b").with_max_bytes(bytes)).await.unwrap();
    let lowest = async || client.scan(&name("b"), seqno(0), 1, Strong).await.unwrap().entries[0].seqno.get();
    assert_eq!(
        eventually("retention truncates", async || Some(lowest().await).filter(|lo| *lo > 0)).await,
        50
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a9_an_unreadable_object_holds_up_only_its_own_file() {
    let server = S3::start().await;
    let backup = Backup::in_bucket(&server);
    let proxy = S3Proxy::start(&server).await;
    let mut cluster = start(&backup, |rw| rw.use_s3(proxy.address()).unset("offload-above")).await;
    fill(&cluster, 0..200).await;
    until(&cluster.rw, "it has files", |status| status.files > 1).await;
    cluster.rw.kill();
    let all = files(&cluster.rw);
    let refuse = |file: &PathBuf| {
        let object = name_of(file).to_string();
        proxy.inject(move |request| {
            (request.starts_with("GET") && request.contains(&object)).then_some(S3Fault::Status(403))
        });
    };

    refuse(&all[0]);
    cluster.rw.set("offload-above", "0").start().await;
    until_error(&cluster.rw, &name_of(&all[0]).to_string()).await;
    until(&cluster.rw, "it offloads the others", |status| status.files == 1).await;
    assert!(all[0].exists());
    assert_serves(&cluster.rw, 0..200).await;
    proxy.inject(|_| None);
    offloaded(&cluster.rw).await;

    // The newest files are brought back first.
    cluster.rw.kill();
    refuse(files(&cluster.rw).last().unwrap());
    cluster.rw.set("offload-above", "off").start().await;
    until(&cluster.rw, "it brings back the others", |status| status.offloaded_files == 1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a6_a_hung_bucket_delays_only_the_reads_that_need_it() {
    let server = S3::start().await;
    let backup = Backup::in_bucket(&server);
    let proxy = S3Proxy::start(&server).await;
    let mut cluster = start(&backup, |rw| rw.use_s3(proxy.address()).set_variable("AWS_TIMEOUT", "1h")).await;
    let ro = join(&cluster, &backup, |ro| ro.use_s3(server.address())).await;
    fill(&cluster, 0..200).await;
    offloaded(&cluster.rw).await;
    // Unlike scans, the feed leaves nothing in the cache.
    assert_filled(&read(&cluster.rw.reader().await, "", Beginning).await, 0..200);
    let hung = fail_reads(&proxy, S3Fault::NoResponse);
    let mut waiting = JoinSet::new();
    for _ in 0..10 {
        let connection = cluster.rw.direct().await;
        let client = cluster.rw.reader().await;
        waiting.spawn(async move { drop(connection.scan(&name("a"), seqno(0), 1, Strong, PATIENCE).await) });
        waiting.spawn(async move { drop(read(&client, "", Beginning).await) });
    }
    // A8: each sends its request three times.
    eventually("all of the archive's readers hang", async || (hung.load(Relaxed) >= 30).then_some(())).await;

    let middle = archived(&cluster.rw).await;
    fill(&cluster, 200..600).await;
    let before = until(&cluster.rw, "the new entries are on the disk", |status| status.entries > 2000).await;
    let scan = cluster.rw.direct().await.scan(&name("a"), seqno(200), 400, Strong, PATIENCE).await.unwrap();
    assert_entries("a", &scan.entries, 200..600);
    assert_filled(&read(&cluster.rw.reader().await, "", AfterLsn(middle)).await, 200..600);
    assert!(cluster.rw.history_status().await.read_bytes > before.read_bytes);
    drop(waiting);

    proxy.inject(|_| Some(S3Fault::NoResponse));
    hand_over(&cluster.client().await, ro.address()).await;
    let mut old = std::mem::replace(&mut cluster.rw, ro);
    old.attached().await;
    old.shut_down().await;
    old.set_variable("AWS_TIMEOUT", "1s").start().await;
    old.attached().await;
    old.direct().await.head(&name("a"), Strong, PATIENCE).await.unwrap();
    proxy.inject(|_| None);
    until(&old, "it offloads again", |status| status.offloaded_bytes > 1_500_000).await;
    assert_serves(&old, 0..600).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a6_after_a_timeout_only_probes_wait_for_the_bucket() {
    let server = S3::start().await;
    let backup = Backup::in_bucket(&server);
    let proxy = S3Proxy::start(&server).await;
    let cluster = start(&backup, |rw| rw.use_s3(proxy.address()).set_variable("AWS_TIMEOUT", "3s")).await;
    fill(&cluster, 0..200).await;
    offloaded(&cluster.rw).await;
    let scan = async || cluster.rw.direct().await.scan(&name("a"), seqno(0), 1, Strong, PATIENCE).await;
    let hung = fail_reads(&proxy, S3Fault::NoResponse);
    assert!(scan().await.is_err());
    let requests = hung.load(Relaxed);
    assert!(scan().await.is_err() && hung.load(Relaxed) == requests);
    proxy.inject(|_| None);
    until_resumed(scan).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a8_an_unanswered_request_fails_no_read_and_renewed_credentials_take_effect() {
    let server = S3::start().await;
    let file = tempfile::NamedTempFile::new().unwrap();
    let backup = Backup::in_bucket(&server);
    let proxy = S3Proxy::start(&server).await;
    let [(id_name, id), (secret_name, secret), ..] = S3::variables(server.address());
    let renew = |secret: &str| {
        fs::write(file.path(), format!("[default]\n{id_name}={id}\n{secret_name}={secret}\n")).unwrap()
    };
    renew("expired");
    let cluster = start(&backup, |rw| {
        rw.use_s3(proxy.address()).set_variable(id_name, "").set_variable(secret_name, "");
        // If the file were ignored, the node would request a role's credentials there.
        rw.set_variable("AWS_METADATA_ENDPOINT", format!("http://{}", proxy.address()));
        rw.set_variable("AWS_PROFILE", "").set_variable("AWS_WEB_IDENTITY_TOKEN_FILE", "");
        rw.set_variable("AWS_SHARED_CREDENTIALS_FILE", file.path()).set_variable("AWS_TIMEOUT", "1h")
    })
    .await;
    until_error(&cluster.rw, "403").await;
    renew(&secret);
    fill(&cluster, 0..200).await;
    offloaded(&cluster.rw).await;

    // The first row group of a file starts at byte 4.
    let requests = Arc::new(AtomicUsize::new(0));
    let counted = requests.clone();
    proxy.inject(move |request| {
        (request.contains("bytes=4-") && counted.fetch_add(1, Relaxed) == 0).then_some(S3Fault::NoResponse)
    });
    let scan = cluster.rw.direct().await.scan(&name("a"), seqno(0), 1, Strong, PATIENCE).await.unwrap();
    assert_entries("a", &scan.entries, 0..1);
    assert!(requests.load(Relaxed) >= 2);
}
