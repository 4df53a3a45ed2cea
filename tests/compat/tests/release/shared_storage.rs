//! `format-3-offloaded.tar.gz` has a killed RW that has offloaded all its history files, and its archive. The shard `a`
//! has the entries 0 to 59, each its seqno in 4,000 digits.

use std::collections::BTreeMap;
use std::fs;

use headwater_client::Consistency::Strong;
use headwater_harness::cluster::PATIENCE;
use headwater_tests::kit::{seqno, shard};

use crate::stored_data::node;
use crate::support::unpack;

#[tokio::test]
async fn stubs_open_unchanged_and_an_empty_one_gets_the_same_bytes() {
    let dir = unpack("format-3-offloaded.tar.gz");
    let stubs = || {
        let paths = fs::read_dir(dir.path().join("rw/history")).unwrap().map(|entry| entry.unwrap().path());
        BTreeMap::from_iter(paths.map(|path| (path.clone(), fs::read(path).unwrap())))
    };
    let (stored, mut rw) = (stubs(), node(dir.path(), "rw"));
    fs::write(stored.keys().next().unwrap(), "").unwrap();
    rw.set("archive", dir.path().join("archive").display()).set("offload-above", "0").start().await;
    let client = rw.client(PATIENCE).await;
    let scan = (*client).scan(&shard("a"), seqno(0), 100, Strong).await.unwrap();
    assert!(
        scan.entries.into_iter().map(|entry| entry.data).eq((0..60).map(|seqno| format!("{seqno:04000}")))
    );
    assert_eq!(stubs(), stored);
    assert_eq!(rw.status().await.history.unwrap().offloaded_files, stored.len() as u64);
}
