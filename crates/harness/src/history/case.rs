//! Shrinks an incorrect history to the few calls that prove a violation.
//!
//! Calls are removed as long as the rest still violates the same rule. The cause is usually close in time to the
//! violation, so the search starts there, and checks most of a long history only a few times.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use headwater_protocol::ShardName;
use serde::Serialize;

use super::check::{Rule, Violation, check};
use super::{Event, Outcome, What};

/// How wide the timeline is, in characters.
const TIMELINE_WIDTH: usize = 32;

/// A violation, with a minimal set of calls that prove it.
#[derive(Serialize, Debug)]
pub struct Case {
    /// The shard.
    pub shard: ShardName,
    /// The violated rule, as given by [`Rule::text`].
    pub rule: &'static str,
    /// The violation, as these calls alone show it.
    pub why: String,
    /// The calls, in the order in which they were sent.
    pub calls: Vec<Call>,
}

/// One call of a client.
#[derive(Serialize, Debug)]
pub struct Call {
    /// The client's number and label.
    pub who: String,
    /// When the request was sent, in seconds since the start of the history.
    pub from: f64,
    /// When the response arrived, or `None` if it never did.
    pub to: Option<f64>,
    /// The request.
    pub asked: String,
    /// The response.
    pub told: String,
}

impl Case {
    /// The smallest case of the violation's rule in its shard.
    pub(super) fn of(violation: &Violation, events: &[Arc<Event>]) -> Case {
        let rule = violation.rule;
        let of_shard = || events.iter().filter(|event| event.shard == violation.shard);
        // To leave a write out must not make anybody see what nobody wrote. So where that matters, all are sent, and not answered.
        let matters = |event: &&Arc<Event>| match rule {
            Rule::Unwritten => true,
            Rule::NoOrder => matches!(event.what, What::Append { .. }),
            _ => false,
        };
        let writes = of_shard().filter(matters).filter_map(|event| unanswered(event));
        let writes: Vec<_> = writes.map(Arc::new).collect();
        let found = |events: &[&Arc<Event>]| {
            let events: Vec<_> = writes.iter().chain(events.iter().copied()).cloned().collect();
            check(&events).1.into_iter().find(|found| found.rule == rule)
        };
        let mut near: Vec<_> = of_shard().collect();
        near.sort_by_key(|event| event.ended.abs_diff(violation.at));
        let mut calls = shrink(near, |events| found(events).is_some());
        calls.sort_by_key(|event| event.began);
        let why = found(&calls).map_or_else(|| violation.what.clone(), |found| found.what);
        let calls = calls.into_iter().map(|event| Call {
            who: event.who.to_string(),
            from: event.began.as_secs_f64(),
            to: (event.ended != Duration::MAX).then(|| event.ended.as_secs_f64()),
            asked: event.asked(),
            told: event.told(),
        });
        Case { shard: violation.shard.clone(), rule: rule.text(), why, calls: calls.collect() }
    }
}

/// A write as if its answer had been lost.
fn unanswered(event: &Event) -> Option<Event> {
    let what = match event.what.clone() {
        What::Append { expected, seqno, data, outcome: Outcome::Answered(_) | Outcome::Unknown } => {
            What::Append { expected, seqno, data, outcome: Outcome::Unknown }
        }
        What::Truncate { cut, outcome: Outcome::Answered(_) | Outcome::Unknown } => {
            What::Truncate { cut, outcome: Outcome::Unknown }
        }
        _ => return None,
    };
    Some(Event { what, ..event.clone() })
}

/// Leaves out whatever can be left out with the rest still being wrong, the last first; gives nothing if all together are right.
///
/// If fewer events are never more wrong, each that is left is needed. What is left is wrong in any case.
fn shrink<'a>(
    mut events: Vec<&'a Arc<Event>>,
    is_wrong: impl Fn(&[&'a Arc<Event>]) -> bool,
) -> Vec<&'a Arc<Event>> {
    let mut needed = Vec::new();
    while !is_wrong(&needed) {
        let is_wrong_with = |count: usize| is_wrong(&[&needed[..], &events[..count]].concat());
        // So many of them are right, so many are wrong.
        let (mut right, mut wrong) = (0, 1);
        while !is_wrong_with(wrong.min(events.len())) {
            if wrong >= events.len() {
                return Vec::new();
            }
            (right, wrong) = (wrong, 2 * wrong);
        }
        wrong = wrong.min(events.len());
        while wrong - right > 1 {
            let middle = right.midpoint(wrong);
            if is_wrong_with(middle) { wrong = middle } else { right = middle }
        }
        events.truncate(wrong);
        needed.extend(events.pop());
    }
    needed
}

impl fmt::Display for Case {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "Rule violated in {}: {}.\nObserved: {}.", self.shard, self.rule, self.why)?;
        let begin = self.calls.iter().map(|call| call.from).fold(f64::INFINITY, f64::min);
        let moments = self.calls.iter().flat_map(|call| [Some(call.from), call.to]).flatten();
        let seconds = moments.fold(begin, f64::max) - begin;
        let place = |at: f64| ((at - begin) / seconds.max(1e-9) * (TIMELINE_WIDTH - 1) as f64) as usize;
        for call in &self.calls {
            let (from, to) = (place(call.from), call.to.map_or(TIMELINE_WIDTH, place));
            let mut line = " ".repeat(from) + "|" + &"-".repeat((to - from).saturating_sub(1));
            line += if call.to.is_none() {
                ">"
            } else if to > from {
                "|"
            } else {
                ""
            };
            let to = call.to.map_or("never".into(), |to| format!("{to:.6}"));
            let Call { who, from, asked, told, .. } = call;
            let width = TIMELINE_WIDTH + 1;
            writeln!(f, "{line:width$} {from:.6} to {to} s, client {who}: {asked}: {told}")?;
        }
        Ok(())
    }
}
