//! Feeds the [`ExpiryClock`] with readings and votes, and keeps its record on every member's disk (T5).

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use headwater_client::Connection;
use headwater_protocol::Lsn;
use headwater_protocol::clock::ClockRecord;
use headwater_protocol::order::Order;
use headwater_protocol::replication::Member;
use headwater_protocol::request::Request;
use headwater_protocol::response::Response;
use headwater_protocol::status::ClockJump;
use headwater_wal::{LogState, now_ms};
use parking_lot::{Mutex, MutexGuard};
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};
use tracing::warn;
use uuid::Uuid;

use super::clock::{Ages, ExpiryClock, REFRESH_MS, Reading, Vote};
use crate::service::Rw;

const TICK: Duration = Duration::from_secs(1);
/// The interval between comparisons of a trusted clock with the members', while there is an age limit.
const COMPARE_EVERY: Duration = Duration::from_secs(5);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);

pub(crate) struct Timekeeper {
    started: Instant,
    state: Mutex<State>,
    /// The record that was last written. It is locked during a write, which keeps the writes in order.
    stored: tokio::sync::Mutex<Option<ClockRecord>>,
    pub(super) has_age_limit: AtomicBool,
}

struct State {
    clock: ExpiryClock,
    /// The WAL's latest jump at the last reading.
    jump: Option<ClockJump>,
    /// The record that each other member has, or would have if its release stored one.
    shared: HashMap<Uuid, ClockRecord>,
}

impl Timekeeper {
    /// Call it before the epoch starts. A doubt is then durable before any record has the doubtful time.
    pub(crate) fn open(LogState { dir, identity, end, .. }: &LogState) -> Timekeeper {
        let (stored, started, wall_ms) = (dir.clock(), Instant::now(), now_ms());
        let was_rw = identity.history.current().is_some_and(|epoch| epoch.node == dir.node());
        let clock = if end.lsn == Lsn::ZERO {
            ExpiryClock::new(None, Some(wall_ms), wall_ms)
        } else {
            ExpiryClock::new(stored, was_rw.then_some(end.time_ms), wall_ms)
        };
        if clock.time().is_err()
            && let Err(error) = dir.set_clock(clock.record())
        {
            warn!(%error, "cannot write the clock file");
        }
        let state = Mutex::new(State { clock, jump: None, shared: HashMap::new() });
        Timekeeper { started, state, stored: Default::default(), has_age_limit: AtomicBool::new(false) }
    }

    fn reading(&self, wall_ms: u64) -> Reading {
        Reading { wall_ms, elapsed_ms: self.started.elapsed().as_millis() as u64 }
    }
}

/// Runs until it is dropped.
pub(super) async fn run(rw: &Rw) {
    let mut compared = Instant::now();
    loop {
        store(rw).await;
        let is_due = if rw.timekeeper.has_age_limit.load(Ordering::Relaxed) {
            let (members, state) = (other_members(rw), read(rw));
            let is_outdated = |member: &Member| state.clock.outdates(state.shared.get(&member.node));
            compared.elapsed() >= COMPARE_EVERY
                || state.clock.time().is_err()
                || members.iter().any(is_outdated)
        } else {
            compared.elapsed() >= Duration::from_millis(REFRESH_MS)
        };
        if is_due {
            compare(rw).await;
            compared = Instant::now();
        }
        ages(rw);
        sleep(TICK).await;
    }
}

/// The ages by which entries expire now. Shows in the status whether the clock is in doubt.
pub(super) fn ages(rw: &Rw) -> Ages {
    let state = read(rw);
    let has_age_limit = rw.timekeeper.has_age_limit.load(Ordering::Relaxed);
    rw.retention.set_doubt(state.clock.time().err().filter(|_| has_age_limit));
    state.clock.ages()
}

/// Trusts the wall clock on an operator's word.
pub(crate) async fn confirm(rw: &Rw) {
    read(rw).clock.confirm();
    ages(rw);
    store(rw).await;
}

/// Compares the wall clock with the other members' clocks, and shares the record with them.
pub(super) async fn compare(rw: &Rw) {
    let votes = join_all(other_members(rw).iter().map(|member| visit(rw, member))).await;
    read(rw).clock.count(&votes);
}

/// Takes a reading.
fn read(rw: &Rw) -> MutexGuard<'_, State> {
    let mut state = rw.timekeeper.state.lock();
    // Before the clocks are read, so that no marked record is younger than its mark.
    let end = rw.wal.appended();
    let (jump, now) = (rw.wal.clock_jump(), rw.timekeeper.reading(now_ms()));
    // The WAL reads the clock for every record, so it also sees a jump back that was undone since the last reading.
    let seen = std::mem::replace(&mut state.jump, jump);
    let is_new =
        |jump: &ClockJump| seen.is_none_or(|seen| seen.by_ms != jump.by_ms || seen.ms_ago > jump.ms_ago);
    if let Some(jump) = jump.filter(|jump| jump.by_ms > 0 && is_new(jump)) {
        state.clock.observe(Reading { wall_ms: now.wall_ms.saturating_add_signed(-jump.by_ms), ..now });
    }
    state.clock.observe(now);
    state.clock.mark(rw.wal.history(), end);
    state
}

/// After a failure, the file keeps an earlier trusted time, and lower ages, which can only delay expiry.
async fn store(rw: &Rw) {
    let mut stored = rw.timekeeper.stored.lock().await;
    let record = {
        let clock = &read(rw).clock;
        if !clock.outdates(stored.as_ref()) {
            return;
        }
        stored.insert(clock.record().clone()).clone()
    };
    let dir = Arc::clone(rw.wal.dir());
    if let Ok(Err(error)) = spawn_blocking(move || dir.set_clock(&record)).await {
        warn!(%error, "cannot write the clock file");
    }
}

fn other_members(rw: &Rw) -> Vec<Member> {
    let own = &rw.attacher.welcome;
    rw.attacher.members.list().others(own.node, &own.address).cloned().collect()
}

async fn visit(rw: &Rw, member: &Member) -> Vote {
    let request = async {
        let connection = Connection::open_as(&rw.identity, &member.address, REQUEST_TIMEOUT).await.ok()?;
        let report = connection.status(REQUEST_TIMEOUT).await.ok()?;
        (report.node == member.node || report.node.is_nil()).then_some((connection, report))
    };
    let Ok(Some((connection, report))) = timeout(REQUEST_TIMEOUT, request).await else {
        return Vote::Unreachable;
    };
    let reading = rw.timekeeper.reading(report.health.wall_ms);
    let record = {
        let state = read(rw);
        state.clock.outdates(state.shared.get(&member.node)).then(|| state.clock.record().clone())
    };
    if let Some(record) = record
        && share(rw, &connection, record.clone()).await.is_some()
    {
        rw.timekeeper.state.lock().shared.insert(member.node, record);
    }
    Vote::Clock(reading)
}

async fn share(rw: &Rw, connection: &Connection, record: ClockRecord) -> Option<()> {
    let json = serde_json::to_vec(&Order::ShareClock { record }).ok()?;
    let Ok(Response::Obeyed(json)) = connection.call(Request::Order(json.into()), REQUEST_TIMEOUT).await
    else {
        return None;
    };
    let theirs: ClockRecord = serde_json::from_slice(&json).ok()?;
    read(rw).clock.learn(&theirs.misdated);
    Some(())
}
