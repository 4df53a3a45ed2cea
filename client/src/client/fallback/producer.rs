//! A producer's append for an RW that does not decide it: a commit that is conditional on both shards' heads.

use bytes::Bytes;
use headwater_protocol::receipt::producer::ProducerAppend;
use headwater_protocol::status::NodeReport;
use headwater_protocol::{CommitMode, Consistency, Error, ErrorKind, Lsn, Seqno};
use tokio::time::Instant;

use crate::timing::Retries;
use crate::{Appended, Client, ClientError, Commit, Outcome, operation};

pub(super) struct Append<'a> {
    pub(super) client: &'a Client,
    pub(super) append: ProducerAppend,
    pub(super) data: Bytes,
    pub(super) expires: Instant,
}

impl Append<'_> {
    pub(super) async fn run(&self) -> Result<Appended, ClientError> {
        let mut retries = Retries::until(self.expires);
        // Once an attempt may have committed, a later error must not claim that nothing was written.
        let mut unknown = None;
        loop {
            match self.attempt().await {
                Ok(Some(appended)) => return Ok(appended),
                Ok(None) => {}
                Err(error) if error.kind() == ErrorKind::Indeterminate && retries.pause().await => {
                    unknown = Some(error);
                }
                Err(error) => return Err(unknown.unwrap_or(error)),
            }
        }
    }

    /// Finds the receipt or writes the entry. None if the producer's shard changed meanwhile.
    async fn attempt(&self) -> Result<Option<Appended>, ClientError> {
        let head = |consistency| operation::head(&self.append.producer, consistency);
        let last = self.client.read(Consistency::Strong, head, self.expires).await?.entry;
        let Some(last) = last else { return self.write(None).await };
        if last.seqno >= self.append.sequence {
            return self.repeat().await;
        }
        self.append.check_follows(&last).map_err(ClientError::InvalidArgument)?;
        self.write(Some(last.seqno)).await
    }

    async fn write(&self, last_sequence: Option<Seqno>) -> Result<Option<Appended>, ClientError> {
        // A stale head is safe here: the commit then returns a conflict with the current one.
        let shards = std::slice::from_ref(&self.append.shard);
        let bounds = |consistency| operation::shard_info::heads(shards, false, consistency);
        let guess = self.client.read(Consistency::Eventual, bounds, self.expires).await?.shards.pop();
        let mut expected = guess.flatten().map(|shard| shard.head);
        loop {
            let seqno = expected.map_or(Some(Seqno::ZERO), Seqno::next).ok_or_else(|| {
                ClientError::InvalidArgument(format!("no entry can follow the largest seqno, {}", Seqno::MAX))
            })?;
            match self.commit(&self.build(last_sequence, expected, seqno)).await? {
                Outcome::Committed { lsn, .. } => return Ok(Some(Appended { seqno, lsn, repeated: false })),
                Outcome::Conflict { condition, deleted: true, head, .. } => {
                    let shard = if condition == 0 { &self.append.producer } else { &self.append.shard };
                    return Err(Error::shard_deleted(shard, head.unwrap_or_default()).into());
                }
                Outcome::Conflict { condition: 1, head, .. } => expected = head,
                _ => return Ok(None),
            }
        }
    }

    /// The commit of the entry and its receipt. The producer's condition comes first, so that a repeated append
    /// conflicts on it whatever has happened to the target shard.
    fn build(&self, last_sequence: Option<Seqno>, expected: Option<Seqno>, seqno: Seqno) -> Commit {
        let commit = self.append.commit(last_sequence.is_none(), seqno, self.data.clone());
        commit.if_head(&self.append.producer, last_sequence).if_head(&self.append.shard, expected)
    }

    async fn commit(&self, commit: &Commit) -> Result<Outcome, ClientError> {
        self.client.write(|| operation::commit::commit(commit, self.client.commit_mode()), self.expires).await
    }

    /// Returns the result of an append that has already committed, once it meets this client's commit mode. It may have
    /// become visible under the RW's default mode only. `None` if the caller must start again.
    async fn repeat(&self) -> Result<Option<Appended>, ClientError> {
        let Some(mode) = self.client.commit_mode().filter(|mode| mode.replicas() > 0) else {
            return self.find_receipt().await;
        };
        let rw_status = || self.client.write(operation::status, self.expires);
        let epoch = rw_status().await?.epoch;
        let Some(appended) = self.find_receipt().await? else { return Ok(None) };
        let mut retries = Retries::until(self.expires);
        while let Ok(rw) = rw_status().await {
            // After a change of epoch, a replica can be past this LSN without the receipt, so look it up again.
            if rw.epoch != epoch {
                return Ok(None);
            }
            if is_met(mode, &rw, appended.lsn) {
                return Ok(Some(appended));
            }
            if !retries.pause().await {
                break;
            }
        }
        let seqno = appended.seqno;
        Err(Error::Unknown(format!(
            "the entry is visible at seqno {seqno}, but has not met the commit mode `{mode}`"
        ))
        .into())
    }

    async fn find_receipt(&self) -> Result<Option<Appended>, ClientError> {
        let scan = |consistency| operation::scan(&self.append.producer, self.append.sequence, 1, consistency);
        let page = self.client.read(Consistency::Strong, scan, self.expires).await?;
        let Some(entry) = page.entries.first() else { return Ok(None) };
        let seqno = self.append.first_result(entry).map_err(ClientError::InvalidArgument)?;
        Ok(Some(Appended { seqno, lsn: page.reflects.lsn, repeated: true }))
    }
}

/// Whether enough of the RW's replicas have the log up to `lsn`.
fn is_met(mode: CommitMode, rw: &NodeReport, lsn: Lsn) -> bool {
    let positions = rw.replicas.iter().filter(|ro| ro.uncounted.is_empty()).map(|ro| match mode {
        CommitMode::Local | CommitMode::Received(_) => ro.received,
        CommitMode::Flushed(_) => ro.persisted,
        CommitMode::Applied(_) => ro.applied,
    });
    positions.filter(|position| *position >= lsn).count() >= usize::from(mode.replicas())
}
