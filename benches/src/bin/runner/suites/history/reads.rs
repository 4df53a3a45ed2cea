//! Head reads, and scans of evicted entries against PostgreSQL.

use std::env::temp_dir;
use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt;
use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use benches::load::{self, Summary};
use benches::system::{Connection, Reads};
use futures_util::future::OptionFuture;
use headwater_harness::cluster::{Node, PATIENCE};
use headwater_protocol::{Consistency, ShardName};
use headwater_tests::postgresql::PostgreSql;
use serde_json::{Value, json};
use tokio_postgres::binary_copy::BinaryCopyInWriter;
use tokio_postgres::types::Type;
use tokio_postgres::{Client, NoTls, Statement};

use super::data::{Data, Store};
use super::{BESIDE_SCANS, CONTROL, FULL, IN_MEMORY, files};
use crate::clients::{lasting, without_errors};
use crate::engine::{Run, case, runtime};
use crate::workload::{Load, Pick, Worker, readers};
use crate::{Result, machine, process};

pub(super) const SCAN_ENTRIES: u64 = 100;
/// Bounds what a round brings into the page cache.
const SCANS_PER_ROUND: u64 = 100;
const HEADS_ROUND: Duration = Duration::from_millis(200);

pub(super) enum Scanner {
    Headwater(headwater_client::Connection),
    Postgresql(Box<Client>, Statement),
}

impl Scanner {
    /// Scans at a random position, and checks the result. Returns the latency without the check.
    async fn scan(&self, data: Data) -> Result<Duration> {
        self.scan_at(data, fastrand::u64(..(data.cold_seqnos - SCAN_ENTRIES + 1) * data.shards), SCAN_ENTRIES)
            .await
    }

    /// Scans from the entry number `first`, and expects `count` entries.
    pub(super) async fn scan_at(&self, data: Data, first: u64, count: u64) -> Result<Duration> {
        let ((shard, from), began) = (data.key(first), Instant::now());
        let check = |found: Vec<(u64, &[u8])>| {
            let took = began.elapsed();
            let is_right = |(&(seqno, bytes), n): (&(u64, &[u8]), u64)| {
                seqno == from + n && bytes == data.payload(first + n * data.shards)
            };
            if found.len() as u64 != count || !found.iter().zip(0..).all(is_right) {
                return Err(format!("the scan of {shard} from {from} returned wrong entries").into());
            }
            Ok(took)
        };
        match self {
            Scanner::Headwater(node) => {
                let (shard, from) = (ShardName::new(&shard)?, benches::seqno(from));
                let scan =
                    node.scan(&shard, from, SCAN_ENTRIES as u32, Consistency::Strong, PATIENCE).await?;
                check(scan.entries.iter().map(|entry| (entry.seqno.get(), &entry.data[..])).collect())
            }
            Scanner::Postgresql(client, scan) => {
                let rows = client.query(scan, &[&shard, &from.cast_signed()]).await?;
                check(rows.iter().map(|row| (row.get::<_, i64>(0).cast_unsigned(), row.get(1))).collect())
            }
        }
    }

    /// Summarizes this number of consecutive scans.
    pub(super) async fn round(&self, data: Data, scans: u64) -> Result<Summary> {
        let (mut times, began) = (load::times(), Instant::now());
        for _ in 0..scans {
            times.record(self.scan(data).await?.as_nanos() as u64)?;
        }
        Ok(Summary::of(&times, began.elapsed()))
    }

    pub(super) async fn headwater(address: &str) -> Result<Scanner> {
        Ok(Scanner::Headwater(headwater_client::Connection::open(address, PATIENCE).await?))
    }

