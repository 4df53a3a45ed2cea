//! The deprecated forwarders that need a node, or whose crate has no other tests for them. `headwater-wal` and
//! `headwater-timestamp` test their own.
//!
//! This is a separate program because it starts a `Host`, which takes over the process's signals.
#![cfg(test)]
#![allow(deprecated)]

use std::net::TcpStream;
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use headwater_attach::{Choice, Peer, attach, attach_with_formats, probe};
use headwater_coordination::{Coordinator, Error};
use headwater_harness::cluster::{Cluster, PATIENCE, eventually};
use headwater_node::config::Common;
use headwater_node::{Host, Server};
use headwater_protocol::Epoch;
use headwater_protocol::frame::CLIENT;
use headwater_protocol::replication::{Hello, Stand, Transport};
use headwater_rdma::{Export, Link, LinkError, verbs};
use headwater_ro_node::{Beginning, Config, Ended, RoError, follow, follow_v2};
use headwater_security::{Identity, greet};
use uuid::Uuid;

const _: fn(headwater_archive::Keeper) -> headwater_archive::Archiver = |keeper| keeper;

/// The released names of renamed items, at their released paths.
#[allow(unused_imports, reason = "they only have to resolve")]
mod renamed {
    use headwater_attach::{Better, Partial, look};
    use headwater_coordination::Reign;
    use headwater_harness::cluster::assert_behind;
    use headwater_node::{Door, Doors, Place, Places};
    use headwater_rdma::Why::{self, PeerGone};
    use headwater_ro_node::Kept;
    use headwater_rw_node::{
        Holds, Mandate,
        ReignError::{self, Server},
    };
    use headwater_security::GreetingError::Stranger;
    use headwater_wal::checkpoint::{About, set_aside, write_alone};
    use headwater_wal::{
        Appender, Damage, DataDir, Duty, FileError, LogCopy, LogIdentity, ReignOptions, Standing, Wal,
    };

    const _: () = {
        let _ =
            (Wal::alone, Wal::reign, Wal::recycle, Wal::take_duty, Appender::append_quietly, LogCopy::hurry);
        let _ = (LogIdentity::found, LogIdentity::about, DataDir::recycle, DataDir::set_aside);
        let _ = (FileError::is_shortage, Partial::have, Better::is_there);
    };
}

/// Auto traits that released types would have lost through new fields.
const _: () = {
    const fn is_unwind_safe<T: std::panic::UnwindSafe>() {}
    is_unwind_safe::<headwater_wal::DataDir>();
    is_unwind_safe::<headwater_node::Operation>();
    is_unwind_safe::<&headwater_node::Operation>();
};

/// Calling it needs an RDMA device.
type VerbsLink = fn(verbs::Side, TcpStream, Vec<Export>, Duration) -> Result<Arc<dyn Link>, LinkError>;
const _: VerbsLink = verbs::link;

#[tokio::test]
async fn greet_attach_and_probe_reach_an_rw() {
    let cluster = Cluster::start(&[], &[]).await;
    let (rw, status) = (cluster.rw.address(), cluster.rw.status().await);
    let stream = tokio::net::TcpStream::connect(rw).await.unwrap();
    greet(stream, rw, CLIENT, &Identity::default()).await.unwrap();

    let peer = |name: &str| Peer {
        rw: rw.into(),
        hello: Hello {
            node: Uuid::new_v4(),
            name: name.into(),
            address: format!("{name}.invalid:1"),
            cluster: status.cluster.clone(),
            cluster_id: None,
            keeps_log: false,
            pledged: Epoch::NONE,
        },
        at_least: Epoch::NONE,
        rdma: "off".into(),
        identity: Identity::default(),
    };
    let links = [
        probe(&peer("a"), Transport::Tcp).unwrap(),
        attach(&peer("b"), Stand::default(), Choice::Tcp).unwrap().link,
        attach_with_formats(&peer("c"), Stand::default(), Choice::Tcp).unwrap().0.link,
    ];
    assert_eq!(links.map(|link| link.transport()), [headwater_rdma::Transport::Tcp; 3]);
}

#[tokio::test]
async fn follow_runs_an_ro() {
    type Follow = fn(&Host, Server, &Config) -> Result<Ended, RoError>;
    let forwarders: [(&str, Follow); 2] = [
        ("old", |host, server, config| follow(host, server, config, 1024, Beginning::anew(None, None))),
        ("v2", |host, server, config| {
            follow_v2(host, server, config, 1024, Beginning::anew(None, None).into())
        }),
    ];
    let cluster = Cluster::start(&[], &[]).await;
    for (name, forwarder) in forwarders {
        let common = Common {
            http_listen: "off".into(),
            cluster: cluster.rw.status().await.cluster,
            ..Common::new(name, "127.0.0.1:0")
        };
        let config: Config =
            serde_json::from_value(serde_json::json!({ "rw": cluster.rw.address(), "transport": "tcp" }))
                .unwrap();
        let (started, stop) = tokio::sync::oneshot::channel();
        let ro = thread::spawn(move || {
            let (host, server, _) = Host::start(common).unwrap();
            assert!(started.send(host.stop.clone()).is_ok());
            forwarder(&host, server, &config)
        });
        let stop = stop.await.unwrap();
        cluster.rw.until("the RO attaches", |status| status.replicas.iter().any(|ro| ro.name == name)).await;
        stop.stop();
        eventually("the RO stops", || std::future::ready(ro.is_finished().then_some(()))).await;
        assert!(matches!(ro.join().unwrap(), Ok(Ended::Stopped)));
    }
}

#[tokio::test]
async fn connect_passes_its_arguments_on() {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let endpoints = [listener.local_addr().unwrap().to_string()];
    let ttl = Duration::from_secs(3);
    assert!(Coordinator::connect(&endpoints, "test", ttl).await.is_ok());
    let invalid = Coordinator::connect(&endpoints, "a/b", ttl).await;
    assert!(matches!(invalid, Err(Error::Invalid(why)) if why.contains("a/b")));
}

#[test]
fn route_fails_for_an_address_without_an_rdma_device() {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let route = verbs::route(listener.local_addr().unwrap(), None, PATIENCE);
    assert!(matches!(route, Err(LinkError::Io { .. })));
}
