//! Compares the checker with `stateright`'s, which knows only each operation's effect and tries every order.
//!
//! Both check small histories of one shard, valid and corrupted, and must agree. The histories omit what the
//! `stateright` model lacks: LSNs, weak reads, and shards that begin above seqno 0.

use proptest::collection::vec;
use proptest::prelude::*;
use stateright::semantics::{ConsistencyTester, LinearizabilityTester, SequentialSpec};

use super::*;

/// Calls of a history: the search takes time exponential in them.
const CALLS: std::ops::RangeInclusive<usize> = 2..=7;
/// Moments at which something is sent or answered.
const MOMENTS: u64 = 24;

/// A shard by the contract: its entries from `lo` on; never empty once written.
#[derive(Clone, Debug, Default)]
struct Log {
    lo: u64,
    entries: Vec<u8>,
}

#[derive(Clone, Debug)]
enum Asked {
    CompareAndSet { expected: Option<u64>, data: u8 },
    Truncate { cut: u64 },
    Head,
    Scan { from: u64 },
}

#[derive(Clone, PartialEq, Debug)]
enum Told {
    Committed(u64),
    Mismatch(Option<u64>),
    Removed(u64),
    AboveHead(Option<u64>),
    Head(Option<(u64, u8)>),
    /// The first seqno, the entries, and whether there are more.
    Scan(u64, Vec<u8>, bool),
}

impl Log {
    fn head(&self) -> Option<u64> {
        (self.lo + self.entries.len() as u64).checked_sub(1)
    }
}

impl SequentialSpec for Log {
    type Op = Asked;
    type Ret = Told;

    fn invoke(&mut self, asked: &Asked) -> Told {
        let head = self.head();
        match *asked {
            Asked::CompareAndSet { expected, data } if expected == head => {
                self.entries.push(data);
                Told::Committed(self.head().unwrap())
            }
            Asked::CompareAndSet { .. } => Told::Mismatch(head),
            Asked::Truncate { cut } if Some(cut) > head => Told::AboveHead(head),
            Asked::Truncate { cut } => {
                let removed = cut.saturating_sub(self.lo);
                self.entries.drain(..removed as usize);
                self.lo += removed;
                Told::Removed(removed)
            }
            Asked::Head => Told::Head(head.map(|head| (head, *self.entries.last().unwrap()))),
            Asked::Scan { from } => {
                let first = from.max(self.lo);
                let entries = self.entries.get((first - self.lo) as usize..).unwrap_or_default();
                Told::Scan(if entries.is_empty() { from } else { first }, entries.to_vec(), false)
            }
        }
    }

    /// A page may end anywhere behind its first entry.
    fn is_valid_step(&mut self, asked: &Asked, told: &Told) -> bool {
        match (self.invoke(asked), told) {
            (Told::Scan(first, all, _), Told::Scan(told_first, told, more)) => {
                (first == *told_first || told.is_empty())
                    && all.starts_with(told)
                    && *more == (told.len() < all.len())
            }
            (right, told) => right == *told,
        }
    }
}

/// A call: sent, carried out unless it is lost on the way, and answered unless the answer is.
#[derive(Clone, Debug)]
struct Done {
    began: u64,
    ended: u64,
    asked: Asked,
    told: Option<Told>,
}

/// How a call is drawn. What it expects depends on the state that it meets.
#[derive(Clone, Debug)]
struct Drawn {
    moments: [u64; 3],
    kind: u8,
    near: u64,
    data: u8,
    answered: bool,
    carried_out: bool,
}

fn drawn() -> impl Strategy<Value = Drawn> {
    let moments = prop::array::uniform3(0..MOMENTS);
    let lost = (prop::bool::weighted(0.8), any::<bool>());
    (moments, 0..10u8, 0..4u64, 0..3u8, lost).prop_map(|(mut moments, kind, near, data, lost)| {
        moments.sort_unstable();
        Drawn { moments, kind, near, data, answered: lost.0, carried_out: lost.0 || lost.1 }
    })
}

