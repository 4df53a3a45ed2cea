//! What one seed's cluster uses. Each seed draws its own subset, so that features run both alone and together.

use std::collections::BTreeSet;
use std::fmt;

use clap::ValueEnum;
use fastrand::Rng;
use headwater_protocol::CommitMode;

/// What `auto` means for the three simulated nodes.
pub(super) const AUTO_MODE: CommitMode = CommitMode::Flushed(1);

/// The modes to draw from. Those of `auto` for one voter and for three are the most likely.
pub(super) const COMMIT_MODES: [CommitMode; 12] = {
    use CommitMode::{Applied, Flushed, Local, Received};
    [
        Local,
        Local,
        Local,
        Flushed(1),
        Flushed(1),
        Flushed(1),
        Flushed(1),
        Flushed(2),
        Received(1),
        Received(2),
        Applied(1),
        Applied(2),
    ]
};

/// Features are drawn in this order, so the [`Rule`] of each names only earlier ones.
#[derive(ValueEnum, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Feature {
    /// Automatic failover, with an etcd that can be cut off, frozen or wiped
    Etcd,
    /// Every node has `peers`; otherwise the initial ROs have only `rw`
    Peers,
    /// Some ROs hold read leases
    ReadLeases,
    /// An application reads through an embedded replica, and is killed, frozen and cut off from the RW
    Embedded,
    /// A client reads through views
    Views,
    /// The cluster starts on a log of format 1
    FormatUpgrade,
    /// A client keeps filling and freeing a small memory quota
    Quota,
    /// Nodes evict all but about 64 KiB of entries to history files
    Eviction,
    /// A client writes under retention policies, and keeps adding exemptions
    Retention,
    /// There are more heads than fit in memory, and the disks count as nearly full
    IdleShards,
    /// A client reuses expired names, and requests erasures
    NameReuse,
    /// The RW writes a directory archive, which is pruned before every third turn
    Archive,
    /// Nodes offload their history files to the archive
    Offload,
    /// All nodes are first rolled back, and the archive keeps the abandoned branch for two turns
    ClusterRollback,
    /// Each turn also corrupts, removes or rolls back files of one or two nodes, and damages the archive
    Damage,
    /// A backup is started beside the cluster, which it must never contact
    Drill,
    /// The cluster moves to new addresses, and perhaps new names
    Move,
    /// The cluster is replaced by a restore of its archive, or of one data directory
    Restore,
    /// No node has `election_timeout` off; without `etcd`, the voters then start elections themselves
    ElectionTimeout,
    /// No node has the setting `commit`, and the cluster shrinks to one voter and grows again while nodes crash
    AutoMode,
    /// After the last turn, the RW is paused together with its clocks, and resumes once it has a successor
    StoppedClock,
}

/// When a seed can have a feature.
struct Rule {
    /// The probability of drawing it, where it is possible.
    percent: u32,
    needs: &'static [Feature],
    excludes: &'static [Feature],
    /// With `local`, it could lose acknowledged writes.
    needs_replicas: bool,
}

impl Feature {
    fn rule(self) -> Rule {
        use Feature::*;
        let often = |percent| Rule { percent, needs: &[], excludes: &[], needs_replicas: false };
        match self {
            Etcd => Rule { needs_replicas: true, ..often(50) },
            Peers | ReadLeases | Archive => often(50),
            Embedded | Views | FormatUpgrade | Drill | Move | Restore => often(25),
            Quota => often(15),
            // Eviction would keep the quota from filling, and a full quota would refuse the retention client.
            Eviction => Rule { excludes: &[Quota], ..often(65) },
            Retention => Rule { excludes: &[Quota], ..often(45) },
            IdleShards => Rule { needs: &[Eviction], excludes: &[FormatUpgrade], ..often(25) },
            NameReuse => Rule { needs: &[Retention], excludes: &[FormatUpgrade], ..often(40) },
            Offload => Rule { needs: &[Eviction, Archive], ..often(70) },
            ClusterRollback => Rule { needs: &[Offload], excludes: &[FormatUpgrade], ..often(50) },
            Damage => Rule { needs_replicas: true, ..often(35) },
            ElectionTimeout => Rule { needs_replicas: true, ..often(50) },
            AutoMode => Rule { needs: &[ElectionTimeout], needs_replicas: true, ..often(70) },
            // A full quota would refuse the write that makes the paused RW stale.
            StoppedClock => {
                Rule { needs: &[ElectionTimeout], excludes: &[Quota], needs_replicas: true, ..often(70) }
            }
        }
    }
}

