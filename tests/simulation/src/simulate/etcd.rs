//! A single etcd member for simulated clusters. Nodes reach it over gRPC with their usual client.
//!
//! It has the requests that nodes send, and rejects the others. `headwater chaos` runs a real etcd.

mod store;

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use etcd_client::proto::*;
use futures_util::stream::{self, BoxStream, StreamExt, TryStreamExt};
use tokio::sync::watch;
use tonic::transport::Server;
use tonic::{Request, Response, Status, Streaming};

use self::store::Store;

/// How often etcd looks for expired leases.
const EXPIRY_INTERVAL: Duration = Duration::from_millis(500);
/// The id of the only member.
const MEMBER_ID: u64 = 1;

type Reply<T> = Result<Response<T>, Status>;
type Replies<T> = BoxStream<'static, Result<T, Status>>;

/// The store. Its receivers are notified of each new revision.
#[derive(Clone)]
struct Etcd(watch::Sender<Store>);

/// Serves an empty store until the process is killed. `incarnation` keeps its lease ids apart from an earlier store's.
pub(super) fn serve(address: SocketAddr, incarnation: i64) {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
    let etcd = Etcd(watch::Sender::new(Store::new(incarnation)));
    let server = Server::builder()
        .add_service(PbKvServer::new(etcd.clone()))
        .add_service(PbClusterServer::new(etcd.clone()))
        .add_service(PbLeaseServer::new(etcd.clone()))
        .add_service(PbWatchServer::new(etcd.clone()));
    runtime.spawn(async move {
        loop {
            tokio::time::sleep(EXPIRY_INTERVAL).await;
            etcd.change(|store| store.expire(Instant::now()));
        }
    });
    runtime.block_on(server.serve(address)).expect("etcd can listen");
}

impl Etcd {
    fn change<T>(&self, change: impl FnOnce(&mut Store) -> T) -> T {
        let mut result = None;
        self.0.send_if_modified(|store| {
            let before = store.revision();
            result = Some(change(store));
            store.revision() != before
        });
        result.expect("the closure has run")
    }
}

fn unsupported<T>(what: &str) -> Result<T, Status> {
    Err(Status::unimplemented(format!("the simulated etcd does not support {what}")))
}

#[tonic::async_trait]
impl PbKvService for Etcd {
    type RangeStreamStream = Replies<PbRangeStreamResponse>;

    async fn range(&self, request: Request<PbRangeRequest>) -> Reply<PbRangeResponse> {
        Ok(Response::new(self.0.borrow().range(request.get_ref())))
    }

    async fn txn(&self, request: Request<PbTxnRequest>) -> Reply<PbTxnResponse> {
        self.change(|store| store.txn(request.into_inner())).map(Response::new)
    }

    async fn range_stream(&self, _: Request<PbRangeRequest>) -> Reply<Self::RangeStreamStream> {
        unsupported("streamed ranges")
    }

    async fn put(&self, _: Request<PbPutRequest>) -> Reply<PbPutResponse> {
        unsupported("puts outside a transaction")
    }

    async fn delete_range(&self, _: Request<PbDeleteRequest>) -> Reply<PbDeleteResponse> {
        unsupported("deletions outside a transaction")
    }

    async fn compact(&self, _: Request<PbCompactionRequest>) -> Reply<PbCompactionResponse> {
        unsupported("compaction")
    }
}

#[tonic::async_trait]
impl PbLeaseService for Etcd {
    type LeaseKeepAliveStream = Replies<PbLeaseKeepAliveResponse>;

    async fn lease_grant(&self, request: Request<PbLeaseGrantRequest>) -> Reply<PbLeaseGrantResponse> {
        let ttl = request.get_ref().ttl;
        let id = self.change(|store| store.grant(ttl, Instant::now()));
        Ok(Response::new(PbLeaseGrantResponse { id, ttl, ..Default::default() }))
    }

    async fn lease_revoke(&self, request: Request<PbLeaseRevokeRequest>) -> Reply<PbLeaseRevokeResponse> {
        self.change(|store| store.revoke(request.get_ref().id))?;
        Ok(Response::new(PbLeaseRevokeResponse::default()))
    }

    async fn lease_keep_alive(
        &self,
        requests: Request<Streaming<PbLeaseKeepAliveRequest>>,
    ) -> Reply<Self::LeaseKeepAliveStream> {
        let etcd = self.clone();
        let renew = move |PbLeaseKeepAliveRequest { id }| {
            let ttl = etcd.change(|store| store.renew(id, Instant::now()));
            PbLeaseKeepAliveResponse { id, ttl, ..Default::default() }
        };
        Ok(Response::new(requests.into_inner().map_ok(renew).boxed()))
    }

    async fn lease_time_to_live(
        &self,
        request: Request<PbLeaseTimeToLiveRequest>,
    ) -> Reply<PbLeaseTimeToLiveResponse> {
        Ok(Response::new(self.0.borrow().time_to_live(request.get_ref().id, Instant::now())))
    }

    async fn lease_leases(&self, _: Request<PbLeaseLeasesRequest>) -> Reply<PbLeaseLeasesResponse> {
        unsupported("listing leases")
    }
}

#[tonic::async_trait]
impl PbWatchService for Etcd {
    type WatchStream = Replies<PbWatchResponse>;

    /// Sends an empty event after each change. A node watches all keys, and ignores the event's contents.
    async fn watch(&self, requests: Request<Streaming<PbWatchRequest>>) -> Reply<Self::WatchStream> {
        let request = requests.into_inner().message().await?.and_then(|request| request.request_union);
        let Some(PbWatchRequestUnion::CreateRequest(watch)) = request else {
            return unsupported("this watch request");
        };
        let changes =
            stream::unfold((self.0.subscribe(), watch.start_revision), |(mut store, next)| async move {
                let revision = store.wait_for(|store| store.revision() >= next).await.ok()?.revision();
                let event = PbWatchResponse { events: vec![PbEvent::default()], ..Default::default() };
                Some((event, (store, revision + 1)))
            });
        let created = PbWatchResponse { created: true, ..Default::default() };
        let responses = stream::iter([created]).chain(changes);
        Ok(Response::new(responses.map(Ok).boxed()))
    }
}

#[tonic::async_trait]
impl PbClusterService for Etcd {
    async fn member_list(&self, _: Request<PbMemberListRequest>) -> Reply<PbMemberListResponse> {
        let header = Some(PbResponseHeader { member_id: MEMBER_ID, ..Default::default() });
        let members = vec![PbMember { id: MEMBER_ID, ..Default::default() }];
        Ok(Response::new(PbMemberListResponse { header, members }))
    }

    async fn member_add(&self, _: Request<PbMemberAddRequest>) -> Reply<PbMemberAddResponse> {
        unsupported("changes of its members")
    }

    async fn member_remove(&self, _: Request<PbMemberRemoveRequest>) -> Reply<PbMemberRemoveResponse> {
        unsupported("changes of its members")
    }

    async fn member_update(&self, _: Request<PbMemberUpdateRequest>) -> Reply<PbMemberUpdateResponse> {
        unsupported("changes of its members")
    }

    async fn member_promote(&self, _: Request<PbMemberPromoteRequest>) -> Reply<PbMemberPromoteResponse> {
        unsupported("changes of its members")
    }
}