/// What is wrong with an answer, or with its time.
#[derive(Clone, Debug)]
enum Damage {
    None,
    Number { call: prop::sample::Index, by: i64 },
    Time { call: prop::sample::Index, by: i64 },
    Swapped { calls: [prop::sample::Index; 2] },
}

fn damage() -> impl Strategy<Value = Damage> {
    let call = any::<prop::sample::Index>;
    let by = || prop_oneof![-3..=-1i64, 1..=3i64];
    prop_oneof![
        Just(Damage::None),
        (call(), by()).prop_map(|(call, by)| Damage::Number { call, by }),
        (call(), by()).prop_map(|(call, by)| Damage::Time { call, by: 3 * by }),
        [call(), call()].prop_map(|calls| Damage::Swapped { calls }),
    ]
}

/// Carries the calls out one after the other, each at its middle moment.
fn run(mut log: Log, mut drawn: Vec<Drawn>) -> Vec<Done> {
    drawn.sort_by_key(|call| call.moments[1]);
    let mut done = Vec::new();
    for Drawn { moments: [began, _, ended], kind, near, data, answered, carried_out } in drawn {
        let head = log.head();
        let around = head.map_or(near, |head| (head + 1).saturating_sub(near));
        let asked = match kind {
            0..4 => Asked::CompareAndSet { expected: head, data },
            4 => Asked::CompareAndSet { expected: around.checked_sub(1), data },
            5 | 6 => Asked::Truncate { cut: around },
            7 => Asked::Head,
            _ => Asked::Scan { from: around.saturating_sub(1) },
        };
        let told = carried_out.then(|| log.invoke(&asked)).filter(|_| answered);
        done.push(Done { began, ended, asked, told });
    }
    done
}

impl Damage {
    fn inflict(self, calls: &mut [Done]) {
        let moved = |number: &mut u64, by: i64| *number = number.saturating_add_signed(by);
        match self {
            Damage::None => {}
            Damage::Number { call, by } => match &mut call.get_mut(calls).told {
                Some(Told::Committed(number) | Told::Removed(number)) => moved(number, by),
                // Nothing says where no entry begins.
                Some(Told::Scan(number, entries, _)) if !entries.is_empty() => moved(number, by),
                Some(Told::Scan(_, _, more)) => *more = true,
                Some(Told::Mismatch(Some(number)) | Told::AboveHead(Some(number))) => moved(number, by),
                Some(Told::Head(Some((number, _)))) => moved(number, by),
                Some(told @ Told::Head(None)) => *told = Told::Head(Some((0, 0))),
                Some(Told::Mismatch(none) | Told::AboveHead(none)) => *none = Some(0),
                None => {}
            },
            Damage::Time { call, by } => {
                let call = call.get_mut(calls);
                moved(&mut call.began, by);
                moved(&mut call.ended, by);
            }
            Damage::Swapped { calls: [one, other] } => {
                let (one, other) = (one.index(calls.len()), other.index(calls.len()));
                let is_same =
                    |one: &Asked, other: &Asked| std::mem::discriminant(one) == std::mem::discriminant(other);
                if is_same(&calls[one].asked, &calls[other].asked) {
                    let told = calls[one].told.clone();
                    calls[one].told = std::mem::replace(&mut calls[other].told, told);
                }
            }
        }
    }
}

/// By trying every order. Each call is a client's of its own.
fn has_order(log: Log, calls: &[Done]) -> bool {
    let mut moments = Vec::new();
    for (client, call) in calls.iter().enumerate() {
        moments.push((call.began, false, client));
        if call.told.is_some() {
            moments.push((call.ended, true, client));
        }
    }
    moments.sort_unstable();
    let mut search = LinearizabilityTester::new(log);
    for (_, is_answer, client) in moments {
        let call = &calls[client];
        match &call.told {
            Some(told) if is_answer => search.on_return(client, told.clone()).unwrap(),
            _ => search.on_invoke(client, call.asked.clone()).unwrap(),
        };
    }
    search.is_consistent()
}

