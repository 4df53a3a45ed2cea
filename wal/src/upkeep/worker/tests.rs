use std::cell::{Cell, RefCell};
use std::sync::mpsc;

use super::Outcome::{Done, Ended, Failed, Idle};
use super::*;

const HOUR: Duration = Duration::from_secs(3600);

/// Returns the given outcomes, and records what the worker calls.
struct Script<'a> {
    outcomes: std::vec::IntoIter<Outcome<&'static str>>,
    failures_min: u32,
    calls: &'a RefCell<Vec<String>>,
}

impl Job for Script<'_> {
    type Error = &'static str;

    fn schedule(&self) -> Schedule {
        Schedule { failures_min: self.failures_min, ..Schedule::every(Duration::ZERO) }
    }

    fn round(&mut self, failures: u32) -> Outcome<&'static str> {
        self.calls.borrow_mut().push(format!("round {failures}"));
        self.outcomes.next().unwrap_or(Ended)
    }

    fn show(&self, error: Option<&&'static str>) {
        self.calls.borrow_mut().push(format!("show {}", error.unwrap_or(&"none")));
    }

    fn log(&self, error: &&'static str) {
        self.calls.borrow_mut().push(format!("log {error}"));
    }
}

/// The worker's calls, if it is stopped once it has made `stop_after` of them.
fn calls(outcomes: Vec<Outcome<&'static str>>, failures_min: u32, stop_after: usize) -> String {
    let calls = RefCell::default();
    let job = Script { outcomes: outcomes.into_iter(), failures_min, calls: &calls };
    run(job, &|| calls.borrow().len() >= stop_after);
    calls.into_inner().join(", ")
}

#[test]
fn u2_an_error_stands_until_the_work_succeeds_and_is_logged_once() {
    assert_eq!(
        calls(vec![Failed("a"), Idle, Failed("a"), Done, Failed("a")], 1, usize::MAX),
        "round 0, show a, log a, round 1, round 1, show a, round 2, show none, round 0, show a, log a, round 1"
    );
}

#[test]
fn u2_tolerated_failures_and_those_of_a_stop_are_not_reported() {
    assert_eq!(
        calls(vec![Failed("a"), Failed("b")], 2, usize::MAX),
        "round 0, round 1, show b, log b, round 2"
    );
    assert_eq!(calls(vec![Failed("the role is ending")], 1, 1), "round 0");
}

#[test]
fn u2_a_new_cause_is_logged_but_not_at_every_retry() {
    let began = Instant::now();
    let mut failures = Failures::default();
    let logged = [("a", 0), ("b", 9), ("a", 60), ("b", 61), ("c", 62), ("c", 71)]
        .map(|(error, seconds)| failures.is_news(error.into(), began + Duration::from_secs(seconds)));
    assert_eq!(logged, [true, false, false, true, false, true]);
}

#[test]
fn u2_the_pause_doubles_up_to_its_limit() {
    let schedule = Schedule { retry_max: Duration::from_secs(30), ..Schedule::every(Duration::from_secs(2)) };
    assert_eq!(
        [1, 2, 4, 5, u32::MAX].map(|failures| schedule.retry_pause(failures).as_secs()),
        [2, 4, 16, 30, 30]
    );
}

/// Reports each round, and then sleeps.
struct Sleeper {
    rounds: mpsc::Sender<()>,
    fails: bool,
    pause: Duration,
}

impl Job for Sleeper {
    type Error = &'static str;

    fn schedule(&self) -> Schedule {
        Schedule::every(self.pause)
    }

    fn round(&mut self, _: u32) -> Outcome<&'static str> {
        self.rounds.send(()).unwrap();
        if self.fails { Failed("full") } else { Done }
    }

    fn show(&self, _: Option<&&'static str>) {}

    fn log(&self, _: &&'static str) {}
}

#[test]
fn u2_a_wake_up_ends_a_poll_and_a_stop_also_ends_a_backoff() {
    let mut workers = Workers::default();
    let [polling, _failing] = [false, true].map(|fails| {
        let (rounds, reported) = mpsc::channel();
        let thread = workers.start("test", Sleeper { rounds, fails, pause: HOUR }).unwrap();
        reported.recv().unwrap();
        thread.unpark();
        reported
    });
    polling.recv_timeout(Duration::from_secs(60)).unwrap();
    drop(workers);
    assert!(polling.iter().count() < 10, "it has polled without a pause");
}

/// Writers wake the evicting thread at every write, also while the disk is full.
#[test]
fn u2_a_wake_up_does_not_end_a_backoff() {
    let (rounds, reported) = mpsc::channel();
    let pause = Duration::from_millis(50);
    let count = Cell::new(0);
    let is_stopped = || {
        count.set(count.get() + reported.try_iter().count());
        thread::current().unpark();
        count.get() == 2
    };
    let began = Instant::now();
    run(Sleeper { rounds, fails: true, pause }, &is_stopped);
    assert!(began.elapsed() >= pause);
}
