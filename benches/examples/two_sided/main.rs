//! Compares Headwater's one-sided timestamp fetch with a two-sided SEND/RECV request, while the responder's CPU is
//! idle and while it is saturated. Prints a Markdown table. First checks device discovery against the `ibverbs` crate.
//!
//! Both ends run in one process, each on its own address and CPU. `scripts/bench rdma` builds and runs it.
//!
//! The baseline gets every advantage: its requester busy-polls, and its responder is a dedicated thread that only
//! loads one word. The one-sided fetch is the one that an RO uses, which sleeps after a short poll.

mod discovery;
mod polling;
mod sleeping;

use std::error::Error;
use std::hint::spin_loop;
use std::io;
use std::net::{IpAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use benches::machine::quantiles;
use headwater_rdma::verbs::{self, Listener, Side, TOKEN_BYTES};
use headwater_rdma::{Access, BELL_WORDS, Export, Link, Region};
use ibverbs::QueuePairEndpoint;
use rustix::thread::{CpuSet, sched_getaffinity, sched_setaffinity};

use crate::polling::Unconnected;
use crate::sleeping::Sleeping;

const TIMEOUT: Duration = Duration::from_secs(30);
/// Retransmit after 4.096 µs · 2^14, as a link does. The default of `ibverbs`, 65 µs, is too short for soft-RoCE.
const ACK_TIMEOUT_EXPONENT: u8 = 14;
const TABLE: u32 = 1;

const WARM_UP: usize = 20;
const SAMPLES: usize = 500;
/// Requests are up to this far apart. Back to back, most would fall into the responder's own time slices.
const GAP_MAX_US: usize = 2000;
/// Threads that spin on the responder's CPU to saturate it.
const SPINNERS: usize = 2;

type Failed = Box<dyn Error + Send + Sync>;

/// One end of a queue pair that carries one word at a time.
trait Messages: Send {
    fn send(&mut self, word: u64) -> io::Result<()>;
    fn receive(&mut self) -> io::Result<u64>;
}

enum Method {
    OneSided { requester: Arc<dyn Link>, _responder: Arc<dyn Link> },
    TwoSided { requester: Box<dyn Messages>, responder: Box<dyn Messages> },
}

/// Pins this thread, and the threads that it starts later.
fn pin(cpu: usize) -> io::Result<()> {
    let mut set = CpuSet::new();
    set.set(cpu);
    Ok(sched_setaffinity(None, &set)?)
}

/// Exits on an error, which would otherwise leave the other threads waiting forever.
fn or_exit<T>(result: Result<T, impl Into<Failed>>) -> T {
    result.unwrap_or_else(|error| {
        eprintln!("two_sided: {}", error.into());
        std::process::exit(1)
    })
}

fn one_sided(near: IpAddr, far: IpAddr, far_cpu: usize, table: Arc<Region>) -> Result<Method, Failed> {
    let (listener, control) = (Listener::bind((far, 0).into())?, TcpListener::bind((far, 0))?);
    let route = verbs::route_with_tos(listener.address()?, Some(near), None, TIMEOUT)?;
    let stream = TcpStream::connect(control.local_addr()?)?;
    let responder = thread::spawn(move || -> Result<_, Failed> {
        pin(far_cpu)?;
        let request = listener.accept()?.ok_or("no RDMA connection request arrived")?;
        let exports = vec![Export { id: TABLE, region: table, access: Access::Read }];
        Ok(verbs::link_with_lease(
            Side::Accepting(request),
            control.accept()?.0,
            exports,
            TIMEOUT,
            Duration::ZERO,
        )?)
    });
    let requester = verbs::link_with_lease(
        Side::Connecting(route, [0; TOKEN_BYTES]),
        stream,
        Vec::new(),
        TIMEOUT,
        Duration::ZERO,
    )?;
    Ok(Method::OneSided { requester, _responder: responder.join().map_err(|_| "the responder panicked")?? })
}

/// The method with a sleeping responder, and the one with a polling responder.
fn two_sided(near: &discovery::Port, far: &discovery::Port) -> Result<[Method; 2], Failed> {
    let (first, second, polling) = (Unconnected::new(near)?, Unconnected::new(near)?, Unconnected::new(far)?);
    let (sleeping, num) = Sleeping::connect(far, first.endpoint())?;
    let first = first.connect(QueuePairEndpoint { num, ..polling.endpoint() })?;
    let endpoints = (second.endpoint(), polling.endpoint());
    let (second, polling) = (second.connect(endpoints.1)?, polling.connect(endpoints.0)?);
    Ok([
        Method::TwoSided { requester: Box::new(first), responder: Box::new(sleeping) },
        Method::TwoSided { requester: Box::new(second), responder: Box::new(polling) },
    ])
}

/// Times each fetch, and verifies that it returns the current timestamp.
fn time_fetches(
    timestamp: &AtomicU64,
    mut fetch: impl FnMut() -> Result<u64, Failed>,
) -> Result<Vec<Duration>, Failed> {
    let mut times = Vec::with_capacity(WARM_UP + SAMPLES);
    for request in 0..WARM_UP + SAMPLES {
        let expected = timestamp.fetch_add(1, Ordering::SeqCst) + 1;
        let due = Instant::now() + Duration::from_micros((request * 1237 % GAP_MAX_US) as u64);
        while Instant::now() < due {
            spin_loop();
        }
        let started = Instant::now();
        let fetched = fetch()?;
        times.push(started.elapsed());
        if fetched != expected {
            return Err(format!("fetched timestamp {fetched}, expected {expected}").into());
        }
    }
    Ok(times.split_off(WARM_UP))
}

fn measure(method: &mut Method, timestamp: &AtomicU64, far_cpu: usize, spinners: usize) -> Vec<Duration> {
    let is_running = AtomicBool::new(true);
    thread::scope(|scope| {
        for _ in 0..spinners {
            scope.spawn(|| {
                or_exit(pin(far_cpu));
                while is_running.load(Ordering::Relaxed) {
                    std::hint::black_box(());
                }
            });
        }
        let times = match method {
            Method::OneSided { requester, .. } => {
                time_fetches(timestamp, || Ok(futures_executor::block_on(requester.read(TABLE, BELL_WORDS))?))
            }
            Method::TwoSided { requester, responder } => {
                scope.spawn(move || {
                    or_exit(pin(far_cpu));
                    for _ in 0..WARM_UP + SAMPLES {
                        or_exit(responder.receive());
                        or_exit(responder.send(timestamp.load(Ordering::SeqCst)));
                    }
                });
                time_fetches(timestamp, || Ok(requester.send(0).and_then(|()| requester.receive())?))
            }
        };
        is_running.store(false, Ordering::Relaxed);
        or_exit(times)
    })
}

fn run() -> Result<(), Failed> {
    let arguments = Vec::from_iter(std::env::args().skip(1));
    let [near, far, rounds] = &arguments[..] else {
        return Err("usage: two_sided REQUESTER-ADDRESS RESPONDER-ADDRESS ROUNDS".into());
    };
    let (near, far, rounds): (IpAddr, IpAddr, std::num::NonZeroUsize) =
        (near.parse()?, far.parse()?, rounds.parse()?);
    let allowed = sched_getaffinity(None)?;
    let mut cpus = (0..CpuSet::MAX_CPU).filter(|cpu| allowed.is_set(*cpu));
    let (near_cpu, far_cpu) = cpus.next().zip(cpus.next()).ok_or("this benchmark needs two CPUs")?;
    pin(near_cpu)?;

    let inventory = verbs::discover()?;
    let gids = discovery::cross_check(&inventory)?;
    println!("Discovery agrees with ibverbs on {} devices and {gids} GIDs.\n", inventory.devices.len());

    let table = Region::create("bench-table", 2 * BELL_WORDS)?;
    let [sleeping, polling] =
        two_sided(&discovery::port(&inventory, near)?, &discovery::port(&inventory, far)?)?;
    let mut methods = [
        ("one-sided READ", one_sided(near, far, far_cpu, table.clone())?),
        ("SEND/RECV, event-driven responder", sleeping),
        ("SEND/RECV, busy-polling responder", polling),
    ];
    let loads = [("idle", 0), ("saturated", SPINNERS)];
    let mut times = loads.map(|_| methods.each_ref().map(|_| Vec::new()));
    for _ in 0..rounds.get() {
        for ((_, spinners), times) in loads.iter().zip(&mut times) {
            for ((_, method), times) in methods.iter_mut().zip(times) {
                times.extend(measure(method, &table.words()[BELL_WORDS], far_cpu, *spinners));
            }
        }
    }

    println!("| Timestamp fetch | Responder's CPU | p50, µs | p99, µs | mean, µs | mean / one-sided |");
    println!("| --- | --- | --- | --- | --- | --- |");
    let micros = |time: Duration| time.as_secs_f64() * 1e6;
    let mean = |times: &[Duration]| micros(times.iter().sum()) / times.len() as f64;
    for ((load, _), times) in loads.iter().zip(times) {
        let one_sided = mean(&times[0]);
        for ((name, _), times) in methods.iter().zip(times) {
            let (mean, (p50, p99)) = (mean(&times), quantiles(times));
            let (p50, p99, ratio) = (micros(p50), micros(p99), mean / one_sided);
            println!("| {name} | {load} | {p50:.1} | {p99:.1} | {mean:.1} | {ratio:.2} |");
        }
    }
    Ok(())
}

fn main() {
    or_exit(run());
}
