//! Enumerates the states in which a crash can leave a directory.
//!
//! A child process runs the change once, and `step.c` stops it before each file operation. What the directory holds
//! then is the result of a kill. A power loss may also undo any suffix of the directory changes since the last flush
//! of a directory, and return any set of files to their last flushed contents. Torn writes are left to the simulation.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::{BufRead, BufReader, Write};
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::rc::Rc;
use std::{env, thread};

use parking_lot::Mutex;

/// Names the directory that the child process changes.
const CHILD_DIR: &str = "CRASH_POINTS_DIR";

/// Until its `exec`, a child holds the directory locks of all threads. So one test runs at a time.
pub(crate) static SERIAL: Mutex<()> = Mutex::new(());

/// Each path with its file's contents, or `None` for a directory.
type State = BTreeMap<PathBuf, Option<Rc<[u8]>>>;
/// Each path with its file's inode, or `None` for a directory.
type Names = BTreeMap<PathBuf, Option<u64>>;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Disk {
    Roomy,
    Full,
}

/// Runs `prepare` on an empty directory, then `change`, and passes each state that a crash can leave to `check`.
///
/// `check` also receives the result of `prepare`, and whether the change had returned before the crash. Call this once
/// per test, and first: the child process runs the same test up to here.
pub(crate) fn check_every_crash<T>(
    disk: Disk,
    prepare: impl FnOnce(&Path) -> T,
    change: impl FnOnce(&Path),
    check: impl Fn(&Path, &T, bool),
) {
    if let Some(dir) = env::var_os(CHILD_DIR) {
        return change(Path::new(&dir));
    }
    let _serial = SERIAL.lock();
    headwater_wal::turn_flushing_off();
    let scratch = tempfile::tempdir().unwrap();
    let dir = scratch.path().join("data");
    let prepared = prepare(&dir);
    let states = trace(&dir, disk);
    assert!(states.len() > 2, "the change was not traced");
    for (state, has_returned) in &states {
        fs::remove_dir_all(&dir).unwrap();
        fs::create_dir(&dir).unwrap();
        for (path, contents) in state {
            match contents {
                Some(contents) => fs::write(dir.join(path), contents).unwrap(),
                None => fs::create_dir(dir.join(path)).unwrap(),
            }
        }
        let sizes = state.iter().map(|(path, contents)| (path, contents.as_ref().map(|bytes| bytes.len())));
        println!("after a crash: {:?}", BTreeMap::from_iter(sizes));
        check(&dir, &prepared, *has_returned);
    }
}

/// Runs the current test as a child process. Returns each possible state, and whether the change had returned.
fn trace(dir: &Path, disk: Disk) -> BTreeSet<(State, bool)> {
    let (source, library) = (dir.with_file_name("step.c"), dir.with_file_name("step.so"));
    fs::write(&source, include_str!("step.c")).unwrap();
    let compiled = Command::new("cc").args(["-shared", "-fPIC", "-o"]).arg(&library).arg(&source).status();
    assert!(compiled.unwrap().success());

    let mut model = Model::default();
    model.observe(dir);
    model.files.values_mut().for_each(|file| file.flushed = file.current.clone());
    let mut child = Command::new(env::current_exe().unwrap())
        .args([thread::current().name().unwrap(), "--exact", "--nocapture"])
        .env(CHILD_DIR, dir)
        .env("LD_PRELOAD", library)
        .envs((disk == Disk::Full).then_some(("DISK_FULL", "1")))
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let mut states = BTreeSet::new();
    for line in BufReader::new(child.stderr.take().unwrap()).lines().map(Result::unwrap) {
        let Some(flushes) = line.strip_prefix("step ") else {
            println!("{line}");
            continue;
        };
        model.observe(dir);
        states.extend(model.states().into_iter().map(|state| (state, false)));
        model.flush(flushes.parse().unwrap());
        child.stdin.as_mut().unwrap().write_all(b"\n").unwrap();
    }
    assert!(child.wait().unwrap().success(), "the change failed");
    model.observe(dir);
    states.extend(model.states().into_iter().map(|state| (state, true)));
    states
}

struct Tracked {
    /// Keeps the inode from being reused.
    handle: File,
    current: Rc<[u8]>,
    flushed: Rc<[u8]>,
}

#[derive(Default)]
struct Model {
    files: BTreeMap<u64, Tracked>,
    directories: BTreeSet<u64>,
    /// The durable names, then each later version.
    names: Vec<Names>,
}

impl Model {
    fn observe(&mut self, root: &Path) {
        let (mut names, mut pending) = (Names::new(), vec![root.to_owned()]);
        while let Some(dir) = pending.pop() {
            self.directories.insert(dir.metadata().unwrap().ino());
            for path in fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path()) {
                let inode = path.is_file().then(|| path.metadata().unwrap().ino());
                names.insert(path.strip_prefix(root).unwrap().into(), inode);
                let Some(inode) = inode else {
                    pending.push(path);
                    continue;
                };
                self.files.entry(inode).or_insert_with(|| Tracked {
                    handle: File::open(path).unwrap(),
                    current: Rc::default(),
                    flushed: Rc::default(),
                });
            }
        }
        self.names.push(names);
        self.names.dedup();
        for file in self.files.values_mut() {
            let mut bytes = vec![0; file.handle.metadata().unwrap().len() as usize];
            file.handle.read_exact_at(&mut bytes, 0).unwrap();
            if *file.current != bytes {
                file.current = bytes.into();
            }
        }
    }

    fn flush(&mut self, inode: u64) {
        if self.directories.contains(&inode) {
            self.names.drain(..self.names.len() - 1);
        } else if let Some(file) = self.files.get_mut(&inode) {
            file.flushed = file.current.clone();
        }
    }

    fn states(&self) -> Vec<State> {
        let mut all = Vec::new();
        for names in &self.names {
            let mut states = vec![State::new()];
            for (path, inode) in names {
                let mut versions = match inode.map(|inode| &self.files[&inode]) {
                    Some(file) => vec![Some(file.current.clone()), Some(file.flushed.clone())],
                    None => vec![None],
                };
                versions.dedup();
                let extend = |state: &State, version: &Option<_>| {
                    let mut state = state.clone();
                    state.insert(path.clone(), version.clone());
                    state
                };
                states =
                    versions.iter().flat_map(|version| states.iter().map(|s| extend(s, version))).collect();
            }
            all.append(&mut states);
        }
        all
    }
}
