//! Gives feeds and both kinds of watch one interface. An error repeats, so that it never looks like the end.

use headwater_client::{
    Bytes, ChangeKind, Client, ClientError, Feed, FeedChange, FeedError, FeedPosition, PrefixEvent,
    PrefixWatch, PrefixWatchError, Seqno, ShardName, Watch,
};
use headwater_protocol::Error;

use crate::errors::{Failure, invalid};
use crate::results::{Item, unsupported};

pub(crate) enum Source {
    Feed { feed: Feed, follow: bool, caught_up: bool, position: Option<FeedPosition> },
    Shard { client: Client, shard: ShardName, state: WatchState },
    Prefix { watch: PrefixWatch<true>, error: Option<PrefixWatchError> },
}

pub(crate) enum WatchState {
    Starting(Seqno),
    Running(Watch<true>),
    Failed(ClientError),
}

impl Source {
    /// The next item, or `None` at the end. This method is cancel safe.
    pub(crate) async fn next(&mut self) -> Result<Option<Item>, Failure> {
        match self {
            Source::Feed { follow: false, caught_up: true, .. } => Ok(None),
            Source::Feed { feed, caught_up, position, .. } => match feed.next().await {
                Ok(batch) => {
                    (*caught_up, *position) = (batch.caught_up, Some(batch.position.clone()));
                    Ok(Some(Item::Batch(batch)))
                }
                Err(FeedError::Gap(gap)) => {
                    Err(Failure::Gap { message: gap.to_string(), shards: gap.shards })
                }
                Err(FeedError::Client(error)) => Err(error.into()),
                Err(other) => Err(unsupported(other).into()),
            },
            Source::Shard { client, shard, state } => state.next(client, shard).await,
            Source::Prefix { watch, error } => next_event(watch, error).await,
        }
    }

    pub(crate) fn skip_gap(&mut self) {
        match self {
            Source::Feed { feed, .. } => feed.skip_gap(),
            Source::Shard { state, .. } => {
                if let WatchState::Failed(ClientError::Refused(Error::TooFarBack { lo })) = state {
                    *state = WatchState::Starting(*lo);
                }
            }
            Source::Prefix { watch, error } => {
                error.take_if(|error| matches!(error, PrefixWatchError::Gap(_)));
                watch.skip_gap();
            }
        }
    }

    pub(crate) fn position(&self) -> Option<String> {
        match self {
            Source::Feed { position, .. } => position.as_ref().map(FeedPosition::to_string),
            Source::Shard { .. } => None,
            Source::Prefix { watch, .. } => Some(serde_json::json!(watch.cursor()).to_string()),
        }
    }
}

impl WatchState {
    async fn next(&mut self, client: &Client, shard: &ShardName) -> Result<Option<Item>, Failure> {
        loop {
            *self = match self {
                WatchState::Starting(from) => {
                    WatchState::Running(client.watch_with_meta(shard, *from).await?)
                }
                WatchState::Running(watch) => match watch.next_with_meta().await.transpose() {
                    Ok(entry) => return Ok(entry.map(Item::Entry)),
                    Err(error) => WatchState::Failed(error),
                },
                WatchState::Failed(error) => {
                    let ClientError::Refused(Error::TooFarBack { lo }) = *error else {
                        return Err(error.clone().into());
                    };
                    let last = Seqno::new(lo.get().saturating_sub(1)).map_err(invalid)?;
                    return Err(Failure::Gap {
                        message: error.to_string(),
                        shards: vec![(shard.clone(), last)],
                    });
                }
            };
        }
    }
}

async fn next_event(
    watch: &mut PrefixWatch<true>,
    failed: &mut Option<PrefixWatchError>,
) -> Result<Option<Item>, Failure> {
    let (event, meta) = match watch.next_with_meta().await.or_else(|| failed.take().map(Err)) {
        Some(Ok(event)) => event,
        Some(Err(error)) => {
            return Err(match failed.insert(error).clone() {
                PrefixWatchError::Gap(gap) => {
                    Failure::Gap { message: gap.to_string(), shards: vec![(gap.shard, gap.last)] }
                }
                PrefixWatchError::Client(error) => error.into(),
                other => unsupported(other).into(),
            });
        }
        None => return Ok(None),
    };
    let change = |kind, shard, seqno, data| Item::Change(FeedChange::new(kind, shard, seqno, data, meta));
    Ok(Some(match event {
        PrefixEvent::Entry { shard, entry } => change(ChangeKind::Append, shard, entry.seqno, entry.data),
        PrefixEvent::Deleted { shard, head } => change(ChangeKind::Delete, shard, head, Bytes::new()),
        PrefixEvent::Complete { lsn } => Item::Complete(lsn),
        other => return Err(unsupported(other).into()),
    }))
}
