use etcd_client::KeyValue;
use headwater_protocol::{Epoch, Lsn};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::{Coordinator, Error};

/// A current, previous or prospective holder of the leader lease: the value of `rw` and `reign`.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Holder {
    /// The node's id.
    pub node: Uuid,
    /// Its display name.
    pub name: String,
    /// Its address.
    pub address: String,
    /// Its epoch as the RW, as far as it knows.
    pub epoch: Epoch,
}

/// A live node: the value of `nodes/<node id>`.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Member {
    /// The node's id.
    pub node: Uuid,
    /// Its display name.
    pub name: String,
    /// Its address.
    pub address: String,
    /// The epoch that it follows.
    pub epoch: Epoch,
    /// The last LSN it had received when it was announced. Nodes update it only for an election.
    pub received: Lsn,
}

/// What etcd has recorded about earlier holders.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Previous {
    /// No holder. If the node knows of an epoch, etcd has lost its data, possibly with a lease that is still
    /// in use. The node must then wait a full TTL, and check that it still holds the lease, before it acts.
    None,
    /// The highest epoch of any earlier holder.
    Epoch(Epoch),
}

impl Previous {
    pub(crate) fn epoch(self) -> Epoch {
        match self {
            Previous::None => Epoch::NONE,
            Previous::Epoch(epoch) => epoch,
        }
    }
}

/// A value with the id of its writer's cluster. Version 0.1.0 wrote none.
#[derive(Serialize, Deserialize)]
pub(crate) struct Tagged<T> {
    #[serde(flatten)]
    pub(crate) value: T,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) cluster_id: Option<Uuid>,
    /// In `rw`: the leases of preempted holders that may still serve.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) unfenced: Vec<i64>,
}

/// The names of a cluster's keys.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Keys {
    pub(crate) rw: String,
    /// The key `reign`.
    pub(crate) last_holder: String,
    pub(crate) nodes: String,
    pub(crate) floor: String,
}

impl Keys {
    pub(crate) fn under(prefix: &str) -> Keys {
        let key = |name| format!("{prefix}{name}");
        Keys { rw: key("rw"), last_holder: key("reign"), nodes: key("nodes/"), floor: key("floor") }
    }
}

impl Coordinator {
    /// Encodes `value` with this node's cluster id.
    pub(crate) fn to_json(&self, value: &impl Serialize, unfenced: &[i64]) -> Result<String, Error> {
        let tagged =
            Tagged { value, cluster_id: self.affiliation.borrow().cluster_id(), unfenced: unfenced.into() };
        serde_json::to_string(&tagged).map_err(|error| Error::Invalid(error.to_string()))
    }
}

pub(crate) fn from_kv<T: DeserializeOwned>(kv: &KeyValue) -> Result<T, Error> {
    let key = || String::from_utf8_lossy(kv.key()).into_owned();
    serde_json::from_slice(kv.value()).map_err(|source| Error::Malformed { key: key(), source })
}
