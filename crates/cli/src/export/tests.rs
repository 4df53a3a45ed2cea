use std::fs;

use headwater_protocol::{Entry, Lsn, Seqno, ShardInfo, ShardName};

use super::destination::{Destination, check_empty};
use super::files::write_page;
use super::shard::Exported;
use super::snapshot::Copies;
use crate::failure::Failure;
use crate::logs;

fn shards() -> [ShardName; 2] {
    ["a", "b"].map(|name| ShardName::new(name).unwrap())
}

/// Writes one page per seqno to the shard with that index.
fn write(destination: &Destination, index: usize, seqnos: &[u64]) -> Exported {
    let (name, dir, mut written) = (shards()[index].clone(), destination.shard_dir(index), None);
    for seqno in seqnos {
        let page = [Entry { seqno: Seqno::new(*seqno).unwrap(), data: "x".into() }];
        written = Some(write_page(&name, &dir, written, &page).unwrap());
    }
    Exported { name, dir, is_lost: false, result: Ok(written) }
}

#[test]
fn import_detects_an_interrupted_export_and_a_failed_shard() {
    let (dir, shards) = (tempfile::tempdir().unwrap(), shards());
    let is_refused = || logs::read(dir.path()).unwrap_err().to_string().contains("incomplete export");
    let destination = Destination::create(dir.path(), &shards).unwrap();
    assert!(is_refused());
    let written = write(&destination, 0, &[0]);
    assert!(is_refused() && !dir.path().join("a").exists());
    let failed = Exported { result: Err(Failure::Interrupted), ..write(&destination, 1, &[]) };
    destination.commit(&[written, failed]).unwrap();
    let found = logs::read(dir.path()).unwrap();
    assert!(!found.verified && found.logs[0].versions.is_ok() && found.logs[1].versions.is_err());
}

#[test]
fn a_truncation_between_pages_drops_the_earlier_entries() {
    let (dir, shards) = (tempfile::tempdir().unwrap(), shards());
    let destination = Destination::create(dir.path(), &shards[..1]).unwrap();
    let written = write(&destination, 0, &[0, 1, 5, 6]);
    destination.commit(&[written]).unwrap();
    let versions = logs::read(dir.path()).unwrap().logs.remove(0).versions.unwrap();
    assert_eq!((versions.first.get(), versions.last().get()), (5, 6));
}

/// As for `a` after `A` on a file system that ignores case.
#[test]
fn a_shard_whose_directory_is_taken_is_still_exported() {
    let (dir, shards) = (tempfile::tempdir().unwrap(), shards());
    let destination = Destination::create(dir.path(), &shards).unwrap();
    let results = [0, 1].map(|index| write(&destination, index, &[0]));
    fs::create_dir_all(dir.path().join("a/taken")).unwrap();
    destination.commit(&results).unwrap();
    let found = logs::read(dir.path()).unwrap();
    assert!(found.verified && found.logs.len() == 2 && dir.path().join("a/taken").exists());
}

#[test]
fn the_directory_must_be_new_or_empty() {
    let dir = tempfile::tempdir().unwrap();
    let new = dir.path().join("new");
    check_empty(&new).unwrap();
    fs::create_dir(&new).unwrap();
    check_empty(&new).unwrap();
    assert!(check_empty(dir.path()).unwrap_err().to_string().contains("new exists"));
}

#[tokio::test]
async fn completed_copies_leave_the_buffer_when_room_runs_short() {
    let (dir, [name, _]) = (tempfile::tempdir().unwrap(), shards());
    let (destination, mut copies) = (Destination::create(dir.path(), &[]).unwrap(), Copies::default());
    let mut state = ShardInfo::new(name.clone(), Seqno::ZERO, Seqno::ZERO, Lsn::ZERO, 600);
    state.head_data = Some(vec![7; 600].into());
    copies.reopen(name, &destination).set_goal(state);
    copies.done.append(&mut copies.pending);
    let file = destination.shard_dir(0).join(logs::file_name(Seqno::ZERO));
    assert!(copies.make_room(2000).await <= 1400 && !file.exists());
    assert_eq!(copies.make_room(1000).await, 1000);
    assert_eq!(fs::read(file).unwrap(), [7; 600]);
}
