//! A1 and A2: corruption, loss, another archive, a divergence and a restore leave a copy of every entry.

use headwater_client::Promotion;
use headwater_harness::files::copy_all;
use headwater_tests::kit::{NodeExt, cli, delete_files, flip_bit, seqno, shard as name};
use headwater_tests::promotion::promote;

use super::*;
use crate::fixtures::history::{assert_serves, corrupt_first_file, files, fill};

#[tokio::test(flavor = "multi_thread")]
async fn a1_a_file_stays_while_its_archived_copy_is_corrupt() {
    let backup = Backup::new();
    let mut cluster = start(&backup, |rw| rw.unset("offload-above")).await;
    fill(&cluster, 0..200).await;
    eventually("files are archived", async || (backup.files().len() > 1).then_some(())).await;
    cluster.rw.kill();
    let copy = backup.files().remove(0);
    flip_bit(&copy);
    cluster.rw.set("offload-above", "0").start().await;
    assert!(until_error(&cluster.rw, &format!("{} is corrupt", copy.display())).await.offloaded_files > 0);
    assert!(files(&cluster.rw)[0].exists());
    assert_serves(&cluster.rw, 0..200).await;
    delete_files([copy]);
    offloaded(&cluster.rw).await;
    assert_serves(&cluster.rw, 0..200).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a2_a_node_with_a_full_copy_repairs_the_archive_and_the_archive_repairs_stubs() {
    let backup = Backup::new();
    let mut cluster = start(&backup, |rw| rw).await;
    let mut full = join(&cluster, &backup, |ro| ro.unset("offload-above")).await;
    fill(&cluster, 0..200).await;
    offloaded(&cluster.rw).await;
    delete_files([&backup.files()[0]]);
    cluster.rw.logged("history file repaired").await;
    offloaded(&cluster.rw).await;
    backup.verify(0).await;
    assert_serves(&cluster.rw, 0..200).await;
    assert_eq!(full.history_status().await.offloaded_files, 0);
    full.kill();

    cluster.rw.kill();
    let stubs =
        Vec::from_iter(files(&cluster.rw).iter().map(|file| file.with_extension("parquet.offloaded")));
    let intact = fs::read(&stubs[0]).unwrap();
    fs::write(&stubs[0], [&[!intact[0]], &intact[1..]].concat()).unwrap();
    delete_files([&stubs[1]]);
    cluster.rw.start().await;
    eventually("the stub is rewritten", async || (fs::read(&stubs[0]).ok()? == intact).then_some(())).await;
    offloaded(&cluster.rw).await;
    assert_serves(&cluster.rw, 0..200).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a2_the_archive_can_be_moved_or_given_up_but_not_forgotten() {
    let (old, new) = (Backup::new(), Backup::new());
    let mut cluster = start(&old, |rw| rw).await;
    fill(&cluster, 0..200).await;
    offloaded(&cluster.rw).await;
    let rw = &mut cluster.rw;
    rw.kill();
    let (code, checked) = cli(&["wal", "check", rw.data_dir().to_str().unwrap()]).json().await;
    assert!(code == 0 && checked["offloaded_files"].as_u64() > Some(0), "{checked}");
    for (flag, error) in [("archive", "needs `archive`"), ("offload-above", "must stay set")] {
        rw.unset(flag).spawn();
        assert!(!rw.exited().await.success() && rw.log().contains(error), "{}", rw.log());
    }

    share(rw, &new).start().await;
    assert!(until_error(rw, "change it back").await.corrupt_files > 0);
    assert!(rw.direct().await.scan(&name("a"), seqno(0), 1, Strong, PATIENCE).await.is_err());
    let stubs = rw.history_status().await.offloaded_files;
    fill(&cluster, 200..270).await;
    eventually("a new file is uploaded", async || new.files().pop()).await;
    cluster.crash_rw().await;
    assert_eq!(until_error(&cluster.rw, "change it back").await.offloaded_files, stubs);
    assert!(new.run(&["restore"], 0).await["checkpoints"][0].is_null());
    cluster.rw.pause();
    copy_all(old.place.as_ref(), new.place.as_ref()).unwrap();
    cluster.rw.resume();
    drop(old);
    offloaded(&cluster.rw).await;
    assert_serves(&cluster.rw, 0..270).await;
    new.checkpoint_after(&cluster.rw, Lsn::ZERO).await;
    new.prune(0).await;
    new.assert_restores(&[], 0..270).await;

    let rw = &mut cluster.rw;
    rw.kill();
    rw.set("offload-above", "off").start().await;
    rw.logged("back on the disk").await;
    rw.kill();
    drop(new);
    rw.unset("archive").start().await;
    assert_serves(rw, 0..270).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a2_a_restored_cluster_never_depends_on_the_original_archive() {
    let (original, new) = (Backup::new(), Backup::new());
    let mut cluster = start(&original, |rw| rw).await;
    fill(&cluster, 0..200).await;
    offloaded(&cluster.rw).await;
    // A restored cluster shares all epochs but the last with the original.
    cluster.crash_rw().await;
    original.next_checkpoint(&cluster.rw).await;
    cluster.rw.kill();

    let [mut plain, mut shared] = ["plain", "shared"].map(|name| Node::rw(cluster.dir.path(), name));
    original.run(&["restore", "--to", plain.data_dir().to_str().unwrap()], 0).await;
    share(&mut plain, &original).start().await;
    assert_eq!(until_error(&plain, "latest epoch").await.offloaded_files, 0);

    let to = shared.data_dir().display().to_string();
    original.run(&["restore", "--to", &to, "--offload-to", &original.place], 1).await;
    let restore = ["restore", "--to", &to, "--offload-to", &new.place];
    original.run(&restore, 0).await;
    // As if it had been interrupted, after an attempt from another archive.
    delete_files(headwater_wal::checkpoint::list(to.as_ref()).unwrap().iter().map(|(_, file)| file));
    fs::remove_dir_all(shared.data_dir().join(layers::DIRECTORY)).unwrap();
    let first = new.files().remove(0);
    let foreign = layers::LayerName::new(name_of(&first).range(), name_of(&first).horizon, 1);
    let foreign = first.with_file_name(foreign.to_string());
    fs::rename(first, &foreign).unwrap();
    original.run(&restore, 1).await;
    delete_files([foreign]);
    original.run(&restore, 0).await;
    assert!(size(&new.files()) > 500_000 && !files(&shared)[0].exists());
    drop(original);
    share(&mut shared, &new).start().await;
    assert_serves(&shared, 0..200).await;
    offloaded(&shared).await;
    new.checkpoint_after(&shared, Lsn::ZERO).await;
    new.prune(0).await;
    new.verify(0).await;
    assert_serves(&shared, 0..200).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a2_a_prune_spares_the_files_of_a_cluster_that_has_diverged_from_the_archive() {
    let backup = Backup::new();
    let mut cluster = start(&backup, |rw| rw).await;
    cluster.history().waive("the test forks the log");
    let mut ro = join(&cluster, &backup, |ro| ro).await;
    fill(&cluster, 0..2).await;
    cluster.rw.on_an_ros_disk(archived(&cluster.rw).await).await;
    ro.kill();
    fill(&cluster, 2..200).await;
    offloaded(&cluster.rw).await;
    cluster.rw.kill();

    ro.start().await;
    promote(&ro.client(PATIENCE).await, &Promotion { force: true, ..Promotion::default() }).await;
    let mut original = std::mem::replace(&mut cluster.rw, ro);
    backup.next_checkpoint(&cluster.rw).await;
    cluster.rw.kill();
    original.start().await;
    until_error(&original, "latest epoch").await;
    let hold = PathBuf::from(&backup.place).join("hold");
    eventually("the RW writes a hold", async || hold.exists().then_some(())).await;
    archived(&original).await;
    backup.prune(1).await;
    assert_serves(&original, 0..200).await;
    original.kill();
    delete_files([hold]);
    backup.prune(0).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a2_a_file_of_a_discarded_epoch_is_uploaded_again() {
    let backup = Backup::new();
    let mut cluster = start(&backup, |rw| rw).await;
    fill(&cluster, 0..200).await;
    offloaded(&cluster.rw).await;
    let mut ro = join(&cluster, &backup, |ro| ro).await;
    cluster.rw.on_an_ros_disk(archived(&cluster.rw).await).await;
    let old = cluster.rw.status().await.node;
    cluster.rw.kill();
    ro.kill();
    // As if the RW had restarted and uploaded the file, and the RO had received no record of that epoch.
    let discarded = PathBuf::from(format!("{}/{:020}-{old}/history", backup.place, 2));
    let first = backup.files().remove(0);
    fs::create_dir_all(&discarded).unwrap();
    fs::rename(&first, discarded.join(first.file_name().unwrap())).unwrap();
    ro.start().await;
    promote(&ro.client(PATIENCE).await, &Promotion::default()).await;
    cluster.rw = ro;
    backup.next_checkpoint(&cluster.rw).await;
    backup.make_prunable(&cluster.rw, Lsn::ZERO).await;
    backup.prune(0).await;
    assert!(!discarded.exists());
    assert_serves(&cluster.rw, 0..200).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn f19_files_that_no_client_reads_are_repaired_on_the_disk_and_in_the_archive() {
    let backup = Backup::new();
    let cluster = start(&backup, |rw| rw.set("scrub-every", "20ms")).await;
    let full = join(&cluster, &backup, |ro| ro.unset("offload-above").set("scrub-every", "20ms")).await;
    fill(&cluster, 0..200).await;
    offloaded(&cluster.rw).await;
    until(&full, "it has several files", |status| status.files > 1).await;
    let assert_repairs = async |node: &Node| {
        node.logged("history file repaired").await;
        assert_eq!(node.status().await.health.scrub_corruptions, Some(1));
        assert_serves(node, 0..200).await;
    };
    corrupt_first_file(&full);
    assert_repairs(&full).await;
    flip_bit(&backup.files()[0]);
    assert_repairs(&cluster.rw).await;
}
