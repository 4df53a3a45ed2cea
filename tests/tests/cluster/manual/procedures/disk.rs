//! "Repair a disk" in docs/operations/runbooks.md, and "Disk" in docs/operations/cluster.md.

use std::env;

use headwater_client::{Client, ClientError, Options};
use headwater_protocol::{Error, ShardName};
use headwater_tests::cluster::PATIENCE;

use super::hosts::Hosts;
use super::section::Section;
use super::site::{ALL, Site, child, user_identity};
use super::status::has_problem;

const DISK_BYTES: u64 = 8 << 20;
/// With less data, a node can still make room by itself, when it deletes the log of evicted entries.
const FULL_BYTES: u64 = DISK_BYTES * 9 / 16;
const ENTRY_BYTES: u64 = 60_000;
/// The preallocated log must be small beside the disk.
const SETTINGS: [(&str, &str); 2] = [("ring_bytes", "256KiB"), ("segment_bytes", "128KiB")];

fn runbook() -> Section {
    Section::new("runbooks.md", "Repair a disk")
}

/// Gives a stopped node a disk of its own.
async fn move_to_a_small_disk(site: &mut Site, node: usize) {
    let data_dir = format!("disks/{node}/data");
    site.run(&format!("mkdir -p disks/{node} && mount -t tmpfs -o size={DISK_BYTES} tmpfs disks/{node}"))
        .await;
    site.copy_data(node, &data_dir).await;
    site.nodes[node].set("data_dir", &data_dir);
}

async fn doctor(site: &mut Site, node: usize) -> String {
    let doctor = Section::new("cluster.md", "Disk").code(runbook().code("headwater doctor --data-dir DIR"));
    site.run(&doctor.replace("DIR", site.nodes[node].data_dir())).await
}

/// Appends incompressible entries, and prints how many the RW has accepted.
#[tokio::test]
#[ignore = "the child process of another test"]
async fn append_in_bulk() {
    let Ok(shard) = env::var("BULK_SHARD") else { return };
    let shard = ShardName::new(&shard).unwrap();
    let count: u64 = env::var("BULK_ENTRIES").unwrap().parse().unwrap();
    let options = Options {
        nodes: env::var("HEADWATER_NODES").unwrap().split(',').map(String::from).collect(),
        identity: user_identity(),
        deadline: PATIENCE,
        ..Options::default()
    };
    let client = Client::connect(options).await.unwrap();
    let mut entry = vec![0; ENTRY_BYTES as usize];
    let mut accepted = 0;
    while accepted < count {
        fastrand::fill(&mut entry);
        match client.append(&shard, entry.clone().into()).await {
            Ok(_) => accepted += 1,
            Err(ClientError::Refused(Error::DiskFull)) => break,
            Err(error) => panic!("{error}"),
        }
    }
    println!("\naccepted {accepted}");
}

/// Appends `bytes`, unless the RW rejects an entry as `disk-full`. Returns the number of accepted entries.
async fn append_up_to(site: &mut Site, shard: &str, bytes: u64) -> u64 {
    let count = bytes / ENTRY_BYTES;
    let output =
        site.run(&format!("BULK_SHARD={shard} BULK_ENTRIES={count} {}", child("disk::append_in_bulk"))).await;
    output.lines().find_map(|line| line.strip_prefix("accepted ")).expect(&output).parse().unwrap()
}

async fn until_short_of_space(site: &mut Site, nodes: &[usize]) {
    let problems = ["disk-low", "disk-full"].map(|problem| runbook().code(problem));
    for &node in nodes {
        let address = site.nodes[node].address().to_owned();
        site.until(&format!("node {node} is short of space"), |status| {
            let report = status.node(&address)?;
            problems.iter().any(|problem| has_problem(report, problem)).then_some(())
        })
        .await;
    }
}

