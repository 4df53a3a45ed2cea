//! Clients for an address, such as that of a relay. Their requests are not recorded in a cluster's history.

use bytes::BytesMut;
use headwater_client::{Client, Options, ReadFrom};
use headwater_protocol::frame::{self, CLIENT, OPENING_BYTES, opening};
use headwater_protocol::limits::FRAME_BYTES_MAX;
use headwater_protocol::request::{Request, RequestFrame};
use headwater_protocol::response::Response;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::cluster::{Node, PATIENCE, connect};

/// The default options, with a deadline that a busy machine does not exceed.
pub fn options_at(address: &str) -> Options {
    Options { nodes: vec![address.into()], deadline: PATIENCE, ..Options::default() }
}

/// A client that reads only from this address.
pub async fn reader_at(address: &str) -> Client {
    connect(Options { read_from: ReadFrom::Named, forward_to_rw: false, ..options_at(address) }).await
}

/// Opens an SQL session without TLS.
pub async fn connect_sql(
    config: &tokio_postgres::Config,
) -> Result<tokio_postgres::Client, tokio_postgres::Error> {
    let (client, connection) = config.connect(tokio_postgres::NoTls).await?;
    tokio::spawn(connection);
    Ok(client)
}

/// Sends one request on a new connection, without a client's checks and retries, and returns the response.
pub async fn exchange(node: &Node, deadline_ms: u32, request: Request) -> Response {
    let mut stream = TcpStream::connect(node.address()).await.unwrap();
    let mut bytes = BytesMut::from(&opening(CLIENT)[..]);
    RequestFrame::new(1, deadline_ms, request).encode(&mut bytes);
    stream.write_all_buf(&mut bytes).await.unwrap();
    stream.read_exact(&mut [0; OPENING_BYTES]).await.unwrap();
    loop {
        if let Some(frame) = frame::split(&mut bytes, FRAME_BYTES_MAX).unwrap() {
            return Response::decode(frame.kind, frame.body).unwrap();
        }
        assert!(stream.read_buf(&mut bytes).await.unwrap() > 0, "{} closed the connection", node.name());
    }
}
