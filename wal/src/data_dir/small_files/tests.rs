use std::collections::BTreeMap;

use headwater_protocol::order::Pledge;
use headwater_protocol::replication::{Member, Members};
use headwater_protocol::{CommitMode, Epoch};
use uuid::Uuid;

use super::*;
use crate::DataDir;
use crate::data_dir::state::{COPIES, encode};
use crate::segment::{STATE_COPY, files_with};

type Known = (Uuid, u32, Pledge, Members, Option<CommitMode>, Option<Epoch>);

const SEPARATE: [&str; 6] = [NODE, PLEDGE, MEMBERS, COMMIT, DOUBT, STATE_COPY];
const WITH_STATE: [&str; 3] = [NODE, COPIES[0], COPIES[1]];

fn known(path: &Path) -> Known {
    let dir = DataDir::open(path).unwrap();
    let (pledge, members) = (dir.pledge().unwrap(), dir.members().unwrap());
    (
        dir.node(),
        NodeFile::read(path).unwrap().unwrap().format,
        pledge,
        members,
        dir.commit().unwrap(),
        dir.doubt().unwrap(),
    )
}

fn pledge(epoch: u64) -> Pledge {
    Pledge { epoch: Epoch::new(epoch), by: Uuid::nil() }
}

fn set_members(dir: &DataDir, count: u128) {
    let member = |node| Member { node, name: "name".into(), address: "address".into(), counts: true };
    let nodes = (1..count).map(Uuid::from_u128).chain([dir.node()]).map(member).collect();
    let members = Members { epoch: Epoch::new(5), revision: 2, nodes };
    dir.set_member_list(&members.into()).unwrap();
}

fn filled(format: u32) -> tempfile::TempDir {
    let temp = tempfile::tempdir().unwrap();
    let dir = DataDir::open(temp.path()).unwrap();
    dir.set_pledge(pledge(7)).unwrap();
    set_members(&dir, 2);
    dir.set_commit(CommitMode::Flushed(1)).unwrap();
    dir.write_json(DOUBT, &Epoch::new(3)).unwrap();
    if format < 4 {
        let mut texts = dir.files.inner.lock().texts.clone();
        texts.insert(NODE.into(), NodeFile { id: dir.node(), format }.encode());
        COPIES.iter().for_each(|name| fs::remove_file(temp.path().join(name)).unwrap());
        texts.iter().for_each(|(name, text)| fs::write(temp.path().join(name), text).unwrap());
        fs::write(temp.path().join(STATE_COPY), encode(&texts)).unwrap();
    }
    temp
}

/// The names and contents of the files in `dir`.
fn contents(dir: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let paths = fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path());
    paths.map(|path| (path.clone(), fs::read(path).unwrap())).collect()
}

fn put_back(dir: &Path, files: &BTreeMap<PathBuf, Vec<u8>>) {
    contents(dir).keys().for_each(|path| fs::remove_file(path).unwrap());
    files.iter().for_each(|(path, bytes)| fs::write(path, bytes).unwrap());
}

fn set_contents(path: &Path, bytes: Option<&[u8]>) {
    bytes.map_or_else(|| fs::remove_file(path), |bytes| fs::write(path, bytes)).unwrap();
}

#[test]
fn any_damage_to_one_file_is_repaired() {
    for (format, names) in [(3, &SEPARATE[..]), (4, &WITH_STATE)] {
        let temp = filled(format);
        let stored = contents(temp.path());
        let expected = known(temp.path());
        let opened = contents(temp.path());
        for name in names {
            let path = temp.path().join(name);
            let valid = &stored[&path];
            let used = valid.iter().rposition(|byte| *byte != 0).unwrap() + 1;
            let flipped = (0..used).step_by(used.div_ceil(24)).chain([used.saturating_sub(2)]).map(|at| {
                let mut bytes = valid.clone();
                bytes[at] ^= 1;
                Some(bytes)
            });
            for damaged in flipped.chain([None, Some(valid[..used / 2].into()), Some(vec![0; valid.len()])]) {
                put_back(temp.path(), &stored);
                set_contents(&path, damaged.as_deref());
                assert_eq!(known(temp.path()), expected, "{name}: {damaged:?}");
                assert!(contents(temp.path()) == opened, "{name}: {damaged:?}");
            }
        }
    }
}

