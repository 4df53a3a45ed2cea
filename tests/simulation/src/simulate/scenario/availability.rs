//! Decides which nodes must be able to serve. Only injected faults excuse a node, never its failure to respond.

use headwater_protocol::status::NodeReport;

use super::doubt::log_end;
use super::faults::Fault;
use super::{CLIENTS, Cluster, NODES};
use crate::kernel::{self, ProcessState};

impl Cluster {
    /// The sets of nodes that could serve: a possible RW, and those that can follow it.
    pub(super) fn viable_groups(&self, rw: usize) -> Vec<Vec<usize>> {
        let replicas = usize::from(self.features.commit.replicas());
        let is_running = |process| kernel::state(process) == ProcessState::Running;
        let is_able = |node: &usize| {
            let reaches_etcd = self.etcd.is_none_or(|etcd| {
                is_running(etcd) && kernel::is_linked(self.site.host(*node), self.site.etcd_host)
            });
            let disk = self.disks[*node];
            is_running(self.processes[*node]) && !disk.is_full && !disk.hangs && reaches_etcd
        };
        let can_be_rw = |node: &usize| {
            (self.etcd.is_some() || *node == rw) && kernel::is_linked(self.site.host(*node), CLIENTS)
        };
        let group_of = |node: usize| {
            let is_linked = |other: &usize| kernel::is_linked(self.site.host(node), self.site.host(*other));
            Vec::from_iter((0..NODES).filter(is_able).filter(is_linked))
        };
        // An election needs a promotion quorum, and then a commit quorum.
        let size_min = if self.etcd.is_some() { (replicas + 1).max(NODES - replicas) } else { replicas + 1 };
        (0..NODES)
            .filter(is_able)
            .filter(can_be_rw)
            .map(group_of)
            .filter(|group| group.len() >= size_min)
            .collect()
    }

    /// F17. Without etcd, a torn log moves the role away from the `earlier` RW and back. Returns the node that has it now.
    pub(super) fn expected_rw(&self, earlier: usize, reports: &[NodeReport]) -> usize {
        let latest = reports.iter().filter_map(log_end).max_by_key(|end| end.epoch);
        let Some(latest) = latest.filter(|_| self.etcd.is_none()) else { return earlier };
        let mut members = reports.iter().flat_map(|report| &report.members.nodes);
        let rw = members.find(|member| member.node == latest.rw);
        rw.and_then(|rw| (0..NODES).find(|node| self.site.address(*node) == rw.address)).unwrap_or(earlier)
    }

    /// F17. Whether each of the groups that could serve would risk an acknowledged write.
    pub(super) async fn must_wait(&self, rw: usize, faults: &[Fault]) -> bool {
        let groups = self.viable_groups(rw);
        for group in &groups {
            if !self.could_lose_a_write(group, faults).await {
                return false;
            }
        }
        !groups.is_empty()
    }

    /// The availability that `docs/internals/failover.md` and `docs/operations/etcd.md` promise.
    pub(super) fn must_be_available(&self, rw: usize, faults: &[Fault]) -> bool {
        let can_serve = !self.viable_groups(rw).is_empty();
        let is_partitioned = (0..NODES)
            .any(|node| !kernel::is_linked(self.site.host(node), self.site.host((node + 1) % NODES)));
        match faults {
            _ if self.etcd.is_none() => !faults.contains(&Fault::Promotion) && can_serve,
            // Real nodes that share memory are on one host, and cannot be partitioned.
            _ if is_partitioned && self.transports.contains(&"shm") => false,
            // Every member confirms the RW.
            [only] if only.is_about_etcd() => true,
            _ => can_serve,
        }
    }
}
