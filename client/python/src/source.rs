//! Gives feeds and both kinds of watch one interface. An error repeats, so that it never looks like the end.
//! After a transient error, the next call reopens the source at its position.

use headwater_client::{
    Bytes, ChangeKind, Client, ClientError, Consistency, Feed, FeedChange, FeedError, FeedStart, PrefixEvent,
    PrefixWatch, PrefixWatchError, Seqno, ShardName, Watch,
};
use headwater_protocol::Error;

use crate::errors::{Failure, invalid};
use crate::results::{Item, unsupported};

pub(crate) enum Source {
    Feed(FeedSource),
    Shard { client: Client, shard: ShardName, state: WatchState },
    Prefix { client: Client, watch: PrefixWatch<true>, error: Option<PrefixWatchError> },
}

pub(crate) struct FeedSource {
    pub(crate) client: Client,
    pub(crate) prefix: String,
    /// Follows the last batch.
    pub(crate) start: FeedStart,
    pub(crate) level: Consistency,
    pub(crate) follow: bool,
    pub(crate) caught_up: bool,
    /// `None` after a transient error.
    pub(crate) feed: Option<Feed>,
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
            Source::Feed(source) => source.next().await,
            Source::Shard { client, shard, state } => state.next(client, shard).await,
            Source::Prefix { client, watch, error } => {
                if matches!(error, Some(PrefixWatchError::Client(error)) if error.is_transient()) {
                    (*watch, *error) = (client.watch_prefix_with_meta(watch.cursor().clone()), None);
                }
                next_event(watch, error).await
            }
        }
    }

    pub(crate) fn skip_gap(&mut self) {
        match self {
            Source::Feed(source) => source.feed.iter_mut().for_each(Feed::skip_gap),
            Source::Shard { state, .. } => {
                if let WatchState::Failed(ClientError::Refused(Error::TooFarBack { lo })) = state {
                    *state = WatchState::Starting(*lo);
                }
            }
            Source::Prefix { watch, error, .. } => {
                error.take_if(|error| matches!(error, PrefixWatchError::Gap(_)));
                watch.skip_gap();
            }
        }
    }

    pub(crate) fn position(&self) -> Option<String> {
        match self {
            Source::Feed(FeedSource { start: FeedStart::After(position), .. }) => Some(position.to_string()),
            Source::Feed(_) | Source::Shard { .. } => None,
            Source::Prefix { watch, .. } => Some(serde_json::json!(watch.cursor()).to_string()),
        }
    }
}

impl FeedSource {
    async fn next(&mut self) -> Result<Option<Item>, Failure> {
        if self.caught_up && !self.follow {
            return Ok(None);
        }
        // A feed that only follows can resume while there is no RW.
        let level = if self.caught_up { Consistency::Eventual } else { self.level };
        let feed = self.feed.get_or_insert_with(|| self.client.feed(&self.prefix, self.start.clone(), level));
        match feed.next().await {
            Ok(mut batch) => {
                batch.caught_up |= self.caught_up;
                (self.caught_up, self.start) = (batch.caught_up, FeedStart::After(batch.position.clone()));
                Ok(Some(Item::Batch(batch)))
            }
            Err(FeedError::Gap(gap)) => Err(Failure::Gap { message: gap.to_string(), shards: gap.shards }),
            Err(FeedError::Client(error)) => {
                self.feed.take_if(|_| error.is_transient());
                Err(error.into())
            }
            Err(other) => Err(unsupported(other).into()),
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
                    Ok(None) if watch.resume() => continue,
                    Ok(entry) => return Ok(entry.map(Item::Entry)),
                    Err(error) if error.is_transient() => return Err(error.into()),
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