fn byte(data: u8) -> Bytes {
    Bytes::copy_from_slice(&[data])
}

/// As the recorder would have it. The entries of `log` were written before.
fn recorded(log: &Log, calls: &[Done]) -> Vec<Event> {
    let lsn = |number: u64| Lsn::new(10 * (number + 1));
    let shown = |(number, data): (u64, u8)| Entry { seqno: seqno(number), data: byte(data) };
    let read = |sees: Sees| What::Read { asked: Consistency::Strong, lsn: reflected(&sees), sees };
    let mut events = Vec::new();
    for (number, data) in (0..).zip(&log.entries) {
        let outcome = Outcome::Answered(Cas::Committed(seqno(number), lsn(number)));
        let expected = expected_for(number);
        let what = What::Append { expected, seqno: seqno(number), data: byte(*data), outcome };
        events.push(event(number, number, what));
    }
    for Done { began, ended, asked, told } in calls {
        let what = match (asked, told) {
            (Asked::CompareAndSet { expected, data }, told) => {
                let outcome = match told {
                    Some(Told::Committed(number)) => {
                        Outcome::Answered(Cas::Committed(seqno(*number), lsn(*number)))
                    }
                    Some(Told::Mismatch(head)) => {
                        Outcome::Answered(Cas::Mismatch { head: head.map(seqno), lsn: Lsn::ZERO })
                    }
                    _ => Outcome::Unknown,
                };
                let next = seqno(expected.map_or(0, |expected| expected + 1));
                What::Append { expected: expected.map(seqno), seqno: next, data: byte(*data), outcome }
            }
            (Asked::Truncate { cut }, told) => {
                let outcome = match told {
                    Some(Told::Removed(removed)) => Outcome::Answered(Cut::Removed(*removed)),
                    Some(Told::AboveHead(head)) => Outcome::Answered(Cut::AboveHead(head.map(seqno))),
                    _ => Outcome::Unknown,
                };
                What::Truncate { cut: seqno(*cut), outcome }
            }
            (Asked::Head, Some(Told::Head(head))) => read(Sees::Head(head.map(shown))),
            (Asked::Scan { from }, Some(Told::Scan(first, data, more))) => {
                let entries = (*first..).zip(data.iter().copied()).map(shown).collect();
                read(Sees::Scan { from: seqno(*from), entries, more: *more })
            }
            // A read without an answer is not recorded.
            _ => continue,
        };
        // Behind what the log began with.
        events.push(event(began + 100, ended + 100, what));
    }
    events
}

proptest! {
    // More by the environment variable PROPTEST_CASES.
    #![proptest_config(ProptestConfig { cases: ProptestConfig::default().cases.max(2000), ..ProptestConfig::default() })]

    #[test]
    fn the_checker_agrees_with_a_search_of_all_orders(
        before in vec(0..3u8, 0..4),
        drawn in vec(drawn(), CALLS),
        damage in damage(),
    ) {
        let log = Log { lo: 0, entries: before };
        let mut calls = run(log.clone(), drawn);
        let is_right = matches!(damage, Damage::None);
        damage.inflict(&mut calls);
        let (_, violations) = check::check(&shared(recorded(&log, &calls)));
        let has_order = has_order(log, &calls);
        // Whether a truncate without an answer can have removed what another one did not find, the checker leaves open.
        let lost_cut = calls.iter().any(|call| matches!(call, Done { asked: Asked::Truncate { .. }, told: None, .. }));
        let found_nothing = calls.iter().any(|call| call.told == Some(Told::Removed(0)));
        let is_left_open = violations.is_empty() && lost_cut && found_nothing;
        prop_assert!(has_order || !is_right, "what was simulated is right");
        prop_assert!(violations.is_empty() == has_order || is_left_open, "{violations:?}\n{calls:#?}");
    }
}
