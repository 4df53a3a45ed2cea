//! Reads the limits that the system puts on this process's memory.

use std::fs;

use rustix::process::{Resource, getrlimit};

use super::{Resident, cgroup};

/// The limits in bytes; `None` where there is none, or where it cannot be read.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Limits {
    /// The host's memory, without swap.
    pub ram: Option<u64>,
    /// The lowest limit of the process's cgroup and its ancestors.
    pub cgroup: Option<u64>,
    /// `RLIMIT_DATA`.
    pub data: Option<u64>,
    /// `RLIMIT_AS`.
    pub address_space: Option<u64>,
    /// The address space that the program and its libraries occupy.
    pub program: u64,
}

impl Limits {
    /// The limits of this process. Call it at start-up, before anything large is mapped.
    pub fn read() -> Limits {
        Limits {
            ram: fs::read_to_string("/proc/meminfo").ok().as_deref().and_then(total_ram),
            cgroup: cgroup::limit(&|path| fs::read_to_string(path).ok()),
            data: getrlimit(Resource::Data).current,
            address_space: getrlimit(Resource::As).current,
            program: Resident::read().map_or(0, |resident| resident.mapped),
        }
    }

    /// The address space that the rlimits leave now; `None` without one.
    pub(super) fn headroom(&self) -> Option<u64> {
        self.data.or(self.address_space)?;
        let now = Resident::read()?;
        let left = |limit: Option<u64>, used| Some(limit?.saturating_sub(used));
        left(self.data, now.data).into_iter().chain(left(self.address_space, now.mapped)).min()
    }
}

fn total_ram(meminfo: &str) -> Option<u64> {
    let kib = meminfo.lines().find_map(|line| line.strip_prefix("MemTotal:")?.strip_suffix("kB"))?;
    kib.trim().parse::<u64>().ok()?.checked_mul(1024)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ram_is_the_total_and_not_what_is_free() {
        assert_eq!(total_ram("MemFree:  7 kB\nMemTotal:       2048 kB\n"), Some(2 << 20));
        assert_eq!(total_ram("MemTotal: many kB\n"), None);
    }
}
