//! Converts between the native protocol's messages and [`Operation`]s.

use headwater_protocol::commit::Outcome;
use headwater_protocol::feed::{self, FeedChange};
use headwater_protocol::forwarding::Hop;
use headwater_protocol::frame::{Frame, Outgoing};
use headwater_protocol::request::{Request, RequestFrame};
use headwater_protocol::request_id::WriteAttempt;
use headwater_protocol::response::Response;
use headwater_protocol::{Consistency, Entry, Lsn, Malformed, PackedMeta, ShardInfo};

use crate::reserved::policies::PolicyChange;
use crate::{Operation, Read, Reply, ViewRequest, Write};

/// A client's message.
pub(crate) enum Message {
    Operation(Operation),
    /// Ends the watch with this request id.
    Unwatch(u64),
    /// Starts a view, once the session has connected it to its syncs.
    View(Box<ViewRequest>),
    Sync(Consistency, Lsn),
    /// A write or a request for the log's end, on its way to the RW.
    Forwarded(Box<(Hop, Operation)>),
    /// A request that the protocol has, but this node does not.
    Unsupported,
}

/// Whether decoding the frame would delay other sessions. A list of small items costs far more than one large item.
#[inline]
pub(crate) fn is_costly(frame: &Frame) -> bool {
    let has_lists = || RequestFrame::has_lists(frame.kind, &frame.body);
    frame.body.len() > 64 << 10 && (has_lists() || frame.body.len() > 512 << 10)
}

/// Returns the frame's message and its timeout in milliseconds.
#[inline]
pub(crate) fn decode(Frame { kind, id, body }: Frame) -> Result<(Message, u32), Malformed> {
    let frame = RequestFrame::decode(kind, id, body)?;
    Ok((message(frame.request), frame.deadline_ms))
}

#[inline]
pub(crate) fn message(request: Request) -> Message {
    Message::Operation(match request {
        Request::Head { shard, consistency } => {
            Operation::Read(Read::Head { shard, with_meta: false }, consistency)
        }
        Request::Scan { shard, from, limit, bytes_max, consistency } => {
            Operation::Read(Read::Scan { shard, from, limit, bytes_max, with_meta: false }, consistency)
        }
        Request::Shards { prefix, after, limit, consistency } => {
            Operation::Read(Read::Names { prefix: prefix.into(), after, limit }, consistency)
        }
        Request::CompareAndSet { shard, expected, data, commit } => {
            Operation::Write(Write::CompareAndSet { shard, expected, data }, commit)
        }
        Request::Begin { shard, seqno, data, commit } => {
            Operation::Write(Write::Begin { shard, seqno, data }, commit)
        }
        Request::Truncate { shard, cut, commit } => Operation::Write(Write::Truncate { shard, cut }, commit),
        Request::Watch { shard, from } => Operation::Watch { shard, from, with_meta: false },
        Request::Unwatch { watch } => return Message::Unwatch(watch),
        Request::Status => Operation::Status,
        Request::Order(json) => Operation::Command(json),
        Request::Commit { commit, mode } => Operation::Write(Write::Commit(commit), mode),
        Request::Heads { shards, with_data, consistency } => {
            Operation::Read(Read::Heads { shards, with_data }, consistency)
        }
        Request::Tail { shard, limit, bytes_max, consistency } => {
            Operation::Read(Read::Tail { shard, limit, bytes_max, with_meta: false }, consistency)
        }
        Request::List { prefix, after, limit, with_deleted, consistency } => {
            Operation::Read(Read::List { prefix: prefix.into(), after, limit, with_deleted }, consistency)
        }
        Request::WatchPrefix { prefix } => Operation::WatchPrefix { prefix: prefix.into(), with_meta: false },
        Request::Feed { prefix, start, consistency } => {
            Operation::Feed { prefix: prefix.into(), start, consistency }
        }
        Request::View { prefix, start, consistency } => {
            return Message::View(Box::new(ViewRequest { prefix, start, consistency, syncs: None }));
        }
        Request::Sync { consistency, floor } => return Message::Sync(consistency, floor),
        Request::SetRetention { policy, mode } => {
            Operation::Write(Write::Retention(PolicyChange::set(*policy).into()), mode)
        }
        Request::RemoveRetention { prefix, mode } => {
            Operation::Write(Write::Retention(PolicyChange::remove(prefix).into()), mode)
        }
        Request::Retention { consistency } => {
            Operation::Read(Read::Policies { prefix: "".into() }, consistency)
        }
        Request::WriteShard { write, mode } => Operation::Write(Write::Shard(write), mode),
        Request::LogEnd => Operation::LogEnd,
        Request::WithId(parts) => return message_with_id(*parts),
        Request::WithMeta(request) => return message_with_meta(*request),
        Request::Forwarded(parts) => return forwarded_message(*parts),
    })
}

