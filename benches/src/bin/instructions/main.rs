//! Counts the instructions of the core operations with valgrind, so the results do not depend on the machine's load.
//! Fails if a count exceeds its baseline in `benches/README.md` by more than 10 %. With another compiler version than
//! the baseline's, it only warns.
//!
//! Each operation runs under callgrind, with glibc limited to baseline x86-64. Cycle estimates would depend
//! on the machine. `gungraun` (`iai-callgrind`) would need a version-matched runner and a second copy of the
//! baselines.
//!
//! ```sh
//! scripts/bench instructions            # compares with the baseline
//! scripts/bench instructions --renew    # rewrites the baseline
//! ```

mod lone_head;

use std::hint::black_box;
use std::path::Path;
use std::process::{Command, ExitCode};
use std::{env, fs};

use benches::{
    append, compare_and_set, filled, new_log, receiver, ring_memory, scanned, seqno, shard, timestamps,
};
use bytes::{Buf, BytesMut};
use headwater_protocol::Lsn;
use headwater_protocol::frame::{Outgoing, split};
use headwater_protocol::limits::{FRAME_BYTES_MAX, SCAN_BYTES_MAX};
use headwater_protocol::request::RequestFrame;
use headwater_protocol::response::Response;
use headwater_shard_log::{Change, ShardLog};
use headwater_timestamp::{LamportTimestamp, Nanos, Stamp};
use headwater_wal::Prepared;

/// How often each is carried out before it is counted: what is done once is done then.
const BEFORE: usize = 100;
/// How often it is counted. What it makes up for now and then, as a table that grows, has its share in the mean.
const COUNTED: usize = 1000;
const ALL: usize = BEFORE + COUNTED;

const SHARDS: usize = 100;
const ENTRIES: u64 = 128;
const DATA_BYTES: usize = 256;

const NO_VALGRIND: &str = "cannot run valgrind; install it with scripts/install-deps --valgrind";

/// What an operation may cost more than the table says.
const TOLERANCE: f64 = 0.1;
/// Around the compiler's version.
const TABLE: (&str, &str) =
    ("| operation, entries of 256 B | instructions, as ", " compiles |\n| --- | --- |\n");

/// Carries it out once.
type Operation = Box<dyn FnMut()>;
/// Makes what it needs.
type Prepare = fn() -> Operation;

const OPERATIONS: [(&str, Prepare); 14] = [
    ("request decoded (compare-and-set)", request_decoded),
    ("record encoded and appended to ring buffer", record_appended),
    ("record read from ring buffer (RO)", record_received),
    ("timestamps updated for a write", write_stamped),
    ("append applied", append_applied),
    ("first write of a shard applied", first_write_applied),
    ("truncate applied, one entry", truncate_applied),
    ("cached timestamp reused", timestamp_reused),
    ("head", head),
    ("scan of 100 entries", scan),
    ("response encoded, 1 entry", || answer_encoded(1)),
    ("response encoded, 100 entries", || answer_encoded(100)),
    ("response decoded, 100 entries (client)", answer_decoded),
    ("request encoded (client)", request_encoded),
];

fn request_encoded() -> Operation {
    let (frame, mut out) = (compare_and_set(DATA_BYTES), BytesMut::new());
    Box::new(move || {
        out.clear();
        black_box(&frame).encode(&mut out);
    })
}

fn request_decoded() -> Operation {
    let mut stream = BytesMut::new();
    (0..ALL).for_each(|_| compare_and_set(DATA_BYTES).encode(&mut stream));
    Box::new(move || {
        let frame = split(&mut stream, FRAME_BYTES_MAX).expect("well-formed").expect("complete");
        black_box(RequestFrame::decode(frame.kind, frame.id, frame.body).expect("well-formed"));
    })
}

fn answer_encoded(entries: u64) -> Operation {
    let (answer, mut out) = (scanned(entries, DATA_BYTES), Outgoing::default());
    Box::new(move || {
        black_box(&answer).encode(1, &mut out);
        out.advance(out.remaining());
    })
}

