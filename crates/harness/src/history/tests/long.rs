//! Histories as long as those of real runs: a correct simulated one, and the same with one response changed.

use super::*;

/// A call takes up to so long, µs, and another is sent every µs: so many are under way at the same time.
const CONCURRENT: u64 = 200;
/// Entries that a truncate leaves.
const KEPT: u64 = 30;

struct Log {
    name: ShardName,
    lo: u64,
    entries: Vec<Bytes>,
}

impl Log {
    fn head(&self) -> Option<Seqno> {
        (self.entries.len() as u64).checked_sub(1).map(seqno)
    }

    fn entries(&self, from: u64, limit: usize) -> Vec<Entry> {
        let from = from.max(self.lo);
        let entries = (from..).zip(&self.entries[from as usize..]).take(limit);
        entries.map(|(number, data)| Entry { seqno: seqno(number), data: data.clone() }).collect()
    }
}

/// So many calls to so many shards. Of the writes one in ten is never answered, whether it was carried out or not; and once in each shard `crowd`
/// clients write the same seqno, and none is told who did.
fn run(calls: u64, shards: usize, crowd: u64) -> Vec<Event> {
    let mut rng = fastrand::Rng::with_seed(7);
    let name = |n| ShardName::new(&format!("s{n}")).unwrap();
    let mut logs: Vec<_> = (0..shards).map(|n| Log { name: name(n), lo: 0, entries: Vec::new() }).collect();
    let mut lsn = 0;
    let mut events = Vec::new();
    let mut crowded = 0;
    for call in 0..calls {
        // Carried out in this order, each at its own µs.
        let (at, log) = (call + CONCURRENT, &mut logs[call as usize % shards]);
        let began = Duration::from_micros(at - rng.u64(1..CONCURRENT));
        let ended = Duration::from_micros(at + rng.u64(1..CONCURRENT));
        let who: Arc<str> = "1 (test)".into();
        lsn += 10;
        let mut push =
            |what| events.push(Event { who: who.clone(), began, ended, shard: log.name.clone(), what });
        let (expected, next) = (log.head(), seqno(log.entries.len() as u64));
        let is_answered = rng.u8(..10) > 0;
        match rng.u8(..10) {
            0..4 => {
                let crowd = if call > calls / 2 && crowded < shards as u64 * crowd { crowd } else { 0 };
                crowded += crowd;
                for other in 0..crowd {
                    let (data, outcome) = (data(&format!("{call}/{other}")), Outcome::Unknown);
                    push(What::Append { expected, seqno: next, data, outcome });
                }
                let data = data(&call.to_string());
                let committed = Outcome::Answered(Cas::Committed(next, Lsn::new(lsn)));
                let outcome = if crowd == 0 && is_answered { committed } else { Outcome::Unknown };
                push(What::Append { expected, seqno: next, data: data.clone(), outcome });
                if is_answered || crowd > 0 || rng.bool() {
                    log.entries.push(data);
                }
            }
            4 => {
                let outcome = Outcome::Answered(Cas::Mismatch { head: expected, lsn: Lsn::new(lsn) });
                if expected.is_some() {
                    push(What::Append { expected: None, seqno: Seqno::ZERO, data: data("late"), outcome });
                }
            }
            5 if next.get() > log.lo + 2 * KEPT => {
                let cut = next.get() - KEPT;
                let removed = Outcome::Answered(Cut::Removed(cut - log.lo));
                let outcome = if is_answered { removed } else { Outcome::Unknown };
                push(What::Truncate { cut: seqno(cut), outcome });
                if is_answered || rng.bool() {
                    log.lo = cut;
                }
            }
            5..8 => {
                let sees = Sees::Head(log.entries(next.get().saturating_sub(1), 1).pop());
                push(What::Read { asked: Consistency::Strong, sees, lsn: Lsn::new(lsn) });
            }
            _ => {
                let from = next.get().saturating_sub(rng.u64(..2 * KEPT));
                let (entries, all) = (log.entries(from, 20), log.entries(from, usize::MAX));
                let sees = Sees::Scan { from: seqno(from), more: entries.len() < all.len(), entries };
                push(What::Read { asked: Consistency::Strong, sees, lsn: Lsn::new(lsn) });
            }
        }
    }
    events
}

/// Takes seconds, also where tests are not optimized: nothing that the checker does grows faster than the history.
#[test]
fn a_hundred_thousand_calls_are_judged_and_a_fault_among_them_is_shown_by_two() {
    for (shards, crowd) in [(1, 0), (1, 5000), (1000, 5)] {
        let mut events = run(100_000, shards, crowd);
        let calls = events.len();
        let began = Instant::now();
        let (counts, violations) = check::check(&shared(events.clone()));
        println!("{calls} calls to {shards} shards judged in {:?}: {counts:?}", began.elapsed());
        assert_eq!(violations, []);

        // Near the end somebody is told what somebody else was told near the beginning.
        let is_head = |event: &&Event| matches!(&event.what, What::Read { sees: Sees::Head(Some(_)), .. });
        let early = events.iter().filter(is_head).nth(100).unwrap();
        let moment = Duration::from_micros(90_000);
        events.push(Event { began: moment, ended: moment + Duration::from_micros(50), ..early.clone() });
        let events = shared(events);
        let violation = check::check(&events).1.into_iter().next().unwrap();
        assert_eq!(violation.rule, Rule::Stale);
        let began = Instant::now();
        let case = Case::of(&violation, &events);
        println!("found in {:?}:\n{case}", began.elapsed());
        assert_eq!(case.calls.len(), 2);
    }
}
