//! The setting `direct_io`.

use headwater_tests::kit::{NodeExt, shard};
use rustix::fs::OFlags;

use super::*;

/// For each segment that the node has open for writing, whether it bypasses the page cache.
fn direct_segments(node: &Node) -> Vec<bool> {
    let process = PathBuf::from(format!("/proc/{}", node.pid()));
    let flags = |descriptor: fs::DirEntry| {
        fs::read_link(descriptor.path()).ok()?.extension().filter(|extension| *extension == "wal")?;
        let info = fs::read_to_string(process.join("fdinfo").join(descriptor.file_name())).ok()?;
        let octal = info.lines().find_map(|line| line.strip_prefix("flags:"))?;
        Some(OFlags::from_bits_retain(u32::from_str_radix(octal.trim(), 8).unwrap()))
    };
    let open = fs::read_dir(process.join("fd")).unwrap().flatten().filter_map(flags);
    open.filter(|flags| flags.contains(OFlags::RDWR)).map(|flags| flags.contains(OFlags::DIRECT)).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn both_roles_follow_the_setting_and_continue_a_log_that_was_written_the_other_way() {
    let dir = tempfile::tempdir().unwrap();
    let is_ext4_or_xfs = matches!(rustix::fs::statfs(dir.path()).unwrap().f_type, 0xef53 | 0x5846_5342);
    if !is_ext4_or_xfs {
        report_skipped("direct I/O needs TMPDIR on ext4 or XFS; only the fallback is checked");
    }
    let mut rw = Node::rw(dir.path(), "rw");
    rw.start().await;
    let mut ro = Node::ro(dir.path(), "ro", rw.address(), "tcp");
    ro.start().await;
    let mut head = None;
    for (is_on, next) in [(true, "off"), (false, "on"), (true, "on")] {
        // An RO may store the first entry while it creates the epoch's segment, which leaves no file open.
        for _ in 0..2 {
            let Cas::Committed(seqno, lsn) = append(&rw.connect().await, head).await.unwrap() else {
                panic!("the head is not {head:?}")
            };
            head = Some(seqno);
            rw.on_an_ros_disk(lsn).await;
        }
        for node in [&mut ro, &mut rw] {
            assert_eq!(direct_segments(node), [is_on && is_ext4_or_xfs], "{}", node.name());
            node.kill();
            node.set("direct-io", next);
        }
        rw.start().await;
        ro.start().await;
    }
    let ro = ro.connect().await;
    let scan = ro.scan(&shard("s"), Seqno::ZERO, 10, Consistency::Strong, PATIENCE).await.unwrap();
    assert_eq!(
        scan.entries.into_iter().map(|entry| entry.data).collect::<Vec<_>>(),
        [[5; 10_000].as_slice(); 6]
    );
}

/// The log of an RW in `parent` that has filled several segments.
async fn log_after_writes(parent: &Path, direct_io: &str) -> String {
    let dir = tempfile::tempdir_in(parent).unwrap();
    let mut rw = Node::rw(dir.path(), "rw");
    rw.set("direct-io", direct_io).set("segment-bytes", "64KiB");
    rw.start().await;
    let (connection, mut head) = (rw.connect().await, None);
    for _ in 0..20 {
        let Cas::Committed(seqno, _) = append(&connection, head).await.unwrap() else {
            panic!("the head is not {head:?}")
        };
        head = Some(seqno);
    }
    rw.shut_down().await;
    rw.log()
}

#[tokio::test(flavor = "multi_thread")]
async fn the_fallback_to_the_page_cache_is_logged_once() {
    for (direct_io, expected) in [("on", 1), ("off", 0)] {
        let log = log_after_writes(Path::new("/dev/shm"), direct_io).await;
        assert_eq!(log.matches("direct I/O unavailable").count(), expected, "{log}");
        assert_eq!(log.matches("neither ext4 nor XFS").count(), expected, "{log}");
    }
}
