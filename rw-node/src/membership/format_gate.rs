//! Keeps records of log format 2 apart from nodes that cannot read them.
//!
//! Whichever comes first excludes the other: an old node blocks the first such record, and that record bars old
//! nodes for good. One lock decides, so a handshake cannot race with the write.

use std::sync::Arc;

use headwater_protocol::Error;
use headwater_protocol::formats::NEWEST;
use headwater_protocol::replication::{Hello, Member};
use headwater_wal::DataDir;
use parking_lot::Mutex;
use tracing::info;

/// The number of nodes that an error names.
const NAMED_MAX: usize = 4;

/// Decides whether the RW may append a record of the newest format, and whether it may serve an old RO.
pub(crate) struct FormatGate {
    dir: Arc<DataDir>,
    state: Mutex<State>,
}

struct State {
    /// The log may have a record of the newest format. No [`OldReader`] exists then.
    is_raised: bool,
    /// Members that are not known to read the newest format.
    old_members: Vec<Member>,
    /// One per [`OldReader`].
    old_readers: Vec<Arc<Hello>>,
}

/// An old RO's permission to receive the log or a checkpoint. The gate stays closed while it exists.
pub(crate) struct OldReader {
    gate: Arc<FormatGate>,
    hello: Arc<Hello>,
}

impl FormatGate {
    /// `log_format` must cover the whole log, including its uncommitted tail.
    pub(crate) fn new(dir: Arc<DataDir>, log_format: u32) -> Arc<FormatGate> {
        let state =
            State { is_raised: log_format >= NEWEST, old_members: Vec::new(), old_readers: Vec::new() };
        Arc::new(FormatGate { dir, state: Mutex::new(state) })
    }

    /// Permits records of the newest format from now on, or names the nodes that prevent it.
    /// The first success writes to the disk.
    pub(crate) fn open(&self) -> Result<(), Error> {
        let mut state = self.state.lock();
        if !state.is_raised
            && let Some(obstacles) = state.obstacles()
        {
            return Err(Error::upgrade_needed(obstacles));
        }
        self.dir.raise_format(NEWEST).map_err(|error| {
            if error.source.kind() == std::io::ErrorKind::StorageFull {
                Error::DiskFull
            } else {
                Error::Overloaded(format!("cannot raise the log format: {error}"))
            }
        })?;
        if !std::mem::replace(&mut state.is_raised, true) {
            info!(format = NEWEST, "log format raised");
        }
        Ok(())
    }

    /// Replaces the list of members that are not known to read the newest format.
    pub(crate) fn set_old_members(&self, members: Vec<Member>) {
        self.state.lock().old_members = members;
    }

    /// Admits an RO that reads up to `format`, or returns the message that refuses it.
    pub(crate) fn admit(self: &Arc<Self>, hello: &Hello, format: u32) -> Result<Option<OldReader>, String> {
        if format >= NEWEST {
            return Ok(None);
        }
        let mut state = self.state.lock();
        if state.is_raised {
            return Err(format!(
                "the cluster's log has format {NEWEST}, but {} reads only format {format}; upgrade it",
                hello.name
            ));
        }
        let hello = Arc::new(hello.clone());
        state.old_readers.push(hello.clone());
        Ok(Some(OldReader { gate: self.clone(), hello }))
    }
}

impl State {
    /// Names the nodes that keep the gate closed, with the remedy for each.
    fn obstacles(&self) -> Option<String> {
        let members = self.old_members.iter().map(|Member { name, address, .. }| {
            format!(
                "member {name} at {address} is not known to read it (upgrade and start it, or run `headwater forget {name}`)"
            )
        });
        let mut obstacles: Vec<String> = members.collect();
        for Hello { node, name, address, .. } in self.old_readers.iter().map(Arc::as_ref) {
            let obstacle = format!("RO {name} at {address} cannot read it (upgrade or stop it)");
            if self.old_members.iter().all(|member| member.node != *node) && !obstacles.contains(&obstacle) {
                obstacles.push(obstacle);
            }
        }
        let unnamed = obstacles.len().saturating_sub(NAMED_MAX);
        if unnamed > 0 {
            obstacles.truncate(NAMED_MAX);
            obstacles.push(format!("and {unnamed} more"));
        }
        (!obstacles.is_empty()).then(|| obstacles.join("; "))
    }
}

impl Drop for OldReader {
    fn drop(&mut self) {
        self.gate.state.lock().old_readers.retain(|hello| !Arc::ptr_eq(hello, &self.hello));
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Barrier;

    use headwater_protocol::Epoch;
    use headwater_protocol::formats::FIRST;
    use uuid::Uuid;

    use super::*;

    fn hello(name: &str) -> Hello {
        Hello {
            node: Uuid::new_v4(),
            name: name.into(),
            address: "host:1".into(),
            cluster: String::new(),
            cluster_id: None,
            keeps_log: false,
            pledged: Epoch::NONE,
        }
    }

    fn data_dir() -> (tempfile::TempDir, Arc<DataDir>) {
        let files = tempfile::tempdir().unwrap();
        let dir = Arc::new(DataDir::open(files.path()).unwrap());
        (files, dir)
    }

    #[test]
    fn exactly_one_of_an_old_ro_and_the_first_write_wins() {
        let (_files, dir) = data_dir();
        for _ in 0..200 {
            let (gate, start) = (FormatGate::new(dir.clone(), FIRST), Barrier::new(2));
            let (admitted, opened) = std::thread::scope(|scope| {
                let admitted = scope.spawn(|| (start.wait(), gate.admit(&hello("old"), FIRST)).1);
                let opened = (start.wait(), gate.open()).1;
                (admitted.join().unwrap(), opened)
            });
            assert_ne!(admitted.is_ok(), opened.is_ok());
        }
    }

    #[test]
    fn the_gate_stays_closed_until_the_last_old_reader_has_left() {
        let (_files, dir) = data_dir();
        let gate = FormatGate::new(dir.clone(), FIRST);
        let mut readers: Vec<_> = (0..6).map(|n| gate.admit(&hello(&format!("old{n}")), FIRST)).collect();
        let error = gate.open().unwrap_err().to_string();
        assert!(error.contains("RO old3 at host:1") && error.ends_with("and 2 more"), "{error}");
        readers.drain(..5).for_each(drop);
        assert!(gate.open().unwrap_err().to_string().contains("RO old5 at"));
        assert_eq!(dir.format(), FIRST);
        readers.clear();
        assert_eq!((gate.open(), dir.format()), (Ok(()), NEWEST));
    }

    #[test]
    fn a_log_that_has_the_format_waits_for_no_member() {
        let (_files, dir) = data_dir();
        let gate = FormatGate::new(dir, NEWEST);
        assert!(gate.admit(&hello("old"), FIRST).is_err());
        let Hello { node, name, address, .. } = hello("unknown");
        gate.set_old_members(vec![Member { node, name, address, counts: true }]);
        assert_eq!(gate.open(), Ok(()));
    }
}