impl fmt::Display for Feature {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.to_possible_value().expect("no feature is skipped").get_name())
    }
}

/// A commit mode, and features that are possible together.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Features {
    pub(super) commit: CommitMode,
    enabled: BTreeSet<Feature>,
}

impl Features {
    /// Draws whichever of `commit` and `named` is not given. Fails if the given ones are not possible together.
    pub(super) fn draw(
        seed: u64,
        commit: Option<CommitMode>,
        named: Option<&[Feature]>,
    ) -> Result<Features, String> {
        // A generator of its own, so that a seed runs the same if its features are named.
        let mut chance = Rng::with_seed(seed ^ 0xfea7);
        let enabled = BTreeSet::from_iter(named.into_iter().flatten().copied());
        let mut modes = COMMIT_MODES.to_vec();
        if enabled.iter().any(|feature| feature.rule().needs_replicas) {
            modes.retain(|mode| mode.replicas() > 0);
        }
        if enabled.contains(&Feature::AutoMode) {
            modes.retain(|mode| *mode == AUTO_MODE);
        }
        let commit = commit.unwrap_or(modes[chance.usize(..modes.len())]);
        if !COMMIT_MODES.contains(&commit) {
            return Err(format!("the commit mode `{commit}` needs more than the two simulated ROs"));
        }
        let mut features = Features { commit, enabled };
        if named.is_none() {
            for &feature in Feature::value_variants() {
                if chance.u32(..100) < feature.rule().percent && features.check(feature).is_ok() {
                    features.enabled.insert(feature);
                }
            }
        }
        features.iter().try_for_each(|feature| features.check(feature))?;
        Ok(features)
    }

    fn check(&self, feature: Feature) -> Result<(), String> {
        let rule = feature.rule();
        if let Some(needed) = rule.needs.iter().find(|needed| !self.has(**needed)) {
            return Err(format!("the feature `{feature}` needs `{needed}`"));
        }
        if let Some(excluded) = rule.excludes.iter().find(|excluded| self.has(**excluded)) {
            return Err(format!("the feature `{feature}` cannot run with `{excluded}`"));
        }
        if rule.needs_replicas && self.commit.replicas() == 0 {
            return Err(format!("the feature `{feature}` needs a commit mode that waits for an RO"));
        }
        if feature == Feature::AutoMode && self.commit != AUTO_MODE {
            return Err(format!("the feature `{feature}` needs the commit mode `{AUTO_MODE}`"));
        }
        Ok(())
    }

    pub(super) fn has(&self, feature: Feature) -> bool {
        self.enabled.contains(&feature)
    }

    /// Whether the original cluster fails over automatically.
    pub(super) fn has_elections(&self) -> bool {
        self.has(Feature::Etcd) || self.has(Feature::ElectionTimeout)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = Feature> {
        self.enabled.iter().copied()
    }

    /// The arguments that select exactly these.
    pub(super) fn args(&self) -> [String; 2] {
        let commit = format!("--commit={}", self.commit).replace(' ', ":");
        let names = Vec::from_iter(self.iter().map(|feature| feature.to_string())).join(",");
        [commit, if names.is_empty() { "--features".into() } else { format!("--features={names}") }]
    }
}
