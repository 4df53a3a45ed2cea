//! The faults of one turn. They overlap, and last until the turn ends.

use std::time::{Duration, Instant};

use clap::ValueEnum;
use headwater_harness::accidents::{Recovery, Testbed};
use headwater_harness::load::Load;
use headwater_harness::{Disruption, FaultTestbed, Link, heal};
use headwater_protocol::CommitMode;
use tokio::time::{sleep, sleep_until};
use tracing::info;

use super::{CLIENTS, Cluster, ETCD_TTL, LEASE, NODES};
use crate::kernel::{self, Faults};

/// The most faults in one turn.
const FAULTS_MAX: usize = 3;
/// A node is killed within this many file operations. A failover or a checkpoint takes about as many.
const FILE_OPERATIONS: u32 = 16;
/// Long enough for the RW to record that a member is absent (F17).
const ABSENCE: Duration = Duration::from_secs(3);

#[derive(ValueEnum, Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Fault {
    Kill,
    KillTwo,
    KillAll,
    /// A kill between two file operations.
    KillInFileChange,
    PowerLoss,
    PowerLossAfterCrash,
    Blackout,
    /// All hosts lose power, and only two nodes start again.
    BlackoutThenOneIsDown,
    /// The same, but the third node had been down for some seconds.
    BlackoutWhileOneIsDown,
    Pause,
    /// Two nodes cannot reach each other.
    Cut,
    /// One direction of a node's links to one or both other nodes fails.
    OneWayCut,
    /// A node reaches no other node, and perhaps neither the clients nor etcd.
    Isolation,
    SlowDisk,
    HungDisk,
    FullDisk,
    FailedFlush,
    Clock,
    Promotion,
    CutFromEtcd,
    EtcdFrozen,
    /// etcd restarts without its data.
    EtcdWiped,
}

impl Fault {
    /// Its name in reports and arguments.
    pub(crate) fn name(self) -> String {
        self.to_possible_value().expect("no fault is skipped").get_name().into()
    }

    pub(super) fn is_about_etcd(self) -> bool {
        matches!(self, Fault::CutFromEtcd | Fault::EtcdFrozen | Fault::EtcdWiped)
    }

    pub(super) fn is_blackout(self) -> bool {
        matches!(self, Fault::Blackout | Fault::BlackoutThenOneIsDown | Fault::BlackoutWhileOneIsDown)
    }

    fn cuts_power(self) -> bool {
        matches!(self, Fault::PowerLoss | Fault::PowerLossAfterCrash) || self.is_blackout()
    }

    fn ends_several_nodes(self) -> bool {
        matches!(self, Fault::KillTwo | Fault::KillAll) || self.is_blackout()
    }

    fn affects_one_node(self) -> bool {
        let is_shared =
            matches!(self, Fault::KillInFileChange | Fault::Cut | Fault::OneWayCut | Fault::Isolation);
        !is_shared && !self.ends_several_nodes()
    }

    fn ends_a_node(self) -> bool {
        let is_crash = matches!(self, Fault::Kill | Fault::KillInFileChange | Fault::FailedFlush);
        is_crash || self.cuts_power() || self.ends_several_nodes()
    }
}

/// What keeps a turn within the failures that the commit mode tolerates. With `received` and `applied`, a write can be
/// lost if an RO loses its memory and the RW is replaced (F11).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Limit {
    None,
    /// The operator replaces no failed RW.
    OnlySwitchovers,
    /// No host loses power. A promotion waits for an RW that has only crashed.
    KeepsPower,
    /// With elections, any fault can replace the RW, so all faults affect the same node.
    OneNode,
    /// The alternative to `OneNode`: no fault ends a process.
    NoCrash,
}

