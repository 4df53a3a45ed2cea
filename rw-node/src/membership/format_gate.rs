//! Keeps records of a log format apart from nodes that cannot read them.
//!
//! Whichever comes first excludes the other: an old node blocks the first such record, and that record bars old
//! nodes for good. One lock decides, so a handshake cannot race with the write.

use std::sync::Arc;

use headwater_protocol::Error;
use headwater_protocol::formats::{COMMITS, NEWEST};
use headwater_protocol::replication::{Hello, Member};
use headwater_wal::DataDir;
use parking_lot::Mutex;
use tracing::info;

/// The number of nodes that an error names.
const NAMED_MAX: usize = 4;

/// Decides whether the RW may append a record of a later format, and whether it may serve an old RO.
pub(crate) struct FormatGate {
    dir: Arc<DataDir>,
    state: Mutex<State>,
}

struct State {
    /// The newest format that the log may contain. Every [`OldReader`] can read it.
    format: u32,
    /// The setting `log_format_max`.
    format_max: u32,
    /// Each member, and the newest format that it is known to read.
    members: Vec<(Member, u32)>,
    /// One per [`OldReader`], with its newest format.
    old_readers: Vec<(Arc<Hello>, u32)>,
}

/// An old RO's permission to receive the log or a checkpoint. Later formats are barred while it exists.
pub(crate) struct OldReader {
    gate: Arc<FormatGate>,
    hello: Arc<Hello>,
}

impl FormatGate {
    /// `log_format` must cover the whole log, including its uncommitted tail.
    pub(crate) fn new(dir: Arc<DataDir>, log_format: u32) -> Arc<FormatGate> {
        let state =
            State { format: log_format, format_max: NEWEST, members: Vec::new(), old_readers: Vec::new() };
        Arc::new(FormatGate { dir, state: Mutex::new(state) })
    }

    /// Keeps the format from rising above `format_max`.
    pub(crate) fn limit(&self, format_max: u32) {
        self.state.lock().format_max = format_max;
    }

    /// The setting `log_format_max`.
    pub(crate) fn format_max(&self) -> u32 {
        self.state.lock().format_max
    }

    /// Permits records of `format` from now on, or names what prevents it. The first success writes to the disk.
    pub(crate) fn open(&self, format: u32) -> Result<(), Error> {
        let mut state = self.state.lock();
        if state.format < format
            && let Some(obstacles) = state.obstacles(format)
        {
            return Err(match format {
                COMMITS => Error::upgrade_needed(obstacles),
                _ => Error::InvalidArgument(format!("cannot use log format {format}: {obstacles}")),
            });
        }
        self.dir.raise_format(format).map_err(|error| {
            if error.source.kind() == std::io::ErrorKind::StorageFull {
                Error::DiskFull
            } else {
                Error::Overloaded(format!("cannot raise the log format: {error}"))
            }
        })?;
        if state.format < format {
            state.format = format;
            info!(format, "log format raised");
        }
        Ok(())
    }

    /// Replaces the members, and the newest format that each is known to read.
    pub(crate) fn set_members(&self, members: Vec<(Member, u32)>) {
        self.state.lock().members = members;
    }

    /// Admits an RO that reads up to `format`, or returns the message that refuses it.
    pub(crate) fn admit(self: &Arc<Self>, hello: &Hello, format: u32) -> Result<Option<OldReader>, String> {
        if format >= NEWEST {
            return Ok(None);
        }
        let mut state = self.state.lock();
        if format < state.format {
            return Err(format!(
                "the cluster's log has format {}, but {} reads only format {format}; upgrade it",
                state.format, hello.name
            ));
        }
        let hello = Arc::new(hello.clone());
        state.old_readers.push((hello.clone(), format));
        Ok(Some(OldReader { gate: self.clone(), hello }))
    }
}

impl State {
    /// Names the setting or the nodes that bar `format`, with the remedy for each.
    fn obstacles(&self, format: u32) -> Option<String> {
        if format > self.format_max {
            return Some(format!(
                "the RW has log_format_max = {} (restart it with a higher value)",
                self.format_max
            ));
        }
        let members = older(&self.members, format).map(|Member { name, address, .. }| {
            format!(
                "member {name} at {address} is not known to read it (upgrade and start it, or run `headwater forget {name}`)"
            )
        });
        let mut obstacles: Vec<String> = members.collect();
        for Hello { node, name, address, .. } in older(&self.old_readers, format).map(Arc::as_ref) {
            let obstacle = format!("RO {name} at {address} cannot read it (upgrade or stop it)");
            if older(&self.members, format).all(|member| member.node != *node)
                && !obstacles.contains(&obstacle)
            {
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

/// The nodes that cannot read `format`.
fn older<T>(nodes: &[(T, u32)], format: u32) -> impl Iterator<Item = &T> {
    nodes.iter().filter(move |(_, newest)| *newest < format).map(|(node, _)| node)
}

impl Drop for OldReader {
    fn drop(&mut self) {
        self.gate.state.lock().old_readers.retain(|(hello, _)| !Arc::ptr_eq(hello, &self.hello));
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
                let opened = (start.wait(), gate.open(NEWEST)).1;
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
        let error = gate.open(NEWEST).unwrap_err().to_string();
        assert!(error.contains("RO old3 at host:1") && error.ends_with("and 2 more"), "{error}");
        readers.drain(..5).for_each(drop);
        assert!(gate.open(NEWEST).unwrap_err().to_string().contains("RO old5 at"));
        assert_eq!(dir.format(), FIRST);
        readers.clear();
        assert_eq!((gate.open(NEWEST), dir.format()), (Ok(()), NEWEST));
    }

    #[test]
    fn a_node_that_reads_format_2_bars_only_later_formats() {
        let (_files, dir) = data_dir();
        let gate = FormatGate::new(dir.clone(), FIRST);
        let Hello { node, name, address, .. } = hello("down");
        gate.set_members(vec![(Member { node, name, address, counts: true }, COMMITS)]);
        assert_eq!(gate.open(COMMITS), Ok(()));
        let reader = gate.admit(&hello("up"), COMMITS).unwrap();
        let error = gate.open(NEWEST).unwrap_err().to_string();
        assert!(error.contains("format 4: member down") && error.contains("RO up"), "{error}");
        assert_eq!(dir.format(), COMMITS);
        drop(reader);
        gate.set_members(Vec::new());
        assert_eq!(gate.open(NEWEST), Ok(()));
        assert!(gate.admit(&hello("up"), COMMITS).is_err());
    }

    #[test]
    fn the_limit_bars_only_formats_that_the_log_lacks() {
        for log_format in FIRST..=NEWEST {
            let (_files, dir) = data_dir();
            let gate = FormatGate::new(dir, log_format);
            gate.limit(FIRST);
            for format in [COMMITS, NEWEST] {
                assert_eq!(gate.open(format).is_ok(), format <= log_format);
            }
        }
    }

    #[test]
    fn a_log_that_has_the_format_waits_for_no_member() {
        let (_files, dir) = data_dir();
        let gate = FormatGate::new(dir, NEWEST);
        assert!(gate.admit(&hello("old"), FIRST).is_err());
        let Hello { node, name, address, .. } = hello("unknown");
        gate.set_members(vec![(Member { node, name, address, counts: true }, FIRST)]);
        assert_eq!(gate.open(NEWEST), Ok(()));
    }
}
