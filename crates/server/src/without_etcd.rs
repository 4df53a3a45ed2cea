//! Replaces `coordinate` in a build without the feature `etcd`, where `Config` rejects the setting `etcd`.

use std::sync::Arc;
use std::time::Instant;

use headwater_failover::election::Position;
use headwater_node::{Host, Stop};
use headwater_protocol::Epoch;
use headwater_protocol::status::HealthStatus;
use headwater_rw_node::LeaderLease;
use headwater_wal::DataDir;
use uuid::Uuid;

use crate::config::Config;
use crate::election::Failover;
use crate::error::RunError;

#[expect(dead_code, reason = "only etcd needs the cluster id")]
pub(crate) enum Affiliation {
    Bootstrapping(Uuid),
    Member(Uuid),
}

pub(crate) async fn check_etcd(_: &Config) -> Result<(), RunError> {
    Ok(())
}

/// Has no values, so no method can be called.
pub(crate) enum Coordination {}

impl Coordination {
    pub(crate) fn of(
        _: &Config,
        _: &Host,
        _: Option<&Arc<DataDir>>,
        _: bool,
    ) -> Result<Option<Arc<Self>>, RunError> {
        Ok(None)
    }

    pub(crate) fn set_affiliation(&self, _: Affiliation) {}

    pub(crate) async fn may_start_epoch(&self, _: Epoch, _: Epoch, _: &Stop) -> bool {
        match *self {}
    }

    pub(crate) fn leader_lease(&self) -> Option<(LeaderLease, Instant)> {
        match *self {}
    }

    pub(crate) async fn resign(&self) {}

    pub(crate) async fn resign_for_candidate(self: Arc<Self>, _: Vec<String>) {}

    pub(crate) async fn abandon(&self, _: Epoch) {}

    pub(crate) async fn stand_by(&self, _: &Failover) {}

    pub(crate) async fn published(&self) -> Option<Vec<Position>> {
        match *self {}
    }

    pub(crate) fn report(&self, _: &mut HealthStatus) {}

    pub(crate) async fn count_members(&self) {}
}
