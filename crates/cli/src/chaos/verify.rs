//! Checks the clients' history, and compares the nodes' contents.

use std::time::{Duration, Instant};

use headwater_archive::{Archive, RestoreRequest};
use headwater_harness::health::status;
use headwater_harness::offload::archive_read_bytes;
use headwater_harness::snapshot::Snapshot;
use headwater_harness::{audited_contents, contents};
use headwater_protocol::CommitMode;

use super::cluster::Cluster;
use super::{Chaos, PATIENCE};

impl Chaos {
    /// Checks the history so far. An error means that the check could not run.
    pub(super) async fn judge(&mut self) -> Result<(), String> {
        self.report.endpoints = self.cluster.endpoints.operations();
        let history = self.history.clone();
        let judged = tokio::task::spawn_blocking(move || {
            let (counts, violations) = history.check();
            let case = violations.first().map(|first| history.case(first));
            (counts, violations, case, history.check_atomic())
        });
        let judged = judged.await.map_err(|error| format!("cannot check the history: {error}"));
        let (counts, violations, case, (atomic, atomic_violations)) = judged?;
        self.report.judged(counts, &violations, case);
        self.report.add_atomic(atomic, &atomic_violations);
        if !self.report.is_right() {
            let first = self.report.first_violation().to_owned();
            self.say(format!("consistency violation: {first}"));
        }
        Ok(())
    }

    /// Compares every node and the archive with the RW, after the load has stopped. Returns the RW's contents.
    pub(super) async fn compare(&mut self, rw: usize) -> Result<Snapshot, String> {
        for node in &self.cluster.nodes {
            self.report.archive_read_bytes += archive_read_bytes(node, PATIENCE).await?;
        }
        let expected = contents(&self.cluster.nodes[rw]).await?;
        let mut differing = Vec::new();
        for (node, held) in self.cluster.nodes.iter().zip(audited_contents(&self.cluster.nodes).await?) {
            if held != expected {
                differing.push(node.name());
            }
        }
        if restored(&self.cluster, rw).await? != expected {
            differing.push("the restored archive");
        }
        self.report.diverged = differing.len() as u64;
        self.say(match &differing[..] {
            [] => "all nodes and the restored archive are identical".into(),
            _ => format!("{} differ from the RW", differing.join(", ")),
        });
        Ok(expected)
    }

    /// Reports the acknowledged writes that the RW's final contents lack.
    pub(super) fn find_lost_writes(&mut self, contents: &Snapshot) {
        let lost = self.history.lost_writes(contents);
        self.report.lost_writes = lost.len() as u64;
        self.say(format!("{} acknowledged writes are lost", lost.len()));
        self.report.violations(lost.into_iter().map(|lost| format!("lost: {lost}")));
    }
}

/// The contents of a node that is restored from the archive, once that has the RW's whole log.
async fn restored(cluster: &Cluster, rw: usize) -> Result<Snapshot, String> {
    let began = Instant::now();
    loop {
        let positions = status(&cluster.nodes[rw]).await.map(|status| status.positions);
        if positions.is_ok_and(|positions| positions.archived >= positions.visible) {
            break;
        }
        if began.elapsed() > PATIENCE {
            return Err(format!("{} did not archive its log within {PATIENCE:?}", cluster.nodes[rw].name()));
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    let mut node = cluster.standalone("restored");
    let dir = node.data_dir();
    let mut request = RestoreRequest::new(&dir);
    request.commit = Some(CommitMode::Local);
    let restored = match Archive::open(&cluster.archive().display().to_string()) {
        Ok(archive) => request.restore_archive(&archive, |_, _| {}).await,
        Err(error) => Err(error),
    };
    restored.map_err(|error| format!("cannot restore the archive: {error}"))?;
    node.spawn();
    node.serves().await?;
    contents(&node).await
}
