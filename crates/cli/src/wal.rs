mod history;

use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};
use headwater_protocol::Lsn;
use headwater_protocol::text::Name;
use headwater_settings::number;
use headwater_shard_log::{Change, Step};
use headwater_wal::{Corruption, OpenError, Record, RecordInfo, Report, check_log};
use serde_json::{Value, json};

use crate::exit::Exit;
use crate::failure::Failure;
use crate::output::Output;
use crate::units;

/// What to do with a log on disk.
#[derive(Subcommand, Debug)]
pub(crate) enum WalCommand {
    /// Verify every record and history file, and report the position of any corruption
    #[command(after_long_help = help!("wal-check", "epochs"))]
    Check(CheckArgs),
    /// Print the records, one per line
    #[command(after_long_help = help!("wal-dump"))]
    Dump(DumpArgs),
}

/// Which log to verify.
#[derive(Args, Debug)]
pub(crate) struct CheckArgs {
    /// Data directory of a node
    dir: PathBuf,
}

/// Which records to show.
#[derive(Args, Debug)]
pub(crate) struct DumpArgs {
    /// Data directory of a node
    dir: PathBuf,
    /// Print only records that end after this LSN
    #[arg(long, value_name = "LSN", default_value_t = 0, value_parser = number)]
    from: u64,
    /// Maximum number of records
    #[arg(long, value_name = "N", value_parser = number)]
    limit: Option<u64>,
}

/// Reads a log without changing anything; the RW may be running.
pub(crate) fn run(out: Output, command: WalCommand) -> Result<Exit, Failure> {
    match command {
        WalCommand::Check(args) => check_dir(out, &args.dir),
        WalCommand::Dump(args) => dump(out, &args),
    }
}

fn check_dir(out: Output, dir: &Path) -> Result<Exit, Failure> {
    match check_log(dir, |_, _, _, _| {}) {
        Ok(report) => {
            let history = history::check(dir).map_err(OpenError::from)?;
            if !history.damage.is_empty() {
                return Ok(history::report_damage(out, &history.damage));
            }
            if history.offloaded > 0 {
                let files = units::of(history.offloaded, "offloaded history file", "offloaded history files");
                out.note(format_args!("not checked: {files}; use `headwater archive verify`"));
            }
            out.emit(&report_json(&report, &history), || report_people(out, &report, &history))?;
            Ok(Exit::Done)
        }
        Err(OpenError::Damaged(damage)) => {
            let Corruption { file, offset, lsn, what } = *damage;
            Ok(damaged(out, &file, offset, Some(lsn), &what.to_string()))
        }
        Err(OpenError::Header { file, what }) => {
            Ok(damaged(out, &file, 0, None, &format!("invalid segment header: {what}")))
        }
        Err(OpenError::Checkpoint { file, offset, what }) => {
            Ok(damaged(out, &file, offset, None, &format!("invalid checkpoint: {what}")))
        }
        Err(error) => Err(error.into()),
    }
}

/// Reports corruption. A file header or checkpoint has no `lsn`.
fn damaged(out: Output, file: &Path, offset: u64, lsn: Option<Lsn>, what: &str) -> Exit {
    let file = file.display().to_string();
    let json = json!({ "ok": false, "damage": { "file": file, "offset": offset, "lsn": lsn, "what": what } });
    out.outcome(Exit::Damaged, &json, || {
        let place = lsn.map_or_else(String::new, |lsn| format!(" (LSN {lsn})"));
        let file = Name(&file);
        format!(
            "corrupt: byte {offset} of {file}{place}: {what}\n\
             Acknowledged writes may follow this position, so an RW refuses to start from this log.\n\
             Restore the file, or rebuild this node from another one."
        )
    })
}

fn report_json(report: &Report, history: &history::Checked) -> Value {
    let torn = report.torn.as_ref().map(|torn| {
        json!({
            "file": torn.file.display().to_string(),
            "offset": torn.offset,
            "lsn": torn.lsn,
            "bytes": torn.bytes,
            "what": torn.what.to_string(),
        })
    });
    json!({
        "ok": true,
        "cluster": report.cluster,
        "cluster_id": report.cluster_id.to_string(),
        "epochs": report.history,
        "records": report.records,
        "bytes": report.bytes,
        "end": report.end,
        "closed": report.closed,
        "torn": torn,
        "history_files": history.files,
        "history_bytes": history.bytes,
        "offloaded_files": history.offloaded,
    })
}

