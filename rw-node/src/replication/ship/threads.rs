//! The threads that run the shippers (S7).
//!
//! All tcp links share three threads, which never wait for a socket. A link over shm or verbs has its own, because
//! its peer rings a futex that cannot be polled with others, or its posts can block.

use std::io;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::task::Wake;
use std::thread::{self, JoinHandle, Thread};
use std::time::{Duration, Instant};

use headwater_rdma::{Poller, Transport};
use parking_lot::Mutex;
use tokio::runtime::{Builder, Handle, Runtime};

use super::state::Step;
use super::task::{Lane, ShipTask};
use crate::replication::replicas::Replicas;

/// The stack of a thread that ships the log or runs a handshake.
pub(crate) const STACK_BYTES: usize = 512 << 10;
/// One thread executes the frames of tcp links for each this many session threads, because a fetch serves many reads.
const SESSION_THREADS_PER_AGENT: usize = 8;

/// Owns the threads. Dropping it closes all links, and joins them.
pub(crate) struct ShipThreads {
    shippers: Arc<Shippers>,
    replicas: Arc<Replicas>,
    /// Dropped last, which joins its threads.
    _agents: Runtime,
}

/// Starts shippers on those threads.
pub(crate) struct Shippers {
    /// Executes the frames of all tcp links. It takes no lock of the log, so no commit or shipment delays a fetch.
    pub(crate) agents: Handle,
    lanes: Arc<Lanes>,
    /// `None` once the threads have been joined.
    threads: Mutex<Option<Vec<JoinHandle<()>>>>,
    busy_poll: Duration,
}

impl ShipThreads {
    pub(crate) fn start(
        replicas: Arc<Replicas>,
        session_threads: usize,
        busy_poll: Duration,
    ) -> io::Result<ShipThreads> {
        let agents = Builder::new_multi_thread()
            .worker_threads(session_threads.div_ceil(SESSION_THREADS_PER_AGENT))
            .thread_name("rdma-agent")
            .thread_stack_size(STACK_BYTES)
            .enable_all()
            .build()?;
        let shippers = Arc::new(Shippers {
            agents: agents.handle().clone(),
            lanes: Arc::default(),
            threads: Mutex::new(Some(Vec::new())),
            busy_poll,
        });
        let schedule = replicas.schedule.clone();
        // Built first, so that an error below stops the threads that have started.
        let threads = ShipThreads { shippers: shippers.clone(), replicas, _agents: agents };
        shippers.spawn("ship-rounds", move || schedule.run_rounds())?;
        for lane in Lane::ALL {
            let lanes = shippers.lanes.clone();
            let thread = shippers.spawn(lane.thread_name(), move || lanes.run(lane, busy_poll))?;
            shippers.lanes.0[lane as usize].thread.get_or_init(|| thread);
        }
        Ok(threads)
    }

    pub(crate) fn shippers(&self) -> Arc<Shippers> {
        self.shippers.clone()
    }
}

impl Drop for ShipThreads {
    fn drop(&mut self) {
        // Taken first: a replica is listed before its shipper starts, so the links closed below include every shipper's.
        let threads = self.shippers.threads.lock().take().unwrap_or_default();
        self.replicas.embedded.close();
        self.replicas.close_all();
        self.replicas.schedule.stop_rounds();
        self.shippers.lanes.close();
        for thread in threads {
            if thread.join().is_err() {
                tracing::error!("a shipper panicked");
            }
        }
    }
}

impl Shippers {
    /// Runs `task` until its link closes. After an error, the link is closed.
    pub(crate) fn run(&self, task: ShipTask) -> io::Result<()> {
        let replica = task.replica().clone();
        if replica.link.transport() != Transport::Tcp {
            let name = if task.is_embedded() { "ship-embedded" } else { "ship" };
            let busy_poll = self.busy_poll;
            return self.spawn(name, move || run_alone(task, busy_poll)).map(drop);
        }
        let lane = task.lane();
        let route = Arc::new(Route { lanes: self.lanes.threads(), lane: AtomicUsize::new(lane as usize) });
        replica.progress.wake_on_ring(route.clone().into());
        self.lanes.assign(Entry { task, route, seen: 0, due: Instant::now() }, lane);
        Ok(())
    }

    fn spawn(&self, name: &str, body: impl FnOnce() + Send + 'static) -> io::Result<Thread> {
        let mut threads = self.threads.lock();
        let threads = threads.as_mut().ok_or_else(|| io::Error::other("this node is no longer the RW"))?;
        threads.retain(|thread| !thread.is_finished());
        let handle = thread::Builder::new().name(name.into()).stack_size(STACK_BYTES).spawn(body)?;
        let thread = handle.thread().clone();
        threads.push(handle);
        Ok(thread)
    }
}

