//! The heavy requests, and the data that they read.

use std::iter::once;

use bytes::Bytes;
use headwater_protocol::Lsn;
use headwater_protocol::commit::{Commit, Condition};
use headwater_tests::batch::{Batch, COMMITTED};

use super::probe;

const SHARDS: usize = 1_000_000;
const ENTRIES: usize = 100_000;
const PAGE: usize = 10_000;
const ENTRY_BYTES: usize = 16 << 20;

/// A request within the documented limits.
pub(crate) struct Scenario {
    pub(crate) name: &'static str,
    /// The number of shards, entries, bytes or statements. The scenario also runs at a tenth of it.
    pub(crate) size: usize,
    /// The number of clients that send it at once.
    pub(crate) clients: usize,
    /// Whether only the RW accepts it.
    pub(crate) writes: bool,
    pub(crate) request: fn(&Input) -> Request,
}

/// What one client's request in one repetition is built from.
pub(crate) struct Input {
    pub(crate) size: usize,
    /// A name that no other request uses.
    pub(crate) unique: String,
    /// An LSN after which the [`data`] has not changed.
    pub(crate) loaded: Lsn,
}

pub(crate) struct Request {
    /// Sent to the RW before the measurement.
    pub(crate) setup: Option<Batch>,
    pub(crate) batch: Batch,
    /// Sent to the measured node at the same time, on a connection that stays open until the run ends.
    pub(crate) beside: Option<Batch>,
    /// How the last item of the response ends, which shows that the node did all the work.
    pub(crate) last: String,
}

fn request(batch: Batch, last: impl Into<String>) -> Request {
    Request { setup: None, batch, beside: None, last: last.into() }
}

fn shard(number: usize) -> String {
    format!("s/{number:06}")
}

/// The shard that has this number of entries.
fn log(entries: usize) -> String {
    format!("log/{entries}")
}

fn entry(seqno: usize) -> String {
    format!("{seqno:064}")
}

/// The commits that load the data: the probe's shard, 1,000,000 shards of one entry, and two long shards.
pub(crate) fn data() -> impl Iterator<Item = Batch> {
    let pages = |count: usize, item: fn(usize) -> (String, Bytes)| {
        (0..count).step_by(PAGE).map(move |first| Batch::append((first..first + PAGE).map(item)))
    };
    once(Batch::append([(probe::SHARD.into(), "x".into())]))
        .chain(pages(SHARDS, |number| (shard(number), "x".into())))
        .chain(pages(ENTRIES, |seqno| (log(ENTRIES), entry(seqno).into())))
        .chain(pages(ENTRIES / 10, |seqno| (log(ENTRIES / 10), entry(seqno).into())))
}

impl Input {
    /// The prefix of the first `size` shards. `size` is a power of ten.
    fn prefix(&self) -> String {
        format!("s/{}", "0".repeat((SHARDS / self.size).ilog10() as usize))
    }

    /// A query of the first `size` shards, in which `{rows}` stands for the table and the condition.
    fn query(&self, text: &str, tag: impl Into<String>) -> Request {
        let rows = format!("consensus WHERE shard LIKE '{}%'", self.prefix());
        request(Batch::query(text.replace("{rows}", &rows)), tag)
    }

    /// `size` new rows, two per shard, as (shard, seqno).
    fn rows(&self) -> impl Iterator<Item = (String, usize)> {
        (0..self.size).map(|row| (format!("{}/{}", self.unique, row / 2), row % 2))
    }

    fn append_rows(&self) -> Batch {
        Batch::append(self.rows().map(|(shard, _)| (shard, "x".into())))
    }

    /// A prefix that leaves just enough of the longest name for a number.
    fn long_prefix(&self) -> String {
        format!("{:/<1000}", self.unique)
    }

    fn long_names(&self) -> impl Iterator<Item = String> {
        let prefix = self.long_prefix();
        (0..self.size).map(move |number| format!("{prefix}{number:06}"))
    }

    fn append_long_names(&self) -> Batch {
        Batch::append(self.long_names().map(|shard| (shard, "x".into())))
    }

    fn commit_beside(&self, beside: Batch) -> Request {
        Request { beside: Some(beside), ..request(self.append_long_names(), COMMITTED) }
    }

