//! Which requests and connections the API admits.

use headwater_tests::kit::flags::API;
use headwater_tests::kit::{Http, NodeExt, http_get};
use tokio::io::AsyncReadExt;

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn p1_the_api_is_off_by_default() {
    let cluster = Cluster::start(&API[..1], &[]).await;
    for request in ["GET /shards", "POST /shards/a", "GET /feed", "GET /openapi.json"] {
        cluster.rw.http().await.call(request, "").await.error(404, "api-disabled");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn p2_foreign_origins_and_host_names_are_refused() {
    let cluster = cluster(&[("http-hosts", "balancer")], 0).await;
    for headers in [
        "Sec-Fetch-Site: cross-site",
        "Host: balancer | Origin: http://other",
        "Host: other | Origin: http://other",
    ] {
        for request in ["GET /shards", "POST /shards/a", "OPTIONS /shards/a"] {
            cluster.rw.http().await.call(&format!("{request} | {headers}"), "").await.error(403, "denied");
        }
    }
    let mut http = cluster.rw.http().await;
    assert_eq!(
        http.call("POST /shards/a | Host: balancer:80 | Content-Type: text/html", "<b>").await.ok()["seqno"],
        0
    );
    let raw = http.get("/shards/a | Accept: text/html, application/octet-stream").await;
    let headers = ["content-type", "x-content-type-options", "cross-origin-resource-policy", "cache-control"];
    assert_eq!(
        headers.map(|name| &raw.headers[name]),
        ["application/octet-stream", "nosniff", "same-origin", "no-store"]
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn sessions_are_limited_may_stay_idle_and_leave_room_for_probes() {
    let cluster = cluster(&[("connections-max", "20")], 0).await;
    let address = cluster.rw.http_address().await;
    let mut sessions = Vec::new();
    let refusal = loop {
        let mut http = Http::at(&address).await;
        match http.get("/shards").await {
            response if response.status == 200 && sessions.len() < 20 => sessions.push(http),
            response => break response.error(503, "overloaded"),
        }
    };
    assert!(
        sessions.len() >= 15 && refusal["message"].as_str().unwrap().contains("connections_max"),
        "{refusal}"
    );

    // An `EventSource` would give up at that status.
    let mut streams = Vec::new();
    for request in ["/feed | Accept: text/event-stream", "/watch/a | Last-Event-ID: 0-0"] {
        let event = loop {
            let mut stream = Http::at(&address).await.stream(request).await;
            match stream.next().await.unwrap() {
                // The permit of one of the test's status requests has become free.
                event if event.starts_with("event: caught-up") && streams.len() < 5 => streams.push(stream),
                event => break event,
            }
        };
        assert!(event.starts_with("event: failure\nretry: ") && event.contains("connections_max"), "{event}");
    }
    drop(streams);

    // Silent connections shed only each other, and then time out.
    let mut silent = join_all((0..50).map(|_| Http::at(&address))).await;
    assert_eq!(http_get(&address, "/readyz", "").await.0, 200);
    let closed = join_all(silent.iter_mut().map(async |http| http.socket.read_to_end(&mut Vec::new()).await));
    tokio::time::timeout(Duration::from_secs(60), closed).await.unwrap();
    for http in sessions {
        http.stream("/feed").await.event("caught-up").await;
    }
    let is_released = |report: &headwater_protocol::status::NodeStatus| {
        report.memory.as_ref().unwrap().client_bytes < 128 << 10
    };
    cluster.rw.until("the abandoned streams have ended", is_released).await;
    Http::at(&address).await.get("/shards").await.ok();
}

#[tokio::test(flavor = "multi_thread")]
async fn an_incomplete_body_is_not_written() {
    let cluster = cluster(&[], 0).await;
    for (framing, body) in [("Content-Length: 9", "half"), ("Transfer-Encoding: chunked", "4\r\nhalf\r\n")] {
        let mut http = cluster.rw.http().await;
        http.send(&format!("POST /shards/a | {framing}"), body).await;
        tokio::io::AsyncWriteExt::shutdown(&mut http.socket).await.unwrap();
        http.receive().await.error(400, "invalid-argument");
    }
    let mut http = cluster.rw.http().await;
    http.get("/shards/a").await.error(404, "unknown-shard");
    http.call("POST /shards/a | Content-Length: 99999 | Expect: 100-continue", "")
        .await
        .error(413, "invalid-argument");
}
