//! Stored data of log format 3, and the upgrade of older releases' data to it.
//!
//! `format-3.tar.gz` has a killed `rw`, its `archive` and `expected.json`. The shard `mixed` has entries from before the
//! format record, from before the checkpoint and from after it. `format-3-history.tar.gz` has the same parts, with most
//! entries in history files.

use headwater_harness::cluster::{PATIENCE, eventually};
use headwater_tests::kit::{NodeExt, shard};
use serde_json::Value;

use crate::stored_data::{assert_shards, file_names, node, remove_files};
use crate::support::{command, json, read_json, succeed, unpack};

#[tokio::test]
async fn the_directory_and_the_archive_open_with_and_without_their_checkpoint() {
    let fixtures = ["format-3.tar.gz", "format-3-history.tar.gz"];
    for (fixture, has_checkpoint) in fixtures.into_iter().flat_map(|name| [(name, true), (name, false)]) {
        let dir = unpack(fixture);
        let (dir, archive) = (dir.path(), dir.path().join("archive"));
        for files in file_names(&archive).iter().map(|epoch| archive.join(epoch)).chain([dir.join("rw")]) {
            // Without its first segment or object, the log needs the checkpoint.
            let is_first =
                |file: &str| file.starts_with("00000000000000000000") && !file.ends_with(".parquet");
            remove_files(
                &files,
                |file| if has_checkpoint { is_first(file) } else { file.ends_with(".checkpoint") },
            );
        }
        succeed(&mut command(dir, "headwater restore archive --to restored"));
        for name in ["rw", "restored"] {
            let mut node = node(dir, name);
            node.start().await;
            for (shard, entries) in read_json(dir.join("expected.json"))["shards"].as_object().unwrap() {
                assert_eq!(
                    json(dir, &node, &format!("scan {shard}"))["entries"],
                    *entries,
                    "{shard} on {name}"
                );
            }
        }
    }
}

#[tokio::test]
async fn each_releases_entries_survive_the_upgrade_and_report_no_metadata() {
    let all: fn(&str) -> bool = |shard| shard != "@new";
    for (name, listed) in
        [("format-1.tar.gz", all), ("format-2-f1d3f16.tar.gz", |shard| !shard.starts_with('@'))]
    {
        let dir = unpack(name);
        let dir = dir.path();
        succeed(&mut command(dir, "headwater restore archive --to restored"));
        let mut node = node(dir, "restored");
        node.start().await;
        assert_eq!(node.status().await.log_format, 4);
        let client = node.client(PATIENCE).await;
        let shard = shard("@new");
        let (before, mut last) = (file_names(&node.data_dir()), None);
        let is_new = |file: &String| file.ends_with(".checkpoint") && !before.contains(file);
        eventually("a checkpoint has format 3", async || {
            last = Some(client.append(&shard, vec![0; 8000].into()).await.unwrap().1.get());
            file_names(&node.data_dir()).into_iter().find(is_new)
        })
        .await;
        node.restart().await;
        assert_shards(dir, &node, listed).await;
        assert_eq!(json(dir, &node, "head orders")["entry"].get("lsn"), Some(&Value::Null));
        assert_eq!(json(dir, &node, "head @new")["entry"]["lsn"].as_u64(), last);
    }
}
