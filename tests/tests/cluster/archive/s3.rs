//! An archive on an S3 server, reached through a proxy that records the uploads.

use std::collections::BTreeSet;

use headwater_tests::kit::{NodeExt, S3Proxy, cli};
use headwater_tests::s3::S3;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use super::*;

pub(super) const ARCHIVE: &str = "s3://bucket/backups/main";

pub(super) fn use_archive(node: &mut Node, archive: &str, endpoint: &str) {
    node.set("archive", archive).set("archive-every", "50ms");
    node.use_s3(endpoint);
}

pub(super) async fn append_and_archive(rw: &Node, sizes: &[usize]) -> Lsn {
    let (client, shard, mut end) = (rw.client(PATIENCE).await, ShardName::new("s").unwrap(), Lsn::ZERO);
    for size in sizes {
        end = client.append(&shard, vec![7; *size].into()).await.unwrap().1;
        rw.until_archived(end).await;
    }
    end
}

async fn succeed(server: &S3, args: &[&str]) -> Value {
    let (code, output) = cli(args).variables(&S3::variables(server.address())).json().await;
    assert_eq!(code, 0, "{args:?}: {output}");
    output
}

pub(super) async fn restored_state(server: &S3, dir: &Path) -> Snapshot {
    let mut node = Node::rw(dir, "restored").as_shipped();
    succeed(server, &["restore", ARCHIVE, "--to", node.data_dir().to_str().unwrap()]).await;
    node.start().await;
    node.state().await
}

#[tokio::test(flavor = "multi_thread")]
async fn log_is_uploaded_once_and_a_late_put_changes_nothing() {
    let (dir, server) = (tempfile::tempdir().unwrap(), S3::start().await);
    let proxy = S3Proxy::start(&server).await;
    let mut rw = Node::rw(dir.path(), "rw").as_shipped();
    use_archive(&mut rw, ARCHIVE, proxy.address());
    rw.start().await;
    let end = append_and_archive(&rw, &[4_000_000, 1, 1, 1, 1, 1]).await;
    let expected = rw.state().await;
    rw.kill();

    // Each request arrives once more, in reverse order, as if its first attempt had timed out on the way.
    let log = proxy.uploads(".log");
    for put in log.iter().rev() {
        let (mut late, mut status) = (TcpStream::connect(server.address()).await.unwrap(), [0; 12]);
        late.write_all(&put.request).await.unwrap();
        late.read_exact(&mut status).await.unwrap();
        assert_eq!(&status, b"HTTP/1.1 200");
    }
    assert!(restored_state(&server, dir.path()).await == expected);
    assert_eq!(log.iter().map(|put| put.body_bytes as u64).sum::<u64>(), end.get());
    assert_eq!(BTreeSet::from_iter(log.iter().map(|put| &put.path)).len(), log.len());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bucket_seeds_an_ro_and_is_pruned_verified_and_restored() {
    let (dir, server) = (tempfile::tempdir().unwrap(), S3::start().await);
    let proxy = S3Proxy::start(&server).await;
    let nested_archive = format!("{ARCHIVE}/nested");
    let mut nested = Node::rw(dir.path(), "nested");
    use_archive(&mut nested, &nested_archive, server.address());
    nested.start().await;
    append_and_archive(&nested, &[1]).await;
    nested.kill();

    let mut rw = Node::rw(dir.path(), "rw").as_shipped();
    use_archive(&mut rw, ARCHIVE, proxy.address());
    rw.set("checkpoint-bytes", "1MiB").start().await;
    // The record spans two log objects, and the checkpoint has two parts.
    append_and_archive(&rw, &[1, 9 << 20]).await;
    rw.logged("checkpoint archived").await;
    let end = append_and_archive(&rw, &[1]).await;
    assert!(
        succeed(&server, &["archive", "prune", ARCHIVE, "--keep", "0s"]).await["bytes"].as_u64()
            > Some(8 << 20)
    );
    assert!(!server.request("GET", &proxy.uploads(".log")[0].path));

    let mut ro = Node::ro(dir.path(), "ro", rw.address(), "tcp");
    use_archive(&mut ro, ARCHIVE, server.address());
    ro.start().await;
    ro.attached().await;
    let expected = rw.state().await;
    assert!(ro.state().await == expected && ro.log().contains("fetching a checkpoint from the archive"));
    rw.kill();

    assert!(server.request("DELETE", &proxy.uploads("history.json")[0].path));
    assert_eq!(succeed(&server, &["archive", "verify", ARCHIVE]).await["ranges"][0]["to_lsn"], end.get());
    succeed(&server, &["archive", "verify", &nested_archive]).await;
    assert!(restored_state(&server, dir.path()).await == expected);
}

#[tokio::test(flavor = "multi_thread")]
async fn x4_erased_entries_leave_a_bucket_of_offloaded_files() {
    let (server, mut cluster) = (S3::start().await, Cluster::start(&[("evict-above", "300KiB")], &[]).await);
    cluster.rw.kill();
    use_archive(&mut cluster.rw, ARCHIVE, server.address());
    cluster.rw.set("offload-above", "0").start().await;
    crate::fixtures::erase::write_and_remove(&cluster).await;
    cluster.rw.until("it offloads", |report| report.history.as_ref().unwrap().files == 0).await;
    succeed(&server, &["--nodes", cluster.rw.address(), "erase"]).await;
    succeed(&server, &["archive", "prune", ARCHIVE, "--keep", "0s"]).await;
    let mut restored = Node::rw(cluster.dir.path(), "restored");
    succeed(&server, &["restore", ARCHIVE, "--to", restored.data_dir().to_str().unwrap()]).await;
    restored.start().await;
    for node in [&cluster.rw, &restored] {
        crate::fixtures::history::assert_serves(node, 0..200).await;
    }
    assert_eq!(crate::fixtures::erase::copies(cluster.dir.path()).len(), 0);
    // Moto keeps its objects in memory.
    let bucket = server.dir().join("data/bucket");
    assert!(!bucket.exists() || crate::fixtures::erase::copies(&bucket).is_empty());
}
