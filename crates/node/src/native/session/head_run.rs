//! Finds a run of heads in a session's input, and lets the role serve it.

use headwater_protocol::request::PeekedRead;

use super::deferred::Arrival;
use super::output::Output;
use crate::request::gated::{Gated, is_traced};
use crate::{Gate, HeadRun, Service};

/// Serves a run from the start of `requests`, if there is one. Returns its number of requests, and their bytes.
#[inline]
pub(super) fn serve(
    requests: &[u8],
    Arrival { at: arrival, fetch, .. }: Arrival,
    gate: &Gate,
    service: &Gated<impl Service>,
    output: &mut Output,
) -> (usize, usize) {
    let is_wanted = |read: &PeekedRead<'_>| read.head().is_some() && output.has_room() && !is_traced();
    let Some(PeekedRead { consistency, .. }) = PeekedRead::of(requests).filter(is_wanted) else {
        return (0, 0);
    };
    output.push_run(|out, room| {
        let mut run = HeadRun::new(requests, arrival, consistency, gate, (out, room));
        run.fetch = fetch;
        service.serve_heads(&run);
        let (served, unread) = run.finish();
        if served > 0 {
            service.counters().reads.0.record_many(arrival.elapsed(), served as u64);
        }
        (served, requests.len() - unread)
    })
}