    /// Loads the entries. They are frozen, so that no scan has to set hint bits.
    pub(super) async fn postgresql(server: &PostgreSql, data: Data) -> Result<Scanner> {
        let url = format!("postgresql://postgres@{}/postgres", server.address());
        let (client, connection) = tokio_postgres::connect(&url, NoTls).await?;
        tokio::spawn(connection);
        let create = "BEGIN; CREATE UNLOGGED TABLE log (shard text, seqno int8, data bytea, PRIMARY KEY (shard, seqno))";
        client.batch_execute(create).await?;
        let sink = client.copy_in("COPY log FROM STDIN (FORMAT binary, FREEZE)").await?;
        let mut rows = pin!(BinaryCopyInWriter::new(sink, &[Type::TEXT, Type::INT8, Type::BYTEA]));
        for number in 0..data.entries {
            let (shard, seqno) = data.key(number);
            rows.as_mut().write(&[&shard, &seqno.cast_signed(), &data.payload(number)]).await?;
        }
        rows.finish().await?;
        client.batch_execute("ALTER TABLE log SET (autovacuum_enabled = off); ANALYZE log; COMMIT").await?;
        // A plan that sorts would read the rest of the shard.
        client.batch_execute("SET enable_sort = off; CHECKPOINT").await?;
        let scan = format!(
            "SELECT seqno, data FROM log WHERE shard = $1 AND seqno >= $2 ORDER BY seqno LIMIT {SCAN_ENTRIES}"
        );
        let scan = client.prepare(&scan).await?;
        Ok(Scanner::Postgresql(client.into(), scan))
    }
}

/// Returns the scans per second.
async fn scan_for(address: &str, data: Data, duration: Duration) -> Result<f64> {
    let (scanner, began, mut scans) = (Scanner::headwater(address).await?, Instant::now(), 0.0);
    while began.elapsed() < duration {
        scanner.scan(data).await?;
        scans += 1.0;
    }
    Ok(scans / began.elapsed().as_secs_f64())
}

pub(super) async fn heads(run: &mut Run, full: &Store, in_memory: &Store, rounds: usize) -> Result {
    let cases = [(FULL, full), (IN_MEMORY, in_memory), (BESIDE_SCANS, full), (CONTROL, in_memory)];
    let cases = cases
        .map(|(name, store)| case("heads", name, rounds, (store, matches!(name, BESIDE_SCANS | CONTROL))));
    run.rounds(&cases, async |&(store, has_scans), _| {
        files::uncache(&full.reader().data_dir())?;
        heads_round(full.data, store.reader(), has_scans.then(|| full.reader())).await
    })
    .await
}

/// Reads strong heads from `node`, while another thread scans `scanned`.
pub(super) async fn heads_round(data: Data, node: &Node, scanned: Option<&Node>) -> Result<Value> {
    let shards = Arc::from_iter((0..data.shards).map(|number| data.key(number).0));
    let load = Load { pick: Pick::Uniform, ..readers(1, data.entry_bytes) };
    let connection = Connection::to_node(node.address(), Reads::Replica).await?;
    let worker = Worker { load, index: 0, turn: 0, connection, shards, streams: Arc::default() };
    let schedule = lasting(HEADS_ROUND);
    let scans = OptionFuture::from(scanned.map(|node| {
        let (address, duration) = (node.address().to_owned(), schedule.warmup + schedule.measured);
        tokio::task::spawn_blocking(move || runtime(Some(1))?.block_on(scan_for(&address, data, duration)))
    }));
    let (done, rate) = (load::run(vec![worker], schedule).await, scans.await.transpose()?.transpose()?);
    without_errors(json!({ "reads": done.reads(), "scans_per_s": rate, "first_error": done.first_error }))
}

pub(super) async fn cold_scans(run: &mut Run, store: &Store, rounds: usize) -> Result {
    // PostgreSQL may run as another user.
    let dir = tempfile::Builder::new().permissions(Permissions::from_mode(0o755)).tempdir()?;
    let (server, node) = (PostgreSql::durable(dir.path()).await, store.reader());
    let postgresql = Scanner::postgresql(&server, store.data).await?;
    let cases = [
        case("cold scans", "PostgreSQL", rounds, (postgresql, dir.path().to_owned())),
        case("cold scans", "Headwater", rounds, (Scanner::headwater(node.address()).await?, node.data_dir())),
    ];
    let disk_kib = || process::proc_count("/proc/vmstat", "pgpgin");
    run.rounds(&cases, async |(scanner, dir), _| {
        machine::sync(&temp_dir()).and_then(|()| files::uncache(dir))?;
        let (before, reads) = (disk_kib()?, scanner.round(store.data, SCANS_PER_ROUND).await?);
        Ok(json!({ "reads": reads, "disk_kib": (disk_kib()? - before) / SCANS_PER_ROUND }))
    })
    .await
}
