//! Corruption on the RW's own disk must not reach the archive.

use std::os::unix::fs::FileExt;

use headwater_tests::kit::NodeExt;

use super::support::*;
use super::*;

/// Flips a bit at `offset` from the first run of `byte` in the RW's files with that extension.
fn corrupt(rw: &Node, extension: &str, byte: u8, offset: isize) {
    for path in &rw.files(extension) {
        let bytes = fs::read(path).unwrap();
        if let Some(at) = bytes.windows(64).position(|window| window == [byte; 64]) {
            let (file, at) =
                (fs::File::options().write(true).open(path).unwrap(), at.wrapping_add_signed(offset));
            return file.write_all_at(&[bytes[at] ^ 1], at as u64).unwrap();
        }
    }
    panic!("no {extension} file has the data");
}

/// Corrupts an entry of that size while the archive is away, and checks the archive once it has a checkpoint.
async fn is_kept_out(extension: &str, size: usize, offset: isize, logged: &str) {
    let dir = tempfile::tempdir().unwrap();
    let (archive, shard) = (dir.path().join("archive"), ShardName::new("s").unwrap());
    let mut rw = Node::rw(dir.path(), "rw").as_shipped();
    let checkpoint_bytes = if extension == "wal" { "1GiB" } else { "1MiB" };
    rw.set("archive", archive.display())
        .set("archive-every", "50ms")
        .set("checkpoint-bytes", checkpoint_bytes);
    rw.start().await;
    let client = rw.client(PATIENCE).await;
    let (_, intact) = client.append(&shard, "first".into()).await.unwrap();
    client.append(&shard, vec![7; size].into()).await.unwrap();
    if extension == "checkpoint" {
        rw.logged("checkpoint written").await;
    }
    corrupt(&rw, extension, 7, offset);
    fs::create_dir(&archive).unwrap();
    rw.logged(logged).await;
    let (_, end) = client.append(&shard, "last".into()).await.unwrap();
    rw.logged("checkpoint archived").await;
    rw.until_archived(end).await;
    rw.until("the gap is closed", |report| !report.archive.as_ref().unwrap().has_gap).await;

    let (_, report) = verify(&archive).await;
    assert!(!report["problems"].to_string().contains("corrupt"), "{report}");
    assert!(report["ranges"][0]["to_lsn"].as_u64() >= Some(intact.get()), "{report}");
    let (_, output) =
        restore(&[archive.to_str().unwrap(), "--to", dir.path().join("to").to_str().unwrap()]).await;
    assert_eq!(output["entries"], 3, "{output}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_checkpoint_replaces_corrupt_log_or_a_corrupt_checkpoint() {
    const LOG: &str = "the log on this node's disk is corrupt";
    tokio::join!(
        // The time in a record's header; then data in the second of the record's two objects.
        is_kept_out("wal", 9000, -33, LOG),
        is_kept_out("wal", 9 << 20, (8 << 20) + 9000, LOG),
        is_kept_out("checkpoint", 1 << 20, 0, "not archiving a corrupt checkpoint"),
    );
}
