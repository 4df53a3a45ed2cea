//! Runs one thread at a time. The next is chosen at random when a thread blocks, and at random preemptions.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{BufWriter, Write};
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

use fastrand::Rng;
use libc::pollfd;

use super::disk::Disks;
use super::network::Network;
use super::{clock, raw};

/// The state of the simulated kernel. Only the running thread accesses it, so its lock is never contended.
pub(crate) struct World {
    pub(crate) chance: Rng,
    pub(crate) network: Network,
    pub(crate) disks: Disks,
    pub(crate) shared: SharedMemory,
    /// The processes, by index. Process 0 runs the scenario and its clients.
    pub(crate) processes: Vec<Process>,
    /// Whether a file descriptor may have become ready since the last poll.
    pub(crate) files_changed: bool,
    /// A thread is preempted in one of this many system calls, on average. `u64::MAX` disables preemption.
    pub(crate) preempt_one_in: u64,
    /// A hash of the system calls and thread switches so far. It is the same in every run of a seed.
    pub(crate) digest: u64,
    /// A new process, to which the next spawned thread belongs.
    pub(crate) new_process: Option<usize>,
    /// The number of system calls so far.
    pub(crate) calls: u64,
    trace: Option<BufWriter<File>>,
    threads: Vec<Thread>,
    /// The threads that have not ended, in ascending order. Most threads of a run belong to killed processes.
    live: Vec<usize>,
    running: usize,
    /// The id of a thread that has left the simulation, but whose real thread may still be exiting.
    leaving: Option<i32>,
}

/// A simulated process.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Process {
    pub(crate) host: usize,
    pub(crate) state: ProcessState,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum ProcessState {
    Running,
    Paused,
    /// Its threads never run again. Holds the exit code, or `None` if it was killed.
    Ended(Option<i32>),
}

struct Thread {
    process: usize,
    /// A futex that is set to 1 when the thread is scheduled.
    turn: &'static AtomicU32,
    /// A futex that is set to 1 once the real thread has started.
    has_started: &'static AtomicU32,
    tid: i32,
    waits_for: Waits,
    until: Option<u64>,
    /// Whether its last wait ended with a wake-up instead of a timeout.
    woken: bool,
}

/// What a thread waits for.
#[derive(Clone, Debug)]
pub(crate) enum Waits {
    /// The thread is runnable.
    Nothing,
    /// Only its timeout.
    Time,
    /// A wake-up on this futex, with a bitset that overlaps this one.
    Word(Word, u32),
    /// The readiness of one of these file descriptors.
    Files(Vec<pollfd>),
    /// The exit of the thread with this Linux thread id.
    Thread(i32),
    /// The thread or its process has ended.
    Ever,
}

/// The identity of a futex. Shared memory can be mapped at several addresses, so its futexes are identified
/// by file and offset.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Word {
    Private(usize),
    Shared { inode: u64, at: u64 },
}

/// The shared file mappings: the length, inode and file offset for each start address.
#[derive(Default)]
pub(crate) struct SharedMemory(BTreeMap<usize, (usize, u64, u64)>);

impl SharedMemory {
    pub(crate) fn map(&mut self, at: usize, bytes: usize, inode: u64, from: u64) {
        self.0.insert(at, (bytes, inode, from));
    }

    /// The futex at an address.
    pub(crate) fn word(&self, address: usize) -> Word {
        match self.0.range(..=address).next_back() {
            Some((at, (bytes, inode, from))) if address < at + bytes => {
                Word::Shared { inode: *inode, at: from + (address - at) as u64 }
            }
            _ => Word::Private(address),
        }
    }
}

static WORLD: Mutex<Option<World>> = Mutex::new(None);

