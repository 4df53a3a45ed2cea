//! Sends this node's layers to other nodes.

use std::io::{self, Read, Write};
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use headwater_node::Stop;
use headwater_protocol::replication::layers::{Request, Response};
use headwater_protocol::replication::{STEP_MAX, ToRo, ToRw, receive, send};
use headwater_security::Wire;
use headwater_wal::layers::LayerStore;
use tokio::sync::Semaphore;
use tracing::{debug, warn};

use crate::LogPrefix;

const THREADS_MAX: usize = 8;
const STACK_BYTES: usize = 512 << 10;
const MESSAGE_BYTES_MAX: u64 = 4096;
/// How long a receiver may accept no byte, for example while it flushes.
const STALL_MAX: Duration = Duration::from_secs(30);

/// Serves the layers of one role, to peers that may replicate. Its threads do not keep the role's state in memory.
#[derive(Clone)]
pub struct Sender {
    store: Arc<LayerStore>,
    stop: Stop,
    permits: Arc<Semaphore>,
}

impl Sender {
    /// Serves `store` until `stop`.
    pub fn new(store: Option<Arc<LayerStore>>, stop: Stop) -> Sender {
        Sender { store: store.unwrap_or_default(), stop, permits: Arc::new(Semaphore::new(THREADS_MAX)) }
    }

    /// Whether there is any layer to send.
    pub fn has_layers(&self) -> bool {
        !self.store.layers().is_empty()
    }

    /// Takes over a connection whose `hello` has requested layers. It sends those with a horizon in `log`.
    pub fn serve(&self, wire: Wire, log: LogPrefix) {
        let refuse = |wire: &mut Wire| refuse(wire, "too many history file transfers".into());
        self.spawn(wire, refuse, move |sender, wire| sender.run(wire, log));
    }

    /// Like [`Sender::serve`], before the `hello`. Other peers receive `redirect`, as do all if no thread is free.
    pub fn serve_or_redirect(&self, wire: Wire, log: LogPrefix, redirect: &ToRo) {
        let owned = redirect.clone();
        let run = move |sender: &Sender, wire: &mut Wire| match receive(&mut wire.take(MESSAGE_BYTES_MAX)) {
            Ok(ToRw::Hello(hello)) if hello.is_for_layers() => sender.run(wire, log),
            _ => send(wire, &owned),
        };
        self.spawn(wire, |wire| send(wire, redirect), run);
    }

    fn spawn(
        &self,
        mut wire: Wire,
        refuse: impl FnOnce(&mut Wire) -> io::Result<()>,
        run: impl FnOnce(&Sender, &mut Wire) -> io::Result<()> + Send + 'static,
    ) {
        // A refusal fits into the socket's buffer, and fails only if the peer has left.
        let Ok(permit) = self.permits.clone().try_acquire_owned() else { return drop(refuse(&mut wire)) };
        let sender = self.clone();
        let spawned =
            thread::Builder::new().name("history-send".into()).stack_size(STACK_BYTES).spawn(move || {
                let socket = wire.socket();
                let timeouts =
                    socket.set_read_timeout(Some(STEP_MAX)).and(socket.set_write_timeout(Some(STALL_MAX)));
                if let Err(error) = timeouts.and_then(|()| run(&sender, &mut wire)) {
                    debug!(%error, "history file transfer ended");
                }
                drop(permit);
            });
        if let Err(error) = spawned {
            warn!(%error, "cannot start a thread to send history files");
        }
    }

    fn run(&self, wire: &mut Wire, log: LogPrefix) -> io::Result<()> {
        let check_stop =
            || if self.stop.is_stopped() { Err(io::Error::other("the role is ending")) } else { Ok(()) };
        send(wire, &Response::Layers { lineage: log.lineage, end: self.store.end() })?;
        loop {
            let Request { after, .. } = receive(&mut wire.take(MESSAGE_BYTES_MAX))?;
            if let Some(lost) = self.store.layer_after(after).filter(|layer| self.store.is_lost(layer)) {
                check_stop().and_then(|()| send(wire, &Response::Lost { to: lost.name.to }))?;
                continue;
            }
            let (layer, file) = match check_stop().and_then(|()| self.store.open_after(after)) {
                Ok((layer, file)) if layer.name.horizon <= log.end => (layer, file),
                // The epochs that were sent need not describe that horizon.
                Ok(_) => return refuse(wire, "the history file is ahead of the node's log".into()),
                Err(error) => return refuse(wire, error.to_string()),
            };
            send(wire, &Response::Layer { name: layer.name.to_string(), bytes: file.size()? })?;
            self.store.send(&layer, &file, |part| check_stop().and_then(|()| wire.write_all(part)))?;
        }
    }
}

fn refuse(wire: &mut Wire, message: String) -> io::Result<()> {
    send(wire, &Response::Refused { message })
}