fn answer_decoded() -> Operation {
    let mut out = Outgoing::default();
    scanned(100, DATA_BYTES).encode(1, &mut out);
    let mut stream = BytesMut::from(&out.copy_to_bytes(out.remaining())[..]);
    let frame = split(&mut stream, FRAME_BYTES_MAX).expect("well-formed").expect("complete");
    Box::new(move || {
        black_box(Response::decode(frame.kind, frame.body.clone()).expect("well-formed"));
    })
}

fn record_appended() -> Operation {
    let (_dir, _wal, mut appender) = new_log(ring_memory());
    let change = append(shard(1), 1, DATA_BYTES);
    Box::new(move || {
        black_box(appender.append(&Prepared::new(&change)).expect("the ring is large"));
    })
}

fn record_received() -> Operation {
    let memory = ring_memory();
    let (_dir, wal, mut appender) = new_log(memory.clone());
    let record = Prepared::new(&append(shard(1), 1, DATA_BYTES));
    for _ in 0..ALL {
        appender.append(&record).expect("the ring is large");
    }
    let mut records = receiver(memory, &wal);
    Box::new(move || {
        black_box(records.receive(wal.appended()).expect("the records are valid").expect("there are enough"));
    })
}

fn write_stamped() -> Operation {
    let (table, name, mut lsn) = (timestamps(), shard(1), Lsn::ZERO);
    Box::new(move || {
        lsn = lsn.advance(64);
        table.stamp_append(name.as_str(), seqno(lsn.get() / 64), lsn);
        table.stamp_global(lsn);
    })
}

fn timestamp_reused() -> Operation {
    let lamport = LamportTimestamp::new();
    lamport.publish(Stamp { lsn: Lsn::new(64), sent_at: Nanos(1) });
    Box::new(move || assert!(black_box(black_box(&lamport).sent_after(Nanos(0))).is_some()))
}

/// Applies them one by one.
fn applied(log: ShardLog, changes: impl Iterator<Item = Change>) -> Operation {
    let mut changes = changes.take(ALL).collect::<Vec<_>>().into_iter();
    Box::new(move || {
        let change = changes.next().expect("there are enough");
        benches::apply(&log, change);
    })
}

/// The shards' next numbers, from this on.
fn numbers(from: u64) -> impl Iterator<Item = (usize, u64)> {
    (from..).flat_map(|number| (0..SHARDS).map(move |n| (n, number)))
}

fn append_applied() -> Operation {
    let changes = numbers(ENTRIES).map(|(n, number)| append(shard(n), number, DATA_BYTES));
    applied(filled(SHARDS, ENTRIES, DATA_BYTES), changes)
}

fn first_write_applied() -> Operation {
    applied(filled(0, 0, 0), (0..).map(|n| append(shard(n), 0, DATA_BYTES)))
}

fn truncate_applied() -> Operation {
    let changes = numbers(1).map(|(n, number)| Change::Truncate { shard: shard(n), cut: seqno(number) });
    applied(filled(SHARDS, ENTRIES, DATA_BYTES), changes)
}

fn head() -> Operation {
    let (log, name) = (filled(SHARDS, ENTRIES, DATA_BYTES), shard(7));
    Box::new(move || drop(black_box(log.head(black_box(name.as_str())))))
}

fn scan() -> Operation {
    let (log, name) = (filled(SHARDS, ENTRIES, DATA_BYTES), shard(7));
    Box::new(move || drop(black_box(log.scan(black_box(name.as_str()), seqno(8), 100, SCAN_BYTES_MAX))))
}

/// What valgrind counts, by its name, and what is called from here.
#[inline(never)]
fn counted(operation: &mut dyn FnMut()) {
    (0..COUNTED).for_each(|_| operation());
}

