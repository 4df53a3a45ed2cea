//! Which keys belong to this node's cluster.
//!
//! A restored cluster has the original's name and another id. The keys directly under the name belong to the cluster
//! that wrote them last. Any other cluster has its own under `ids/<cluster
//! id>/`.
//!
//! Invariant: a cluster has at most one leader key in the two places together. Creating one writes the `reign` beside
//! it, and requires that neither `reign` has changed since a [`Snapshot`] in which the cluster had none.

use std::collections::BTreeSet;
use std::sync::Arc;

use etcd_client::{Client, Compare, CompareOp, GetOptions, KeyValue};
use futures_util::future::BoxFuture;
use headwater_protocol::status::ElectionFloor;
use tracing::warn;
use uuid::Uuid;

use crate::record::{Keys, Tagged, from_kv};
use crate::{Coordinator, Error, Holder, Member};

/// The cluster that a node belongs to.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Affiliation {
    /// Not stated. The node records no cluster id, and uses the name's keys.
    #[default]
    Unknown,
    /// None yet. The node follows the only running cluster of its name, and announces itself once it has joined.
    Joining,
    /// The node is creating the cluster with this id. Every cluster of its name counts as an earlier holder.
    Bootstrapping(Uuid),
    /// The cluster with this id.
    Member(Uuid),
}

impl Affiliation {
    pub(crate) fn cluster_id(self) -> Option<Uuid> {
        match self {
            Affiliation::Unknown | Affiliation::Joining => None,
            Affiliation::Bootstrapping(id) | Affiliation::Member(id) => Some(id),
        }
    }
}

/// What a node can find out about a holder that recorded no cluster id, as version 0.1.0 did.
pub trait Membership: Send + Sync {
    /// Whether `node` is this node or on its member list. `None` if it is not, and the cluster has never had an RW.
    fn lists(&self, node: Uuid) -> BoxFuture<'_, Option<bool>>;
}

/// All keys of a cluster name at one revision, as one node sees them.
pub(crate) struct Snapshot {
    pub(crate) revision: i64,
    kvs: Vec<KeyValue>,
    affiliation: Affiliation,
    /// The keys directly under the name.
    named: Keys,
    /// The keys under the cluster id; `named` if there is none.
    own: Keys,
    /// Another cluster wrote `named` last.
    name_is_taken: bool,
}

impl Coordinator {
    /// Sets this node's cluster, for all clones of this handle.
    pub fn set_affiliation(&self, affiliation: Affiliation) {
        self.affiliation.send_if_modified(|current| std::mem::replace(current, affiliation) != affiliation);
    }

    /// Without `membership`, a holder that recorded no cluster id belongs to this node's cluster.
    pub fn with_membership(self, membership: Arc<dyn Membership>) -> Coordinator {
        Coordinator { membership: Some(membership), ..self }
    }

    /// Reads all keys of the cluster name, linearizably.
    pub(crate) async fn snapshot(&self) -> Result<Snapshot, Error> {
        let prefix = &*self.prefix;
        let get = |client: Client| async move {
            client.kv_client().get(prefix, Some(GetOptions::new().with_prefix())).await
        };
        let mut response = self.etcd.call(get).await?;
        let (affiliation, named) = (*self.affiliation.borrow(), Keys::under(prefix));
        let own = affiliation.cluster_id().map(|id| Keys::under(&format!("{prefix}ids/{id}/")));
        let mut snapshot = Snapshot {
            revision: response.header().map_or(0, |header| header.revision()),
            kvs: response.take_kvs(),
            affiliation,
            own: own.unwrap_or_else(|| named.clone()),
            named,
            name_is_taken: false,
        };
        if let Affiliation::Member(id) = affiliation
            && let Some(kv) = snapshot.get(&snapshot.named.rw).or(snapshot.get(&snapshot.named.last_holder))
        {
            let Tagged { value: holder, cluster_id, .. } = from_kv(kv)?;
            snapshot.name_is_taken = match cluster_id {
                Some(theirs) => theirs != id,
                None => !self.is_in_cluster(&holder, snapshot.get(&snapshot.own.last_holder).is_some()).await,
            };
        }
        let conflict = snapshot.conflict();
        if std::mem::replace(&mut *self.conflict.lock(), conflict) != conflict
            && let Some(why) = conflict
        {
            warn!(prefix, why, "several clusters share one name in etcd");
        }
        Ok(snapshot)
    }

    /// Whether `holder`, which recorded no cluster id, belongs to this node's cluster.
    ///
    /// A member list can be out of date, and a node that wrongly left the name's keys would no longer exclude their
    /// holder. So an unlisted holder belongs to the cluster, unless that cluster is new or has left those keys before.
    async fn is_in_cluster(&self, holder: &Holder, has_own_keys: bool) -> bool {
        let Some(membership) = &self.membership else { return true };
        match membership.lists(holder.node).await {
            Some(true) => true,
            _ if has_own_keys => false,
            listed => listed.is_some(),
        }
    }
}

impl Snapshot {
    pub(crate) fn get(&self, key: &str) -> Option<&KeyValue> {
        self.kvs.iter().find(|kv| kv.key() == key.as_bytes())
    }

