//! Starts a write that has a request id.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::FutureExt;
use headwater_node::{Handled, Identified, Origin, Read, Reply, Write, unblock};
use headwater_protocol::receipt::producer::ProducerAppend;
use headwater_protocol::receipt::{Fingerprint, IdKind};
use headwater_protocol::request_id::{RequestId, WriteAttempt};
use headwater_protocol::shard_write::{Action, ShardWrite};
use headwater_protocol::{CommitMode, Consistency, Error, Lsn};

use super::Rw;
use super::writes::INLINE_BYTES_MAX;
use crate::write::writer::WriteId;

/// A write whose contents are hashed.
enum Hashed {
    WithId(Write, WriteId),
    Produced(ProducerAppend, Bytes),
}

impl Hashed {
    fn of(identified: Identified) -> Result<Hashed, String> {
        identified.attempt.id.check()?;
        let key = identified.key();
        let Identified { attempt: WriteAttempt { id, since, is_retry, .. }, write, .. } = identified;
        if let Some((kind, key)) = key {
            let exact_fingerprint = write.fingerprint();
            let unguarded = match &write {
                // A client's own retries keep their LSNs.
                Write::Commit(commit) if kind == IdKind::Chosen => Fingerprint::of_unguarded(commit),
                _ => None,
            };
            let fingerprint = unguarded.unwrap_or(exact_fingerprint);
            let id = WriteId { kind, key, fingerprint, exact_fingerprint, since, is_retry };
            return Ok(Hashed::WithId(write, id));
        }
        match (id, write) {
            (
                RequestId::Producer { shard: producer, sequence },
                Write::Shard(ShardWrite { shard, action: Action::Append(data), precondition: None, .. }),
            ) => Ok(Hashed::Produced(ProducerAppend::new(&producer, sequence, &shard, &data)?, data)),
            _ => Err("only an append without a precondition can have a producer".into()),
        }
    }
}

impl Rw {
    /// Like [`Rw::write`], but a repetition gets the first reply.
    pub(super) fn write_identified(
        self: &Arc<Self>,
        identified: Identified,
        mode: Option<CommitMode>,
        origin: Origin<'_>,
    ) -> Handled {
        if identified.write.bytes() <= INLINE_BYTES_MAX {
            return self.write_hashed(Hashed::of(identified), mode, origin);
        }
        let (rw, account, Origin { arrival, deadline, .. }) = (self.clone(), origin.account.clone(), origin);
        Handled::Preparing(Box::pin(async move {
            let hashed = unblock(|| Hashed::of(identified)).await;
            rw.write_hashed(hashed, mode, Origin::new(arrival, deadline, &account))
        }))
    }

    fn write_hashed(
        self: &Arc<Self>,
        hashed: Result<Hashed, String>,
        mode: Option<CommitMode>,
        origin: Origin<'_>,
    ) -> Handled {
        match hashed {
            Ok(Hashed::WithId(write, id)) => self.write(write, Some(id), mode, origin.deadline),
            Ok(Hashed::Produced(append, data)) => {
                let (is_large, own) = (data.len() > INLINE_BYTES_MAX, append.clone());
                let handled = self.schedule_decision(is_large, mode, origin.deadline, |writer, condition| {
                    writer.produce(own, data, condition)
                });
                self.clone().or_first_result(handled, append, origin)
            }
            Err(why) => Error::InvalidArgument(why).into(),
        }
    }

    /// If the writer finds that a producer's append is a repetition, replaces the reply with the first result.
    fn or_first_result(
        self: Arc<Self>,
        handled: Handled,
        append: ProducerAppend,
        origin: Origin<'_>,
    ) -> Handled {
        let (account, Origin { arrival, deadline, .. }) = (origin.account.clone(), origin);
        if let Handled::Preparing(prepared) = handled {
            let next = move |handled| {
                self.or_first_result(handled, append, Origin::new(arrival, deadline, &account))
            };
            return Handled::Preparing(prepared.map(next).boxed());
        }
        Handled::Later(Box::pin(async move {
            let reply = handled.reply().await;
            let (Reply::Recorded { repeated: true, .. }, Some(lsn)) = (&reply, reply.lsn()) else {
                return reply;
            };
            Box::pin(self.read_receipt(append, lsn, Origin::new(arrival, deadline, &account))).await
        }))
    }

    /// The producer had the receipt by `lsn`, which is visible.
    async fn read_receipt(self: Arc<Self>, append: ProducerAppend, lsn: Lsn, origin: Origin<'_>) -> Reply {
        let (shard, from) = (append.producer.clone(), append.sequence);
        let scan = Read::Scan { shard, from, limit: 1, bytes_max: 1, with_meta: false };
        let handled = scan.serve(&self, Consistency::Eventual, origin);
        match handled.reply().await {
            Reply::Scan { entries, .. } => match entries.first().map(|entry| append.first_result(entry)) {
                Some(Ok(seqno)) => Reply::Committed { seqno, lsn }.recorded(true),
                Some(Err(why)) => Error::InvalidArgument(why).into(),
                None => {
                    Error::Overloaded("the producer was deleted meanwhile; repeat the write".into()).into()
                }
            },
            error => error,
        }
    }
}
