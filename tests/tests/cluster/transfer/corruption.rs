//! An incomplete or corrupt export never imports as if it were complete.

use std::process::Command;

use headwater_tests::cluster::Cluster;
use headwater_tests::kit::NodeExt;

use super::{contents, create, headwater, succeed};

#[tokio::test(flavor = "multi_thread")]
async fn corruption_fails_the_import_and_writes_nothing_to_the_shard() {
    let scratch = tempfile::tempdir().unwrap();
    let dir = scratch.path();
    let source = Cluster::start(&[], &[]).await;
    for name in ["a", "in/tact"] {
        create(&source.rw.unrecorded_client().await, name, 0, &["x".into(), "y".into(), "z".into()]).await;
    }
    succeed(&source, dir, &["export", "original"]);
    drop(source);

    let target = Cluster::start(&[], &[]).await;
    for (change, expected) in [
        ("rm a/*0.json", "found versions 1 to 2"),
        ("rm a/*1.json", "version 1 is missing"),
        ("rm a/*2.json", "found versions 0 to 1"),
        ("touch a/3.json", "found versions 0 to 3"),
        ("rm -r a", "corrupt export"),
        ("mv a b", "not in the export's manifest"),
        ("truncate -s 0 a/*2.json", "checksum mismatch"),
        ("sed -i s/z/Z/ a/*2.json", "checksum mismatch"),
        (r#"sed -i '/name/s/"a"/"b"/' *.json"#, "checksum mismatch"),
        (r#"sed -i '/path/s|"a"|"../original/a"|' *.json"#, "outside the export"),
        ("sed -i /count/s/2/3/ *.json", "2 of 3 shards"),
        ("sed -i /format/s/2/3/ *.json", "unsupported export format 3"),
        ("truncate -s 100 *.json", "corrupt manifest"),
        ("rm *.json", "incomplete export"),
    ] {
        let script = format!("rm -rf copy && cp -r original copy && cd copy && {change}");
        assert!(Command::new("sh").args(["-c", &script]).current_dir(dir).status().unwrap().success());
        let (code, report, _) = headwater(&target, dir, &["import", "copy"]);
        assert!(code == 1 && report.to_string().contains(expected), "{change}: {report}");
        assert_ne!(report["verified"], true);
        assert!(contents(&target).await.keys().map(|name| name.as_str()).eq(["in/tact"]), "{change}");
    }

    let (code, report, stderr) = headwater(&target, dir, &["import", "copy", "--plain"]);
    assert!(code == 0 && report["imported"] == 1 && report["verified"] == false, "{report}");
    assert!(stderr.contains("skips the manifest"), "{stderr}");

    std::fs::remove_dir_all(dir.join("copy/_headwater-export")).unwrap();
    let (_, report, stderr) = headwater(&target, dir, &["import", "copy"]);
    assert!(report["verified"] == false && stderr.contains("has no manifest"), "{stderr}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bom_is_skipped_in_the_manifest_and_kept_in_entries() {
    let (source, target) = tokio::join!(Cluster::start(&[], &[]), Cluster::start(&[], &[]));
    let dir = source.dir.path();
    create(&source.rw.unrecorded_client().await, "a", 0, &["\u{feff}x".into()]).await;
    succeed(&source, dir, &["export", "copy"]);
    let file = dir.join("copy/_headwater-export.json");
    let manifest = format!("\u{feff}{}", std::fs::read_to_string(&file).unwrap());
    std::fs::write(&file, Vec::from_iter(manifest.encode_utf16().flat_map(u16::to_le_bytes))).unwrap();
    let (code, report, _) = headwater(&target, dir, &["import", "copy"]);
    assert!(code == 1 && report.to_string().contains("UTF-16"), "{report}");
    std::fs::write(&file, manifest).unwrap();
    succeed(&target, dir, &["import", "copy"]);
    assert_eq!(contents(&target).await, contents(&source).await);
}
