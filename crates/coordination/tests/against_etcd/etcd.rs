//! What the keys of the test's cluster say.

use etcd_client::KeyValue;
use headwater_coordination::Holder;
pub(crate) use headwater_tests::etcd::Etcd;

/// The key of the test's cluster, if it is there.
pub(crate) async fn get(etcd: &Etcd, key: &str) -> Option<KeyValue> {
    let key = format!("/headwater/test/{key}");
    etcd.connect().await.get(key, None).await.expect("etcd answers").take_kvs().pop()
}

/// Who a key says reigns or reigned.
pub(crate) async fn holder(etcd: &Etcd, key: &str) -> Option<Holder> {
    let kv = get(etcd, key).await?;
    Some(serde_json::from_slice(kv.value()).expect("it is a holder's JSON"))
}
