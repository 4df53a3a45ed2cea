//! The exchange of region addresses and keys on the control connection. The crate overview gives its format.

use std::io::{self, Read as _, Write as _};
use std::time::Instant;

use headwater_security::Wire;

use super::queue_pair::{KeyedAddress, Registration};
use crate::announce::{self, time_left};
use crate::error::{CloseReason, LinkError};
use crate::export::{EXPORTS_MAX, Export, Extent};
use crate::memory::WORD_BYTES;

const WORDS: usize = announce::WORDS + 2 * EXPORTS_MAX;
/// In place of the last remote key, which has only 32 bits.
const DIRECT_READS: u64 = 1 << 32;
/// In place of the last address, which is aligned.
const ESTABLISHED: u64 = 1;

/// What a side says in the words of an unused export. Without one, the peer receives both as false.
#[derive(Clone, Copy)]
pub(super) struct Flags {
    /// It agrees to direct reads.
    pub(super) direct_reads: bool,
    /// It is the initiator, and its queue pair is connected.
    pub(super) is_established: bool,
}

/// A peer's region, with its address and remote key.
pub(super) struct Remote {
    pub(super) extent: Extent,
    pub(super) start: KeyedAddress,
}

/// Sends the announcement, and the address and remote key of each export.
pub(super) fn send_exports(
    stream: &Wire,
    exports: &[Export],
    registered: &[Registration],
    flags: Flags,
    deadline: Instant,
) -> Result<(), LinkError> {
    let mut message = [0; WORDS];
    message[..announce::WORDS].copy_from_slice(&announce::encode(exports));
    for (words, registration) in message[announce::WORDS..].as_chunks_mut::<2>().0.iter_mut().zip(registered)
    {
        let start = registration.remote();
        words.copy_from_slice(&[start.address, start.key.into()]);
    }
    if exports.len() < EXPORTS_MAX {
        message[WORDS - 2] = if flags.is_established { ESTABLISHED } else { 0 };
        message[WORDS - 1] = if flags.direct_reads { DIRECT_READS } else { 0 };
    }
    send(stream, &message, deadline, "send the regions to the peer")
}

pub(super) fn send(
    stream: &Wire,
    message: &[u64],
    deadline: Instant,
    doing: &'static str,
) -> Result<(), LinkError> {
    time_left(deadline)
        .and_then(|left| stream.socket().set_write_timeout(Some(left)))
        // The message fits in the socket buffer, so both sides can send first without a deadlock.
        .and_then(|()| (&*stream).write_all(bytemuck::cast_slice(message)))
        .map_err(LinkError::of_stream(doing))
}

pub(super) fn receive<const N: usize>(
    stream: &Wire,
    deadline: Instant,
    doing: &'static str,
) -> Result<[u64; N], LinkError> {
    let mut message = [0; N];
    let bytes: &mut [u8] = bytemuck::cast_slice_mut(&mut message);
    let mut filled = 0;
    while filled < bytes.len() {
        let left = time_left(deadline).map_err(LinkError::of_stream(doing))?;
        stream.socket().set_read_timeout(Some(left)).map_err(LinkError::of_stream(doing))?;
        match (&*stream).read(&mut bytes[filled..]) {
            Ok(0) => return Err(LinkError::Closed { why: CloseReason::PeerGone }),
            Ok(n) => filled += n,
            Err(e) if e.kind() == io::ErrorKind::Interrupted => {}
            Err(e) => return Err(LinkError::of_stream(doing)(e)),
        }
    }
    Ok(message)
}

/// Receives and validates the peer's message. Returns its regions and flags.
pub(super) fn receive_exports(stream: &Wire, deadline: Instant) -> Result<(Vec<Remote>, Flags), LinkError> {
    let message: [u64; WORDS] = receive(stream, deadline, "receive the peer's regions")?;
    let (announced, addresses) = message.split_at(announce::WORDS);
    let announced = announced.try_into().expect("the slice has the announcement's length");
    let extents = announce::decode(announced)?;
    let remotes = extents.into_iter().zip(addresses.as_chunks::<2>().0).map(|(extent, start)| {
        // The peer's NIC rejects unregistered addresses, so only the alignment needs a check here: access to an
        // unaligned word would not be atomic.
        let aligned = start[0].is_multiple_of(WORD_BYTES as u64);
        match u32::try_from(start[1]) {
            Ok(key) if aligned => Ok(Remote { extent, start: KeyedAddress { address: start[0], key } }),
            _ => Err(crate::error::Violation::Extent { region: extent.id }.into()),
        }
    });
    let flags = Flags {
        direct_reads: message[WORDS - 1] == DIRECT_READS,
        is_established: message[WORDS - 2] == ESTABLISHED,
    };
    Ok((remotes.collect::<Result<_, LinkError>>()?, flags))
}
