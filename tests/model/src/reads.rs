//! One epoch: every response of the RW and of an RO must match one abstract log.
//!
//! The abstract log holds the records that are visible on the RW. A response is correct if the abstract log
//! would have returned it at some moment between the request and the response. One RO is therefore enough:
//! any other is compared with the same log.
//!
//! Not covered: record contents, flushes (nothing is lost here; see [`epochs`](crate::epochs)), and the delay
//! of the commit LSN, which is equivalent to an RO that applies late.

use clap::{Args, ValueEnum};
use stateright::{Model, Property};

use crate::log::{Change, Query, Shards};

/// What reads ask for. The last one begins beyond the head as long as that is 0.
const QUERIES: [Query; 3] =
    [Query::Head, Query::Scan { from: 0, limit: 1 }, Query::Scan { from: 2, limit: 1 }];

/// The configuration to check.
#[derive(Clone, Debug, Args)]
pub struct Reads {
    /// The number of records to write.
    #[arg(long, default_value_t = 3)]
    pub records: usize,
    /// The number of earlier records, recovered from the previous epoch. They are not stamped, and the RO has yet to
    /// apply them.
    #[arg(long, default_value_t = 0)]
    pub recovered: usize,
    /// How many of the records are truncates.
    #[arg(long, default_value_t = 1)]
    pub truncates: usize,
    /// The number of shards: 1 or 2.
    #[arg(long, default_value_t = 1)]
    pub shards: usize,
    /// Also send writes that expect the wrong head.
    #[arg(long)]
    pub mismatches: bool,
    /// The number of concurrent strong reads, all of the first shard. Any number may run in sequence.
    #[arg(long, default_value_t = 1)]
    pub readers: usize,
    /// The kinds of reads: 1 reads the head, 2 adds a scan from seqno 0, and 3 adds a scan from seqno 2.
    #[arg(long, default_value_t = 3)]
    pub queries: usize,
    /// The number of timestamp slots that shards share (R4).
    #[arg(long, default_value_t = 1)]
    pub shard_slots: usize,
    /// The number of timestamp slots that pages share (R4). A page has one seqno.
    #[arg(long, default_value_t = 4)]
    pub page_slots: usize,
    /// A rule to break.
    #[arg(long)]
    pub mutant: Option<Mutant>,
}

/// A broken rule.
#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
pub enum Mutant {
    /// W1: a compare-and-set is checked against the visible state instead of the appended log.
    DecidedByVisible,
    /// W3: the RW stamps a record after it publishes the commit LSN.
    StampedAfterPublished,
    /// W3: the RW publishes the commit LSN before it applies the record.
    PublishedBeforeVisible,
    /// W3: the RW acknowledges a write before it stamps it.
    AnsweredBeforeStamped,
    /// W3: the pages that a truncate removes are not stamped.
    TruncateStampsNoPage,
    /// W4: a mismatch is returned before the head that caused it is committed.
    MismatchAtOnce,
    /// S3: the RO applies uncommitted records.
    AppliedPastPublished,
    /// R1: a fetch's age counts from its completion, not from when it was sent.
    CompletionForSendTime,
    /// R2: a fetch's send time is published before its value.
    SendTimeBeforeValue,
    /// R5: timestamps are reset in a new epoch.
    StampsForgotten,
    /// R3: a read does not recheck the pages that it touches after waiting.
    RangeNotCheckedAgain,
}

/// The steps of W3, taken for one record at a time. Each timestamp is updated in a separate step, because a
/// read infers nothing from one about another.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Step {
    /// The pages that it changes are stamped.
    StampPages,
    /// Its shard is stamped.
    StampShard,
    /// The global timestamp is updated.
    StampGlobal,
    /// The RW's readers see it.
    Show,
    /// The RO may apply it.
    Publish,
    /// The write is acknowledged.
    Answer,
}