/// A valgrind command that counts within `function`. The program and its arguments are still to be added.
fn callgrind(function: &str) -> Command {
    let mut command = Command::new("valgrind");
    command
        .args(["--tool=callgrind", "--callgrind-out-file=/dev/null"])
        .arg(format!("--toggle-collect={function}"))
        // The C library copies and compares by what the processor can do: here by what they all can.
        .env(
            "GLIBC_TUNABLES",
            "glibc.cpu.hwcaps=-AVX512F,-AVX512VL,-AVX2,-AVX_Fast_Unaligned_Load,-ERMS,-FSRM",
        );
    command
}

/// The number of instructions in valgrind's output, if it has counted any.
fn collected(output: &str) -> Option<u64> {
    let count = output.lines().find_map(|line| line.split_once("Collected : ")?.1.trim().parse().ok());
    count.filter(|count| *count > 0)
}

/// Instructions of one operation: this program runs again under valgrind, for it alone.
fn count(name: &str) -> u64 {
    let program = env::current_exe().expect("cannot find this program's path");
    let output = callgrind("instructions::counted").arg(program).arg(name).output().expect(NO_VALGRIND);
    let said = String::from_utf8_lossy(&output.stderr);
    match collected(&said) {
        Some(count) if output.status.success() => count / COUNTED as u64,
        _ => panic!("valgrind did not count {name:?}:\n{said}"),
    }
}

/// The name and version of the compiler that is in use here.
fn compiler() -> String {
    let output = Command::new("rustc").arg("--version").output().expect("cannot run rustc");
    let version = String::from_utf8_lossy(&output.stdout);
    version.split(' ').take(2).collect::<Vec<_>>().join(" ")
}

fn main() -> ExitCode {
    let argument = env::args().nth(1);
    if let Some((_, make)) = OPERATIONS.iter().find(|(name, _)| argument.as_deref() == Some(name)) {
        let mut operation = make();
        (0..BEFORE).for_each(|_| operation());
        counted(&mut operation);
        return ExitCode::SUCCESS;
    }
    let renews = match argument.as_deref() {
        None => false,
        Some("--renew") => true,
        Some(other) => panic!("unknown argument {other:?}; expected --renew or an operation's name"),
    };

    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("README.md");
    let text = fs::read_to_string(&path).expect("cannot read benches/README.md");
    let table =
        text.split_once(TABLE.0).and_then(|(before, table)| Some((before, table.split_once(TABLE.1)?)));
    let (before, (known_compiler, after)) =
        table.expect("benches/README.md lacks the table of instruction counts");
    let rows: String = after.split_inclusive('\n').take_while(|line| line.starts_with('|')).collect();
    let known = |name: &str| {
        let number =
            rows.lines().find_map(|row| row.strip_prefix(&format!("| {name} | "))?.strip_suffix(" |"))?;
        number.replace(',', "").parse::<u64>().ok()
    };
    let (mut renewed, mut dearer) = (String::new(), false);
    let operations = OPERATIONS.into_iter().map(|(name, _)| (name, count(name)));
    for (name, count) in operations.chain([(lone_head::NAME, lone_head::count())]) {
        let known = known(name);
        let change = known.map_or(f64::INFINITY, |known| count as f64 / known as f64 - 1.0);
        let known = known.map_or("unknown".into(), |known| known.to_string());
        println!("{name:42} {count:7}  {known:>7}  {:+.1} %", change * 100.0);
        dearer |= change > TOLERANCE;
        renewed += &format!("| {name} | {count} |\n");
    }
    if renews {
        let text = [before, TABLE.0, &compiler(), TABLE.1, &renewed, &after[rows.len()..]].concat();
        fs::write(&path, text).expect("cannot write benches/README.md");
    } else if dearer {
        eprintln!(
            "An operation costs over {:.0} % more instructions than its baseline in benches/README.md. If that is intended, run scripts/bench instructions --renew",
            TOLERANCE * 100.0
        );
        if compiler() == known_compiler {
            return ExitCode::FAILURE;
        }
        eprintln!("Not failing: the baseline is from {known_compiler}, and this build uses {}.", compiler());
    }
    ExitCode::SUCCESS
}
