//! The receiver's side of a connection. Every call blocks, until the sender has been silent for a few seconds.

use std::io::{self, Read};

use headwater_protocol::Lsn;
use headwater_protocol::replication::layers::{Lineage, Request, Response};
use headwater_protocol::replication::{Hello, ToRw, receive, send};
use headwater_security::{Identity, Wire};
use headwater_wal::layers::LayerName;

pub(crate) struct Connection {
    wire: Wire,
    /// The sender's log.
    pub(crate) lineage: Lineage,
    /// The end of its layers when the connection was opened.
    pub(crate) end: Lsn,
}

/// A source's response to a request for one layer.
pub(crate) enum Offer<T> {
    Layer(T),
    /// The source has lost the history from the requested LSN up to this one.
    Lost(Lsn),
}

impl Connection {
    pub(crate) fn open(address: &str, identity: &Identity) -> io::Result<Connection> {
        let mut wire = headwater_attach::dial(address, identity).map_err(|error| match error {
            headwater_attach::AttachError::Io { source, .. } => source,
            error => io::Error::other(error),
        })?;
        send(&mut wire, &ToRw::Hello(Hello::for_layers()))?;
        match receive(&mut wire)? {
            Response::Layers { lineage, end } => Ok(Connection { wire, lineage, end }),
            other => Err(io::Error::other(format!("no history files offered: {}", unexpected(other)))),
        }
    }

    /// Requests the layer that contains the LSN after `after`. Returns its name and size.
    pub(crate) fn request(&self, after: Lsn) -> io::Result<Offer<(LayerName, u64)>> {
        send(&mut &self.wire, &Request::after(after))?;
        match receive(&mut &self.wire)? {
            Response::Layer { name, bytes } => LayerName::parse(&name)
                .filter(|name| name.range().contains(&after))
                .map(|name| Offer::Layer((name, bytes)))
                .ok_or_else(|| io::Error::other("the node sent the wrong history file")),
            Response::Lost { to } if to > after => Ok(Offer::Lost(to)),
            other => Err(unexpected(other)),
        }
    }

    /// Receives the next part of that layer.
    pub(crate) fn read(&self, bytes: u64) -> io::Result<Vec<u8>> {
        let mut part = vec![0; bytes as usize];
        (&self.wire).read_exact(&mut part).map(|()| part)
    }
}

fn unexpected(response: Response) -> io::Error {
    match response {
        Response::Refused { message } => io::Error::other(message),
        _ => io::Error::other("unexpected response"),
    }
}
