//! Interleaves the statements of several sessions, and checks each result.

use headwater_tests::cluster::Cluster;
use headwater_tests::kit::flags::{Flag, PG_LISTEN};
use headwater_tests::kit::{ClusterExt, NodeExt, shard};

use crate::cluster;
use crate::raw::Raw;

/// The columns of a standard table.
pub(crate) const COLUMNS: &str =
    "(shard text, sequence_number bigint, data bytea, PRIMARY KEY (shard, sequence_number))";

/// A cluster whose SQL writes are not in the recorded history.
pub(crate) async fn unrecorded(ros: usize) -> Cluster {
    let cluster = cluster(ros).await;
    cluster.history().waive("SQL clients write the entries");
    cluster
}

/// Like [`unrecorded`] without ROs, on a log that starts with these entries, which have no LSNs.
pub(crate) async fn from_format_1(
    flags: &[Flag<'_>],
    entries: impl IntoIterator<Item = (String, String)>,
) -> Cluster {
    let entries = entries.into_iter().map(|(name, data)| (shard(&name), data.into()));
    Cluster::start_from_old_log(&[&[PG_LISTEN], flags].concat(), &[], 1, entries).await
}

/// Sessions on the RW.
pub(crate) async fn sessions<const N: usize>(cluster: &Cluster) -> [Raw; N] {
    let mut sessions = Vec::new();
    for _ in 0..N {
        sessions.push(Raw::connect(&cluster.rw.pg_address().await).await.unwrap());
    }
    sessions.try_into().ok().unwrap()
}

/// A response in short: its error code, else its rows, else its last command tag.
pub(crate) fn summary(messages: &[String]) -> String {
    let of = |kind| messages.iter().filter_map(|message| message.strip_prefix(kind)).collect::<Vec<_>>();
    match (of("error ").pop(), of("row ")) {
        (Some(code), _) => code.into(),
        (None, rows) if !rows.is_empty() => rows.join("; "),
        (None, _) => of("done ").pop().unwrap_or_default().into(),
    }
}

/// Runs lines of the form `SESSION: SQL => SUMMARY`. A line without `=>` must succeed.
pub(crate) async fn play(sessions: &mut [Raw], script: &str) {
    for line in script.lines().map(str::trim).filter(|line| !line.is_empty()) {
        let (session, rest) = line.split_once(": ").unwrap();
        let (sql, expected) = rest.split_once(" => ").unzip();
        let messages = sessions[session.parse::<usize>().unwrap()].query(sql.unwrap_or(rest)).await;
        match expected {
            Some(expected) => assert_eq!(summary(&messages), expected, "{line}\n{messages:?}"),
            None => {
                assert!(!messages.iter().any(|message| message.starts_with("error")), "{line}\n{messages:?}")
            }
        }
    }
}
