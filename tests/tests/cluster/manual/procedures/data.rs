//! What is written to a [`Site`], and the check that every node has it.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use super::site::Site;
use super::writer::LOAD;

/// The shard whose entries are evicted.
pub(super) const OLD: &str = "orders/old";
/// The shard that a test appends to between its steps.
const STEPS: &str = "orders/1";

/// Several times `evict_above` in total.
const OLD_ENTRIES: usize = 4;
const OLD_ENTRY_BYTES: usize = 60_000;

/// What a cluster must contain.
#[derive(Clone, Default)]
pub(super) struct Data {
    /// The exact entries of each shard but [`LOAD`].
    pub(super) shards: BTreeMap<&'static str, Vec<String>>,
    /// The acknowledged entries of [`LOAD`], or `None` if the client still writes to this cluster.
    acknowledged: Option<Vec<String>>,
}

impl Site {
    /// The command that appends as the user, up to its shard and data.
    fn append_command(&self) -> String {
        format!("headwater --user {0} --secret-file /etc/headwater/{0}.secret append", self.user)
    }

    /// Appends one entry, which must succeed.
    pub(super) async fn append(&mut self) {
        let entry = self.terminal.succeed("printf $EPOCHREALTIME").await;
        self.run(&format!("{} {STEPS} {entry}", self.append_command())).await;
        self.data.shards.entry(STEPS).or_default().push(entry);
    }

    /// Appends to [`OLD`] until every running node has evicted some of the new entries.
    pub(super) async fn evict_history(&mut self) {
        let before = self.until("there is one RW", |status| status.rw()?.positions.visible).await;
        for _ in 0..OLD_ENTRIES {
            let mut random = fastrand::Rng::with_seed(self.data.shards.entry(OLD).or_default().len() as u64);
            let entry = String::from_iter((0..OLD_ENTRY_BYTES).map(|_| random.alphanumeric()));
            let (code, output) =
                self.terminal.run(&format!("{} {OLD} -", self.append_command()), &entry).await;
            assert_eq!(code, 0, "{output}");
            self.data.shards.entry(OLD).or_default().push(entry);
        }
        let running = self.running().len();
        self.until("every node has evicted entries", |status| {
            let ends = status.nodes.iter().filter_map(|node| Some(node.history.as_ref()?.end));
            (ends.filter(|end| *end > before).count() == running).then_some(())
        })
        .await;
    }

    /// What a backup that starts after this call must contain.
    pub(super) async fn data_so_far(&mut self) -> Data {
        Data { acknowledged: Some(self.acknowledged().await), ..self.data.clone() }
    }

    /// Gives up the writes after `data`, and restarts the client.
    pub(super) async fn return_to(&mut self, mut data: Data) {
        self.stop_writer().await;
        let lines = data.acknowledged.take().unwrap().into_iter().map(|entry| entry + "\n");
        self.write_file("acknowledged", &String::from_iter(lines)).await;
        self.data = data;
        self.restart_writer().await;
    }

    /// Removes a shard's first `count` entries from `data`, which is a state of this cluster.
    pub(super) async fn omit_from(&mut self, data: &mut Data, shard: &str, count: usize) {
        if shard == LOAD {
            let omitted = &self.scan(self.running()[0], &[LOAD]).await[0][..count];
            data.acknowledged.as_mut().unwrap().retain(|entry| !omitted.contains(entry));
        } else {
            data.shards.get_mut(shard).unwrap().drain(..count);
        }
    }

    /// Truncates every shard to its head.
    pub(super) async fn truncate_all(&mut self) {
        let mut data = Data { acknowledged: Some(Vec::new()), ..self.data.clone() };
        data.shards.values_mut().for_each(|entries| _ = entries.drain(..entries.len() - 1));
        for shard in data.shards.keys().copied().chain([LOAD]) {
            let head = self.json(&format!("headwater head {shard}")).await;
            self.run(&format!("headwater truncate {shard} {}", head["entry"]["seqno"])).await;
        }
        self.return_to(data).await;
    }

    /// Checks every running node, and that the client can write if this is its cluster.
    pub(super) async fn assert_data(&mut self) {
        let mut data = self.data.clone();
        if data.acknowledged.is_none() {
            self.until_written().await;
            data = self.data_so_far().await;
        }
        for node in self.running() {
            self.assert_node_has(node, &data).await;
        }
    }

    /// Checks with strong reads that the node has every acknowledged write, once and in order.
    pub(super) async fn assert_node_has(&mut self, node: usize, data: &Data) {
        self.note(&format!("read node {node}"));
        let shards = Vec::from_iter(data.shards.keys().copied().chain([LOAD]));
        let mut found = self.scan(node, &shards).await;
        let starts = |entries: &[String]| Vec::from_iter(entries.iter().map(|entry| format!("{entry:.20}")));
        for ((shard, expected), found) in data.shards.iter().zip(&found) {
            assert!(
                found == expected,
                "node {node}, {shard}: {:?}, not {:?}",
                starts(found),
                starts(expected)
            );
        }
        let acknowledged = data.acknowledged.as_ref().unwrap();
        let mut load = found.pop().unwrap();
        assert_eq!(BTreeSet::from_iter(&load).len(), load.len(), "node {node} has duplicates: {load:?}");
        // A write that has failed or is still in flight may be there too.
        load.retain(|entry| acknowledged.contains(entry));
        assert_eq!(load, *acknowledged, "node {node} lacks acknowledged writes");
    }

    /// The entries of each shard, from that node.
    async fn scan(&mut self, node: usize, shards: &[&str]) -> Vec<Vec<String>> {
        let mut scans = Vec::new();
        for (shard, mut page) in shards.iter().zip(self.get_entries(node, shards).await) {
            let mut entries = page["entries"].as_array().unwrap().clone();
            while page["more"] == true {
                let next = entries.last().map_or(0, |entry| entry["seqno"].as_u64().unwrap() + 1);
                page = self.get_entries(node, &[&format!("{shard}?from={next}")]).await.remove(0);
                entries.extend_from_slice(page["entries"].as_array().unwrap());
            }
            scans.push(entries.iter().map(|entry| entry["data"].as_str().unwrap().to_owned()).collect());
        }
        scans
    }

    async fn get_entries(&mut self, node: usize, queries: &[&str]) -> Vec<Value> {
        let curl = "curl -sS --cacert /etc/headwater/ca.pem -u checker:$(cat checker.secret)";
        let urls = queries.iter().map(|query| format!(" '{}{query}'", self.nodes[node].url("/v1/entries/")));
        let command = format!("{curl}{}", String::from_iter(urls));
        let output = self.terminal.succeed(&command).await;
        let pages = serde_json::Deserializer::from_str(&output).into_iter::<Value>();
        let pages = Vec::from_iter(pages.map(Result::unwrap));
        assert_eq!(pages.len(), queries.len());
        pages.iter().for_each(|page| assert!(page["entries"].is_array(), "node {node}: {page}"));
        pages
    }
}