/// Like [`message`], for a request that only the RW can execute.
#[inline(never)]
fn forwarded_message((hop, request): (Hop, Request)) -> Message {
    match message(request) {
        Message::Operation(operation @ (Operation::Write(..) | Operation::LogEnd)) => {
            Message::Forwarded(Box::new((hop, operation)))
        }
        _ => Message::Unsupported,
    }
}

/// Like [`message`], with a request id. Only a write can have one.
#[inline(never)]
fn message_with_id((attempt, request): (WriteAttempt, Request)) -> Message {
    let Message::Operation(Operation::Write(write, mode)) = message(request) else {
        return Message::Unsupported;
    };
    Message::Operation(Operation::Write(write.with_id(attempt), mode))
}

/// Like [`message`], with entry metadata requested. A request that returns no entries or policies is unsupported.
#[inline(never)]
fn message_with_meta(request: Request) -> Message {
    let Message::Operation(mut operation) = message(request) else { return Message::Unsupported };
    match operation {
        Operation::Read(
            Read::Head { ref mut with_meta, .. }
            | Read::Scan { ref mut with_meta, .. }
            | Read::Tail { ref mut with_meta, .. },
            _,
        )
        | Operation::Watch { ref mut with_meta, .. }
        | Operation::WatchPrefix { ref mut with_meta, .. } => *with_meta = true,
        Operation::Read(Read::Policies { .. }, _) => {}
        Operation::Read(Read::Heads { shards, with_data }, consistency) => {
            operation = Operation::Read(Read::HeadsWithMeta { shards, with_data }, consistency);
        }
        _ => return Message::Unsupported,
    }
    Message::Operation(operation)
}

/// Appends the reply's frame to `out`.
#[inline]
pub(crate) fn encode(reply: Reply, id: u64, out: &mut Outgoing) {
    response(reply).encode(id, out);
}

#[inline]
pub(crate) fn response(reply: Reply) -> Response {
    match reply {
        Reply::Head { entry, reflects } => Response::Head { entry, reflects },
        Reply::Scan { entries, more, reflects } => Response::Scan { entries, more, reflects },
        Reply::Names { names, more, reflects } => Response::Shards { names, more, reflects },
        Reply::Committed { seqno, lsn } => Response::Committed { seqno, lsn },
        Reply::Mismatch { head, lsn } => Response::Mismatch { head, lsn },
        Reply::Truncated { removed, lsn } => Response::Truncated { removed, lsn },
        Reply::Watched { entries, lsn } => Response::Watched { entries, lsn },
        Reply::WatchEnded => Response::WatchEnded,
        Reply::Status(json) => Response::Status(json),
        Reply::Acknowledged(json) => Response::Obeyed(json),
        Reply::Error(error) => Response::Error(error),
        Reply::WithMeta(reply, metas) => Response::WithMeta(Box::new(response(*reply)), metas),
        Reply::Recorded { repeated, reply } => {
            Response::Recorded { repeated, response: Box::new(response(*reply)) }
        }
        Reply::Heads { shards, reflects } => Response::Heads { shards, reflects },
        Reply::List { shards, more, reflects } => Response::List { shards, more, reflects },
        Reply::Feed { gap, batch } => Response::Feed { gap, batch },
        Reply::Retention { policies, reflects } => Response::Retention { policies, reflects },
        Reply::Mark { lsn, synced } => Response::Mark { lsn, synced },
        Reply::Commit(outcome) => Response::Commit(outcome),
        Reply::Changed { shards, more, lsn } => Response::Changed { shards, more, lsn },
    }
}

/// Data from this size on is queued without a copy.
const SHARED_BYTES_MIN: usize = 1024;

/// The size of a reply's frame, approximately.
#[derive(Clone, Copy, Default)]
pub(crate) struct Size {
    /// The bytes that encoding writes.
    pub(crate) copied: usize,
    /// The entry data that the frame references without a copy. It stays allocated even if its shard is truncated.
    pub(crate) shared: usize,
}

