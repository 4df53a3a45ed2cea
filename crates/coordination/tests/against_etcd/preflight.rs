//! What only an election needs is checked in advance.

use etcd_client::{Client, ConnectOptions, Permission, RoleRevokePermissionOptions};
use headwater_coordination::Coordinator;
use headwater_tests::cluster::eventually;

use crate::etcd::{Etcd, get};
use crate::{LONG, SHORT, coordinator, member};

async fn reports(coordinator: &Coordinator, text: &str) {
    eventually(text, async || coordinator.failure().filter(|failure| failure.contains(text))).await;
}

#[tokio::test]
async fn a_full_quota_is_reported_before_an_election() {
    let etcd = Etcd::start_with(&["--quota-backend-bytes=1000000"]).await;
    let coordinator = coordinator(&[etcd.endpoint()], LONG).await;
    let _announced = coordinator.announce(member("a", 8));
    let key = format!("nodes/{}", member("a", 8).node);
    eventually("it is announced", async || get(&etcd, &key).await).await;
    etcd.connect().await.put("filler", vec![0; 1_000_000], None).await.expect_err("it exceeds the quota");
    reports(&coordinator, "NOSPACE").await;
}

#[tokio::test]
async fn a_missing_permission_is_reported_before_an_election() {
    let etcd = Etcd::start().await;
    etcd.enable_auth("ann", "sesame").await.unwrap();
    let options = ConnectOptions::new().with_user("root", "sesame");
    let mut root = Client::connect([etcd.endpoint()], Some(options)).await.unwrap();
    let prefix = RoleRevokePermissionOptions::new().with_prefix();
    root.role_revoke_permission("ann", "/headwater/", Some(prefix)).await.unwrap();
    for permission in [Permission::read("/headwater/"), Permission::read_write("/headwater/test/nodes/")] {
        root.role_grant_permission("ann", permission.with_prefix()).await.unwrap();
    }
    let coordinator = coordinator(&[&format!("ann:sesame@{}", etcd.endpoint())], SHORT).await;
    let _announced = coordinator.announce(member("a", 8));
    reports(&coordinator, "grant the etcd user readwrite").await;
    assert_eq!(coordinator.members().await.unwrap(), [member("a", 8)]);

    root.role_grant_permission("ann", Permission::read_write("/headwater/test/").with_prefix())
        .await
        .unwrap();
    eventually("the problem ends", async || coordinator.failure().is_none().then_some(())).await;
    assert_eq!(coordinator.last().await.unwrap(), None, "the check has written nothing");
}
