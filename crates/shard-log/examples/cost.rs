//! What shards cost: fills a log and prints the process's resident memory for each, as Linux counts it. By default 1,000,000 shards of one
//! small entry, as mostly idle ones are.
//!
//! ```sh
//! cargo run -p headwater-shard-log --release --example cost [SHARDS ENTRIES BYTES]
//! ```

use std::time::Instant;

use bytes::Bytes;
use headwater_protocol::{Lsn, Seqno, ShardName};
use headwater_shard_log::{Change, ShardLog};

fn main() -> std::io::Result<()> {
    let given: Vec<u64> = std::env::args().skip(1).map(|arg| arg.parse().expect("a number")).collect();
    let [shards, entries, data_bytes] = given.try_into().unwrap_or([1_000_000, 1, 16]);
    let before = resident_bytes()?;
    let log = ShardLog::new();
    log.record(Lsn::ZERO, None).start_meta();
    let start = Instant::now();
    for i in 0..shards * entries {
        let (n, seqno) = (i % shards, Seqno::new(i / shards).expect("not so many"));
        let shard = ShardName::new(&format!("tenant-{:04}/table-{n:07}", n % 1000)).expect("a short name");
        let data = Bytes::from(vec![0; data_bytes as usize]);
        log.record(Lsn::new((i + 1) * 64), Some(i))
            .change(Change::Append { shard, seqno, data })
            .expect("one past the head");
    }
    let elapsed = start.elapsed();
    let bytes = resident_bytes()? - before;
    println!(
        "{} shards, names of 25 bytes, {entries} entries of {data_bytes} bytes: {} bytes a shard, {:.3} a byte of data, {} ns an append",
        log.len(),
        bytes / shards,
        bytes as f64 / log.data_bytes() as f64,
        elapsed.as_nanos() / u128::from(shards * entries)
    );
    Ok(())
}

fn resident_bytes() -> std::io::Result<u64> {
    let status = std::fs::read_to_string("/proc/self/status")?;
    let kib = status
        .lines()
        .find_map(|line| line.strip_prefix("VmRSS:")?.trim().strip_suffix(" kB")?.parse::<u64>().ok())
        .expect("Linux says how much is resident");
    Ok(kib * 1024)
}