/// That includes each file from before the migration, and a state that was shorter or longer.
#[test]
fn an_older_version_of_any_file_hides_nothing() {
    let temp = filled(3);
    let mut older = Vec::new();
    let changes: [fn(&DataDir); 5] = [
        |_| {},
        |dir| set_members(dir, 64),
        |dir| set_members(dir, 3),
        |dir| _ = dir.renew_node_id().unwrap(),
        |dir| dir.set_pledge(pledge(8)).unwrap(),
    ];
    for change in changes {
        let paths = SEPARATE.iter().chain(&COPIES).map(|name| temp.path().join(name));
        older.extend(paths.filter_map(|path| Some((fs::read(&path).ok()?, path))));
        change(&DataDir::open(temp.path()).unwrap());
    }
    let expected = known(temp.path());
    assert_eq!((expected.1, expected.2, expected.3.nodes.len()), (4, pledge(8), 3));
    for (bytes, path) in older {
        fs::write(&path, bytes).unwrap();
        assert_eq!(known(temp.path()), expected, "{}", path.display());
        assert!(SEPARATE[1..].iter().all(|name| !temp.path().join(name).exists()));
    }
}

#[test]
fn a_directory_that_has_lost_both_copies_is_refused_and_left_as_it_is() {
    for damaged in [None, Some(&b"0 {}"[..])] {
        let temp = filled(4);
        COPIES.iter().for_each(|name| set_contents(&temp.path().join(name), damaged));
        for _ in 0..2 {
            let error = DataDir::open(temp.path()).unwrap_err().to_string();
            assert!(error.contains("state-a is corrupt"), "{error}");
        }
    }
}

#[test]
fn a_scrub_restores_every_file_from_memory() {
    let temp = filled(4);
    let expected = known(temp.path());
    let dir = DataDir::open(temp.path()).unwrap();
    WITH_STATE.iter().for_each(|name| fs::write(temp.path().join(name), "corrupt").unwrap());
    assert_eq!([dir.files.scrub().unwrap(), dir.files.scrub().unwrap()], [3, 0]);
    drop(dir);
    assert_eq!(known(temp.path()), expected);
}

/// The second write must start with the copy that the first has left invalid.
#[test]
fn failed_writes_never_touch_the_only_valid_copy() {
    for name in COPIES {
        let temp = filled(4);
        let (dir, path) = (DataDir::open(temp.path()).unwrap(), temp.path().join(name));
        fs::remove_file(&path).unwrap();
        fs::create_dir(&path).unwrap();
        assert!(dir.set_pledge(pledge(8)).is_err() && dir.set_pledge(pledge(9)).is_err());
        drop(dir);
        fs::remove_dir(&path).unwrap();
        assert!([pledge(7), pledge(8)].contains(&known(temp.path()).2), "{name}");
    }
}

#[test]
fn f3_only_a_corrupt_log_leaves_its_node_the_id() {
    for (format, why, keeps_id) in [(4, "damaged", true), (4, "diverged", false), (3, "damaged", true)] {
        let temp = filled(format);
        let before = known(temp.path());
        fs::write(temp.path().join("0.wal"), "").unwrap();
        let quarantine = DataDir::open(temp.path()).unwrap().quarantine(why).unwrap().unwrap();
        let after = known(temp.path());
        let doubt = Some(Epoch::new(if keeps_id { 5 } else { 3 }));
        assert_eq!((after.0 == before.0, after.2, after.5), (keeps_id, before.2, doubt), "{format} {why}");
        let moved = known(&quarantine);
        assert_eq!((moved.0, moved.1), (before.0, 4));
    }
}

#[test]
fn a_change_by_an_earlier_release_is_kept() {
    let temp = filled(3);
    // That release may also follow a migration that has not reached its second step.
    State::create(temp.path(), read_texts(temp.path()).unwrap()).unwrap();
    for file in files_with(temp.path(), &[TEMP_EXTENSION]).unwrap() {
        fs::remove_file(file).unwrap();
    }
    fs::write(temp.path().join(PLEDGE), serde_json::to_vec(&pledge(9)).unwrap()).unwrap();
    assert_eq!(known(temp.path()).2, pledge(9));
}

#[test]
fn a_corrupt_file_without_a_copy_is_an_error_until_it_is_restored() {
    let temp = filled(3);
    let stored = contents(temp.path());
    let (expected, path) = (known(temp.path()), temp.path().join(PLEDGE));
    let valid = &stored[&path];
    put_back(temp.path(), &stored);
    fs::remove_file(temp.path().join(STATE_COPY)).unwrap();
    fs::write(&path, "{").unwrap();
    let damaged = contents(temp.path());
    let error = DataDir::open(temp.path()).unwrap_err();
    assert!(contents(temp.path()) == damaged, "the directory has changed");
    assert!(error.to_string().contains("pledge is corrupt"), "{error}");
    fs::write(&path, valid).unwrap();
    assert_eq!(known(temp.path()), expected);
}
