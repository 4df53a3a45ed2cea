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

/// The simulated world. Whoever runs may look at it; nobody else does, so that the lock never has two who want it.
pub(crate) struct World {
    pub(crate) chance: Rng,
    pub(crate) network: Network,
    pub(crate) disks: Disks,
    pub(crate) shared: SharedMemory,
    /// Processes, by number; 0 is the one that looks on.
    pub(crate) processes: Vec<Process>,
    /// Something happened by which a file may have become ready.
    pub(crate) files_changed: bool,
    /// How often a thread has to make way though it could go on: once in so many calls.
    pub(crate) makes_way: u64,
    /// What has happened so far, as one number: the same for the same seed.
    pub(crate) digest: u64,
    /// The process whose first thread comes next.
    pub(crate) founded: Option<usize>,
    /// Calls carried out.
    pub(crate) calls: u64,
    trace: Option<BufWriter<File>>,
    threads: Vec<Thread>,
    /// The threads that have not ended, in ascending order. Most threads of a run belong to killed processes.
    live: Vec<usize>,
    running: usize,
    /// A thread that has ended for us, and perhaps not yet for the kernel.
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
    /// None of its threads runs ever again. The code that it ended with; none if it was killed.
    Ended(Option<i32>),
}

struct Thread {
    process: usize,
    /// 1 when it is this thread's turn.
    turn: &'static AtomicU32,
    /// 1 once the thread is there.
    is_there: &'static AtomicU32,
    tid: i32,
    waits_for: Waits,
    until: Option<u64>,
    /// What it waited for has happened, as opposed to that its time was up.
    woken: bool,
}

/// What a thread waits for.
#[derive(Clone, Debug)]
pub(crate) enum Waits {
    /// It could run.
    Nothing,
    /// Only for its time.
    Time,
    /// That somebody wakes who sleeps on this word, by one of these bits.
    Word(Word, u32),
    /// That one of these files is ready.
    Files(Vec<pollfd>),
    /// That another thread, by its number in the kernel, has ended.
    Thread(i32),
    /// It has ended, or its process has.
    Ever,
}

/// A word that threads sleep on: an address, or a place in shared memory, which has several.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Word {
    Private(usize),
    Shared { inode: u64, at: u64 },
}

/// Where files are mapped that more than one may map.
#[derive(Default)]
pub(crate) struct SharedMemory(BTreeMap<usize, (usize, u64, u64)>);

impl SharedMemory {
    pub(crate) fn map(&mut self, at: usize, bytes: usize, inode: u64, from: u64) {
        self.0.insert(at, (bytes, inode, from));
    }

