//! The limit on locked memory, toward which every registration counts.

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use rustix::thread::{CapabilitySet, capabilities};

/// Raises the soft limit to the hard one, which needs no privilege. Call it before registering memory.
pub(super) fn raise() {
    let Rlimit { current, maximum } = getrlimit(Resource::Memlock);
    if current != maximum
        && let Err(error) = setrlimit(Resource::Memlock, Rlimit { current: maximum, maximum })
    {
        tracing::warn!(%error, "cannot raise the soft limit on locked memory");
    }
}

/// The soft limit in bytes, if there is any.
pub(super) fn limit() -> Option<u64> {
    getrlimit(Resource::Memlock).current
}

/// Whether this process has CAP_IPC_LOCK in the initial user namespace. Only there does it lift the limit.
pub(super) fn is_exempt() -> bool {
    let maps_all_users = |map: String| map.split_whitespace().eq(["0", "0", "4294967295"]);
    capabilities(None).is_ok_and(|sets| sets.effective.contains(CapabilitySet::IPC_LOCK))
        && std::fs::read_to_string("/proc/self/uid_map").is_ok_and(maps_all_users)
}
