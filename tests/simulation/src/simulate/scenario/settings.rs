//! The command line of a simulated node.

use std::ffi::OsString;

use headwater_harness::accidents::Testbed;

use super::{Cluster, ELECTION_TIMEOUT, ETCD_TTL, LEASE, NODES, idle, retention, shared_storage};
use crate::simulate::features::Feature;

/// Above what the clients other than the quota's filler keep.
const MEMORY_QUOTA: &str = "768KiB";

impl Cluster {
    pub(super) fn arguments(&self, node: usize) -> Vec<OsString> {
        let mut args: Vec<OsString> = vec!["node".into()];
        let mut set = |flag: &str, value: String| args.extend([format!("--{flag}").into(), value.into()]);
        set("name", self.name(node));
        set("listen", self.site.address(node));
        set("pg-listen", "off".into());
        set("http-listen", "off".into());
        set("data-dir", self.site.data_dir(node).display().to_string());
        if node == 0 || self.site.has_peers {
            set("peers", Vec::from_iter((0..NODES).map(|peer| self.site.address(peer))).join(","));
        } else {
            // Any other node works as the seed address, because an RO redirects to the RW.
            set("rw", self.site.address((node + 1) % NODES));
        }
        if node == NODES && !self.spare_is_voter {
            set("voter", "off".into());
        }
        // A clone has the settings of node 0.
        let like = node % NODES;
        set("transport", self.transports[like].into());
        set("ring-bytes", "64KiB".into());
        set("entry-bytes-max", "8KiB".into());
        set("page-entries", "4".into());
        set("segment-bytes", "64KiB".into());
        set("checkpoint-bytes", "128KiB".into());
        set("log-keep-bytes", "256KiB".into());
        set("scrub-every", "2s".into());
        set("lease", format!("{}ms", LEASE.as_millis()));
        if self.site.sets_commit {
            set("commit", self.features.commit.to_string());
        }
        if self.etcd.is_some() {
            set("etcd", self.site.etcd_address().to_string());
            set("etcd-ttl", format!("{}s", ETCD_TTL.as_secs()));
        }
        if self.has(Feature::ElectionTimeout) {
            set("election-timeout", format!("{}ms", ELECTION_TIMEOUT.as_millis()));
        } else {
            set("election-timeout", "off".into());
        }
        set("evict-above", self.evict_above(like).into());
        if let Some(archive) = &self.site.archive {
            set("archive", archive.clone());
            set("archive-every", shared_storage::ARCHIVE_EVERY.into());
        }
        if self.site.offloads {
            set("offload-above", self.offload_above(like).into());
        }
        if self.has(Feature::Quota) {
            set("memory-quota", MEMORY_QUOTA.into());
        } else if self.has(Feature::IdleShards) {
            set("memory-quota", idle::MEMORY_QUOTA.into());
            // The disk has 4 GiB, so it counts as nearly full: checkpoints and compaction are early (W12).
            set("disk-headroom", "4095MiB".into());
        }
        if self.has(Feature::Embedded) {
            set("embedded-read-leases", "on".into());
        }
        if self.has(Feature::Retention) {
            set("retention-every", retention::EVERY.into());
        }
        if self.read_leases.requested[like] {
            set("read-lease", "on".into());
        }
        if let Some(duration) = self.read_leases.durations[like] {
            set("read-lease-duration", duration.into());
        }
        args
    }
}
