//! The message in which each side announces its exported regions. The crate overview gives its format.

use std::io;
use std::time::{Duration, Instant};

use crate::bell::BELL_WORDS;
use crate::error::Violation;
use crate::export::{Access, EXPORTS_MAX, Export, Extent, RegionId};
use crate::region::REGION_WORDS_MAX;

/// The message's length in words.
pub(crate) const WORDS: usize = 2 + 2 * EXPORTS_MAX;

/// The bytes "hwrdma" and the protocol's version, 1.
pub(crate) const MAGIC: u64 = u64::from_le_bytes(*b"hwrdma\0\x01");

/// Panics on more than [`EXPORTS_MAX`] exports or a duplicate id.
pub(crate) fn encode(exports: &[Export]) -> [u64; WORDS] {
    assert!(exports.len() <= EXPORTS_MAX, "a link exports at most {EXPORTS_MAX} regions");
    let mut message = [0; WORDS];
    message[0] = MAGIC;
    message[1] = exports.len() as u64;
    for (i, export) in exports.iter().enumerate() {
        let Extent { id, words, access } = export.extent();
        assert!(exports[..i].iter().all(|earlier| earlier.id != id), "region {id} is exported twice");
        let access: u64 = match access {
            Access::Write => 1,
            Access::Read => 2,
        };
        message[2 + 2 * i] = u64::from(id) | access << 32;
        message[3 + 2 * i] = words as u64;
    }
    message
}

/// Validates a peer's announcement, and returns its regions.
pub(crate) fn decode(message: &[u64; WORDS]) -> Result<Vec<Extent>, Violation> {
    if message[0] != MAGIC {
        return Err(Violation::Magic { found: message[0] });
    }
    let count = message[1];
    if count > EXPORTS_MAX as u64 {
        return Err(Violation::TooManyExports(count));
    }
    let mut extents: Vec<Extent> = Vec::with_capacity(count as usize);
    for region in message[2..].as_chunks::<2>().0.iter().take(count as usize) {
        let (id, words) = (region[0] as RegionId, region[1] as usize);
        let access = match region[0] >> 32 {
            1 => Access::Write,
            2 => Access::Read,
            _ => return Err(Violation::Extent { region: id }),
        };
        let twice = extents.iter().any(|earlier| earlier.id == id);
        if twice || !(BELL_WORDS..=REGION_WORDS_MAX).contains(&words) {
            return Err(Violation::Extent { region: id });
        }
        extents.push(Extent { id, words, access });
    }
    Ok(extents)
}

/// The socket timeout for an exchange of announcements that must end by `deadline`. Fails once that has passed.
pub(crate) fn time_left(deadline: Instant) -> io::Result<Duration> {
    match deadline.saturating_duration_since(Instant::now()) {
        Duration::ZERO => Err(io::ErrorKind::TimedOut.into()),
        left => Ok(left),
    }
}
