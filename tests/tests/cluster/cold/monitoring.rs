//! What operators see of history files, and the runbooks for their problems.

use headwater_protocol::status::ProblemKind::{HistoryCorrupt, HistoryFailing};
use headwater_tests::kit::flags::HTTP;
use headwater_tests::kit::{NodeExt, until_cleared, until_shown};

use super::*;
use crate::fixtures::history::{TINY, assert_serves, corrupt_first_file, files, fill};

#[tokio::test(flavor = "multi_thread")]
async fn unwritable_and_corrupt_files_are_shown_until_they_are_fixed() {
    let mut cluster = Cluster::start(&[TINY[0], HTTP], &[]).await;
    let dir = cluster.rw.data_dir().join(layers::DIRECTORY);
    fs::write(&dir, "not a directory").unwrap();
    fill(&cluster, 0..44).await;
    until_shown(&cluster.rw, HistoryFailing).await;
    fs::remove_file(&dir).unwrap();
    until_cleared(&cluster.rw, HistoryFailing).await;
    fill(&cluster, 44..100).await;
    let text = cluster.rw.cli("status").run().await.stdout;
    assert!(text.contains("history files"), "{text}");

    cluster.rw.kill();
    let backup = Vec::from_iter(files(&cluster.rw).into_iter().map(|file| (fs::read(&file).unwrap(), file)));
    corrupt_first_file(&cluster.rw);
    cluster.rw.start().await;
    until_shown(&cluster.rw, HistoryCorrupt).await;
    cluster.rw.kill();
    for (bytes, file) in backup {
        fs::write(file, bytes).unwrap();
    }
    cluster.rw.start().await;
    assert_serves(&cluster.rw, 0..100).await;
    assert_eq!(cluster.rw.history_status().await.corrupt_files, 0);
}
