//! A test application that serves the client protocol's reads from an embedded replica, without authentication.
//!
//! Each connection is one session. [`headwater_harness::application`] has the client side.

use std::io;
use std::time::Duration;

use bytes::BytesMut;
use headwater_embedded::{ClientError, OpenError, Options, ReadLeaseState, Replica, ReplicaOptions};
use headwater_harness::application::ApplicationStatus;
use headwater_protocol::Error;
use headwater_protocol::frame::{self, CLIENT, OPENING_BYTES, Outgoing, opening};
use headwater_protocol::request::{Request, RequestFrame};
use headwater_protocol::response::Response;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

/// Opens the replica once the cluster is available, calls `ready`, and serves at `listen` until it is killed.
#[tokio::main(worker_threads = 2)]
pub async fn run(listen: &str, options: Options, keep: ReplicaOptions, ready: impl FnOnce()) {
    let replica = loop {
        match Replica::open(options.clone(), keep.clone()).await {
            Ok(replica) => break replica,
            Err(OpenError::Unavailable(_)) => {}
            Err(OpenError::Client(error)) if error.is_transient() => {}
            Err(error) => panic!("cannot open the replica: {error}"),
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    };
    let listener = TcpListener::bind(listen).await.expect("the address is free");
    ready();
    loop {
        let (stream, _) = listener.accept().await.expect("the listener works");
        tokio::spawn(serve(stream, replica.session()));
    }
}

async fn serve(mut stream: TcpStream, replica: Replica) -> io::Result<()> {
    stream.set_nodelay(true)?;
    stream.read_exact(&mut [0; OPENING_BYTES]).await?;
    stream.write_all(&opening(CLIENT)).await?;
    let (mut input, mut output) = (BytesMut::with_capacity(4096), Outgoing::default());
    while stream.read_buf(&mut input).await? > 0 {
        while let Some(frame) = frame::split(&mut input, 1 << 20).map_err(io::Error::other)? {
            let frame = RequestFrame::decode(frame.kind, frame.id, frame.body).map_err(io::Error::other)?;
            let response = respond(&replica, frame.request).await.unwrap_or_else(|error| match error {
                ClientError::Refused(error) | ClientError::ShardDeleted { refusal: error, .. } => {
                    error.into()
                }
                error if error.is_transient() => Error::Overloaded(error.to_string()).into(),
                // The workload's clients panic on this error, which fails the test.
                error => Error::InvalidArgument(error.to_string()).into(),
            });
            response.encode(frame.id, &mut output);
            stream.write_all_buf(&mut output).await?;
        }
    }
    Ok(())
}

async fn respond(replica: &Replica, request: Request) -> Result<Response, ClientError> {
    let scanned =
        |headwater_client::Scan { entries, more, reflects }| Response::Scan { entries, more, reflects };
    Ok(match request {
        Request::Head { shard, consistency } => {
            let head = replica.head(&shard, consistency).await?;
            Response::Head { entry: head.entry, reflects: head.reflects }
        }
        Request::Scan { shard, from, limit, consistency, .. } => {
            scanned(replica.scan(&shard, from, limit, consistency).await?)
        }
        Request::Tail { shard, limit, consistency, .. } => {
            scanned(replica.tail(&shard, limit, consistency).await?)
        }
        Request::Heads { shards, with_data: true, consistency } => {
            let heads = replica.heads(&shards, consistency).await?;
            Response::Heads { shards: heads.shards, reflects: heads.reflects }
        }
        Request::List { prefix, after, limit, with_deleted, consistency } => {
            let list = if with_deleted {
                replica.list_with_deleted(&prefix, &after, limit, consistency).await?
            } else {
                replica.list(&prefix, &after, limit, consistency).await?
            };
            Response::List { shards: list.shards, more: list.more, reflects: list.reflects }
        }
        Request::Status => {
            let (status, mut sent) = (replica.status(), ApplicationStatus::default());
            (sent.local_reads, sent.remote_reads) = (status.local_reads, status.remote_reads);
            (sent.holds_lease, sent.problem) = (status.read_lease == ReadLeaseState::Held, status.problem);
            Response::Status(serde_json::to_vec(&sent).expect("a status is JSON").into())
        }
        other => Error::InvalidArgument(format!("the test application does not serve {other:?}")).into(),
    })
}
