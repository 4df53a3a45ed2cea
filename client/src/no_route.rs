//! Explains a control command that fails only because this client cannot reach the members.

use headwater_protocol::status::{NodeStatus, ProblemKind, cluster_problems};

use crate::ClientError;

/// The error if some nodes did not respond, although the others show that the cluster works.
pub(crate) fn error(reports: &[(String, Result<NodeStatus, ClientError>)]) -> Option<ClientError> {
    let problems =
        cluster_problems(reports).into_iter().filter(|problem| problem.kind == ProblemKind::NoRoute);
    let addresses = Vec::from_iter(problems.filter_map(|problem| problem.address));
    let why = "the cluster has a working RW, but this command needs direct connections to the members. Run it on a host \
               that reaches their advertised addresses";
    (!addresses.is_empty())
        .then(|| ClientError::Unreachable { address: addresses.join(", "), why: why.into() })
}