    fn append_large_entry(&self) -> Batch {
        Batch::append([(self.unique.clone(), vec![b'x'; self.size].into())])
    }
}

const fn read(name: &'static str, size: usize, request: fn(&Input) -> Request) -> Scenario {
    Scenario { name, size, clients: 1, writes: false, request }
}

const fn write(name: &'static str, size: usize, request: fn(&Input) -> Request) -> Scenario {
    Scenario { writes: true, ..read(name, size, request) }
}

const fn eight(scenario: Scenario) -> Scenario {
    Scenario { clients: 8, ..scenario }
}

/// The reads come first, so that they do not run beside a checkpoint that the writes have caused.
pub(crate) const SCENARIOS: &[Scenario] = &[
    read("SQL count(*)", SHARDS, count),
    read("SQL LIMIT 1", SHARDS, |i| i.query("SELECT * FROM {rows} LIMIT 1", "SELECT 1")),
    read("SQL SELECT *", SHARDS, |i| i.query("SELECT * FROM {rows}", format!("SELECT {}", i.size))),
    read("SQL GROUP BY, ORDER BY", SHARDS, |i| {
        i.query("SELECT shard, count(*) AS n FROM {rows} GROUP BY shard ORDER BY n DESC LIMIT 9", "SELECT 9")
    }),
    read("SQL COPY out", SHARDS, |i| {
        i.query("COPY (SELECT * FROM {rows}) TO STDOUT", format!("COPY {}", i.size))
    }),
    read("SQL script", 60_000, |i| request(Batch::query("SELECT 1;".repeat(i.size)), "SELECT 1")),
    read("listing page", PAGE, list),
    read("heads", PAGE, |i| request(Batch::heads((0..i.size).map(shard)), shard(i.size - 1))),
    read("scan", ENTRIES, scan),
    read("tail", ENTRIES, |i| request(Batch::tail(&log(i.size), i.size), entry(i.size - 1))),
    read("prefix watch, first pass", SHARDS, |i| {
        request(Batch::watch_prefix(&i.prefix(), i.size), shard(i.size - 1))
    }),
    read("watch from the start", ENTRIES, |i| {
        request(Batch::watch([log(i.size)], i.size), entry(i.size - 1))
    }),
    read("pipelined heads", 4096, |i| request(Batch::head(probe::SHARD, i.size), "x")),
    eight(read("8 × SQL count(*)", SHARDS / 10, count)),
    eight(read("8 × listing page", PAGE, list)),
    eight(read("8 × scan", ENTRIES, scan)),
    write("prefix condition", SHARDS, |i| {
        let mut commit = Commit::new().append(&benches::shard(0), "x");
        commit.conditions.push(Condition::PrefixUnchanged { prefix: i.prefix(), since: i.loaded });
        request(Batch::commit(commit), COMMITTED)
    }),
    write("SQL DELETE, no match", SHARDS, |i| {
        i.query("DELETE FROM {rows} AND sequence_number < 0", "DELETE 0")
    }),
    write("SQL DELETE", PAGE, |i| {
        let delete = Batch::query(format!("DELETE FROM consensus WHERE shard LIKE '{}/%'", i.unique));
        Request { setup: Some(i.append_rows()), ..request(delete, format!("DELETE {}", i.size)) }
    }),
    write("SQL INSERT", PAGE, |i| {
        let rows: Vec<_> = i.rows().map(|(shard, seqno)| format!("('{shard}', {seqno}, 'x')")).collect();
        let insert = format!("INSERT INTO consensus VALUES {}", rows.join(", "));
        request(Batch::query(insert), format!("INSERT 0 {}", i.size))
    }),
    write("SQL COPY in", PAGE, |i| {
        let lines: String = i.rows().map(|(shard, seqno)| format!("{shard}\t{seqno}\tx\n")).collect();
        request(Batch::copy_in(&lines), format!("COPY {}", i.size))
    }),
    write("SQL ROLLBACK TO", 5000, |i| {
        let insert =
            |shard, seqno| format!("INSERT INTO consensus VALUES ('{}/{shard}', {seqno}, 'x')", i.unique);
        let step = |shard| {
            format!("{}; SAVEPOINT a; {}; ROLLBACK TO a; RELEASE a", insert(shard, 0), insert(shard, 1))
        };
        let queries = once("BEGIN".into()).chain((0..i.size).map(step)).chain(once("COMMIT".into()));
        request(Batch::queries(queries), "COMMIT")
    }),
    write("SQL reads of own writes", PAGE, |Input { size, unique, .. }| {
        let step = |seqno| {
            format!(
                "INSERT INTO consensus VALUES ('{unique}', {seqno}, 'x'); \
                 SELECT data FROM consensus WHERE shard = '{unique}' ORDER BY sequence_number DESC LIMIT 1"
            )
        };
        let queries = once("BEGIN".into()).chain((0..*size).map(step)).chain(once("COMMIT".into()));
        request(Batch::queries(queries), "COMMIT")
    }),
    write("SQL CREATE TABLE, DROP", 3000, |Input { size, unique, .. }| {
        let columns = "shard text, sequence_number bigint, data bytea, PRIMARY KEY (shard, sequence_number)";
        let tables = (0..*size).map(|table| format!("CREATE TABLE {unique}.t{table} ({columns})"));
        let (create, drop) = (format!("CREATE SCHEMA {unique}"), format!("DROP SCHEMA {unique} CASCADE"));
        request(Batch::queries(once(create).chain(tables).chain(once(drop))), "DROP SCHEMA")
    }),
    write("commit", PAGE, commit),
    eight(write("8 × commit", PAGE, commit)),
    write("long names, watched commit", PAGE, |i| {
        i.commit_beside(Batch::watch_prefix(&i.long_prefix(), i.size))
    }),
    write("long names, commit under 900 watches", PAGE, |i| {
        i.commit_beside(Batch::watch_prefixes((100..1000).map(|bytes| i.long_prefix()[..bytes].into())))
    }),
    write("long names, commit beside count(*)", PAGE, |i| {
        i.commit_beside(count(&Input { size: 100 * i.size, unique: String::new(), ..*i }).batch)
    }),
    read("long names, listing", PAGE, |i| Request {
        setup: Some(i.append_long_names()),
        ..request(Batch::list(&i.long_prefix(), i.size), (i.size - 1).to_string())
    }),
    read("long names, heads", PAGE, |i| Request {
        setup: Some(i.append_long_names()),
        ..request(Batch::heads(i.long_names()), (i.size - 1).to_string())
    }),
    read("large entry, read", ENTRY_BYTES, |i| Request {
        setup: Some(i.append_large_entry()),
        ..request(Batch::head(&i.unique, 1), "xxx")
    }),
    read("SQL large value, read", ENTRY_BYTES, |i| {
        let select = Batch::query(format!("SELECT data FROM consensus WHERE shard = '{}'", i.unique));
        Request { setup: Some(i.append_large_entry()), ..request(select, "SELECT 1") }
    }),
    read("SQL large values, sorted", ENTRY_BYTES / 2, |i| {
        let (unique, keys) = (&i.unique, ["data"; 50].join(", "));
        let select =
            format!("SELECT sequence_number FROM consensus WHERE shard = '{unique}' ORDER BY {keys}");
        let entries = vec![(unique.clone(), vec![b'x'; i.size - 100].into()); 2];
        Request { setup: Some(Batch::append(entries)), ..request(Batch::query(select), "SELECT 2") }
    }),
    write("large entry, write", ENTRY_BYTES, |i| request(i.append_large_entry(), COMMITTED)),
    write("SQL large value, write", ENTRY_BYTES, |i| {
        let insert =
            format!("INSERT INTO consensus VALUES ('{}', 0, '\\x{}')", i.unique, "78".repeat(i.size));
        request(Batch::query(insert), "INSERT 0 1")
    }),
];

fn count(input: &Input) -> Request {
    input.query("SELECT count(*) FROM {rows}", "SELECT 1")
}

fn list(input: &Input) -> Request {
    request(Batch::list("s/", input.size), shard(input.size - 1))
}

fn scan(input: &Input) -> Request {
    request(Batch::scan(&log(input.size), input.size), entry(input.size - 1))
}

fn commit(input: &Input) -> Request {
    request(input.append_rows(), COMMITTED)
}
