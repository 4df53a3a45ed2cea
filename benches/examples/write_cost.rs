//! What request ids and a shared shard add to the CPU time of an append. `scripts/bench write-cost` runs it.
//!
//! Each sample starts an RW and one RO on tcp. Each writer has its own connection,
//! or all share one, and appends 200-byte entries. The time is that of both nodes and of the clients.

use std::time::{Duration, Instant};

use futures_util::future::join_all;
use headwater_client::{Bytes, Options, ShardName};
use headwater_harness::cluster::{Node, connect};
use rustix::time::{ClockId, clock_gettime};

const ROUNDS: usize = 9;
const WARM_UP: Duration = Duration::from_millis(500);
const SAMPLE: Duration = Duration::from_secs(3);

#[derive(Clone, Copy, PartialEq, Eq)]
enum Case {
    WithoutIds,
    WithIds,
    SharedShard,
}

/// The CPU time per append, in µs.
async fn sample(case: Case, writers: usize, connections: usize) -> f64 {
    let dir = tempfile::tempdir().expect("a directory can be created");
    let mut rw = Node::rw(dir.path(), "rw").as_shipped();
    rw.start().await;
    let mut ro = Node::ro(dir.path(), "ro", rw.address(), "tcp").as_shipped();
    ro.start().await;
    ro.attached().await;
    let options = Options { nodes: vec![rw.address().into()], ..Options::default() };
    let mut clients = join_all((0..connections).map(|_| connect(options.clone()))).await;
    if case == Case::WithoutIds {
        // A write that is bound to one epoch is never retried, so it has no id.
        let epoch = rw.status().await.epoch;
        clients.iter_mut().for_each(|client| *client = client.in_epoch(epoch));
    }
    let run = async |time: Duration| {
        let end = Instant::now() + time;
        let write = |writer: usize| {
            let name = format!("shard-{}", if case == Case::SharedShard { 0 } else { writer });
            let (shard, client) =
                (ShardName::new(&name).expect("it is valid"), clients[writer % connections].clone());
            tokio::spawn(async move {
                let mut count = 0;
                while Instant::now() < end {
                    client.append(&shard, Bytes::from_static(&[1; 200])).await.expect("the append succeeds");
                    count += 1;
                }
                count
            })
        };
        join_all((0..writers).map(write)).await.into_iter().sum::<Result<u32, _>>().expect("no writer fails")
    };
    let cpu = || {
        let own = Duration::try_from(clock_gettime(ClockId::ProcessCPUTime)).expect("it is positive");
        own + rw.processor_time() + ro.processor_time()
    };
    run(WARM_UP).await;
    let before = cpu();
    let count = run(SAMPLE).await;
    (cpu() - before).as_secs_f64() * 1e6 / f64::from(count)
}

/// The median and the range.
fn summary(mut values: [f64; ROUNDS]) -> String {
    values.sort_by(f64::total_cmp);
    format!("{:.2} ({:.2} to {:.2})", values[ROUNDS / 2], values[0], values[ROUNDS - 1])
}

#[tokio::main(flavor = "current_thread")]
async fn main() {
    println!(
        "| Writers | Connections | CPU µs per append | With ids / without | One shard / separate ones |"
    );
    println!("| ---: | ---: | ---: | ---: | ---: |");
    for (writers, connections) in [(1, 1), (100, 100), (1000, 1)] {
        let mut rounds = [[0.0; 3]; ROUNDS];
        for (round, times) in rounds.iter_mut().enumerate() {
            let mut cases = [Case::WithoutIds, Case::WithIds, Case::SharedShard];
            cases.rotate_left(round % 3);
            for case in cases {
                times[case as usize] = sample(case, writers, connections).await;
            }
        }
        let time = summary(rounds.map(|[_, with, _]| with));
        let ids = summary(rounds.map(|[without, with, _]| with / without));
        let shared = summary(rounds.map(|[_, separate, shared]| shared / separate));
        println!("| {writers} | {connections} | {time} | {ids} | {shared} |");
    }
}
