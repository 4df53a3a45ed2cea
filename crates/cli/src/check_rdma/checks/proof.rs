//! The proof that a replica runs before it depends on a verbs link (S6).

use headwater_attach::RdmaFault;
use headwater_protocol::replication::STEP_MAX;
use headwater_rdma::{PROOF_WORDS, prove};

use super::{Check, Measured};
use crate::check_rdma::side::{Fault, LOG, LOG_DATA_WORDS, Side};

pub(in crate::check_rdma) const CHECK: Check = Check {
    name: "link proof",
    initiator: |side| run(side).map(|()| Measured::rounds(1)),
    owner: run,
    links: 1,
    advice: "replicas stay on tcp until this is fixed",
};

const _: () = assert!(PROOF_WORDS <= LOG_DATA_WORDS);

fn run(side: &Side) -> Result<(), Fault> {
    prove(side.link, &side.scratch.log, LOG, STEP_MAX)
        .map_err(|error| Fault::Violation(RdmaFault::of_proof(&error).to_string()))
}
