//! Importing Delta tables.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::Path;

use headwater_tests::cluster::Cluster;
use serde_json::Value;

use super::{contents, headwater, succeed};

/// Creates files. `#` stands for the zeros that pad a one-digit version.
fn write(dir: &Path, files: &str) {
    for file in files.split_whitespace() {
        let path = dir.join(file.replace('#', &"0".repeat(19)));
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, format!("{{\"add\":{{\"path\":\"{file}\"}}}}\n")).unwrap();
    }
}

fn table(dir: &Path) {
    write(dir, "part-0.parquet 7.json day=1/0.json day=2/#0.json 2026/1.json _change_data/0.parquet");
    write(
        &dir.join("_delta_log"),
        "#0.json #1.json #1.crc .#1.json.crc _last_checkpoint #1.checkpoint.parquet #1.checkpoint.ab-cd.json
         #0.#1.compacted.json _commits/#1.ab-cd.json _staged_commits/#1.ab-cd.json _sidecars/a.parquet .tmp/#2.json",
    );
}

fn names(report: &Value) -> Vec<&str> {
    report["shards"].as_array().unwrap().iter().map(|shard| shard["shard"].as_str().unwrap()).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn shards_are_named_after_their_tables() {
    let cluster = Cluster::start(&[], &[]).await;
    let dir = cluster.dir.path();
    let tables = ["env=prod/t", "env=prod/t/inner", "orders", "sales.db/orders"];
    for name in tables.iter().chain(&[".Trash/old"]) {
        table(&dir.join("wh").join(name));
    }
    let report = succeed(&cluster, dir, &["import", "wh"]);
    assert_eq!(names(&report), tables);
    assert!(report["entries_added"] == 8 && report["warnings"][0].is_null(), "{report}");
    assert_eq!(contents(&cluster).await["orders"][1].data, "{\"add\":{\"path\":\"#1.json\"}}\n");

    symlink("wh/orders/_delta_log", dir.join("link")).unwrap();
    write(&dir.join("copied/orders"), "#0.json #1.json");
    for (cwd, paths) in [
        (".", "wh/orders wh/orders/ wh/orders/. wh/orders/_delta_log// link copied/orders"),
        ("wh/orders", ". ./ _delta_log"),
        ("wh/orders/_delta_log", ". .. ../_delta_log"),
    ] {
        for path in paths.split(' ') {
            let report = succeed(&cluster, &dir.join(cwd), &["import", path]);
            assert!(
                names(&report) == ["orders"] && report["already_there"] == 1,
                "{path} in {cwd}: {report}"
            );
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn files_without_a_log_are_an_error() {
    let cluster = Cluster::start(&[], &[]).await;
    let dir = cluster.dir.path();
    fs::create_dir(dir.join("wh")).unwrap();
    succeed(&cluster, dir, &["import", "wh"]);
    write(dir, "wh/events/day=1/0.json");
    for command in ["import", "demo"] {
        let (code, report, _) = headwater(&cluster, dir, &[command, "wh"]);
        assert!(code == 1 && report.to_string().contains("no log found in wh"), "{report}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cleaned_up_log_imports_with_a_warning() {
    let cluster = Cluster::start(&[], &[]).await;
    let dir = cluster.dir.path();
    write(&dir.join("t/_delta_log"), "#5.checkpoint.parquet #5.json #6.json");
    let (code, report, stderr) = headwater(&cluster, dir, &["import", "t"]);
    assert!(code == 0 && report["shards"][0]["first"] == 5, "{report}");
    assert!(stderr.contains("05.checkpoint.parquet"), "{stderr}");
    assert!(stderr.contains(report["warnings"][0].as_str().unwrap()));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_demo_workload_avoids_imported_shards() {
    let cluster = Cluster::start(&[], &[]).await;
    table(&cluster.dir.path().join("wh/demo/0"));
    let report = succeed(&cluster, cluster.dir.path(), &["demo", "wh", "--seconds", "1"]);
    assert_eq!(names(&report["import"]), ["demo/0"]);
}
