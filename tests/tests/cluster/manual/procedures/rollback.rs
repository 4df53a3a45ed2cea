//! "Recover from a rolled-back disk" in docs/operations/runbooks.md, and "Diverged archives" in backup.md.

use super::data::Data;
use super::section::Section;
use super::site::{ALL, ARCHIVE, Site, WITHOUT_ETCD};

fn section() -> Section {
    Section::new("runbooks.md", "Recover from a rolled-back disk")
}

/// Imitates a file system snapshot of a running node. The node recognizes a copy by the creation time of `log.flushed`,
/// so a hard link preserves that file.
async fn take_snapshot(site: &mut Site, node: usize) {
    let dir = site.nodes[node].data_dir().to_owned();
    let pid = site.nodes[node].pid.clone().unwrap();
    site.signal(node, "SIGSTOP").await;
    site.until_succeeds(&format!("! grep -h ^State: /proc/{pid}/task/*/status | grep -v stopped")).await;
    site.run(&format!("cp -a {dir} snapshot && ln {dir}/log.flushed original.flushed")).await;
    site.signal(node, "SIGCONT").await;
}

async fn restore_snapshot(site: &mut Site, node: usize) {
    let dir = site.nodes[node].data_dir().to_owned();
    site.run("cat snapshot/log.flushed >original.flushed && mv original.flushed snapshot/log.flushed").await;
    site.run(&format!("rm -r {dir} && mv snapshot {dir}")).await;
}

/// Copies the data directories of the stopped cluster, and lets it continue through a switchover. Returns the copies' data.
async fn back_up_all(site: &mut Site) -> Data {
    site.stop_all().await;
    let data = site.data_so_far().await;
    for node in ALL {
        site.copy_data(node, &format!("backup/{node}")).await;
    }
    site.start(&ALL).await;
    site.rw().await;
    site.append().await;
    site.until_healthy().await;
    site.run("headwater switchover").await;
    site.until_written().await;
    site.until_archived().await;
    data
}

async fn one_node_starts_from_a_copy(site: &mut Site) {
    let rw = site.rw().await;
    site.stop(rw).await;
    site.replace_data(rw, &format!("backup/{rw}")).await;
    site.start(&[rw]).await;
    site.assert_recovered().await;
}

async fn all_nodes_start_from_copies(site: &mut Site, data: Data) {
    site.stop_all().await;
    for node in ALL {
        site.replace_data(node, &format!("backup/{node}")).await;
    }
    site.return_to(data).await;
    site.start(&ALL).await;
    site.rw().await;
    site.append().await;
    // With etcd, the copies continue in a later epoch, which supersedes the abandoned branch.
    if !site.nodes[0].uses_etcd() {
        remove_the_abandoned_branch(site).await;
    }
    site.assert_recovered().await;
    site.assert_archive_restores(ARCHIVE).await;
}

/// The other nodes lose their disks.
async fn one_copy_starts_alone(site: &mut Site, data: Data) {
    site.stop_all().await;
    site.replace_data(0, "backup/0").await;
    site.run("rm -r data/{2,3,4}").await;
    site.return_to(data).await;
    site.start(&[0]).await;
    site.until_problem("no-rw").await;
    site.run(section().code("headwater promote --force")).await;
    site.start(&ALL[1..]).await;
    site.append().await;
    acknowledge_the_loss(site).await;
    remove_the_abandoned_branch(site).await;
    site.assert_recovered().await;
    site.assert_archive_restores(ARCHIVE).await;
}

async fn acknowledge_the_loss(site: &mut Site) {
    let section = Section::new("runbooks.md", "Repair replication");
    // A node that returns with lost writes reports the loss again.
    site.until("every RO is attached", |status| (status.rw()?.replicas.len() == 3).then_some(())).await;
    site.until_problem(section.code("writes-lost")).await;
    site.run(section.code("headwater acknowledge-loss")).await;
}

async fn remove_the_abandoned_branch(site: &mut Site) {
    let section = Section::new("backup.md", "Diverged archives");
    site.until_problem(section.code("archive-failing")).await;
    let (epoch, error) = site
        .until("the RW names the other branch", |status| {
            let rw = status.rw()?;
            Some((rw.epoch, rw.archive.as_ref()?.error.clone()?))
        })
        .await;
    let directories = site.run(&format!("(cd {ARCHIVE} && ls -d 0*)")).await;
    println!("epoch {epoch}: {error}\n{directories}");
    let is_later = |name: &str| name.split('-').next().unwrap().parse::<u64>().unwrap() > epoch.get();
    for name in directories.lines().filter(|name| error.contains(name) || is_later(name)) {
        site.run(&format!("mv {ARCHIVE}/{name} $(mktemp -d -p ~)")).await;
    }
    site.run(&format!("rm -f {ARCHIVE}/{}", section.code("hold"))).await;
}

/// Only the RW and the rolled-back node had the last write, so the two ROs must not elect one of themselves.
async fn a_marked_snapshot_waits_for_the_last_write(site: &mut Site) {
    let [rw, rolled_back, lagging] = site.voters().await;
    site.stop(lagging).await;
    take_snapshot(site, rolled_back).await;
    site.append().await;
    site.kill(rolled_back).await;
    site.kill(rw).await;
    restore_snapshot(site, rolled_back).await;
    let mark = section().code("cp log.flushed copy && mv copy log.flushed");
    site.run(&format!("(cd {} && {mark})", site.nodes[rolled_back].data_dir())).await;
    site.start(&[rolled_back, lagging]).await;
    site.assert_fails("headwater promote", "--force").await;
    site.start(&[rw]).await;
    site.run("headwater promote").await;
    site.assert_recovered().await;
}

/// Returns the RW, and the data in its snapshot.
async fn roll_back_the_rw(site: &mut Site) -> (usize, Data) {
    let rw = site.rw().await;
    let data = site.data_so_far().await;
    take_snapshot(site, rw).await;
    site.append().await;
    // The ROs learn from the next records that this write was committed.
    site.until_written().await;
    site.kill(rw).await;
    restore_snapshot(site, rw).await;
    site.run(": >~/.log").await;
    site.start(&[rw]).await;
    site.until_logged(section().code("data directory was rolled back")).await;
    (rw, data)
}

#[tokio::test]
async fn copies_with_etcd() {
    let Some(mut site) = Site::open(&[]).await else { return };
    let data = back_up_all(&mut site).await;
    one_node_starts_from_a_copy(&mut site).await;
    all_nodes_start_from_copies(&mut site, data).await;
}

#[tokio::test]
async fn copies_without_etcd() {
    let Some(mut site) = Site::open(&WITHOUT_ETCD).await else { return };
    let data = back_up_all(&mut site).await;
    all_nodes_start_from_copies(&mut site, data.clone()).await;
    one_copy_starts_alone(&mut site, data).await;
}

#[tokio::test]
async fn snapshots() {
    let Some(mut site) = Site::open(&WITHOUT_ETCD).await else { return };
    a_marked_snapshot_waits_for_the_last_write(&mut site).await;

    roll_back_the_rw(&mut site).await;
    site.run(section().code("headwater promote")).await;
    site.assert_recovered().await;

    let (rw, data) = roll_back_the_rw(&mut site).await;
    site.return_to(data).await;
    let promote = section().code("headwater promote --force --to NODE");
    site.run(&promote.replace("NODE", site.nodes[rw].name())).await;
    acknowledge_the_loss(&mut site).await;
    site.assert_recovered().await;
    site.assert_archive_restores(ARCHIVE).await;
}