    /// Where this cluster creates its keys. It prefers the name's.
    pub(crate) fn keys(&self) -> &Keys {
        let has_left =
            self.get(&self.named.last_holder).is_none() && self.get(&self.own.last_holder).is_some();
        if self.name_is_taken || has_left { &self.own } else { &self.named }
    }

    /// Where a holder restores the keys that it had at `before`.
    pub(crate) fn keys_after_loss<'a>(&'a self, before: &'a Keys) -> &'a Keys {
        if self.name_is_taken { &self.own } else { before }
    }

    /// The key sets that this cluster may use.
    fn key_sets(&self) -> impl Iterator<Item = &Keys> {
        [&self.named, &self.own].into_iter().skip(usize::from(self.name_is_taken))
    }

    /// This cluster's leader keys.
    pub(crate) fn leader_keys(&self) -> impl Iterator<Item = &KeyValue> {
        self.key_sets().filter_map(|keys| self.get(&keys.rw))
    }

    /// The holder to follow.
    pub(crate) fn holder(&self) -> Result<Option<Holder>, Error> {
        let kv = match self.affiliation {
            Affiliation::Joining if self.running_clusters() > 1 => None,
            Affiliation::Joining => self.all("/rw").next(),
            _ => self.leader_keys().next(),
        };
        kv.map(from_kv).transpose()
    }

    /// The last holder, with the highest epoch.
    pub(crate) fn last(&self) -> Result<Option<Holder>, Error> {
        let records: Result<Vec<Holder>, Error> = match self.affiliation {
            Affiliation::Member(_) | Affiliation::Unknown => {
                self.key_sets().filter_map(|keys| self.get(&keys.last_holder)).map(from_kv).collect()
            }
            _ => self.all("/reign").map(from_kv).collect(),
        };
        Ok(records?.into_iter().max_by_key(|last| last.epoch))
    }

    /// This cluster's latest floor.
    pub(crate) fn floor(&self) -> Result<Option<ElectionFloor>, Error> {
        let kvs = [&self.named, &self.own].into_iter().filter_map(|keys| self.get(&keys.floor));
        let floors: Vec<Tagged<ElectionFloor>> = kvs.map(from_kv).collect::<Result<_, _>>()?;
        let own = floors.into_iter().filter(|floor| floor.cluster_id == self.affiliation.cluster_id());
        Ok(own.map(|floor| floor.value).max_by_key(|floor| (floor.position.epoch, floor.position.lsn)))
    }

    /// The conditions under which no node has created a leader key or raised the floor since this snapshot.
    pub(crate) fn unchanged(&self) -> Vec<Compare> {
        let unchanged = |key: &String| {
            let revision = self.get(key).map_or(0, KeyValue::mod_revision);
            Compare::mod_revision(key.as_str(), CompareOp::Equal, revision)
        };
        [&self.named.last_holder, &self.own.last_holder, &self.keys().floor].map(unchanged).into()
    }

    /// This cluster's live nodes, ordered by id.
    pub(crate) fn members(&self) -> Result<Vec<Member>, Error> {
        let is_announcement = |kv: &&KeyValue| {
            [&self.named, &self.own].iter().any(|keys| kv.key().starts_with(keys.nodes.as_bytes()))
        };
        let mut members: Vec<Member> = Vec::new();
        for kv in self.kvs.iter().filter(is_announcement) {
            let Tagged { value, cluster_id, .. } = from_kv(kv)?;
            let ids = cluster_id.zip(self.affiliation.cluster_id());
            if ids.map_or(!self.name_is_taken, |(theirs, own)| theirs == own) {
                members.push(value);
            }
        }
        members.sort_by_key(|member| member.node);
        members.dedup_by_key(|member| member.node);
        Ok(members)
    }

    /// The keys of all clusters that end in `suffix`.
    fn all(&self, suffix: &'static str) -> impl Iterator<Item = &KeyValue> {
        self.kvs.iter().filter(move |kv| kv.key().ends_with(suffix.as_bytes()))
    }

    /// The number of key sets with a leader key or a live node.
    fn running_clusters(&self) -> usize {
        let leased = self.kvs.iter().filter(|kv| kv.lease() != 0).filter_map(|kv| kv.key_str().ok());
        let key_sets =
            leased.filter_map(|key| key.strip_suffix("/rw").or(Some(key.rsplit_once("/nodes/")?.0)));
        BTreeSet::from_iter(key_sets).len()
    }

    /// What the operator must know about another running cluster of this name. The name's owner is not affected.
    fn conflict(&self) -> Option<&'static str> {
        match self.affiliation {
            Affiliation::Joining if self.running_clusters() > 1 => Some(
                "several clusters with this name use this etcd, so this empty node follows none of their keys: \
                 set `rw` or `peers` to the cluster that it should join",
            ),
            Affiliation::Member(_)
                if *self.keys() == self.own && self.all("/rw").count() > self.leader_keys().count() =>
            {
                Some(
                    "a cluster with the same name and another id uses this etcd, so this one has its own keys and \
                     its own RW: stop the other cluster if this one replaces it, or give the copy another `etcd`",
                )
            }
            _ => None,
        }
    }
}