/// The state of the whole system.
#[derive(Clone, Default, PartialEq, Eq, Hash, Debug)]
pub struct State {
    /// What the RW has appended.
    log: Vec<Change>,
    /// Records that have all steps of W3 behind them, and how many steps the next one has.
    carried: (usize, usize),
    /// How far the RO's state has come.
    applied: usize,
    reads: Vec<Option<Read>>,
    /// The RO's timestamps: of the whole log, of each shard's slot, of each page's.
    words: Vec<Word>,
    mismatch: Option<Mismatch>,
    /// An answer was given that the abstract log would not have given.
    wrong: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
struct Read {
    query: Query,
    /// What was visible when it arrived.
    arrived: usize,
    level: Level,
}

/// How far a strong read is (R3).
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
enum Level {
    Global,
    Shard { global: usize },
    Pages { any: usize, checked: Option<Checked> },
}

/// Pages whose timestamps a read has, or waits for.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
struct Checked {
    pages: (usize, usize),
    /// The words that it waits for, a bit each.
    missing: u16,
    newest: usize,
}

/// One word's timestamps on the RO. There is no clock: a fetch knows the reads that had arrived when it was sent, and serves these (R1).
#[derive(Clone, Copy, Default, PartialEq, Eq, Hash, Debug)]
struct Word {
    value: usize,
    /// Reads, a bit each.
    serves: u8,
    fetch: Option<Fetch>,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
struct Fetch {
    serves: u8,
    /// Once the RW's word is read.
    value: Option<usize>,
}

/// A compare-and-set of the first shard that is to be told that it expected the wrong head.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
struct Mismatch {
    arrived: usize,
    head: Option<usize>,
    after: usize,
}

/// One step.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Action {
    /// A compare-and-set that expects the head of this shard.
    Append(usize),
    /// A truncate of the first shard.
    Truncate(usize),
    /// A compare-and-set that expects the wrong head.
    Expect,
    /// The RW returns the mismatch.
    AnswerMismatch,
    /// The next record takes its next step of W3.
    Carry(Step),
    /// The RO applies a record.
    Apply,
    /// A strong read arrives at the RO.
    Arrive(usize, Query),
    /// A read proceeds until it must wait.
    Proceed(usize),
    /// The RO sends a timestamp fetch.
    Send(usize),
    /// The one-sided read loads the RW's timestamp.
    Sample(usize),
    /// The fetch completes.
    Complete(usize),
}

impl Reads {
    /// W3.
    fn order(&self) -> [Step; 6] {
        use Step::{Answer, Publish, Show, StampGlobal, StampPages, StampShard};
        match self.mutant {
            Some(Mutant::StampedAfterPublished) => {
                [Show, Publish, StampPages, StampShard, StampGlobal, Answer]
            }
            Some(Mutant::PublishedBeforeVisible) => {
                [StampPages, StampShard, StampGlobal, Publish, Show, Answer]
            }
            Some(Mutant::AnsweredBeforeStamped) => {
                [Answer, StampPages, StampShard, StampGlobal, Show, Publish]
            }
            _ => [StampPages, StampShard, StampGlobal, Show, Publish, Answer],
        }
    }

    /// Records that have this step behind them.
    fn done(&self, state: &State, step: Step) -> usize {
        let (records, steps) = state.carried;
        let is_done = self.order().iter().take(steps).any(|done| *done == step);
        records + usize::from(is_done)
    }

    fn shard_word(&self, shard: usize) -> usize {
        1 + shard % self.shard_slots
    }

    /// The words of a shard's pages, a bit each. Pages that follow one another have words that do.
    fn page_words(&self, shard: usize, first: usize, last: usize) -> u16 {
        (first..=last)
            .fold(0, |words, page| words | 1 << (1 + self.shard_slots + (shard + page) % self.page_slots))
    }

    /// What the RW's table says: of a word, the last record that was stamped there. A word only grows (R4).
    fn stamped(&self, state: &State, word: usize) -> usize {
        // R5.
        let at_least = if self.mutant == Some(Mutant::StampsForgotten) { 0 } else { self.recovered };
        let last = |step, touches: &dyn Fn(&Change) -> bool| {
            let stamped = &state.log[self.recovered..self.done(state, step)];
            stamped.iter().rposition(touches).map_or(at_least, |at| self.recovered + at + 1)
        };
        if word == 0 {
            return last(Step::StampGlobal, &|_| true);
        }
        if word <= self.shard_slots {
            return last(Step::StampShard, &|change| match *change {
                Change::Append { shard, .. } => self.shard_word(shard) == word,
                Change::Truncate { .. } => self.shard_word(0) == word,
            });
        }
        last(Step::StampPages, &|change| match *change {
            Change::Append { shard, seqno } => self.page_words(shard, seqno, seqno) >> word & 1 == 1,
            Change::Truncate { .. } if self.mutant == Some(Mutant::TruncateStampsNoPage) => false,
            Change::Truncate { lo, cut } => self.page_words(0, lo, cut - 1) >> word & 1 == 1,
        })
    }

    /// The shards as writes are decided (W1).
    fn decided(&self, state: &State) -> Shards {
        let visible = self.done(state, Step::Show);
        let by_visible = self.mutant == Some(Mutant::DecidedByVisible);
        Shards::after(if by_visible { &state.log[..visible] } else { &state.log })
    }

