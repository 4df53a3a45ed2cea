//! Wrappers of Headwater's clients that record their calls in a [`History`](super::History).

use std::ops::Deref;
use std::time::Duration;

use bytes::Bytes;
use headwater_client::{Cas, ClientError, Head, Scan, Truncated};
use headwater_protocol::{CommitMode, Consistency, Lsn, Seqno, ShardName};

use super::Recorder;

/// A [`headwater_client::Client`] whose writes, heads and scans are recorded. Other calls pass through unrecorded.
#[derive(Clone)]
pub struct Client {
    pub(super) client: headwater_client::Client,
    pub(super) recorder: Recorder,
}

impl Deref for Client {
    type Target = headwater_client::Client;

    fn deref(&self) -> &headwater_client::Client {
        &self.client
    }
}

impl Client {
    /// See [`headwater_client::Client::session`].
    pub fn session(&self) -> Client {
        Client { client: self.client.session(), ..self.clone() }
    }

    /// See [`headwater_client::Client::with_commit`].
    pub fn with_commit(&self, mode: impl Into<Option<CommitMode>>) -> Client {
        Client { client: self.client.with_commit(mode), ..self.clone() }
    }

    /// See [`headwater_client::Client::compare_and_set`].
    pub async fn compare_and_set(
        &self,
        shard: &ShardName,
        expected: Option<Seqno>,
        data: Bytes,
    ) -> Result<Cas, ClientError> {
        let call = self.client.compare_and_set(shard, expected, data.clone());
        self.recorder.compare_and_set(shard, expected, &data, call).await
    }

    /// Like [`headwater_client::Client::append`], but records each read and compare-and-set. Otherwise the history
    /// would not know which head an append expected if its response is lost.
    pub async fn append(&self, shard: &ShardName, data: Bytes) -> Result<(Seqno, Lsn), ClientError> {
        let head = self.head(shard, Consistency::Eventual).await?;
        let mut expected = head.entry.map(|entry| entry.seqno);
        loop {
            match self.compare_and_set(shard, expected, data.clone()).await? {
                Cas::Committed(seqno, lsn) => return Ok((seqno, lsn)),
                Cas::Mismatch { head, .. } => expected = head,
            }
        }
    }

    /// See [`headwater_client::Client::begin`].
    pub async fn begin(&self, shard: &ShardName, seqno: Seqno, data: Bytes) -> Result<Lsn, ClientError> {
        let call = self.client.begin(shard, seqno, data.clone());
        self.recorder.begin(shard, seqno, &data, call).await
    }

    /// See [`headwater_client::Client::truncate`].
    pub async fn truncate(&self, shard: &ShardName, cut: Seqno) -> Result<Truncated, ClientError> {
        self.recorder.truncate(shard, cut, self.client.truncate(shard, cut)).await
    }

    /// See [`headwater_client::Client::head`].
    pub async fn head(&self, shard: &ShardName, consistency: Consistency) -> Result<Head, ClientError> {
        self.recorder.head(shard, self.promised(consistency), self.client.head(shard, consistency)).await
    }

    /// See [`headwater_client::Client::scan`].
    pub async fn scan(
        &self,
        shard: &ShardName,
        from: Seqno,
        limit: u32,
        consistency: Consistency,
    ) -> Result<Scan, ClientError> {
        let call = self.client.scan(shard, from, limit, consistency);
        self.recorder.scan(shard, from, self.promised(consistency), call).await
    }

    /// What a read that is sent now is to be: within a session none is behind what an earlier answer reflected.
    fn promised(&self, asked: Consistency) -> Consistency {
        match asked {
            Consistency::Eventual => Consistency::AtLeast(self.client.position()),
            Consistency::AtLeast(lsn) => Consistency::AtLeast(lsn.max(self.client.position())),
            Consistency::Strong | Consistency::Bounded(_) => asked,
        }
    }
}

/// A [`headwater_client::Connection`] whose writes, heads and scans are recorded. Other calls pass through unrecorded.
#[derive(Clone)]
pub struct Connection {
    pub(super) connection: headwater_client::Connection,
    pub(super) recorder: Recorder,
}

impl Deref for Connection {
    type Target = headwater_client::Connection;

    fn deref(&self) -> &headwater_client::Connection {
        &self.connection
    }
}

impl Connection {
    /// See [`headwater_client::Connection::compare_and_set`].
    pub async fn compare_and_set(
        &self,
        shard: &ShardName,
        expected: Option<Seqno>,
        data: Bytes,
        deadline: Duration,
    ) -> Result<Cas, ClientError> {
        let call = self.connection.compare_and_set(shard, expected, data.clone(), deadline);
        self.recorder.compare_and_set(shard, expected, &data, call).await
    }

    /// See [`headwater_client::Connection::begin`].
    pub async fn begin(
        &self,
        shard: &ShardName,
        seqno: Seqno,
        data: Bytes,
        deadline: Duration,
    ) -> Result<Lsn, ClientError> {
        let call = self.connection.begin(shard, seqno, data.clone(), deadline);
        self.recorder.begin(shard, seqno, &data, call).await
    }

    /// See [`headwater_client::Connection::truncate`].
    pub async fn truncate(
        &self,
        shard: &ShardName,
        cut: Seqno,
        deadline: Duration,
    ) -> Result<Truncated, ClientError> {
        self.recorder.truncate(shard, cut, self.connection.truncate(shard, cut, deadline)).await
    }

    /// See [`headwater_client::Connection::head`].
    pub async fn head(
        &self,
        shard: &ShardName,
        consistency: Consistency,
        deadline: Duration,
    ) -> Result<Head, ClientError> {
        let call = self.connection.head(shard, consistency, deadline);
        self.recorder.head(shard, consistency, call).await
    }

    /// See [`headwater_client::Connection::scan`].
    pub async fn scan(
        &self,
        shard: &ShardName,
        from: Seqno,
        limit: u32,
        consistency: Consistency,
        deadline: Duration,
    ) -> Result<Scan, ClientError> {
        let call = self.connection.scan(shard, from, limit, consistency, deadline);
        self.recorder.scan(shard, from, consistency, call).await
    }
}
