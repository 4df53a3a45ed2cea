use etcd_client::KeyValue;
use headwater_protocol::{Epoch, Lsn};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::Error;

/// A node that reigns, reigned, or would: the value of `rw` and `reign`.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Holder {
    /// The node's id.
    pub node: Uuid,
    /// Its name, for people.
    pub name: String,
    /// Where it serves.
    pub address: String,
    /// The epoch of its reign, as far as it knows.
    pub epoch: Epoch,
}

/// A node that is there: the value of `nodes/<node id>`.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Member {
    /// The node's id.
    pub node: Uuid,
    /// Its name, for people.
    pub name: String,
    /// Where it serves.
    pub address: String,
    /// The epoch that it follows.
    pub epoch: Epoch,
    /// The last LSN it had received when it was announced. Nodes update it only for an election.
    pub received: Lsn,
}

/// Who reigned before, as etcd knows it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Previous {
    /// Nobody. To a node that has heard of an epoch, etcd has then lost everything, also a reign that may go on: before it acts,
    /// that node waits a whole TTL and sees that it still holds.
    None,
    /// Somebody, and no epoch before was above this one.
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

/// The names of a cluster's keys.
pub(crate) struct Keys {
    pub(crate) rw: String,
    pub(crate) reign: String,
    pub(crate) nodes: String,
}

impl Keys {
    pub(crate) fn new(cluster: &str) -> Keys {
        let key = |name| format!("/headwater/{cluster}/{name}");
        Keys { rw: key("rw"), reign: key("reign"), nodes: key("nodes/") }
    }
}

pub(crate) fn to_json(record: &impl Serialize) -> Result<String, Error> {
    serde_json::to_string(record).map_err(|error| Error::Invalid(error.to_string()))
}

pub(crate) fn from_kv<T: DeserializeOwned>(kv: &KeyValue) -> Result<T, Error> {
    let key = || String::from_utf8_lossy(kv.key()).into_owned();
    serde_json::from_slice(kv.value()).map_err(|source| Error::Malformed { key: key(), source })
}