    /// The words that a read waits for.
    fn wants(&self, read: &Read) -> u16 {
        match read.level {
            Level::Global => 1,
            Level::Shard { .. } => 1 << self.shard_word(0),
            Level::Pages { checked, .. } => checked.map_or(0, |checked| checked.missing),
        }
    }

    /// Where a read is after it has gone on; none if it has to wait.
    fn proceed(&self, state: &State, at: usize) -> Option<Next> {
        let read = state.reads[at]?;
        // R1.
        let stamp = |word: usize| state.words[word].serves_read(at).then_some(state.words[word].value);
        let touched = || Some(read.query.touches(Shards::after(state.applied()).bounds(0)?));
        // R3: the levels in order; the first that suffices.
        let level = match read.level {
            Level::Global => match stamp(0)? {
                global if state.applied >= global => return Some(Next::Answer),
                global => Level::Shard { global },
            },
            Level::Shard { global } => match stamp(self.shard_word(0))? {
                slot if state.applied >= slot => return Some(Next::Answer),
                slot => Level::Pages { any: global.min(slot), checked: None },
            },
            Level::Pages { any, .. } if state.applied >= any => return Some(Next::Answer),
            Level::Pages { any, checked: Some(mut checked) } if checked.missing > 0 => {
                let words = 0..state.words.len();
                for (word, stamp) in words.filter_map(|word| Some((word, stamp(word)?))) {
                    if checked.missing >> word & 1 == 1 {
                        checked.missing &= !(1 << word);
                        checked.newest = checked.newest.max(stamp);
                    }
                }
                Level::Pages { any, checked: Some(checked) }
            }
            Level::Pages { any, checked } => {
                let pages = touched()?;
                if let Some(checked) = checked {
                    if state.applied < checked.newest {
                        return None;
                    }
                    // The check holds for the very state that is served.
                    let covers = checked.pages.0 <= pages.0 && pages.1 <= checked.pages.1;
                    if covers || self.mutant == Some(Mutant::RangeNotCheckedAgain) {
                        return Some(Next::Answer);
                    }
                }
                let missing = self.page_words(0, pages.0, pages.1);
                Level::Pages { any, checked: Some(Checked { pages, missing, newest: 0 }) }
            }
        };
        (level != read.level).then_some(Next::Level(level))
    }

    /// Whether the abstract log would have given that answer at some moment since so much was visible.
    fn fits<A: PartialEq>(
        &self,
        state: &State,
        arrived: usize,
        answer: &A,
        ask: impl Fn(&Shards) -> A,
    ) -> bool {
        let now = self.done(state, Step::Show);
        (arrived..=now).any(|visible| ask(&Shards::after(&state.log[..visible])) == *answer)
    }
}

/// What comes of a read's next step.
enum Next {
    Level(Level),
    Answer,
}

impl Word {
    fn serves_read(&self, read: usize) -> bool {
        self.serves >> read & 1 == 1
    }

    /// A read has its answer. What serves nobody any more need not be told apart, and so is forgotten.
    fn forget(&mut self, read: usize, mutant: Option<Mutant>) {
        self.serves &= !(1 << read);
        if let Some(fetch) = &mut self.fetch {
            fetch.serves &= !(1 << read);
        }
        if self.serves == 0 && mutant != Some(Mutant::SendTimeBeforeValue) {
            self.value = 0;
        }
    }
}

impl State {
    fn applied(&self) -> &[Change] {
        &self.log[..self.applied]
    }