impl Cluster {
    /// Injects up to [`FAULTS_MAX`] faults into a healthy cluster, checks liveness while they last, and repairs them.
    pub(super) async fn disturb(&mut self, load: &Load) -> Result<(), String> {
        let rw = self.heal().await?;
        self.disturb_application(load, rw).await;
        let limit = self.draw_limit();
        let is_promoting = !self.promotions.is_empty();
        let mut node = if self.chance.bool() { rw } else { self.chance.usize(..NODES) };
        let count = self.chance.usize(1..=FAULTS_MAX);
        let mut faults = Vec::new();
        if count == 1 && Instant::now() < self.key_restored_at {
            // Otherwise the fault would not be a single one.
            sleep_until(self.key_restored_at.into()).await;
        }
        loop {
            let fault = self.draw_fault(limit)?;
            self.inject(fault, node, limit).await;
            faults.push(fault);
            if faults.len() == count {
                break;
            }
            let leases = [1, 10, 30][self.chance.usize(..if self.has_elections() { 3 } else { 2 })];
            self.rest(0..leases * LEASE.as_millis() as u64).await;
            // A supervisor may have restarted a node by now.
            if self.chance.bool() {
                (0..self.nodes.len()).try_for_each(|node| self.supervise(node))?;
            }
            // Faults on one node, such as a slow disk and a power loss, expose more together.
            if limit != Limit::OneNode && self.chance.bool() {
                node = self.chance.usize(..NODES);
            }
        }
        faults.extend(is_promoting.then_some(Fault::Promotion));
        let outage = self.check_liveness(load, rw, &faults).await?;
        if let Some(outage) = outage.filter(|_| node == rw) {
            let longest = self.outcome.outage_ms.entry(faults[0].name()).or_default();
            *longest = (outage.as_millis() as u64).max(*longest);
        }
        // Once all members run with their data, they need an operator only to complete an operator's promotion.
        let recovery =
            if faults.contains(&Fault::Promotion) { Recovery::PATIENT } else { Recovery::Unattended };
        let is_same_rw = heal(self, recovery).await? == rw;
        if self.etcd.is_some()
            && faults.iter().any(|fault| fault.is_about_etcd() || *fault == Fault::Isolation)
        {
            self.key_restored_at = Instant::now() + 2 * ETCD_TTL;
        }
        if is_same_rw || !self.has_elections() || faults.contains(&Fault::Promotion) {
            return Ok(());
        }
        self.outcome.failovers += 1;
        match faults[..] {
            [only] if node != rw && only.affects_one_node() => {
                Err(format!("{only:?} on an RO caused a failover"))
            }
            _ => Ok(()),
        }
    }

    fn draw_limit(&mut self) -> Limit {
        match self.features.commit {
            CommitMode::Local => Limit::OnlySwitchovers,
            CommitMode::Flushed(_) => Limit::None,
            _ if self.has_elections() => [Limit::OneNode, Limit::NoCrash][self.chance.usize(..2)],
            _ if !self.promotions.is_empty() || self.chance.bool() => Limit::KeepsPower,
            _ => Limit::OnlySwitchovers,
        }
    }

    fn draw_fault(&mut self, limit: Limit) -> Result<Fault, String> {
        let is_allowed = |fault: &Fault| match limit {
            _ if fault.is_about_etcd() => self.etcd.is_some(),
            Limit::None | Limit::OnlySwitchovers => true,
            Limit::KeepsPower => !fault.cuts_power(),
            Limit::OneNode => !fault.ends_several_nodes(),
            Limit::NoCrash => !fault.ends_a_node(),
        };
        let faults = if self.named_faults.is_empty() { Fault::value_variants() } else { &self.named_faults };
        let allowed = Vec::from_iter(faults.iter().copied().filter(is_allowed));
        let why =
            "none of --faults suits this seed; all faults suit --commit=flushed:1 with the feature `etcd`";
        self.chance.choice(allowed).ok_or_else(|| why.into())
    }

