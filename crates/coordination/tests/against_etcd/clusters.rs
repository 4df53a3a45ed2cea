//! Clusters with one name and different ids. A coordinator without an affiliation writes what version 0.1.0 does.

use std::sync::Arc;

use futures_util::StreamExt;
use futures_util::future::BoxFuture;
use headwater_coordination::{Affiliation, Coordinator, Holder, Membership, Previous};
use headwater_protocol::Epoch;
use headwater_tests::cluster::{PATIENCE, eventually};
use uuid::Uuid;

use crate::etcd::{Etcd, get, holder};
use crate::{acquire, candidate, coordinator, held, member};

const ORIGINAL: Uuid = Uuid::from_u128(1);
const COPY: Uuid = Uuid::from_u128(2);

async fn node_of(etcd: &Etcd, cluster: Uuid) -> Coordinator {
    let coordinator = coordinator(&[etcd.endpoint()], PATIENCE).await;
    coordinator.set_affiliation(Affiliation::Member(cluster));
    coordinator
}

async fn followed(coordinator: &Coordinator) -> Option<Holder> {
    coordinator.watch().next().await.expect("it never ends")
}

#[tokio::test]
async fn a_copy_neither_takes_nor_follows_nor_ranks_by_the_originals_keys() {
    let etcd = Etcd::start().await;
    let (original, copy) = (node_of(&etcd, ORIGINAL).await, node_of(&etcd, COPY).await);
    let empty = coordinator(&[etcd.endpoint()], PATIENCE).await;
    empty.set_affiliation(Affiliation::Joining);
    let _not_yet = empty.announce(member("empty", 0));
    let a = acquire(&original, "a", 7).await;
    assert_eq!((followed(&copy).await, followed(&empty).await), (None, Some(candidate("a", 7))));
    assert!(copy.failure().unwrap().contains("another id"));
    a.resign().await.unwrap();

    let x = acquire(&copy, "x", 3).await;
    assert_eq!((x.previous(), get(&etcd, "rw").await.is_none()), (Previous::None, true));
    assert_eq!(held(&copy, "y", 4).await, candidate("x", 3));
    assert_eq!((copy.failure(), followed(&empty).await), (None, Some(candidate("x", 3))), "a real restore");

    let _announced = (original.announce(member("b", 8)), copy.announce(member("y", 16)));
    for (coordinator, own) in [(&original, member("b", 8)), (&copy, member("y", 16))] {
        eventually("it is announced", async || {
            coordinator.members().await.unwrap().contains(&own).then_some(())
        })
        .await;
    }
    assert_eq!(original.members().await.unwrap(), [member("b", 8)]);
    assert_eq!(copy.members().await.unwrap(), [member("y", 16)]);
    assert_eq!(followed(&empty).await, None, "it cannot know which cluster is meant");
    assert!(empty.failure().unwrap().contains("set `rw` or `peers`"));

    let b = acquire(&original, "b", 8).await;
    assert_eq!((b.previous(), original.failure()), (Previous::Epoch(Epoch::new(7)), None));
    assert_eq!(holder(&etcd, "rw").await, Some(candidate("b", 8)));
    assert!(x.holds());
}

struct Evidence {
    listed: Option<bool>,
}

impl Membership for Evidence {
    fn lists(&self, _: Uuid) -> BoxFuture<'_, Option<bool>> {
        Box::pin(async { self.listed })
    }
}

#[tokio::test]
async fn a_key_without_a_cluster_id_excludes_only_its_holders_cluster() {
    let etcd = Etcd::start().await;
    let released = coordinator(&[etcd.endpoint()], PATIENCE).await;
    let old = acquire(&released, "old", 1).await;
    let node = async |listed| node_of(&etcd, ORIGINAL).await.with_membership(Arc::new(Evidence { listed }));
    for (case, listed, is_own) in [
        ("a member", Some(true), true),
        ("possibly a member that joined later", Some(false), true),
        ("seen from a restored directory", None, false),
    ] {
        assert_eq!(followed(&node(listed).await).await.is_some(), is_own, "{case}");
    }
    let upgraded = node(Some(true)).await;
    assert_eq!(held(&upgraded, "new", 2).await, candidate("old", 1));
    old.resign().await.unwrap();
    let _new = acquire(&upgraded, "new", 2).await;
    assert_eq!(held(&released, "old", 3).await, candidate("new", 2));
}
