//! Decides which shards a pass must visit, given what the last one has reviewed (C5). No I/O.

use headwater_node::reserved::policies::Policies;
use headwater_protocol::Lsn;
use headwater_protocol::clock::Misdated;
use headwater_shard_log::Wanted;

use super::clock::Ages;
use super::observed::older_than;

/// The time for a shard that the next pass must visit in any case.
pub(super) const NEXT_PASS: u64 = 0;

/// The inputs of a pass.
///
/// Invariant: after a complete pass, each shard under a policy is within its limits, has changed after `settled`, or is
/// scheduled for no later than it can exceed them.
#[derive(Clone, Debug)]
pub(super) struct Review {
    /// The LSN of the policies.
    version: Lsn,
    settled: Lsn,
    time: Time,
}

/// The present, in the unit of the schedule.
#[derive(Clone, Debug)]
enum Time {
    Dated {
        now_ms: u64,
        misdated: Vec<Misdated>,
    },
    /// The LSN up to which the log exceeds each age limit.
    Observed(Vec<Lsn>),
}

impl Review {
    pub(super) fn new(policies: &Policies, version: Lsn, ages: &Ages, settled: Lsn) -> Review {
        let time = match ages {
            Ages::Dated(time) => Time::Dated { now_ms: time.now_ms, misdated: time.misdated.clone() },
            Ages::Observed(marks) => {
                let limits =
                    policies.all().iter().flat_map(|policy| [policy.max_age_ms, policy.tombstone_age_ms]);
                Time::Observed(limits.flatten().map(|age_ms| older_than(marks, age_ms)).collect())
            }
        };
        Review { version, settled, time }
    }

    /// The shards that this pass visits. That is all, unless the schedule of the `previous` one still holds.
    pub(super) fn wanted(&self, previous: Option<&Review>) -> Wanted {
        let all = Wanted::changed_from(Lsn::ZERO);
        let Some(previous) = previous.filter(|previous| previous.version == self.version) else { return all };
        let now = match (&self.time, &previous.time) {
            (Time::Dated { now_ms, misdated }, Time::Dated { misdated: before, .. })
                if misdated == before =>
            {
                *now_ms
            }
            (Time::Observed(aged), Time::Observed(before)) if aged == before => NEXT_PASS,
            // The schedule does not say to which limit an LSN is subject, so the shortest decides.
            (Time::Observed(aged), Time::Observed(_)) => aged.iter().max().map_or(NEXT_PASS, |lsn| lsn.get()),
            _ => return all,
        };
        let mut wanted = Wanted::changed_from(previous.settled.advance(1));
        wanted.due_before = now.saturating_add(1);
        wanted
    }
}