impl Size {
    #[inline]
    pub(crate) fn of(reply: &Reply) -> Size {
        let frame = Size { copied: 64, shared: 0 };
        match reply {
            Reply::Head { entry, .. } => entry.iter().fold(frame, Size::with_entry),
            Reply::Scan { entries, .. } | Reply::Watched { entries, .. } => {
                entries.iter().fold(frame, Size::with_entry)
            }
            Reply::Heads { shards, .. } => {
                shards.iter().flatten().fold(frame.with(shards.len()), Size::with_shard)
            }
            Reply::List { shards, .. } | Reply::Changed { shards, .. } => {
                shards.iter().fold(frame, Size::with_shard)
            }
            Reply::Names { names, .. } => frame.with(names.iter().map(|name| 2 + name.as_str().len()).sum()),
            Reply::Commit(Outcome::Committed { effects, .. }) => frame.with(9 * effects.len()),
            Reply::Status(json) | Reply::Acknowledged(json) => frame.with_data(json.len()),
            Reply::WithMeta(reply, metas) => Size::of(reply).with(metas.len() * PackedMeta::BYTES),
            Reply::Feed { gap, batch } => {
                let gap = gap.iter().flat_map(|gap| &gap.shards).map(|(shard, _)| 10 + shard.as_str().len());
                batch.changes.iter().fold(frame.with(64 + gap.sum::<usize>()), Size::with_change)
            }
            Reply::Retention { policies, .. } => {
                frame.with(policies.iter().map(|policy| 29 + policy.prefix.len()).sum())
            }
            Reply::Recorded { reply, .. } => Size::of(reply),
            Reply::Error(_) => frame.with(192),
            _ => frame,
        }
    }

    /// Whether encoding and dropping the reply would delay other sessions.
    #[inline]
    pub(crate) fn is_costly(self, reply: &Reply) -> bool {
        let reply = if let Reply::WithMeta(plain, _) = reply { plain } else { reply };
        let has_names = matches!(
            reply,
            Reply::Heads { .. } | Reply::List { .. } | Reply::Changed { .. } | Reply::Names { .. }
        );
        self.copied > if has_names { 128 << 10 } else { 512 << 10 }
    }

    fn with(self, bytes: usize) -> Size {
        Size { copied: self.copied + bytes, ..self }
    }

    fn with_data(self, bytes: usize) -> Size {
        if bytes < SHARED_BYTES_MIN {
            self.with(bytes)
        } else {
            Size { shared: self.shared + bytes, ..self.with(64) }
        }
    }

    fn with_entry(self, entry: &Entry) -> Size {
        self.with(12).with_data(entry.data.len())
    }

    fn with_change(self, change: &FeedChange) -> Size {
        let (size, bytes) = (self.with(31 + change.shard.as_str().len()), change.data.len());
        if bytes < feed::SHARED_BYTES_MIN { size.with(bytes) } else { size.with_data(bytes) }
    }

    fn with_shard(self, shard: &ShardInfo) -> Size {
        self.with(39 + shard.name.as_str().len())
            .with_data(shard.head_data.as_ref().map_or(0, |data| data.len()))
    }
}

#[cfg(test)]
mod tests {
    use bytes::{Buf, BytesMut};
    use headwater_protocol::{Consistency, EntryMeta, Lsn, Seqno, ShardName, frame};

    use super::*;

    fn with_meta(request: impl Into<Request>) -> Frame {
        let mut bytes = BytesMut::new();
        RequestFrame::new(1, 0, Request::WithMeta(Box::new(request.into()))).encode(&mut bytes);
        frame::split(&mut bytes, usize::MAX).unwrap().unwrap()
    }

    #[test]
    fn a_request_without_entries_cannot_ask_for_metadata() {
        let truncate =
            Request::Truncate { shard: ShardName::new("s").unwrap(), cut: Seqno::ZERO, commit: None };
        for request in [truncate, Request::Status, Request::Unwatch { watch: 1 }] {
            assert!(matches!(decode(with_meta(request)), Ok((Message::Unsupported, _))));
        }
    }

    #[test]
    fn messages_with_metadata_are_charged_and_count_as_large() {
        let (shard, lsn) = (ShardName::new("a-name-of-some-length").unwrap(), Lsn::new(8));
        let shards = vec![shard.clone(); 4000];
        assert!(is_costly(&with_meta(Request::Heads {
            shards,
            with_data: true,
            consistency: Consistency::Strong
        })));

        let shards = vec![ShardInfo::new(shard, Seqno::ZERO, Seqno::ZERO, lsn, 0); 2000];
        let reply =
            Reply::Changed { shards, more: false, lsn }
                .with_meta(vec![EntryMeta::new(lsn, 0, 1).into(); 2000]);
        let (size, mut out) = (Size::of(&reply), Outgoing::default());
        assert!(size.is_costly(&reply));
        encode(reply, 1, &mut out);
        assert!(size.copied >= out.remaining(), "{} of {} bytes", size.copied, out.remaining());
    }
}
