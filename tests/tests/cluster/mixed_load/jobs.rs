//! What the clients send, and the responses that they expect.

use std::iter::{once, repeat_n};
use std::sync::Arc;

use bytes::Bytes;
use headwater_tests::batch::{Batch, COMMITTED};

const SHARDS: usize = 10_000;
const ENTRIES: usize = 20_000;
const BLOBS: usize = 24;
const BLOB_BYTES: usize = 256 << 10;
const LARGE_BYTES: usize = 3 << 19;
/// The rows of a large write or transaction.
const ROWS: usize = 1500;
const STATEMENTS: usize = 15_000;
const PREPARED: usize = 300;
const WATCHES: usize = 1000;
/// More than a connection may have in flight.
const PIPELINED: usize = 5000;

/// The batches that one client sends on one connection.
pub(super) struct Job {
    pub(super) name: &'static str,
    pub(super) steps: Vec<(Batch, Expected)>,
    /// What its last step commits.
    pub(super) write: Option<Write>,
}

/// The items of a correct response.
pub(super) enum Expected {
    All(Vec<String>),
    /// At least the first one: a node may shorten a page.
    Page(Vec<String>),
    /// At least the last one.
    Tail(Vec<String>),
}

/// New shards under a prefix that no other job writes to.
#[derive(Debug)]
pub(super) struct Write {
    pub(super) prefix: String,
    pub(super) shards: usize,
    pub(super) data_bytes: u64,
}

impl Expected {
    pub(super) fn matches(&self, items: &[String]) -> bool {
        match self {
            Expected::All(all) => all == items,
            Expected::Page(all) => !items.is_empty() && all.starts_with(items),
            Expected::Tail(all) => !items.is_empty() && all.ends_with(items),
        }
    }
}

fn shard(number: usize) -> String {
    format!("s/{number:05}")
}

fn entry(seqno: usize) -> String {
    format!("{seqno:0100}")
}

fn blob(seqno: usize) -> String {
    format!("{seqno:08}").repeat(BLOB_BYTES / 8)
}

/// The commits that write the data that [`reads`] expects.
pub(super) fn data() -> Vec<Batch> {
    let commits = |count: usize, step: usize, item: fn(usize) -> (String, Bytes)| {
        (0..count).step_by(step).map(move |first| Batch::append((first..first + step).map(item)))
    };
    commits(SHARDS, 5000, |number| (shard(number), "x".into()))
        .chain(commits(ENTRIES, 5000, |seqno| ("log".into(), entry(seqno).into())))
        .chain(commits(BLOBS, 4, |seqno| ("blobs".into(), blob(seqno).into())))
        .collect()
}

fn job(name: &'static str, steps: impl IntoIterator<Item = (Batch, Expected)>) -> Arc<Job> {
    Arc::new(Job { name, steps: steps.into_iter().collect(), write: None })
}

fn all(items: impl IntoIterator<Item = impl ToString>) -> Expected {
    Expected::All(items.into_iter().map(|item| item.to_string()).collect())
}

/// The first column of each row, and then the command tag.
fn rows(command: &str, column: impl ExactSizeIterator<Item = String>) -> Expected {
    let tag = format!("{command} {}", column.len());
    all(column.chain(once(tag)))
}

/// A statement that returns only its own text as the tag.
fn command(text: &'static str) -> (Batch, Expected) {
    (Batch::query(text), all([text]))
}

/// `COPY` of one row of one byte to each of `count` new shards.
fn copy_in(prefix: &str, count: usize) -> (Batch, Expected) {
    let lines: String = (0..count).map(|number| format!("{prefix}{number}\t0\tx\n")).collect();
    (Batch::copy_in(&lines), all([format!("COPY {count}")]))
}

