//! A role as endpoints hold it: without [`Service::handle`], so that it executes only admitted requests (C1).

use std::num::NonZero;
use std::sync::Arc;
use std::time::Instant;

use futures_util::future::{BoxFuture, FutureExt};
use tracing::{Span, debug_span};

use super::operation::Kind;
use crate::memory::BufferCharge;
use crate::{Admitted, Counters, Handled, HeadRun, Lookup, Origin, Service};

/// Apart from [`Gated::start`] and [`Gated::is_rw`], its methods are those of [`Service`].
pub(crate) struct Gated<S>(pub(super) Arc<S>);

impl<S> Clone for Gated<S> {
    fn clone(&self) -> Gated<S> {
        Gated(self.0.clone())
    }
}

impl<S: Service> Gated<S> {
    pub(crate) fn new(service: Arc<S>) -> Gated<S> {
        Gated(service)
    }

    /// Starts a request. A read or write gets a span that lasts until its reply.
    #[inline(always)]
    pub(crate) fn start(&self, admitted: Admitted, origin: Origin<'_>) -> Handled {
        let (operation, charge) = admitted.into_parts();
        let kind = operation.kind();
        let span = match kind {
            Kind::Read => debug_span!("read"),
            Kind::Write => debug_span!("write"),
            Kind::Watch | Kind::Control => Span::none(),
        };
        let mut handled = {
            let _entered = span.enter();
            self.0.handle(operation, origin)
        };
        if let Some(charge) = charge {
            handled = holding(charge, kind, handled);
        }
        if span.is_disabled() { handled } else { handled.within(span) }
    }

    /// Whether the role executes writes itself.
    pub(crate) fn is_rw(&self) -> bool {
        self.0.write_target().is_some_and(|target| target.upstream.is_none())
    }

    #[inline]
    pub(crate) fn defers_strong_reads(&self, arrival: Instant) -> bool {
        self.0.defers_strong_reads(arrival)
    }

    #[inline]
    pub(crate) fn next_fetch(&self) -> Option<NonZero<u64>> {
        self.0.next_fetch()
    }

    #[inline]
    pub(crate) fn prefetch(
        &self,
        reads: &mut dyn Iterator<Item = Lookup>,
        deadline: Instant,
    ) -> BoxFuture<'static, bool> {
        self.0.prefetch(reads, deadline)
    }

    #[inline]
    pub(crate) fn serve_heads(&self, heads: &HeadRun<'_>) {
        self.0.serve_heads(heads);
    }

    #[inline]
    pub(crate) fn settle(&self, may_block: bool) {
        self.0.settle(may_block);
    }

    #[inline]
    pub(crate) fn counters(&self) -> &Arc<Counters> {
        self.0.counters()
    }
}

/// Whether [`Gated::start`] opens spans.
pub(crate) fn is_traced() -> bool {
    tracing::span_enabled!(tracing::Level::DEBUG)
}

/// Keeps a read's charge until its reply, and a write's until the RW has decided it. Then the memory quota covers it.
#[cold]
fn holding(charge: BufferCharge, kind: Kind, handled: Handled) -> Handled {
    match handled {
        Handled::Preparing(_) => Handled::Preparing(handled.prepared().inspect(|_| drop(charge)).boxed()),
        Handled::Later(reply) if kind == Kind::Read => {
            Handled::Later(reply.inspect(|_| drop(charge)).boxed())
        }
        handled => handled,
    }
}
