//! Describes the injected faults, for the shared decision whether the cluster must serve.

use headwater_harness::{Ability, Conditions, FaultTestbed};
use headwater_protocol::status::NodeStatus;

use super::doubt::log_end;
use super::faults::Fault;
use super::{CLIENTS, Cluster, NODES};
use crate::kernel::{self, ProcessState};

impl Cluster {
    /// The cluster as `faults` have left it, if node `rw` has the role.
    pub(super) fn conditions(&self, rw: usize, faults: &[Fault]) -> Conditions {
        let mut conditions = Conditions::healthy(NODES, self.features.commit, self.has_elections());
        conditions.rw = rw;
        conditions.is_promoting = faults.contains(&Fault::Promotion);
        conditions.uses_shared_memory = self.transports.contains(&"shm");
        conditions.only_etcd_has_failed = matches!(faults, [only] if only.is_about_etcd());
        for node in 0..NODES {
            conditions.abilities[node] = self.ability(node);
            let reaches = |host| kernel::is_linked(self.site.host(node), host);
            if !reaches(CLIENTS) {
                conditions.cut_from_clients.push(node);
            }
            for other in (0..node).filter(|other| !reaches(self.site.host(*other))) {
                conditions.broken_links.push([node, other]);
            }
        }
        conditions
    }

    /// A node with a full disk does not even count toward a promotion quorum, because it may be unable to start.
    fn ability(&self, node: usize) -> Ability {
        let is_running = |process| kernel::state(process) == ProcessState::Running;
        let reaches_etcd = self.etcd.is_none_or(|etcd| {
            is_running(etcd) && kernel::is_linked(self.site.host(node), self.site.etcd_host)
        });
        let disk = self.disks[node];
        if is_running(self.processes[node]) && !disk.is_full && !disk.hangs && reaches_etcd {
            Ability::Full
        } else {
            Ability::None
        }
    }

    /// F17. Without elections, a torn log moves the role away from the `earlier` RW and back. Returns the node that has it now.
    pub(super) fn expected_rw(&self, earlier: usize, reports: &[NodeStatus]) -> usize {
        let latest = reports.iter().filter_map(log_end).max_by_key(|end| end.epoch);
        let Some(latest) = latest.filter(|_| !self.has_elections()) else { return earlier };
        let mut members = reports.iter().flat_map(|report| &report.members.nodes);
        let rw = members.find(|member| member.node == latest.rw);
        rw.and_then(|rw| (0..NODES).find(|node| self.site.address(*node) == rw.address)).unwrap_or(earlier)
    }

    /// F17. Whether each of the groups that could serve would risk an acknowledged write.
    pub(super) async fn must_wait(&self, conditions: &Conditions, faults: &[Fault]) -> bool {
        let groups = conditions.viable_groups();
        for group in &groups {
            if !self.could_lose_a_write(conditions, group, faults).await {
                return false;
            }
        }
        !groups.is_empty()
    }
}
