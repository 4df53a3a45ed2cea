//! Names the cause of a failure to use RDMA, and its remedy. No I/O.

use std::fmt;
use std::io::ErrorKind;

use headwater_protocol::rdma_fallback::RdmaFallback;
use headwater_rdma::verbs::Unavailable;
use headwater_rdma::{CloseReason, LinkError, ProofError, Stage};

/// A fault of the fabric or its configuration.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RdmaFault {
    /// Its kind.
    pub cause: RdmaFallback,
    /// What was observed.
    pub detail: String,
}

impl RdmaFault {
    /// Classifies an error in resolving a route.
    pub fn of_route(error: &LinkError) -> RdmaFault {
        RdmaFault { cause: RdmaFallback::Address, detail: error.to_string() }
    }

    /// Classifies an error in connecting the queue pairs, on a route that has been resolved.
    pub fn of_setup(error: &LinkError) -> RdmaFault {
        let cause = match error {
            LinkError::Locked { bytes, limit, .. } => {
                let limit = limit.map_or("unlimited".into(), |limit| format!("{limit} bytes"));
                let detail = format!("cannot register {bytes} bytes, and RLIMIT_MEMLOCK is {limit}");
                return RdmaFault { cause: RdmaFallback::LockedMemory, detail };
            }
            LinkError::Io { source, .. }
                if matches!(source.kind(), ErrorKind::TimedOut | ErrorKind::HostUnreachable) =>
            {
                RdmaFallback::Unreachable
            }
            _ => RdmaFallback::Other,
        };
        RdmaFault { cause, detail: error.to_string() }
    }

    /// Classifies a failed proof.
    pub fn of_proof(error: &ProofError) -> RdmaFault {
        use CloseReason::{NoAnswer, PeerGone, Silent, Stuck};
        // The side that notices the loss first closes the link.
        let is_loss =
            matches!(error.source, LinkError::Closed { why: NoAnswer | PeerGone | Silent(_) | Stuck(_) });
        let cause = match error.stage {
            Stage::Small if is_loss => RdmaFallback::Unreachable,
            Stage::Large if is_loss => RdmaFallback::Mtu,
            _ => RdmaFallback::Other,
        };
        RdmaFault { cause, detail: error.to_string() }
    }

    /// Classifies this host's lack of a usable port. `None` if the host is not meant to use RDMA.
    pub fn of_host(unavailable: &Unavailable) -> Option<RdmaFault> {
        use Unavailable::*;
        let cause = match unavailable {
            NoActivePort(_) | NoSuchDevice(_) | NoAddress(_) => RdmaFallback::Address,
            NotBuilt | Library(_) | Kernel | ConnectionManager(_) | NoDevice | Device { .. } => return None,
        };
        Some(RdmaFault { cause, detail: unavailable.to_string() })
    }

    /// Of the faults at two addresses, the one whose attempt came further; `self` if they came equally far.
    pub(crate) fn furthest(self, other: RdmaFault) -> RdmaFault {
        let progress = |fault: &RdmaFault| match fault.cause {
            RdmaFallback::Address => 0,
            RdmaFallback::Unreachable => 1,
            RdmaFallback::Other | RdmaFallback::LinkFailed => 2,
            RdmaFallback::Mtu | RdmaFallback::LockedMemory => 3,
        };
        if progress(&other) > progress(&self) { other } else { self }
    }
}

impl fmt::Display for RdmaFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ({}); {}", self.cause.summary(), self.detail, self.cause.remedy())
    }
}

impl std::error::Error for RdmaFault {}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;

    fn io(kind: ErrorKind) -> LinkError {
        LinkError::Io { doing: "connect", source: Arc::new(kind.into()) }
    }

    fn proof(stage: Stage, why: CloseReason) -> RdmaFault {
        RdmaFault::of_proof(&ProofError { stage, source: LinkError::Closed { why } })
    }

    #[test]
    fn each_fault_names_its_remedy() {
        let source = Arc::new(ErrorKind::OutOfMemory.into());
        for (fault, remedy) in [
            (RdmaFault::of_setup(&LinkError::Locked { bytes: 9, limit: Some(8), source }), "locked memory"),
            (RdmaFault::of_setup(&io(ErrorKind::TimedOut)), "UDP 4791"),
            (RdmaFault::of_setup(&io(ErrorKind::ConnectionRefused)), "the RW's log"),
            (proof(Stage::Small, CloseReason::NoAnswer), "UDP 4791"),
            (proof(Stage::Large, CloseReason::PeerGone), "MTU"),
            (proof(Stage::Large, CloseReason::DeviceRemoved), "check-rdma"),
            (RdmaFault::of_host(&Unavailable::NoAddress("rxe0".into())).unwrap(), "IP address"),
        ] {
            assert!(fault.to_string().contains(remedy), "{fault}");
        }
        assert_eq!(RdmaFault::of_host(&Unavailable::NoDevice), None);
    }

    #[test]
    fn a_dead_address_does_not_hide_the_fault_of_a_connected_one() {
        let dead = RdmaFault::of_setup(&io(ErrorKind::TimedOut));
        let connected = proof(Stage::Large, CloseReason::NoAnswer);
        assert_eq!(dead.clone().furthest(connected.clone()), connected);
        assert_eq!(connected.clone().furthest(dead), connected);
    }
}