    /// The word at an address.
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

/// Access to the world, for as long as this thread does not make way.
pub(crate) struct Look(MutexGuard<'static, Option<World>>);

impl std::ops::Deref for Look {
    type Target = World;
    fn deref(&self) -> &World {
        self.0.as_ref().expect("the kernel is running")
    }
}

impl std::ops::DerefMut for Look {
    fn deref_mut(&mut self) -> &mut World {
        self.0.as_mut().expect("the kernel is running")
    }
}

pub(crate) fn world() -> Look {
    Look(WORLD.lock().unwrap_or_else(PoisonError::into_inner))
}

/// Begins a world whose only thread is this one.
pub(crate) fn begin(seed: u64, trace: Option<File>) {
    let mut chance = Rng::with_seed(seed);
    let makes_way = [4, 16, 64, u64::MAX][chance.usize(..4)];
    let (network, disks) = (Network::new(&mut chance), Disks::new(&mut chance));
    let mut world = World {
        network,
        disks,
        shared: SharedMemory::default(),
        processes: Vec::new(),
        files_changed: false,
        makes_way,
        digest: seed,
        founded: None,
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
        let (turn, is_there) = (word(), word());
        Thread { process, turn, is_there, tid: 0, waits_for: Waits::Nothing, until: None, woken: false }
    }
}

impl World {
    /// The process of the thread that runs.
    pub(crate) fn process(&self) -> usize {
        self.threads[self.running].process
    }

    /// Notes that something happened: two runs of a seed note the same.
    pub(crate) fn note(&mut self, what: u64) {
        if let Some(trace) = &mut self.trace {
            let _ = writeln!(trace, "{} {} {what}", clock::now(), self.running);
        }
        self.digest = (self.digest.rotate_left(5) ^ what).wrapping_mul(0x517c_c1b7_2722_0a95);
    }

    /// Whether that thread has a turn to come.
    pub(crate) fn has_thread(&self, tid: i32) -> bool {
        self.threads.iter().any(|thread| thread.tid == tid && !matches!(thread.waits_for, Waits::Ever))
    }

    /// Wakes up to `count` who sleep on a word. Gives how many they were.
    pub(crate) fn wake(&mut self, word: Word, bits: u32, count: usize) -> usize {
        let sleeps = |thread: &Thread| matches!(&thread.waits_for, Waits::Word(on, by) if *on == word && by & bits != 0);
        let mut sleepers: Vec<usize> =
            self.live.iter().copied().filter(|&i| sleeps(&self.threads[i])).collect();
        self.chance.shuffle(&mut sleepers);
        sleepers.truncate(count);
        for &thread in &sleepers {
            self.threads[thread].go_on(true);
        }
        sleepers.len()
    }

    /// Has those who sleep on one word sleep on another.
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

    /// Lets the world go on until somebody can run, and says who does.
    fn next(&mut self) -> usize {
        loop {
            self.deliver();
            if std::mem::take(&mut self.files_changed) {
                self.look_at_files();
            }
            let now = clock::now();
            let mut able = Vec::new();
            for &i in &self.live {
                let thread = &mut self.threads[i];
                if matches!(thread.until, Some(until) if until <= now) {
                    thread.go_on(false);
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

    /// Wakes who waits for a file that is ready.
    fn look_at_files(&mut self) {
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
                    self.threads[thread].go_on(true);
                }
            }
        }
    }

    /// Everybody waits for somebody else, for ever.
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
    fn go_on(&mut self, woken: bool) {
        (self.waits_for, self.until, self.woken) = (Waits::Nothing, None, woken);
    }
}

impl Look {
    /// Has this thread wait, until `until` at most. Says whether what it waited for has happened.
    pub(crate) fn wait(mut self, waits_for: Waits, until: Option<u64>) -> (Look, bool) {
        let me = self.running;
        let thread = &mut self.threads[me];
        (thread.waits_for, thread.until, thread.woken) = (waits_for, until, false);
        let look = self.make_way();
        let woken = look.threads[me].woken;
        (look, woken)
    }

    /// Lets somebody run who can; perhaps that is this thread.
    pub(crate) fn make_way(mut self) -> Look {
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

fn await_turn(turn: &'static AtomicU32) -> Look {
    while turn.swap(0, Ordering::Acquire) == 0 {
        raw::futex_wait(turn, 0);
    }
    let mut look = world();
    // What a thread does when it ends, unseen by us, must not come at any time.
    if let Some(tid) = look.leaving.take() {
        while raw::has_thread(tid) {
            raw::yield_now();
        }
    }
    look
}

/// Makes room for a thread of the process that this one is in. Gives its number.
pub(crate) fn admit() -> usize {
    let mut look = world();
    let process = look.founded.take().unwrap_or_else(|| look.process());
    let thread = look.threads.len();
    look.threads.push(Thread::of(process));
    look.live.push(thread);
    thread
}

/// Waits until a thread that was admitted is there, so that it does nothing unseen while others run.
pub(crate) fn await_arrival(thread: usize) {
    let is_there = world().threads[thread].is_there;
    while is_there.load(Ordering::Acquire) == 0 {
        raw::futex_wait(is_there, 0);
    }
}

/// This thread is there, and waits for its first turn.
pub(crate) fn arrive(thread: usize) {
    // Whoever made it waits for it, and does not look at the world meanwhile.
    let (turn, is_there) = {
        let mut look = world();
        look.threads[thread].tid = raw::thread_id();
        let process = look.threads[thread].process;
        clock::set_host(look.processes[process].host);
        (look.threads[thread].turn, look.threads[thread].is_there)
    };
    is_there.store(1, Ordering::Release);
    raw::futex_wake(is_there);
    drop(await_turn(turn));
}

/// This thread ends.
pub(crate) fn leave() {
    let mut look = world();
    let me = look.running;
    look.threads[me].waits_for = Waits::Ever;
    look.live.retain(|&i| i != me);
    let tid = look.threads[me].tid;
    look.leaving = Some(tid);
    for thread in &mut look.threads {
        if matches!(thread.waits_for, Waits::Thread(awaited) if awaited == tid) {
            thread.go_on(true);
        }
    }
    let next = look.next();
    look.hand_over(next);
}
