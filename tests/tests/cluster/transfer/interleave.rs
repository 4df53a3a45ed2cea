//! Runs an export or another client through a relay, so that a test can act before each of its requests.

use std::collections::BTreeMap;
use std::process::Stdio;
use std::{fs, io};

use headwater_client::{Entry, ShardName};
use headwater_protocol::Error;
use headwater_protocol::frame::{OPENING_BYTES, Outgoing};
use headwater_protocol::request::Request as V1;
use headwater_protocol::response::Response;
use headwater_protocol::v2::{Request, RequestFrame};
use headwater_tests::cluster::Cluster;
use serde_json::Value;
use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Mutex, mpsc, oneshot};
use tokio::task::{JoinSet, spawn_blocking};

use super::{LARGE_RECORDS, contents, succeed};
use crate::commits::relay::read_frame;
use crate::commits::support::command;

/// What the relay does with a request.
pub(crate) enum Action {
    Forward,
    Disconnect,
    /// Responds with the error in place of the node.
    Refuse(Error),
}

/// An export that exited with 0.
pub(super) struct Export {
    dir: TempDir,
    pub(super) report: Value,
    pub(super) stderr: String,
}

impl Export {
    pub(super) async fn run(node: &str, args: &str) -> Export {
        let dir = tempfile::tempdir().unwrap();
        let mut command = command(node, args);
        command.current_dir(&dir).stderr(Stdio::piped());
        let output = spawn_blocking(move || command.output().unwrap()).await.unwrap();
        assert!(output.status.success(), "{output:?}");
        let report = serde_json::from_slice(&output.stdout).unwrap();
        Export { dir, report, stderr: String::from_utf8(output.stderr).unwrap() }
    }

    /// Exports all shards through [`interleave`].
    pub(super) async fn interleaved(node: &str, before: impl AsyncFnMut(Request) -> Action) -> Export {
        interleave(node, async |relay| Export::run(relay, "export .").await, before).await
    }

    /// What an import restores. Checks the report's totals, and that no other files are left.
    pub(super) async fn contents(&self) -> BTreeMap<ShardName, Vec<Entry>> {
        let target = Cluster::start(LARGE_RECORDS, &[]).await;
        let report = succeed(&target, self.dir.path(), &["import", "."]);
        assert!(report["verified"] == true && report["ignored"] == 0, "{report}");
        let contents = contents(&target).await;
        let sizes = Vec::from_iter(contents.values().flatten().map(|entry| entry.data.len()));
        assert_eq!(self.report["entries"], sizes.len());
        assert_eq!(self.report["bytes"], sizes.iter().sum::<usize>());
        assert_eq!(count_files(self.dir.path()), sizes.len() + 1);
        contents
    }
}

fn count_files(path: &std::path::Path) -> usize {
    fs::read_dir(path).map_or(1, |children| children.map(|child| count_files(&child.unwrap().path())).sum())
}

/// The shard and the first seqno, if the request is a scan.
pub(super) fn scanned(request: &Request) -> Option<(&str, u64)> {
    match request {
        Request::V1(V1::Scan { shard, from, .. }) => Some((shard.as_str(), from.get())),
        _ => None,
    }
}

/// Runs `client` with the relay's address. Holds each request to `node` until `before` returns.
pub(crate) async fn interleave<T>(
    node: &str,
    client: impl AsyncFnOnce(&str) -> T,
    mut before: impl AsyncFnMut(Request) -> Action,
) -> T {
    let plain = |request| if let Request::WithMeta(plain) = request { *plain } else { request };
    interleave_with_meta(node, client, async |request| before(plain(request)).await).await
}

/// Like [`interleave`], but `before` also sees whether metadata is requested.
pub(crate) async fn interleave_with_meta<T>(
    node: &str,
    client: impl AsyncFnOnce(&str) -> T,
    mut before: impl AsyncFnMut(Request) -> Action,
) -> T {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let ((held, mut requests), mut connections) = (mpsc::unbounded_channel(), JoinSet::new());
    let mut client = std::pin::pin!(client(&address));
    loop {
        tokio::select! {
            result = &mut client => return result,
            Ok((socket, _)) = listener.accept() => {
                connections.spawn(relay(socket, node.into(), held.clone()));
            }
            Some((request, action)) = requests.recv() => drop(action.send(before(request).await)),
        }
    }
}

type Held = mpsc::UnboundedSender<(Request, oneshot::Sender<Action>)>;

async fn relay(mut client: TcpStream, node: String, held: Held) -> io::Result<()> {
    let mut node = TcpStream::connect(node).await?;
    client.set_nodelay(true)?;
    node.set_nodelay(true)?;
    let ((mut from_client, mut to_client), (mut from_node, mut to_node)) = (client.split(), node.split());
    tokio::io::copy(&mut (&mut from_client).take(OPENING_BYTES as u64), &mut to_node).await?;
    tokio::io::copy(&mut (&mut from_node).take(OPENING_BYTES as u64), &mut to_client).await?;
    let to_client = Mutex::new(to_client);
    let requests = async {
        loop {
            let frame = read_frame(&mut from_client).await?;
            let id = u64::from_le_bytes(frame[5..13].try_into().unwrap());
            let request = RequestFrame::decode(frame[4], id, frame[13..].to_vec().into()).unwrap().request;
            let request = if let Request::WithId(parts) = request { parts.1 } else { request };
            let (sender, action) = oneshot::channel();
            let _ = held.send((request, sender));
            match action.await.unwrap_or(Action::Disconnect) {
                Action::Forward => to_node.write_all(&frame).await?,
                Action::Disconnect => return Ok(()),
                Action::Refuse(error) => {
                    let mut refusal = Outgoing::default();
                    Response::Error(error).encode(id, &mut refusal);
                    to_client.lock().await.write_all_buf(&mut refusal).await?;
                }
            }
        }
    };
    let responses = async {
        loop {
            let frame = read_frame(&mut from_node).await?;
            to_client.lock().await.write_all(&frame).await?;
        }
    };
    tokio::select! {
        result = requests => result,
        result = responses => result,
    }
}