/// The heavy jobs that any node serves.
pub(super) fn reads() -> Vec<Arc<Job>> {
    let (names, entries) = (|| (0..SHARDS).map(shard), || (0..ENTRIES).map(entry));
    let blobs = || (0..BLOBS).map(blob);
    let seqnos = |count: usize| (0..count).map(|seqno| seqno.to_string());
    let native = |name, batch, expected| job(name, [(batch, expected)]);
    let sql = |text: &'static str, expected| job(text, [(Batch::query(text), expected)]);
    let prepared = (1..=PREPARED).map(|limit| {
        format!(
            "SELECT sequence_number FROM consensus WHERE shard = 'log' ORDER BY sequence_number LIMIT {limit}"
        )
    });
    vec![
        native("scan", Batch::scan("log", ENTRIES), Expected::Page(entries().collect())),
        native("scan of blobs", Batch::scan("blobs", BLOBS), Expected::Page(blobs().collect())),
        native("tail", Batch::tail("log", ENTRIES), Expected::Tail(entries().collect())),
        native("listing", Batch::list("s/", SHARDS), Expected::Page(names().collect())),
        native("heads", Batch::heads(names()), all(names())),
        native("pipeline", Batch::head(&shard(0), PIPELINED), all(repeat_n("x", PIPELINED))),
        native("pipeline of blobs", Batch::head("blobs", 32), all(repeat_n(blob(BLOBS - 1), 32))),
        native("watch of blobs", Batch::watch(["blobs".into()], BLOBS), all(blobs())),
        native("watches", Batch::watch(names().take(WATCHES), WATCHES), all(repeat_n("x", WATCHES))),
        native("prefix watch", Batch::watch_prefix("s/", SHARDS), all(names())),
        sql(
            "SELECT count(*) FROM consensus WHERE shard LIKE 's/%'",
            rows("SELECT", once(SHARDS.to_string())),
        ),
        sql(
            "SELECT * FROM consensus WHERE shard LIKE 's/%' ORDER BY shard LIMIT 1",
            rows("SELECT", names().take(1)),
        ),
        sql(
            "SELECT shard, count(*) FROM consensus WHERE shard LIKE 's/%' GROUP BY shard ORDER BY shard DESC",
            rows("SELECT", names().rev()),
        ),
        sql(
            "SELECT sequence_number, data FROM consensus WHERE shard = 'log' ORDER BY sequence_number",
            rows("SELECT", seqnos(ENTRIES)),
        ),
        sql(
            "COPY (SELECT sequence_number, data FROM consensus WHERE shard = 'blobs' AND sequence_number < 12) TO STDOUT",
            rows("COPY", seqnos(12)),
        ),
        job(
            "prepared statements",
            [
                (Batch::prepare(prepared), Expected::All(Vec::new())),
                (Batch::execute(PREPARED - 1), rows("SELECT", seqnos(PREPARED))),
            ],
        ),
    ]
}

/// A script of small statements.
pub(super) fn script() -> Arc<Job> {
    let expected = all(repeat_n(["7", "SELECT 1"], STATEMENTS).flatten());
    job("script", [(Batch::query("SELECT 7;".repeat(STATEMENTS)), expected)])
}

/// Watches of shards that are never written, which must not block the request that follows them.
pub(super) fn idle_watches() -> Arc<Job> {
    let shards = (0..PIPELINED).map(|number| format!("quiet/{number}")).chain(once(shard(0)));
    job("idle watches", [(Batch::watch(shards, 1), all(["x"]))])
}

/// A large transaction that is rolled back, so any number of them fit in the quota.
pub(super) fn open_transaction() -> Arc<Job> {
    job("open transaction", [command("BEGIN"), copy_in("uncommitted/", 4 * ROWS), command("ROLLBACK")])
}

/// The jobs of the numerous clients, which do little but stay connected.
pub(super) fn light() -> [Arc<Job>; 3] {
    [
        job("one watch", [(Batch::watch([shard(0)], 1), all(["x"]))]),
        job("small prefix watch", [(Batch::watch_prefix("s/0000", 10), all((0..10).map(shard)))]),
        job("one query", [(Batch::query("SELECT 7"), all(["7", "SELECT 1"]))]),
    ]
}

/// The heavy jobs that commit, under prefixes that contain `label`.
pub(super) fn writes(label: &str) -> Vec<Arc<Job>> {
    type Steps = fn(&str) -> Vec<(Batch, Expected)>;
    let write = |name: &'static str, shards: usize, bytes_each: usize, steps: Steps| {
        let prefix = format!("w/{label}/{name}/");
        let steps = steps(&prefix);
        Arc::new(Job {
            name,
            steps,
            write: Some(Write { prefix, shards, data_bytes: (shards * bytes_each) as u64 }),
        })
    };
    vec![
        write("commit", ROWS, 1, |prefix| {
            vec![(
                Batch::append((0..ROWS).map(|number| (format!("{prefix}{number}"), "x".into()))),
                all([COMMITTED]),
            )]
        }),
        write("large entry", 1, LARGE_BYTES, |prefix| {
            vec![(Batch::append([(prefix.into(), vec![7; LARGE_BYTES].into())]), all([COMMITTED]))]
        }),
        write("large value", 1, LARGE_BYTES, |prefix| {
            let insert =
                format!("INSERT INTO consensus VALUES ('{prefix}', 0, '\\x{}')", "07".repeat(LARGE_BYTES));
            vec![(Batch::query(insert), all(["INSERT 0 1"]))]
        }),
        write("insert", ROWS, 1, |prefix| {
            let values: Vec<_> = (0..ROWS).map(|number| format!("('{prefix}{number}', 0, 'x')")).collect();
            let insert = format!("INSERT INTO consensus VALUES {}", values.join(", "));
            vec![(Batch::query(insert), all([format!("INSERT 0 {ROWS}")]))]
        }),
        write("transaction", ROWS, 1, |prefix| {
            vec![command("BEGIN"), copy_in(prefix, ROWS), command("COMMIT")]
        }),
    ]
}
