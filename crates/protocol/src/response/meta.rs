//! The response that carries entry metadata: a list of it, then the kind and body of a plain response.

use bytes::{BufMut, BytesMut};

use super::codec::WITH_META;
use super::{Response, count};
use crate::frame::{Envelope, put_frame_start};
use crate::wire::Fields;
use crate::{EntryMeta, Malformed, PackedMeta};

impl Response {
    /// The plain response, and one item for each of its entries or shards, even if it came without metadata.
    pub fn split_meta(self) -> (Response, Vec<Option<EntryMeta>>) {
        if let Response::WithMeta(response, metas) = self {
            return (*response, metas.into_iter().map(PackedMeta::get).collect());
        }
        let metas = vec![None; self.meta_count().unwrap_or(0)];
        (self, metas)
    }

    /// The number of entries or shards, if this kind of response can have metadata.
    fn meta_count(&self) -> Option<usize> {
        match self {
            Response::Head { entry, .. } => Some(entry.iter().len()),
            Response::Scan { entries, .. } | Response::Watched { entries, .. } => Some(entries.len()),
            Response::Heads { shards, .. } => Some(shards.len()),
            Response::Changed { shards, .. } => Some(shards.len()),
            _ => None,
        }
    }
}

#[derive(Clone, Copy)]
pub(super) struct MetaEnvelope<'a> {
    pub(super) id: u64,
    pub(super) metas: &'a [PackedMeta],
}

impl Envelope for MetaEnvelope<'_> {
    fn put(self, out: &mut BytesMut, kind: u8, body_bytes: usize) {
        put_frame_start(out, WITH_META, self.id, 4 + self.metas.len() * PackedMeta::BYTES + 1 + body_bytes);
        out.put_u32_le(count(self.metas.len()));
        self.metas.iter().for_each(|meta| out.extend_from_slice(&meta.to_bytes()));
        out.put_u8(kind);
    }
}

pub(super) fn decode(mut f: Fields) -> Result<Response, Malformed> {
    let (metas, kind) = (f.list(Fields::meta)?, f.u8()?);
    // Checked first, so that a frame cannot exhaust the stack.
    if kind == WITH_META {
        return Err(Malformed::Unknown { what: "nested response", code: kind.into() });
    }
    let response = Response::decode(kind, f.0)?;
    if response.meta_count() != Some(metas.len()) {
        return Err(Malformed::Unknown { what: "metadata count", code: metas.len() as u64 });
    }
    Ok(Response::WithMeta(Box::new(response), metas))
}