/// Runs one shipper on this thread, which sleeps on its doorbell.
pub(crate) fn run_alone(mut task: ShipTask, busy_poll: Duration) {
    let replica = task.replica().clone();
    task.register_ring_buffer();
    let mut poller = Poller::new(&*replica.link, &replica.progress, busy_poll);
    loop {
        let seen = replica.progress.rings();
        let Some(step) = task.step() else { return };
        if let Some(position) = task.polled_position() {
            poller.stepped(position);
        }
        if let Step::Idle(timeout) = step {
            poller.wait(seen, timeout);
        }
    }
}

/// A shipper in a lane.
struct Entry {
    task: ShipTask,
    route: Arc<Route>,
    /// The doorbell's count before the last step.
    seen: u32,
    /// When it takes a step even without a doorbell.
    due: Instant,
}

/// Wakes the lane that a shipper is in.
struct Route {
    lanes: [Option<Thread>; Lane::ALL.len()],
    lane: AtomicUsize,
}

impl Wake for Route {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        self.lanes[self.lane.load(Ordering::SeqCst)].iter().for_each(Thread::unpark);
    }
}

#[derive(Default)]
struct Lanes([Inbox; Lane::ALL.len()]);

/// The shippers that move to one lane.
#[derive(Default)]
struct Inbox {
    thread: OnceLock<Thread>,
    arrivals: Mutex<Arrivals>,
}

#[derive(Default)]
struct Arrivals {
    entries: Vec<Entry>,
    is_closed: bool,
}

impl Lanes {
    fn threads(&self) -> [Option<Thread>; Lane::ALL.len()] {
        self.0.each_ref().map(|inbox| inbox.thread.get().cloned())
    }

    /// Moves a shipper that is due to `lane`. A doorbell that still wakes its previous lane precedes its next step.
    fn assign(&self, entry: Entry, lane: Lane) {
        entry.route.lane.store(lane as usize, Ordering::SeqCst);
        let inbox = &self.0[lane as usize];
        let mut arrivals = inbox.arrivals.lock();
        if arrivals.is_closed {
            drop(arrivals);
            return entry.task.close();
        }
        arrivals.entries.push(entry);
        drop(arrivals);
        inbox.thread.get().into_iter().for_each(Thread::unpark);
    }

    fn close(&self) {
        for inbox in &self.0 {
            inbox.arrivals.lock().is_closed = true;
            inbox.thread.get().into_iter().for_each(Thread::unpark);
        }
    }

    /// Gives each shipper that has work one step in turn, until the lanes are closed.
    fn run(&self, lane: Lane, busy_poll: Duration) {
        let mut entries = Vec::new();
        let mut polls_until = Instant::now();
        loop {
            let mut arrivals = self.0[lane as usize].arrivals.lock();
            entries.append(&mut arrivals.entries);
            let is_closed = arrivals.is_closed;
            drop(arrivals);
            if is_closed {
                return entries.into_iter().for_each(|entry| entry.task.close());
            }
            let has_traffic = self.step_all(lane, &mut entries);
            let now = Instant::now();
            if has_traffic {
                polls_until = now + busy_poll;
            }
            match entries.iter().map(|entry| entry.due).min() {
                None => thread::park(),
                Some(due) if due <= now || now < polls_until => std::hint::spin_loop(),
                Some(due) => thread::park_timeout(due - now),
            }
        }
    }

    /// Steps the shippers that are due. Returns whether one that is not paced has posted records or a commit LSN.
    fn step_all(&self, lane: Lane, entries: &mut Vec<Entry>) -> bool {
        let now = Instant::now();
        let mut has_traffic = false;
        let mut at = 0;
        while let Some(entry) = entries.get_mut(at) {
            let rings = entry.task.replica().progress.rings();
            if std::mem::replace(&mut entry.seen, rings) == rings && entry.due > now {
                at += 1;
                continue;
            }
            entry.due = now;
            let needed = entry.task.lane();
            if needed != lane {
                self.assign(entries.swap_remove(at), needed);
                continue;
            }
            let position = entry.task.polled_position();
            match entry.task.step() {
                Some(Step::Busy) => {}
                Some(Step::Idle(timeout)) => entry.due = Instant::now() + timeout,
                None => {
                    entries.swap_remove(at);
                    continue;
                }
            }
            has_traffic |= entry.task.polled_position() != position;
            at += 1;
        }
        has_traffic
    }
}
