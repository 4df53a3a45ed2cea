//! Why a replica that could use RDMA does not.

/// Starts the last part of a status field `why`, which explains why a replica does not use verbs.
const NO_VERBS: &str = "no verbs: ";

/// A fault that keeps a replica from RDMA, although both hosts have a device. Its number is part of the protocol.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[allow(missing_docs)]
pub enum RdmaFallback {
    Mtu = 1,
    Unreachable = 2,
    LockedMemory = 3,
    Address = 4,
    /// A proven link has failed in use.
    LinkFailed = 5,
    Other = 6,
}

impl RdmaFallback {
    /// Every cause.
    pub const ALL: [RdmaFallback; 6] = {
        use RdmaFallback::*;
        [Mtu, Unreachable, LockedMemory, Address, LinkFailed, Other]
    };

    /// Reads [`RDMA_FALLBACK`](crate::replication::standby::RDMA_FALLBACK). A later release may report further causes.
    pub fn from_word(word: u64) -> Option<RdmaFallback> {
        let known = RdmaFallback::ALL.into_iter().find(|cause| *cause as u64 == word);
        known.or((word != 0).then_some(RdmaFallback::Other))
    }

    /// The stable name in JSON and metrics.
    pub fn name(self) -> &'static str {
        match self {
            RdmaFallback::Mtu => "mtu",
            RdmaFallback::Unreachable => "unreachable",
            RdmaFallback::LockedMemory => "locked_memory",
            RdmaFallback::Address => "address",
            RdmaFallback::LinkFailed => "link_failed",
            RdmaFallback::Other => "other",
        }
    }

    /// What is wrong.
    pub fn summary(self) -> &'static str {
        match self {
            RdmaFallback::Mtu => "large RDMA transfers fail, although small ones succeed",
            RdmaFallback::Unreachable => "RDMA packets do not arrive",
            RdmaFallback::LockedMemory => "the locked memory limit is too low",
            RdmaFallback::Address => "no RDMA address connects the two hosts",
            RdmaFallback::LinkFailed => "the last RDMA link failed",
            RdmaFallback::Other => "no RDMA link can be set up",
        }
    }

    /// What the operator should do.
    pub fn remedy(self) -> &'static str {
        match self {
            RdmaFallback::Mtu => "give every switch port on the path at least the MTU of the hosts",
            RdmaFallback::Unreachable => {
                "allow UDP 4791 between the hosts, or set `rdma` to connected devices"
            }
            RdmaFallback::LockedMemory => "raise the hard limit (`ulimit -l`, or `LimitMEMLOCK=` in systemd)",
            RdmaFallback::Address => {
                "bring both RDMA ports up, each with an IP address that the other can reach"
            }
            RdmaFallback::LinkFailed => "check the ports' error counters, and run `headwater check-rdma`",
            RdmaFallback::Other => "check the RW's log and its `ulimit -l`, and run `headwater check-rdma`",
        }
    }
}

/// Replaces the reason for not using verbs in the status field `why`, or appends it.
pub fn with_verbs_reason(why: &str, reason: &str) -> String {
    match why.split_once(NO_VERBS) {
        Some((before, _)) => format!("{before}{NO_VERBS}{reason}"),
        None if why.is_empty() => format!("{NO_VERBS}{reason}"),
        None => format!("{why}; {NO_VERBS}{reason}"),
    }
}

/// The reason for not using verbs in the status field `why`.
pub fn verbs_reason(why: &str) -> Option<&str> {
    why.split_once(NO_VERBS).map(|(_, reason)| reason)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_reason_replaces_only_the_one_for_verbs() {
        for why in ["no shm: far", "no shm: far; no verbs: old; remedy"] {
            assert_eq!(with_verbs_reason(why, "new"), "no shm: far; no verbs: new");
        }
        assert_eq!(verbs_reason(&with_verbs_reason("", "new")), Some("new"));
    }

    #[test]
    fn an_unknown_cause_is_still_a_fallback() {
        let read = [0, 1, 5, 99].map(RdmaFallback::from_word);
        assert_eq!(
            read,
            [None, Some(RdmaFallback::Mtu), Some(RdmaFallback::LinkFailed), Some(RdmaFallback::Other)]
        );
    }
}
