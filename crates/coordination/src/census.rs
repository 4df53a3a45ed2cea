//! Counts the members of etcd itself.

use std::collections::BTreeSet;

use etcd_client::Client;
use futures_util::future::join_all;
use headwater_protocol::election::EtcdMembers;

use crate::Coordinator;

impl Coordinator {
    /// Asks every endpoint for etcd's member list. If none responds, there are still the `known` number of members,
    /// and `None` if that is unknown. It creates no revision.
    ///
    /// A member that has lost etcd's leader refuses the request, and so counts as down.
    pub async fn count_etcd_members(&self, known: Option<usize>) -> Option<EtcdMembers> {
        let endpoints = &self.etcd.endpoints;
        let list = |client: Client| async move { client.cluster_client().member_list().await };
        let responses = join_all(endpoints.iter().map(|endpoint| endpoint.call(list))).await;
        let silent = endpoints.iter().zip(&responses).filter(|(_, response)| response.is_err());
        let silent = Vec::from_iter(silent.map(|(endpoint, _)| endpoint.address.clone()));
        let Some(members) = responses.iter().flatten().next().map(|response| response.members()) else {
            return Some(EtcdMembers::count(known?, 0, silent));
        };
        let voters = BTreeSet::from_iter(members.iter().filter(|it| !it.is_learner()).map(|it| it.id()));
        let headers = responses.iter().flatten().filter_map(|response| response.header());
        let responding = BTreeSet::from_iter(headers.map(|header| header.member_id()));
        Some(EtcdMembers::count(voters.len(), voters.intersection(&responding).count(), silent))
    }
}
