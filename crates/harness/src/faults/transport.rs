//! Keeps ROs off shared memory for a while, and recognizes their switches to a faster transport.

use std::path::PathBuf;
use std::{fs, io};

use crate::cluster::Node;

/// The RW's socket for shared memory links, under another name until this is dropped.
///
/// Meanwhile, an RO with `transport = auto` attaches over tcp. Existing links are not affected.
pub struct HiddenSocket {
    socket: PathBuf,
    hidden: PathBuf,
}

impl HiddenSocket {
    /// Hides the socket of a running RW.
    pub fn of(rw: &Node) -> io::Result<HiddenSocket> {
        let socket = rw.data_dir().join("rw.sock");
        let hidden = socket.with_extension("hidden");
        fs::rename(&socket, &hidden)?;
        Ok(HiddenSocket { socket, hidden })
    }
}

impl Drop for HiddenSocket {
    fn drop(&mut self) {
        // Unlike a rename, a link never replaces the socket of a later epoch.
        let _ = fs::hard_link(&self.hidden, &self.socket);
        let _ = fs::remove_file(&self.hidden);
    }
}

/// An RO's switches of transport, in all its runs.
///
/// They are read from its log, because its status cannot tell a switch from a reconnection after a failure.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct TransportSwitches {
    /// The links that it closed in favour of a faster one.
    pub begun: u64,
    /// Those whose successor did use shm or verbs.
    pub completed: u64,
}

impl TransportSwitches {
    /// Counts a node's switches so far.
    pub fn of(node: &Node) -> TransportSwitches {
        TransportSwitches::in_log(&node.log())
    }

    fn in_log(log: &str) -> TransportSwitches {
        let mut switches = TransportSwitches::default();
        let mut is_switching = false;
        for line in log.lines() {
            if line.contains("link to the RW closed why=a faster transport is available") {
                switches.begun += 1;
                is_switching = true;
            } else if line.contains("attached to the RW rw=") {
                let is_faster = line.contains(" transport=shm ") || line.contains(" transport=verbs ");
                switches.completed += u64::from(is_switching && is_faster);
                is_switching = false;
            }
        }
        switches
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_faster_link_after_a_deliberate_close_completes_a_switch() {
        let switch = "link to the RW closed why=a faster transport is available applied=8";
        let failure = "link to the RW closed why=connection reset applied=8";
        let [tcp, shm, verbs] =
            ["tcp", "shm", "verbs"].map(|name| format!("attached to the RW rw=a transport={name} epoch=1"));
        let log = [&tcp, switch, &tcp, failure, &shm, failure, &tcp, switch, &verbs, failure, &shm];
        assert_eq!(TransportSwitches::in_log(&log.join("\n")), TransportSwitches { begun: 2, completed: 1 });
    }

    #[test]
    fn a_hidden_socket_returns_unless_it_was_replaced() {
        let dir = tempfile::tempdir().unwrap();
        let rw = Node::rw(dir.path(), "rw");
        let socket = rw.data_dir().join("rw.sock");
        fs::create_dir(rw.data_dir()).unwrap();
        fs::write(&socket, "first").unwrap();
        drop(HiddenSocket::of(&rw).unwrap());
        assert_eq!(fs::read_to_string(&socket).unwrap(), "first");

        let hidden = HiddenSocket::of(&rw).unwrap();
        fs::write(&socket, "second").unwrap();
        drop(hidden);
        assert_eq!(fs::read_to_string(&socket).unwrap(), "second");
        assert_eq!(fs::read_dir(rw.data_dir()).unwrap().count(), 1);
    }
}
