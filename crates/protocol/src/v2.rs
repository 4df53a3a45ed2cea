//! Version 2 of the client protocol: every message of version 1, and the messages for atomic commits,
//! multi-shard reads and prefix watches. Send the latter only on a connection that negotiated version 2.
//!
//! Version 3 adds [`Request::WithMeta`], [`Request::Feed`], the retention requests and their responses. Version 4 adds
//! [`Request::WriteShard`], [`Request::WithId`], [`Request::LogEnd`], [`Request::View`], [`Request::Sync`] and their
//! responses.

mod meta;
mod request;
mod response;

pub use request::{Request, RequestFrame};
pub use response::Response;
pub(crate) use response::{effect, put_effect};

/// The protocol version that has these messages.
pub const VERSION: u16 = 2;
/// The protocol version that has entry metadata and the feed.
pub const META_VERSION: u16 = 3;
/// The protocol version that has request ids, shard writes and views.
pub const IDS_VERSION: u16 = 4;
