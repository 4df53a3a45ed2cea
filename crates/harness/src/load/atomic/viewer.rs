//! A client that reads the atomic workload's shards through a view and a map of heads, and often restarts them.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use headwater_client::{
    ChangeKind, Client, FeedBatch, FeedPosition, HeadMap, Local, StateError, View, ViewError, ViewState,
};
use headwater_protocol::response::Reflects;
use headwater_protocol::{Consistency, Entry, Lsn, Seqno, Served, ShardName};

use super::Context;
use crate::history::atomic::{FeedStep, MODELLED, Seen};
use crate::load::read_pace::ReadPace;

/// The average number of rounds between two restarts.
const ROUNDS: u32 = 60;
const RETRY_PAUSE: Duration = Duration::from_millis(200);

type Barriers = Box<dyn Fn(&str) -> Local + Send + Sync>;

/// State that outlasts its view, as a file would.
#[derive(Clone, Default)]
struct Durable(Arc<Mutex<Stored>>);

#[derive(Default)]
struct Stored {
    position: Option<FeedPosition>,
    /// Each shard's seqnos and head.
    shards: BTreeMap<ShardName, (VecDeque<Seqno>, Option<Entry>)>,
}

impl Durable {
    fn lock(&self) -> MutexGuard<'_, Stored> {
        self.0.lock().expect("no holder panics")
    }

    fn seen(&self) -> Seen {
        let stored = self.lock();
        let live = stored.shards.iter().filter(|(_, (seqnos, _))| !seqnos.is_empty());
        Seen::View(
            live.flat_map(|(name, (seqnos, head))| {
                Some((name.clone(), head.clone()?, Some(seqnos.len() as u64)))
            })
            .collect(),
        )
    }
}

impl ViewState for Durable {
    fn apply(&mut self, batch: &FeedBatch) -> Result<(), StateError> {
        let mut stored = self.lock();
        for change in &batch.changes {
            let (seqnos, head) = stored.shards.entry(change.shard.clone()).or_default();
            if change.kind == ChangeKind::Append {
                seqnos.push_back(change.seqno);
                *head = Some(Entry { seqno: change.seqno, data: change.data.clone() });
            } else {
                seqnos.retain(|seqno| *seqno > change.seqno);
            }
        }
        stored.position = Some(batch.position.clone());
        Ok(())
    }

    fn position(&self) -> Result<Option<FeedPosition>, StateError> {
        Ok(self.lock().position.clone())
    }

    fn reset(&mut self) -> Result<(), StateError> {
        *self.lock() = Stored::default();
        Ok(())
    }

    fn skips_gaps(&self) -> bool {
        true
    }
}

pub(super) async fn run(mut context: Context, client: Client, local: Barriers, mut pace: ReadPace) {
    // Each falls behind while another is in use.
    let mut states: [Durable; 2] = Default::default();
    let failure = loop {
        let state = &mut states[context.rng.usize(..2)];
        if context.rng.u32(..4) == 0 {
            *state = Durable::default();
        }
        match session(&mut context, client.session(), state.clone(), &local, &mut pace).await {
            Ok(()) if context.is_stopping() => return,
            Ok(()) => {}
            Err(ViewError::Client(error)) if error.is_transient() && !context.must_give_up() => {
                tokio::time::sleep(RETRY_PAUSE).await;
            }
            Err(error) => break error,
        }
    };
    context.recorder.saw_feed(FeedStep::Failed(format!("a view has failed: {failure}")));
}

/// Opens the views, and closes them after some round in which all reads have succeeded.
async fn session(
    context: &mut Context,
    client: Client,
    state: Durable,
    local: &Barriers,
    pace: &mut ReadPace,
) -> Result<(), ViewError> {
    let map = client.head_map_with(MODELLED, local(MODELLED)).await?;
    let view = client.open_view_with(MODELLED, state, local(MODELLED)).await?;
    let heads = |map: &HeadMap| {
        Seen::View(map.iter().map(|(name, head)| (name.clone(), head.clone(), None)).collect())
    };
    loop {
        let level = if context.rng.u32(..3) == 0 && !context.is_stopping() {
            Consistency::Eventual
        } else {
            Consistency::Strong
        };
        let session = client.position();
        let round = tokio::try_join!(
            read(context, &view, level, session, Durable::seen),
            read(context, &map, level, session, heads)
        );
        match round {
            Ok(_) if context.is_stopping() || context.rng.u32(..ROUNDS) == 0 => break,
            Ok(_) => pace.pause().await,
            Err(ViewError::Behind(_)) if !context.must_give_up() => {}
            Err(error) => return Err(error),
        }
    }
    view.close().await;
    Ok(())
}

async fn read<S: 'static>(
    context: &Context,
    view: &View<S>,
    level: Consistency,
    session: Lsn,
    seen: fn(&S) -> Seen,
) -> Result<(), ViewError> {
    let began = context.recorder.now();
    let state = view.read(level).await?;
    let checked = if level == Consistency::Strong { level } else { Consistency::AtLeast(session) };
    context.recorder.saw(began, checked, seen(&state), Reflects { lsn: state.lsn(), served: Served::Local });
    Ok(())
}
