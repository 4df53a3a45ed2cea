//! `archive verify` finds corruption and gaps, and `restore` agrees with it.

use headwater_tests::kit::{NodeExt, archived_objects, cli, delete_files, flip_bit, start_lsn};

use super::support::*;
use super::*;
use crate::fixtures::archive::rfc3339;

/// Asserts that `verify` reports `problem`, and that both ends of each range that it lists can be restored.
async fn assert_problem(archive: &Path, problem: &str, ranges: usize) {
    let (code, report) = verify(archive).await;
    assert!(code == 6 && report["problems"].to_string().contains(problem), "{problem}: {code} {report}");
    let listed = report["ranges"].as_array().unwrap();
    assert_eq!(listed.len(), ranges, "{report}");
    for lsn in listed.iter().flat_map(|range| [&range["from_lsn"], &range["to_lsn"]]) {
        let (_, restored) = restore_anywhere(archive, &["--lsn", &lsn.to_string()]).await;
        assert_eq!(restored["lsn"], *lsn, "{report} {restored}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn corrupt_truncated_and_missing_objects_are_found() {
    let dir = tempfile::tempdir().unwrap();
    let archive = dir.path().join("archive");
    assert_eq!(verify(&archive).await.0, 1);
    assert_eq!(verify(dir.path()).await.0, 5);
    let mut cluster = start(&archive, "64MiB", &[]).await;
    let mut writer = Writer::new(&cluster).await;
    write_checkpoints(&mut writer, &cluster.rw, &archive, 1).await;
    cluster.rw.kill();
    let first_epoch = archived_objects(&archive, ".log").len();
    cluster.rw.set("checkpoint-bytes", "1GiB").start().await;
    writer.client = cluster.rw.client(PATIENCE).await;
    for _ in 0..2 {
        writer.write(1).await;
        cluster.rw.until_archived(writer.end).await;
    }
    cluster.rw.kill();
    let log = archived_objects(&archive, ".log");
    let checkpoints = archived_objects(&archive, ".checkpoint");
    let (code, report) = verify(&archive).await;
    assert_eq!((code, &report["checkpoints"]), (0, &checkpoints.len().into()), "{report}");
    assert_eq!(report["ranges"][0]["to_lsn"], writer.end.get());

    for (object, ranges) in [(&checkpoints[0], 1), (&log[1], 2)] {
        flip_bit(object);
        assert_problem(&archive, object.file_name().unwrap().to_str().unwrap(), ranges).await;
        flip_bit(object);
    }
    let last = log.last().unwrap();
    let history = last.with_file_name("history.json");
    let (json, node) = (
        fs::read_to_string(&history).unwrap(),
        fs::read_to_string(cluster.rw.data_dir().join("node")).unwrap(),
    );
    let (before, after) = json.rsplit_once(node.lines().next().unwrap()).unwrap();
    fs::write(&history, format!("{before}ffffffff-ffff-ffff-ffff-ffffffffffff{after}")).unwrap();
    assert_problem(&archive, &format!("{} is corrupt", history.display()), 1).await;
    assert_eq!(restore_anywhere(&archive, &[]).await.1["lsn"], writer.end.get());
    delete_files([history]);

    fs::write(last, &fs::read(last).unwrap()[..8]).unwrap();
    assert_problem(&archive, &format!("to {} is missing", writer.end), 1).await;
    assert_eq!(restore_anywhere(&archive, &[]).await.1["is_cut_short"], true);

    delete_files([&log[first_epoch]]);
    assert_problem(&archive, "nor the start of its log", 1).await;
    assert_eq!(restore_anywhere(&archive, &[]).await.1["is_cut_short"], true);
    assert_eq!(restore_anywhere(&archive, &["--time", &rfc3339(now_ms())]).await.0, 1);

    delete_files([&log[1]]);
    assert_problem(
        &archive,
        &format!("from LSN {} to {} is missing", start_lsn(&log[1]), start_lsn(&log[2])),
        2,
    )
    .await;
    delete_files(checkpoints.iter().chain([&log[0]]));
    assert_problem(&archive, "nothing can be restored", 0).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn checkpoints_without_their_log_are_a_gap() {
    let dir = tempfile::tempdir().unwrap();
    let archive = dir.path().join("archive");
    let mut cluster = start(&archive, "64MiB", &[]).await;
    write_checkpoints(&mut Writer::new(&cluster).await, &cluster.rw, &archive, 2).await;
    cluster.rw.kill();
    delete_files(archived_objects(&archive, ".log").into_iter().skip(1));
    for checkpoint in archived_objects(&archive, ".checkpoint") {
        fs::File::open(checkpoint)
            .unwrap()
            .set_modified(SystemTime::now() - Duration::from_secs(3600))
            .unwrap();
    }
    let (code, report) = verify(&archive).await;
    assert!(code == 6 && report["problems"].to_string().contains("is missing"), "{report}");
}

#[tokio::test(flavor = "multi_thread")]
async fn restore_names_a_skipped_checkpoint_and_prints_a_usable_command() {
    let dir = tempfile::tempdir().unwrap();
    let archive = dir.path().join("archive");
    let mut cluster = start(&archive, "64MiB", &[]).await;
    let mut writer = Writer::new(&cluster).await;
    write_checkpoints(&mut writer, &cluster.rw, &archive, 1).await;
    cluster.rw.kill();
    let checkpoints = archived_objects(&archive, ".checkpoint");
    for checkpoint in &checkpoints {
        let mut bytes = fs::read(checkpoint).unwrap();
        // The format version.
        bytes[8] ^= 2;
        fs::write(checkpoint, bytes).unwrap();
    }
    let oldest = checkpoints[0].to_str().unwrap();
    assert_problem(&archive, oldest, 1).await;
    let output = cli(&["restore", "archive", "--to", "ann's dir"]).dir(&dir).run().await;
    let text = output.stdout + &output.stderr;
    for expected in [oldest, &format!("up to LSN {}", writer.end), r"--data-dir 'ann'\''s dir' "] {
        assert!(text.contains(expected), "{expected}: {text}");
    }
}
