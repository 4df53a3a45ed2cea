//! The header `Idempotency-Key`.

use headwater_tests::kit::{ClusterExt, NodeExt, scan_data};

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn a_resent_write_gets_its_first_response_from_any_node() {
    let cluster = cluster(&[], 1).await;
    let mut rw = cluster.rw.http().await;
    let mut ro = cluster.ros[0].http().await;
    let commit = json!({ "operations": [{ "op": "append", "shard": "a", "data": "4" }] }).to_string();
    let mut sent = Vec::new();
    for (key, (request, body, status)) in [
        ("PUT /shards/a | If-Match: *", "never", 412),
        ("PUT /shards/a | If-None-Match: *", "0", 200),
        ("POST /shards/a", "1", 200),
        ("PUT /shards/a | If-Match: 7, 1", "2", 200),
        ("DELETE /entries/a?cut=1", "", 200),
        ("DELETE /shards/a | If-Match: *", "", 200),
        ("POST /shards/a", "never", 410),
        ("PUT /shards/a | If-None-Match: *", "3", 200),
        ("POST /commit", &commit, 200),
        ("PUT /retention", r#"{"prefix": "z", "max_entries": 1}"#, 200),
        ("DELETE /retention?prefix=z", "", 200),
    ]
    .into_iter()
    .enumerate()
    {
        let http = if key % 2 == 0 { &mut rw } else { &mut ro };
        let response = http.call(&format!("{request} | Idempotency-Key: \"{key}\""), body).await;
        let text = String::from_utf8(response.body).unwrap();
        assert!(response.status == status && !text.contains(r#""repeated":true"#), "{request}: {text}");
        let expected = (status, text.replace(r#""repeated":false"#, r#""repeated":true"#));
        sent.push((format!("{request} | Idempotency-Key: {key}"), body, expected));
    }
    for http in [&mut rw, &mut ro] {
        for (request, body, expected) in &sent {
            let response = http.call(request, body).await;
            assert_eq!(&(response.status, String::from_utf8(response.body).unwrap()), expected, "{request}");
        }
        let reused = http.call("POST /shards/a | Idempotency-Key: 2", "other").await;
        assert_eq!(reused.error(422, "invalid-argument")["reason"], "request-id-reused");
        for key in ["", "\"\"", "ä", "a | Idempotency-Key: b", &"x".repeat(256)] {
            http.call(&format!("POST /shards/a | Idempotency-Key: {key}"), "")
                .await
                .error(400, "invalid-argument");
        }
    }
    assert_eq!(scan_data(&cluster.unrecorded_client().await, "a").await, ["3", "4"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn p3_a_node_that_cannot_look_a_key_up_does_not_report_a_failure() {
    let mut cluster = cluster(&[], 1).await;
    let mut ro = cluster.ros[0].http().await;
    let request = |ms| format!("POST /shards/a?timeout_ms={ms} | Idempotency-Key: k");
    ro.call(&request(60_000), "x").await.ok();
    cluster.rw.kill();
    cluster.ros[0].until("it is detached", |status| !status.upstream.as_ref().unwrap().connected).await;
    let response: Value = serde_json::from_slice(&ro.call(&request(200), "x").await.body).unwrap();
    assert!(
        response["error"]["outcome_unknown"] == true && response["error"]["retryable"] == true,
        "{response}"
    );
    cluster.rw.start().await;
    assert_eq!(ro.call(&request(60_000), "x").await.ok()["repeated"], true);
}
