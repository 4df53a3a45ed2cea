use clap::Args;
use headwater_client::{Client, ClientError, EntryMeta, WithMeta};
use headwater_json::EntryJson;
use headwater_protocol::limits::SCAN_ENTRIES_MAX;
use headwater_protocol::text::Name;
use headwater_protocol::{Consistency, Entry, Lsn, Seqno, Served, ShardName};
use serde_json::json;

use crate::cluster::{ClusterArgs, ReadArgs, seqno, shard_name};
use crate::data::{meta_cells, preview};
use crate::exit::Exit;
use crate::failure::Failure;
use crate::output::Output;
use crate::units;

/// Arguments of `scan`.
#[derive(Args, Debug)]
pub(crate) struct ScanArgs {
    /// Shard name
    #[arg(value_parser = shard_name)]
    shard: ShardName,
    /// First seqno to read
    #[arg(long = "start", value_name = "SEQNO", default_value = "0", value_parser = seqno)]
    start: Seqno,
    /// Maximum number of entries
    #[arg(long, value_name = "N", default_value_t = 1000, value_parser = crate::arguments::limit)]
    limit: u64,
    /// Read the last N entries instead
    #[arg(long, value_name = "N", value_parser = crate::arguments::limit, conflicts_with_all = ["start", "limit"])]
    last: Option<u64>,
    /// Print only the entry data, byte for byte and without separators
    #[arg(long, conflicts_with = "json")]
    raw: bool,
    #[command(flatten)]
    read: ReadArgs,
}

/// Shows entries of a shard.
pub(crate) async fn run(out: Output, cluster: &ClusterArgs, args: ScanArgs) -> Result<Exit, Failure> {
    let (client, consistency) = cluster.connect(&args.read).await?;
    let shard = &args.shard;
    let name = Name(shard.as_str());
    let found = match args.last {
        Some(count) => last_entries(&client, shard, count, consistency).await,
        None => entries(&client, shard, args.start, args.limit, consistency).await,
    };
    let found = found.map_err(Failure::shard(shard))?;
    let next = found.entries.last().and_then(|(entry, _)| entry.seqno.next()).filter(|_| found.more);
    if args.raw {
        found.entries.iter().try_for_each(|(entry, _)| out.raw(&entry.data))?;
        if let Some(next) = next {
            out.note(format_args!("more entries follow; continue with --start {next}"));
        }
        return Ok(Exit::Done);
    }
    let json = json!({
        "shard": shard,
        "entries": found.entries.iter().map(|(entry, meta)| EntryJson::new(entry, *meta)).collect::<Vec<_>>(),
        "more": found.more,
        "lsn": found.lsn,
        "served": found.served.name(),
    });
    out.emit(&json, || {
        let mut table = out
            .table(["seqno", "LSN", "time", "size", "data"], &["seqno", "LSN", "time", "size"])
            .optional(&["time", "LSN"]);
        for (entry, meta) in &found.entries {
            let [lsn, time] = meta_cells(*meta);
            let size = units::bytes(entry.data.len() as u64);
            table.add_row([entry.seqno.to_string(), lsn, time, size, preview(&entry.data, 80)]);
        }
        let count = units::of(found.entries.len() as u64, "entry", "entries");
        let more = next.map_or_else(String::new, |next| format!("; continue with --start {next}"));
        let (lsn, served) = (found.lsn, found.served.name());
        format!("{table}\n{count} of {name}{more}; as of LSN {lsn}, served: {served}")
    })?;
    Ok(Exit::Done)
}

/// The result of a scan of one or more pages.
pub(crate) struct Found {
    /// The entries, ascending.
    pub(crate) entries: Vec<(Entry, Option<EntryMeta>)>,
    /// Whether more entries follow.
    pub(crate) more: bool,
    /// The highest LSN that a page reflects.
    pub(crate) lsn: Lsn,
    /// How the last page was served.
    pub(crate) served: Served,
}

/// Reads the last `count` entries. If they exceed one response, scans for the earlier ones.
async fn last_entries(
    client: &Client,
    shard: &ShardName,
    count: u64,
    consistency: Consistency,
) -> Result<Found, ClientError> {
    let WithMeta { result: tail, metas, .. } =
        client.tail_with_meta(shard, count.min(SCAN_ENTRIES_MAX.into()) as u32, consistency).await?;
    let missing = count.saturating_sub(tail.entries.len() as u64);
    let mut found = Vec::new();
    if let Some(first) = tail.entries.first().map(|entry| entry.seqno).filter(|_| tail.more && missing > 0) {
        let start = Seqno::new(first.get().saturating_sub(missing)).expect("it is at most a seqno");
        found = entries(client, shard, start, first.get() - start.get(), consistency).await?.entries;
        found.retain(|(entry, _)| entry.seqno < first);
    }
    found.extend(tail.entries.into_iter().zip(metas));
    Ok(Found { entries: found, more: false, lsn: tail.reflects.lsn, served: tail.reflects.served })
}

/// Reads up to `limit` entries from `start`, page by page. Restarts if a concurrent truncate would leave a gap.
pub(crate) async fn entries(
    client: &Client,
    shard: &ShardName,
    start: Seqno,
    limit: u64,
    consistency: Consistency,
) -> Result<Found, ClientError> {
    let mut entries: Vec<(Entry, Option<EntryMeta>)> = Vec::new();
    let mut lsn = Lsn::ZERO;
    let mut from = start;
    loop {
        let wanted = (limit - entries.len() as u64).min(SCAN_ENTRIES_MAX.into());
        let wanted = u32::try_from(wanted).expect("bounded by SCAN_ENTRIES_MAX");
        let WithMeta { result: page, metas, .. } =
            client.scan_with_meta(shard, from, wanted, consistency).await?;
        lsn = lsn.max(page.reflects.lsn);
        if !entries.is_empty() && page.entries.first().is_none_or(|entry| entry.seqno != from) {
            entries.clear();
            from = start;
            continue;
        }
        entries.extend(page.entries.into_iter().zip(metas));
        let next = entries.last().and_then(|(entry, _)| entry.seqno.next()).filter(|_| page.more);
        match next {
            Some(next) if (entries.len() as u64) < limit => from = next,
            _ => {
                return Ok(Found { entries, more: page.more, lsn, served: page.reflects.served });
            }
        }
    }
}