/// The lock guard of the [`World`]. A thread releases it when it yields.
pub(crate) struct WorldGuard(MutexGuard<'static, Option<World>>);

impl std::ops::Deref for WorldGuard {
    type Target = World;
    fn deref(&self) -> &World {
        self.0.as_ref().expect("the kernel is running")
    }
}

impl std::ops::DerefMut for WorldGuard {
    fn deref_mut(&mut self) -> &mut World {
        self.0.as_mut().expect("the kernel is running")
    }
}

pub(crate) fn world() -> WorldGuard {
    WorldGuard(WORLD.lock().unwrap_or_else(PoisonError::into_inner))
}

/// Creates the [`World`], with the calling thread as its only thread.
pub(crate) fn begin(seed: u64, trace: Option<File>) {
    let mut chance = Rng::with_seed(seed);
    let preempt_one_in = [4, 16, 64, u64::MAX][chance.usize(..4)];
    let (network, disks) = (Network::new(&mut chance), Disks::new(&mut chance));
    let mut world = World {
        network,
        disks,
        shared: SharedMemory::default(),
        processes: Vec::new(),
        files_changed: false,
        preempt_one_in,
        digest: seed,
        new_process: None,
        calls: 0,
        trace: trace.map(BufWriter::new),
        threads: Vec::new(),
        live: vec![0],
        running: 0,
        leaving: None,
        chance,
    };
    world.processes.push(Process { host: 0, state: ProcessState::Running });
    world.threads.push(Thread::of(0));
    world.threads[0].tid = raw::thread_id();
    *WORLD.lock().unwrap_or_else(PoisonError::into_inner) = Some(world);
}

impl Thread {
    fn of(process: usize) -> Thread {
        let word = || &*Box::leak(Box::new(AtomicU32::new(0)));
        let (turn, has_started) = (word(), word());
        Thread { process, turn, has_started, tid: 0, waits_for: Waits::Nothing, until: None, woken: false }
    }
}

impl World {
    /// The process of the running thread.
    pub(crate) fn process(&self) -> usize {
        self.threads[self.running].process
    }

    /// Adds an event to the digest and the trace. Every run of a seed has the same events.
    pub(crate) fn note(&mut self, what: u64) {
        if let Some(trace) = &mut self.trace {
            let _ = writeln!(trace, "{} {} {what}", clock::now(), self.running);
        }
        self.digest = (self.digest.rotate_left(5) ^ what).wrapping_mul(0x517c_c1b7_2722_0a95);
    }

    /// Whether the thread with this Linux thread id exists and has not ended.
    pub(crate) fn has_thread(&self, tid: i32) -> bool {
        self.threads.iter().any(|thread| thread.tid == tid && !matches!(thread.waits_for, Waits::Ever))
    }

    /// Wakes up to `count` random waiters of a futex, and returns their number.
    pub(crate) fn wake(&mut self, word: Word, bits: u32, count: usize) -> usize {
        let sleeps = |thread: &Thread| matches!(&thread.waits_for, Waits::Word(on, by) if *on == word && by & bits != 0);
        let mut sleepers: Vec<usize> =
            self.live.iter().copied().filter(|&i| sleeps(&self.threads[i])).collect();
        self.chance.shuffle(&mut sleepers);
        sleepers.truncate(count);
        for &thread in &sleepers {
            self.threads[thread].unblock(true);
        }
        sleepers.len()
    }

    /// Moves up to `count` waiters from one futex to another, and returns their number.
    pub(crate) fn requeue(&mut self, from: Word, to: Word, count: usize) -> usize {
        let sleepers = self.threads.iter_mut().filter_map(|thread| match &mut thread.waits_for {
            Waits::Word(on, _) if *on == from => Some(on),
            _ => None,
        });
        sleepers.take(count).map(|on| *on = to).count()
    }

    /// Ends a process: none of its threads runs again.
    pub(crate) fn end_process(&mut self, process: usize, code: Option<i32>) {
        self.processes[process].state = ProcessState::Ended(code);
        for thread in self.threads.iter_mut().filter(|thread| thread.process == process) {
            (thread.waits_for, thread.until) = (Waits::Ever, None);
        }
        self.live.retain(|&i| self.threads[i].process != process);
        self.close_files(process);
    }

    /// Picks a random runnable thread. Advances the time until there is one.
    fn next(&mut self) -> usize {
        loop {
            self.deliver();
            if std::mem::take(&mut self.files_changed) {
                self.poll_files();
            }
            let now = clock::now();
            let mut able = Vec::new();
            for &i in &self.live {
                let thread = &mut self.threads[i];
                if matches!(thread.until, Some(until) if until <= now) {
                    thread.unblock(false);
                }
                if matches!(thread.waits_for, Waits::Nothing)
                    && self.processes[thread.process].state == ProcessState::Running
                {
                    able.push(i);
                }
            }
            if !able.is_empty() {
                return able[self.chance.usize(..able.len())];
            }
            let until = self.live.iter().filter_map(|&i| self.threads[i].until).min();
            match until.into_iter().chain(self.network.next_arrival()).min() {
                Some(time) => clock::advance_to(time),
                None => self.stuck(),
            }
        }
    }

    /// Wakes the threads that wait for a file descriptor that is now ready.
    fn poll_files(&mut self) {
        let mut files = Vec::with_capacity(self.live.len());
        let mut waiting = Vec::with_capacity(self.live.len());
        for &i in &self.live {
            let Waits::Files(wanted) = &self.threads[i].waits_for else { continue };
            for file in wanted {
                files.push(self.network.as_polled(*file));
                waiting.push(i);
            }
        }
        if raw::poll(&mut files) > 0 {
            for (file, thread) in files.iter().zip(waiting) {
                if file.revents != 0 {
                    self.threads[thread].unblock(true);
                }
            }
        }
    }

    /// Reports a deadlock, and exits.
    fn stuck(&self) -> ! {
        eprintln!("deadlock: all threads are blocked:");
        for thread in &self.threads {
            let name = std::fs::read_to_string(format!("/proc/self/task/{}/comm", thread.tid));
            let name = name.unwrap_or_default();
            eprintln!("  process {} {:16} {:?}", thread.process, name.trim(), thread.waits_for);
        }
        raw::exit(super::EXIT_STUCK)
    }
}

impl Thread {
    fn unblock(&mut self, woken: bool) {
        (self.waits_for, self.until, self.woken) = (Waits::Nothing, None, woken);
    }
}

impl WorldGuard {
    /// Blocks this thread, at most until `until`. Returns `false` on a timeout.
    pub(crate) fn wait(mut self, waits_for: Waits, until: Option<u64>) -> (WorldGuard, bool) {
        let me = self.running;
        let thread = &mut self.threads[me];
        (thread.waits_for, thread.until, thread.woken) = (waits_for, until, false);
        let guard = self.reschedule();
        let woken = guard.threads[me].woken;
        (guard, woken)
    }

    /// Switches to a random runnable thread, which may be this one.
    pub(crate) fn reschedule(mut self) -> WorldGuard {
        let (me, next) = (self.running, self.next());
        if next == me {
            return self;
        }
        let turn = self.threads[me].turn;
        self.hand_over(next);
        await_turn(turn)
    }

    fn hand_over(mut self, next: usize) {
        self.running = next;
        self.note(next as u64);
        let turn = self.threads[next].turn;
        drop(self);
        turn.store(1, Ordering::Release);
        raw::futex_wake(turn);
    }
}

fn await_turn(turn: &'static AtomicU32) -> WorldGuard {
    while turn.swap(0, Ordering::Acquire) == 0 {
        raw::futex_wait(turn, 0);
    }
    let mut guard = world();
    // The rest of a thread's exit runs outside the simulation. Wait for it, so that it cannot race with this
    // thread.
    if let Some(tid) = guard.leaving.take() {
        while raw::has_thread(tid) {
            raw::yield_now();
        }
    }
    guard
}

/// Registers a new thread, and returns its index. It belongs to `new_process` if that is set, and otherwise
/// to the caller's process.
pub(crate) fn admit() -> usize {
    let mut guard = world();
    let process = guard.new_process.take().unwrap_or_else(|| guard.process());
    let thread = guard.threads.len();
    guard.threads.push(Thread::of(process));
    guard.live.push(thread);
    thread
}

/// Waits until a new thread has called [`arrive`], so that its startup does not race with other threads.
pub(crate) fn await_arrival(thread: usize) {
    let has_started = world().threads[thread].has_started;
    while has_started.load(Ordering::Acquire) == 0 {
        raw::futex_wait(has_started, 0);
    }
}

/// Called by a new thread: reports that it has started, and waits until it is scheduled.
pub(crate) fn arrive(thread: usize) {
    // The parent thread waits in `await_arrival`, and does not access the world meanwhile.
    let (turn, has_started) = {
        let mut guard = world();
        guard.threads[thread].tid = raw::thread_id();
        let process = guard.threads[thread].process;
        clock::set_host(guard.processes[process].host);
        (guard.threads[thread].turn, guard.threads[thread].has_started)
    };
    has_started.store(1, Ordering::Release);
    raw::futex_wake(has_started);
    drop(await_turn(turn));
}

/// Removes the calling thread from the simulation, wakes the threads that join it, and schedules the next.
pub(crate) fn leave() {
    let mut guard = world();
    let me = guard.running;
    guard.threads[me].waits_for = Waits::Ever;
    guard.live.retain(|&i| i != me);
    let tid = guard.threads[me].tid;
    guard.leaving = Some(tid);
    for thread in &mut guard.threads {
        if matches!(thread.waits_for, Waits::Thread(awaited) if awaited == tid) {
            thread.unblock(true);
        }
    }
    let next = guard.next();
    guard.hand_over(next);
}