    async fn inject(&mut self, fault: Fault, node: usize, limit: Limit) {
        let other = (node + self.chance.usize(1..NODES)) % NODES;
        let third = (0..NODES).find(|third| ![node, other].contains(third)).expect("there are three nodes");
        info!(fault = fault.name(), node, other, "injecting a fault");
        self.count(&fault.name());
        let peers = [other, third];
        let disk = self.disks[node];
        match fault {
            Fault::Kill => Disruption::Kill(&[node]).inject(self),
            Fault::KillTwo => {
                Disruption::Kill(&[node]).inject(self);
                self.rest(0..50).await;
                Disruption::Kill(&[other]).inject(self);
            }
            Fault::KillAll => Disruption::Kill(&Vec::from_iter(0..NODES)).inject(self),
            Fault::KillInFileChange => {
                kernel::kill_at_file_operation(
                    self.site.host(node),
                    Some(self.chance.u32(..FILE_OPERATIONS)),
                );
                // A restart has the node recover, attach or take part in a failover.
                let restarted =
                    if limit == Limit::OneNode { node } else { [node, other][self.chance.usize(..2)] };
                if self.chance.u32(..4) > 0 {
                    self.kill(restarted);
                    self.spawn(restarted);
                }
            }
            Fault::PowerLoss => self.lose_power(node),
            Fault::PowerLossAfterCrash => {
                // The node reads back data that may not have reached the disk yet (W7).
                self.kill(node);
                self.spawn(node);
                self.rest(0..400).await;
                self.lose_power(node);
            }
            Fault::Blackout => self.black_out(),
            Fault::BlackoutThenOneIsDown | Fault::BlackoutWhileOneIsDown => {
                // Only an election replaces an RW that stays down, and only an RO can be absent while writes continue.
                let may_be_rw = self.has_elections() && fault == Fault::BlackoutThenOneIsDown;
                let down = if !may_be_rw && self.rw().await == Some(node) { other } else { node };
                if fault == Fault::BlackoutWhileOneIsDown {
                    self.kill(down);
                    sleep(ABSENCE).await;
                }
                self.black_out();
                (0..NODES).filter(|node| *node != down).for_each(|node| self.spawn(node));
            }
            Fault::Pause => Disruption::Pause(&[node]).inject(self),
            Fault::Cut => {
                Disruption::Partition { node, peers: &[other], link: Link::DropsPackets }.inject(self)
            }
            Fault::OneWayCut => {
                let links = [Link::DropsPackets, Link::DropsConnections, Link::RefusesConnections];
                let link = links[self.chance.usize(..links.len())];
                let is_inbound = self.chance.bool();
                let peers = &peers[..self.chance.usize(1..NODES)];
                Disruption::OneWayPartition { node, peers, is_inbound, link }.inject(self);
            }
            Fault::Isolation => {
                Disruption::Partition { node, peers: &peers, link: Link::DropsPackets }.inject(self);
                let other_hosts = [CLIENTS, self.site.etcd_host];
                for host in &other_hosts[..self.chance.usize(..=other_hosts.len())] {
                    cut(self.site.host(node), *host);
                }
            }
            Fault::SlowDisk => {
                let flush_delay = Duration::from_millis(self.chance.u64(1..=1600));
                info!(?flush_delay, "slow disk");
                self.set_disk_faults(node, Faults { flush_delay, ..disk });
            }
            Fault::HungDisk => self.set_disk_faults(node, Faults { hangs: true, ..disk }),
            Fault::FullDisk => {
                // A node keeps running on a full disk, but may be unable to start a role on it.
                self.may_end[node] |= !self.promotions.is_empty() || self.status(node).await.is_none();
                self.set_disk_faults(node, Faults { is_full: true, ..disk });
            }
            Fault::FailedFlush => {
                self.may_end[node] = true;
                self.set_disk_faults(node, Faults { fails_to_flush: true, ..disk });
            }
            Fault::Clock => {
                kernel::set_clock_off_by(self.site.host(node), self.chance.i64(-1 << 42..1 << 42))
            }
            Fault::Promotion => self.replace_rw(matches!(limit, Limit::None | Limit::KeepsPower)).await,
            Fault::CutFromEtcd => Disruption::CutFromEtcd { node, link: Link::DropsPackets }.inject(self),
            Fault::EtcdFrozen => self.etcd.iter().for_each(|etcd| kernel::set_paused(*etcd, true)),
            Fault::EtcdWiped => self.start_etcd(),
        }
    }

    /// Starts a switchover or, if `may_fail_over`, perhaps fails the RW and starts a promotion. Two commands may overlap,
    /// and further faults may arrive while they run.
    async fn replace_rw(&mut self, may_fail_over: bool) {
        let in_order = !may_fail_over || self.chance.bool();
        if let Some(rw) = self.rw().await.filter(|_| !in_order) {
            let other = (rw + self.chance.usize(1..NODES)) % NODES;
            // Where writes wait for one RO, a promotion without a second node must be refused.
            let lost = if self.chance.u32(..3) == 0 { vec![other, rw] } else { vec![rw] };
            for node in lost {
                if self.chance.bool() {
                    Disruption::Kill(&[node]).inject(self);
                } else {
                    Disruption::Pause(&[node]).inject(self);
                }
                self.rest(0..30).await;
            }
        }
        self.promote(in_order);
        if self.chance.u32(..4) == 0 {
            self.rest(0..30).await;
            self.promote(in_order);
        }
        if self.chance.bool() {
            self.end_promotions().await;
        }
    }

    fn black_out(&mut self) {
        (0..NODES).for_each(|node| self.kill(node));
        (0..NODES).for_each(|node| self.lose_power(node));
    }

    pub(super) fn lose_power(&mut self, node: usize) {
        self.kill(node);
        kernel::lose_power(self.site.host(node));
    }

    pub(super) fn set_disk_faults(&mut self, node: usize, faults: Faults) {
        self.disks[node] = faults;
        kernel::set_disk_faults(self.site.host(node), faults);
    }
}

/// Drops all packets between two hosts.
pub(super) fn cut(a: usize, b: usize) {
    kernel::set_link(a, b, Link::DropsPackets);
    kernel::set_link(b, a, Link::DropsPackets);
}