fn report_people(out: Output, report: &Report, history: &history::Checked) -> String {
    let header = ["epoch", "begins at LSN", "previous epoch ends at"];
    let mut table = out.table(header, &header);
    for epoch in &report.history.0 {
        table.add_row([epoch.epoch.to_string(), epoch.start.to_string(), epoch.previous_end.to_string()]);
    }
    let end = match (&report.torn, report.closed) {
        (Some(torn), _) => format!(
            "torn tail: byte {} of {} (LSN {}): {}; the next start truncates {} not known to be durable",
            torn.offset,
            Name(&torn.file.to_string_lossy()),
            torn.lsn,
            torn.what,
            units::bytes(torn.bytes),
        ),
        (None, true) => "closed by a graceful shutdown".into(),
        (None, false) => "not closed: the node is running or has crashed".into(),
    };
    let files = match history.files {
        0 => String::new(),
        count => format!(
            "valid: {}, {}\n",
            units::of(count, "history file", "history files"),
            units::bytes(history.bytes)
        ),
    };
    format!(
        "cluster {} ({})\n{table}\nvalid: {}, {}, up to LSN {}\n{files}{end}",
        Name(&report.cluster),
        report.cluster_id,
        units::of(report.records, "record", "records"),
        units::bytes(report.bytes),
        report.end,
    )
}

fn dump(out: Output, args: &DumpArgs) -> Result<Exit, Failure> {
    let mut left = args.limit.unwrap_or(u64::MAX);
    let mut written = Ok(());
    let checked = check_log(&args.dir, |file, offset, info, record| {
        if info.end > Lsn::new(args.from) && left > 0 && written.is_ok() {
            left -= 1;
            written = dump_record(out, file, offset, info, record);
        }
    });
    written?;
    checked?;
    Ok(Exit::Done)
}

fn dump_record(
    out: Output,
    file: &Path,
    offset: u64,
    info: &RecordInfo,
    record: &Record,
) -> Result<(), Failure> {
    let (what, text) = match record {
        Record::Change(Change::Append { shard, seqno, data }) => (
            json!({ "kind": "append", "shard": shard, "seqno": seqno, "bytes": data.len() }),
            format!("append      {} {seqno}  {}", Name(shard.as_str()), units::bytes(data.len() as u64)),
        ),
        Record::Change(Change::Truncate { shard, cut }) => (
            json!({ "kind": "truncate", "shard": shard, "cut": cut }),
            format!("truncate    {} below {cut}", Name(shard.as_str())),
        ),
        Record::EpochStart(start, ..) => (
            json!({ "kind": "epoch-start", "previous_end": start.previous_end }),
            format!("epoch-start {} after LSN {}", info.epoch, start.previous_end),
        ),
        Record::Close => (json!({ "kind": "close" }), "close".into()),
        Record::Commit(steps) => {
            let (steps, texts): (Vec<Value>, Vec<String>) = steps.iter().map(describe_step).unzip();
            (json!({ "kind": "commit", "steps": steps }), format!("commit      {}", texts.join("; ")))
        }
        Record::Format | Record::Format4 => (
            json!({ "kind": "format", "format": record.format() }),
            format!("format      {}", record.format()),
        ),
        Record::Erasure => (json!({ "kind": "erase" }), "erase".into()),
        other => unreachable!("a record of format {} needs a description", other.format()),
    };
    let people = || {
        let file = file.file_name().unwrap_or_default().to_string_lossy();
        format!("{:>12} {:>12}  {file}+{offset:<9} {text}", info.start, info.end)
    };
    let mut line = json!({
        "start": info.start,
        "lsn": info.end,
        "epoch": info.epoch,
        "time_ms": info.time_ms,
        "file": file.display().to_string(),
        "offset": offset,
    });
    if let (Value::Object(line), Value::Object(what)) = (&mut line, what) {
        line.extend(what);
    }
    out.emit(&line, people)
}

fn describe_step(Step { kind, shard, first, last, data, .. }: &Step) -> (Value, String) {
    let (name, escaped) = (kind.name(), Name(shard.as_str()));
    if kind.adds() {
        let json = json!({ "kind": name, "shard": shard, "seqno": first, "bytes": data.len() });
        (json, format!("{name} {escaped} {first} {}", units::bytes(data.len() as u64)))
    } else {
        let json = json!({ "kind": name, "shard": shard, "first": first, "last": last });
        (json, format!("{name} {escaped} {first} to {last}"))
    }
}