    /// The reads that have arrived and are not answered, a bit each.
    fn present(&self) -> u8 {
        (0..self.reads.len()).fold(0, |present, at| present | u8::from(self.reads[at].is_some()) << at)
    }
}

impl Model for Reads {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        let words = 1 + self.shard_slots + self.page_slots;
        let (reads, words) = (vec![None; self.readers], vec![Word::default(); words]);
        let log = (0..self.recovered).map(|seqno| Change::Append { shard: 0, seqno }).collect();
        vec![State { log, carried: (self.recovered, 0), reads, words, ..State::default() }]
    }

    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        if state.wrong {
            return;
        }
        if state.log.len() < self.recovered + self.records {
            actions.extend((0..self.shards).map(Action::Append));
            let truncates = state.log.iter().filter(|change| matches!(change, Change::Truncate { .. }));
            if truncates.count() < self.truncates
                && let Some((lo, head)) = self.decided(state).bounds(0)
            {
                actions.extend((lo + 1..=head).map(Action::Truncate));
            }
        }
        if self.mismatches {
            actions.extend([Action::Expect, Action::AnswerMismatch]);
        }
        actions.extend([Action::Carry(self.order()[state.carried.1]), Action::Apply]);
        for at in 0..self.readers {
            actions.extend(QUERIES.iter().take(self.queries).map(|query| Action::Arrive(at, *query)));
            actions.push(Action::Proceed(at));
        }
        for word in 0..state.words.len() {
            actions.extend([Action::Send(word), Action::Sample(word), Action::Complete(word)]);
        }
    }

    fn next_state(&self, before: &State, action: Action) -> Option<State> {
        let mut state = before.clone();
        let visible = self.done(before, Step::Show);
        match action {
            Action::Append(shard) => {
                let seqno = self.decided(before).bounds(shard).map_or(0, |(_, head)| head + 1);
                state.log.push(Change::Append { shard, seqno });
            }
            Action::Truncate(cut) => {
                let (lo, _) = self.decided(before).bounds(0)?;
                state.log.push(Change::Truncate { lo, cut });
            }
            Action::Expect if before.mismatch.is_none() => {
                // W4: it rests on the shard's last record.
                let is_of_shard = |change: &Change| !matches!(change, Change::Append { shard: 1.., .. });
                let last = before.log.iter().rposition(is_of_shard).map_or(0, |at| at + 1);
                let after = if self.mutant == Some(Mutant::MismatchAtOnce) { 0 } else { last };
                let head = self.decided(before).bounds(0).map(|(_, head)| head);
                state.mismatch = Some(Mismatch { arrived: visible, head, after });
            }
            Action::AnswerMismatch => {
                let Mismatch { arrived, head, .. } =
                    before.mismatch.filter(|mismatch| visible >= mismatch.after)?;
                let ask = |shards: &Shards| shards.bounds(0).map(|(_, head)| head);
                state.wrong = !self.fits(before, arrived, &head, ask);
                state.mismatch = None;
            }
            Action::Carry(_) if before.carried.0 < before.log.len() => {
                let (records, steps) = before.carried;
                let is_last = steps + 1 == self.order().len();
                state.carried = if is_last { (records + 1, 0) } else { (records, steps + 1) };
            }
            Action::Apply => {
                // S3.
                let published = match self.mutant {
                    Some(Mutant::AppliedPastPublished) => before.log.len(),
                    _ => self.done(before, Step::Publish),
                };
                if before.applied == published {
                    return None;
                }
                state.applied += 1;
            }
            Action::Arrive(at, query) if before.reads[at].is_none() => {
                state.reads[at] = Some(Read { query, arrived: visible, level: Level::Global });
            }
            Action::Proceed(at) => match (self.proceed(before, at)?, &mut state.reads[at]) {
                (Next::Level(level), Some(read)) => read.level = level,
                (_, read) => {
                    let Read { query, arrived, .. } = read.take()?;
                    let answer = query.answer(&Shards::after(before.applied()));
                    state.wrong = !self.fits(before, arrived, &answer, |shards| query.answer(shards));
                    for word in &mut state.words {
                        word.forget(at, self.mutant);
                    }
                }
            },
            Action::Send(word) => {
                // R2: one at a time.
                let wanted = |at: usize| {
                    let wants = before.reads[at].is_some_and(|read| self.wants(&read) >> word & 1 == 1);
                    wants && !before.words[word].serves_read(at)
                };
                if before.words[word].fetch.is_some() || !(0..self.readers).any(wanted) {
                    return None;
                }
                state.words[word].fetch = Some(Fetch { serves: before.present(), value: None });
            }
            Action::Sample(word) => {
                let fetch = before.words[word].fetch.filter(|fetch| fetch.value.is_none())?;
                let value = Some(self.stamped(before, word));
                state.words[word].fetch = Some(Fetch { value, ..fetch });
                if self.mutant == Some(Mutant::SendTimeBeforeValue) {
                    state.words[word].serves = fetch.serves;
                }
            }
            Action::Complete(word) => {
                let Fetch { mut serves, value } = before.words[word].fetch?;
                if self.mutant == Some(Mutant::CompletionForSendTime) {
                    serves = before.present();
                }
                // R2: value and send time together.
                state.words[word] = Word { value: value?, serves, fetch: None };
            }
            _ => return None,
        }
        Some(state)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always("writes match the abstract log", |_, state: &State| Shards::allow(&state.log)),
            Property::always("acknowledged writes are visible", |model: &Reads, state: &State| {
                model.done(state, Step::Answer) <= model.done(state, Step::Show)
            }),
            Property::always(
                "records that the RO applied are visible on the RW",
                |model: &Reads, state: &State| state.applied <= model.done(state, Step::Show),
            ),
            Property::always("responses match the abstract log", |_, state: &State| !state.wrong),
        ]
    }
}