/// Appends to a new shard until the entries fill every disk, and checks that reads continue. Returns the seqno of its
/// head.
async fn fill(site: &mut Site, shard: &str) -> u64 {
    let disk_full = Section::new("cluster.md", "Disk").code("disk-full");
    let mut accepted = 0;
    let mut is_full = false;
    while !is_full {
        accepted += append_up_to(site, shard, DISK_BYTES).await;
        assert!(accepted * ENTRY_BYTES < DISK_BYTES, "the disk does not limit the appends");
        is_full = site
            .until("the RW has made room, or its data fills the disk", |status| {
                let rw = status.rw()?;
                let is_full = has_problem(rw, disk_full);
                (!is_full || rw.data_bytes >= FULL_BYTES).then_some(is_full)
            })
            .await;
    }
    until_short_of_space(site, &ALL).await;

    let data = site.data_so_far().await;
    for node in ALL {
        site.assert_node_has(node, &data).await;
    }
    assert_eq!(site.json(&format!("headwater head {shard}")).await["entry"]["seqno"], accepted - 1);
    accepted - 1
}

async fn fsync_is_turned_on_again(site: &mut Site, node: usize) {
    site.until_problem_on(node, runbook().code("fsync-off")).await;
    site.nodes[node].unset("fsync");
    site.restart(node).await;
    site.assert_healthy().await;
}

async fn a_shard_is_truncated(site: &mut Site) {
    let head = fill(site, "orders/truncated").await;
    site.run(&format!("headwater truncate orders/truncated {head}")).await;
    site.assert_healthy().await;
}

/// The RW crashes before the operator acts.
async fn a_retention_policy_is_set(site: &mut Site) {
    fill(site, "orders/limited").await;
    let rw = site.rw().await;
    site.kill(rw).await;
    site.start(&[rw]).await;
    site.run("headwater retention set orders/limited --max-entries 1").await;
    site.assert_healthy().await;
}

async fn space_is_added(site: &mut Site) {
    fill(site, "orders/kept").await;
    for node in ALL {
        site.run(&format!("mount -o remount,size={} disks/{node}", 2 * DISK_BYTES)).await;
    }
    site.assert_recovered().await;
}

async fn until_handed_over(site: &mut Site, rw: usize) {
    let address = site.nodes[rw].address().to_owned();
    site.until("another node is the RW", |status| (status.rw()?.address != address).then_some(())).await;
    site.append().await;
}

/// Only the RW's disk is full, so it hands over.
async fn another_programs_file_is_removed(site: &mut Site) {
    let rw = site.rw().await;
    site.assert_fails(&format!("cat /dev/zero >disks/{rw}/other"), "No space left").await;
    append_up_to(site, "orders/kept", DISK_BYTES / 8).await;
    until_handed_over(site, rw).await;
    until_short_of_space(site, &[rw]).await;
    site.run(&format!("rm disks/{rw}/other")).await;
    site.assert_healthy().await;
}

async fn a_stalled_rw_hands_over(site: &mut Site, hosts: &Hosts) {
    let rw = site.rw().await;
    hosts[rw].set_disk_hangs(true);
    until_handed_over(site, rw).await;
    hosts[rw].set_disk_hangs(false);
    site.assert_recovered().await;
}

async fn a_stalled_rw_is_replaced_without_etcd(site: &mut Site, hosts: &Hosts) {
    site.stop_all().await;
    site.set_everywhere("etcd", "off");
    site.set_everywhere("election_timeout", "off");
    site.start(&ALL).await;
    let rw = site.until_healthy().await;
    hosts[rw].set_disk_hangs(true);
    site.until_problem_on(rw, runbook().code("disk-stalled")).await;
    site.kill(rw).await;
    site.run(runbook().code("headwater promote")).await;
    site.append().await;
    hosts[rw].set_disk_hangs(false);
    site.start(&[rw]).await;
    site.assert_recovered().await;
}

#[tokio::test]
async fn full_and_stalled_disks_are_repaired() {
    let Some(mut site) = Site::open(&SETTINGS).await else { return };
    let hosts = site.faulty_hosts();
    site.stop_all().await;
    for node in ALL {
        move_to_a_small_disk(&mut site, node).await;
    }
    site.nodes[0].set("fsync", "off");
    site.start(&ALL).await;
    fsync_is_turned_on_again(&mut site, 0).await;
    assert!(doctor(&mut site, 0).await.contains("fdatasync in disks/0/data"));
    a_shard_is_truncated(&mut site).await;
    a_retention_policy_is_set(&mut site).await;
    space_is_added(&mut site).await;
    another_programs_file_is_removed(&mut site).await;
    a_stalled_rw_hands_over(&mut site, &hosts).await;
    a_stalled_rw_is_replaced_without_etcd(&mut site, &hosts).await;
}
