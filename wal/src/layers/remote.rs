//! Reads byte ranges of an offloaded layer. A request takes long, so several run at once.

use std::collections::VecDeque;
use std::io::{self, ErrorKind};
use std::ops::Range;
use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use headwater_layer::ReadAt;
use parking_lot::Mutex;

use super::LayerName;

/// The kind of an error that says nothing about a layer, because the archive was not read.
pub const UNAVAILABLE: ErrorKind = ErrorKind::HostUnreachable;
/// The most bytes that a sequential reader requests in advance, split into [`AHEAD_PARTS`] requests.
pub(super) const AHEAD_BYTES: u64 = 4 << 20;
const AHEAD_PARTS: u64 = 4;
/// A read that skips more than this is not sequential.
const SKIP_BYTES_MAX: u64 = 256 << 10;

/// Waits for the response to a request. Dropping it cancels the request.
pub type Pending = Box<dyn FnOnce() -> io::Result<Bytes> + Send>;

/// Where offloaded layers are. Its errors are of the kind `NotFound` or [`UNAVAILABLE`].
pub trait Remote: Send + Sync {
    /// Finds a layer that was there at the time `since`, and returns its size.
    fn locate(&self, name: &LayerName, since: Instant) -> io::Result<u64>;

    /// Requests a range of a layer that was located, without waiting.
    fn request(&self, name: &LayerName, range: Range<u64>) -> Pending;
}

/// One reader's view of an offloaded layer.
pub(super) struct Object {
    remote: Option<Arc<dyn Remote>>,
    name: LayerName,
    since: Instant,
    ahead_max: u64,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    prefetched: Vec<(Range<u64>, Pending)>,
    /// The span of the latest sequential reads.
    streak: Range<u64>,
    /// Received bytes that start at `streak.end`. The requests in `ahead` continue them up to the offset `requested`.
    buffer: Bytes,
    ahead: VecDeque<Pending>,
    requested: u64,
}

impl Object {
    /// Without `remote`, every read fails as [`UNAVAILABLE`].
    pub(super) fn new(
        remote: Option<Arc<dyn Remote>>,
        name: LayerName,
        since: Instant,
        ahead_max: u64,
    ) -> Object {
        Object { remote, name, since, ahead_max, state: Mutex::default() }
    }

    /// Requests a range that will be read next, or after the others that were prefetched.
    pub(super) fn prefetch(&self, range: Range<u64>) -> io::Result<()> {
        if range.end <= self.size()? {
            let pending = self.request(range.clone())?;
            self.state.lock().prefetched.push((range, pending));
        }
        Ok(())
    }

    fn remote(&self) -> io::Result<&dyn Remote> {
        self.remote
            .as_deref()
            .ok_or_else(|| io::Error::new(UNAVAILABLE, "its entries are only in the archive"))
    }

    pub(super) fn request(&self, range: Range<u64>) -> io::Result<Pending> {
        let (length, pending) = (range.end - range.start, self.remote()?.request(&self.name, range));
        Ok(Box::new(move || {
            Some(pending()?)
                .filter(|bytes| bytes.len() as u64 == length)
                .ok_or(ErrorKind::UnexpectedEof.into())
        }))
    }

    /// Reads `range`, and requests about as many further bytes as have been read sequentially, up to `ahead_max`. If
    /// the reader stops, at most half of the download is wasted.
    fn read_ahead(&self, state: &mut State, range: Range<u64>) -> io::Result<Bytes> {
        let skipped = range.start.checked_sub(state.streak.end).filter(|_| !state.streak.is_empty());
        if self.ahead_max == 0 || skipped.is_none_or(|skipped| skipped > SKIP_BYTES_MAX) {
            (state.streak, state.requested, state.buffer) =
                (range.start..range.start, range.start, Bytes::new());
            state.ahead.clear();
        }
        let (size, ahead) =
            (self.size()?.max(range.end), self.ahead_max.min(state.streak.end - state.streak.start));
        while state.requested < size.min(range.end + ahead - ahead / AHEAD_PARTS) {
            let part = (ahead / AHEAD_PARTS).max(range.end - range.start);
            let end = (state.requested + part).clamp(range.end, size);
            state.ahead.push_back(self.request(state.requested..end)?);
            state.requested = end;
        }
        // Copy the bytes: with a slice, one decoded entry could keep a whole response in memory.
        let mut bytes = Vec::with_capacity((range.end - range.start) as usize);
        while state.streak.end < range.end {
            if state.buffer.is_empty() {
                state.buffer = state.ahead.pop_front().expect("the range was requested")()?;
            }
            let at = state.streak.end;
            let part = state.buffer.split_to(state.buffer.len().min((range.end - at) as usize));
            bytes.extend_from_slice(part.get(range.start.saturating_sub(at) as usize..).unwrap_or_default());
            state.streak.end += part.len() as u64;
        }
        Ok(bytes.into())
    }
}

impl ReadAt for Object {
    fn size(&self) -> io::Result<u64> {
        self.remote()?.locate(&self.name, self.since)
    }

    fn read_range(&self, range: Range<u64>) -> io::Result<Bytes> {
        let mut state = self.state.lock();
        match state.prefetched.iter().position(|(prefetched, _)| *prefetched == range) {
            // A response can be a part of its connection's buffer, which the cache must not keep.
            Some(index) => state.prefetched.swap_remove(index).1()
                .map(|bytes| Vec::from(bytes).into_boxed_slice().into()),
            None if range.is_empty() => Ok(Bytes::new()),
            None => self.read_ahead(&mut state, range).inspect_err(|_| *state = State::default()),
        }
    }
}

#[cfg(test)]
mod tests {
    use headwater_protocol::Lsn;

    use super::*;

    struct Recording(Bytes, Mutex<Vec<Range<u64>>>);

    impl Remote for Recording {
        fn locate(&self, _: &LayerName, _: Instant) -> io::Result<u64> {
            self.0.size()
        }

        fn request(&self, _: &LayerName, range: Range<u64>) -> Pending {
            self.1.lock().push(range.clone());
            let bytes = self.0.read_range(range);
            Box::new(|| bytes)
        }
    }

    #[test]
    fn only_sequential_reads_request_ahead_and_all_get_their_bytes() {
        let (mut random, mut bytes) = (fastrand::Rng::with_seed(1), vec![0; 32 << 20]);
        random.fill(&mut bytes);
        let remote = Arc::new(Recording(bytes.into(), Mutex::default()));
        let name = LayerName::new(Lsn::ZERO..Lsn::new(8), Lsn::new(8), 0);
        let mut read = |skips: Range<u64>| {
            let object = Object::new(Some(remote.clone()), name, Instant::now(), AHEAD_BYTES);
            let (mut at, mut reads) = (0, Vec::new());
            while at < 32 << 20 {
                let range = at..(at + random.u64(1..64 << 10)).min(32 << 20);
                assert!(
                    object.read_range(range.clone()).unwrap() == remote.0.read_range(range.clone()).unwrap()
                );
                assert!(remote.1.lock().last().unwrap().end <= range.end + AHEAD_BYTES);
                at = range.end + random.u64(skips.clone());
                reads.push(range);
            }
            (reads, std::mem::take(&mut *remote.1.lock()))
        };
        let (reads, requests) = read(0..1);
        assert!(requests.len() < reads.len() / 10, "{}", requests.len());
        let (reads, requests) = read(SKIP_BYTES_MAX + 1..1 << 20);
        assert_eq!(reads, requests);
        read(0..300 << 10);
    }
}
