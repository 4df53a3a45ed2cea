//! A queue pair of the `ibverbs` crate that busy-polls for its messages. Its device objects live until exit.
#![allow(unsafe_code)]

use std::io;
use std::time::Instant;

use ibverbs::{
    CompletionQueue, MemoryRegion, PreparedQueuePair, QueuePair, QueuePairEndpoint, ibv_qp_type, ibv_wc,
};

use crate::discovery::{self, Port};
use crate::{ACK_TIMEOUT_EXPONENT, Failed, Messages, TIMEOUT};

pub(crate) struct Unconnected(Queues<PreparedQueuePair<'static>>);

/// One receive is always posted, and at most one send.
pub(crate) struct Polling {
    queues: Queues<QueuePair<'static>>,
    is_sending: bool,
}

/// The pair is dropped before the buffers that its requests name.
struct Queues<P> {
    pair: P,
    sends: &'static CompletionQueue<'static>,
    receives: &'static CompletionQueue<'static>,
    outgoing: MemoryRegion<u64>,
    incoming: MemoryRegion<u64>,
}

fn leak<T>(value: T) -> &'static T {
    Box::leak(Box::new(value))
}

impl Unconnected {
    pub(crate) fn new(port: &Port) -> Result<Unconnected, Failed> {
        let context = leak(discovery::open(&port.device)?);
        let domain = leak(context.alloc_pd()?);
        let (sends, receives) = (leak(context.create_cq(2, 0)?), leak(context.create_cq(2, 0)?));
        let mut builder = domain.create_qp(sends, receives, ibv_qp_type::IBV_QPT_RC);
        builder.set_timeout(ACK_TIMEOUT_EXPONENT).set_max_send_wr(2).set_max_recv_wr(2);
        if let Some(index) = port.gid_index {
            if context.gid_table().get(index as usize).is_none_or(|gid| gid.gid_index != index) {
                return Err(
                    format!("the GID table of {} has gaps, which ibverbs cannot use", port.device).into()
                );
            }
            builder.set_gid_index(index);
        }
        let (outgoing, incoming) = (domain.allocate(1)?, domain.allocate(1)?);
        Ok(Unconnected(Queues { pair: builder.build()?, sends, receives, outgoing, incoming }))
    }

    pub(crate) fn endpoint(&self) -> QueuePairEndpoint {
        self.0.pair.endpoint()
    }

    pub(crate) fn connect(self, peer: QueuePairEndpoint) -> io::Result<Polling> {
        let Queues { pair, sends, receives, outgoing, incoming } = self.0;
        let queues = Queues { pair: pair.handshake(peer)?, sends, receives, outgoing, incoming };
        let mut polling = Polling { queues, is_sending: false };
        polling.post_receive().map(|()| polling)
    }
}

impl Polling {
    fn post_receive(&mut self) -> io::Result<()> {
        // SAFETY: the buffer outlives the pair, and is read only after this receive has completed.
        unsafe { self.queues.pair.post_receive(&mut self.queues.incoming, .., 0) }
    }
}

impl Messages for Polling {
    fn send(&mut self, word: u64) -> io::Result<()> {
        if std::mem::replace(&mut self.is_sending, true) {
            complete(self.queues.sends)?;
        }
        self.queues.outgoing[0] = word;
        // SAFETY: the buffer outlives the pair, and is written again only after this send has completed.
        unsafe { self.queues.pair.post_send(&mut self.queues.outgoing, .., 0) }
    }

    fn receive(&mut self) -> io::Result<u64> {
        complete(self.queues.receives)?;
        let word = self.queues.incoming[0];
        self.post_receive().map(|()| word)
    }
}

/// Busy-polls for one completion.
fn complete(queue: &CompletionQueue<'_>) -> io::Result<()> {
    let (mut completions, mut started) = ([ibv_wc::default()], None);
    loop {
        // The clock is read rarely, because it can be slower than a poll.
        for _ in 0..4096 {
            if let [completion] = queue.poll(&mut completions)? {
                let failed =
                    |(status, _)| Err(io::Error::other(format!("a request failed with status {status}")));
                return completion.error().map_or(Ok(()), failed);
            }
        }
        if started.get_or_insert_with(Instant::now).elapsed() > TIMEOUT {
            return Err(io::ErrorKind::TimedOut.into());
        }
    }
}
