//! The map of heads. It follows a prefix watch, whose first states replace it, so it needs no position.

use std::collections::BTreeMap;
use std::ops::Deref;

use headwater_protocol::Error;
use headwater_protocol::limits::HEADS_BYTES_MAX;
use headwater_protocol::response::Response;

use super::ViewError;
use super::follower::Stream;
use super::shared::Shared;
use crate::operation::shard_info::heads;
use crate::{Bytes, ClientError, Consistency, Entry, Lsn, ShardInfo, ShardName};

/// The limits of one request for heads that came without their data.
const FETCH_SHARDS_MAX: usize = 256;
const FETCH_BYTES_MAX: u64 = 1 << 20;
/// The request must fit the socket's buffer, or a sync could be written into it.
const FETCH_NAME_BYTES_MAX: usize = 8 << 10;

/// The newest entry of each shard under a prefix, by name. It has no deleted shards.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
#[non_exhaustive]
pub struct HeadMap(BTreeMap<ShardName, Entry>);

impl Deref for HeadMap {
    type Target = BTreeMap<ShardName, Entry>;

    fn deref(&self) -> &Self::Target {
        &self.0
    }
}

/// What one stream has sent since the map was last updated. Invariant: no name is in both `ready` and `missing`.
#[derive(Default)]
pub(super) struct Heads {
    /// New heads, and deletions.
    ready: BTreeMap<ShardName, Option<Entry>>,
    /// The LSNs of the shards that came without data, because it is large or evicted.
    missing: BTreeMap<ShardName, Lsn>,
    /// Those that are yet to be requested, with bounds on their sizes.
    unrequested: BTreeMap<ShardName, u64>,
    is_fetching: bool,
    /// Set if the last states were followed by a mark.
    mark: Option<Lsn>,
    synced: bool,
    has_replaced_map: bool,
}

impl Heads {
    pub(super) async fn follow(&mut self, stream: &mut Stream<'_>, shared: &Shared) -> Result<(), ViewError> {
        loop {
            match stream.next().await {
                Ok(Response::Changed { shards, .. }) => {
                    self.mark = None;
                    shards.into_iter().for_each(|shard| self.add(shard));
                }
                Ok(Response::Mark { lsn, synced }) => {
                    (self.mark, self.synced) = (Some(lsn), self.synced || synced)
                }
                Ok(Response::Heads { shards, .. }) => self.add_fetched(shards),
                Ok(_) => return Err(stream.unexpected()),
                Err(ClientError::Refused(Error::InvalidArgument(_))) if self.is_fetching => {
                    let why = format!("the requested heads have grown beyond {HEADS_BYTES_MAX} bytes");
                    return Err(stream.subscription.lost(why).into());
                }
                Err(error) => return Err(error.into()),
            }
            if let Some(names) = self.next_fetch() {
                stream.subscription.send_call(heads(&names, true, Consistency::Eventual).request).await?;
            }
            if let Some(lsn) = self.mark.take_if(|_| self.missing.is_empty()) {
                self.publish(lsn, shared).await;
            }
        }
    }

    fn add(&mut self, ShardInfo { name, head, lsn, data_bytes, deleted, head_data, .. }: ShardInfo) {
        // A copy, because the original keeps a whole receive buffer alive.
        let entry = head_data.map(|data| Entry { seqno: head, data: Bytes::copy_from_slice(&data) });
        if entry.is_some() || deleted {
            self.missing.remove(&name);
            self.unrequested.remove(&name);
            self.ready.insert(name, entry);
        } else {
            self.ready.remove(&name);
            self.unrequested.insert(name.clone(), data_bytes);
            self.missing.insert(name, lsn);
        }
    }

    fn add_fetched(&mut self, shards: Vec<Option<ShardInfo>>) {
        self.is_fetching = false;
        for shard in shards.into_iter().flatten() {
            // V2: a later head may be part of a commit. The stream will bring all of that.
            if self.missing.get(&shard.name) == Some(&shard.lsn) {
                self.add(shard);
            }
        }
    }

    fn next_fetch(&mut self) -> Option<Vec<ShardName>> {
        let (mut names, mut bytes, mut name_bytes) = (Vec::new(), 0u64, 0);
        while !self.is_fetching
            && let Some(next) = self.unrequested.first_entry()
        {
            bytes = bytes.saturating_add(*next.get());
            name_bytes += next.key().as_str().len();
            let is_full = names.len() == FETCH_SHARDS_MAX || name_bytes > FETCH_NAME_BYTES_MAX;
            if is_full || (bytes > FETCH_BYTES_MAX && !names.is_empty()) {
                break;
            }
            names.push(next.remove_entry().0);
        }
        self.is_fetching |= !names.is_empty();
        (!names.is_empty()).then_some(names)
    }

    async fn publish(&mut self, lsn: Lsn, shared: &Shared) {
        let synced = std::mem::take(&mut self.synced);
        if self.has_replaced_map && self.ready.is_empty() {
            return shared.update(|status| status.mark(lsn, synced));
        }
        let mut state = shared.state.write().await;
        let Some(HeadMap(map)) = state.downcast_mut() else { return };
        if !std::mem::replace(&mut self.has_replaced_map, true) {
            map.clear();
        }
        shared.status.lock().progress.change(None);
        for (name, entry) in std::mem::take(&mut self.ready) {
            match entry {
                Some(entry) => map.insert(name, entry),
                None => map.remove(&name),
            };
            tokio::task::coop::consume_budget().await;
        }
        shared.update(|status| status.mark(lsn, synced));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Seqno;

    #[test]
    fn v2_a_fetched_head_counts_only_if_it_is_the_one_that_the_stream_sent() {
        let state = |name, lsn, data: Option<&'static str>| {
            let name = ShardName::new(name).unwrap();
            let mut state =
                ShardInfo::new(name, Seqno::ZERO, Seqno::ZERO, Lsn::new(lsn), FETCH_BYTES_MAX / 2);
            state.head_data = data.map(Bytes::from);
            state
        };
        let mut heads = Heads::default();
        ["a", "b", "c"].into_iter().for_each(|name| heads.add(state(name, 8, None)));
        assert_eq!([heads.next_fetch(), heads.next_fetch()].map(|names| Some(names?.len())), [Some(2), None]);
        heads.add_fetched(vec![Some(state("a", 8, Some("same"))), Some(state("b", 16, Some("later")))]);
        assert_eq!(Vec::from_iter(heads.missing.keys().map(ShardName::as_str)), ["b", "c"]);
        assert_eq!(heads.next_fetch().unwrap(), [ShardName::new("c").unwrap()]);
    }
}
