//! Each operation, at the RW and through an RO. These tests also pin the routes, parameters and fields.

use headwater_tests::cluster::Node;
use headwater_tests::kit::{Http, NodeExt};

use super::*;

/// Runs `check` on the RW of one cluster, and on the RO of another.
async fn on_each_role(check: impl AsyncFn(Http)) {
    for ros in [0, 1] {
        let cluster = cluster(&[], ros).await;
        let node = cluster.nodes().last().unwrap();
        check(node.http().await).await;
        assert_eq!(node.status().await.errors.get("not-writable").unwrap_or(&0), &0);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_head_has_an_etag_that_conditions_reads_and_writes() {
    on_each_role(async |mut http| {
        assert!(http.get("/shards/a/b").await.error(404, "unknown-shard")["lsn"].is_u64());
        for absent in ["*", "\"0\""] {
            let error = http
                .call(&format!("POST /shards/a/b | If-Match: {absent}"), "x")
                .await
                .error(412, "mismatch");
            assert_eq!(error.get("head"), None);
        }
        let written =
            http.call("POST /shards/a/b | If-None-Match: * | Content-Type: application/json", "{ }").await;
        let lsn = &written.ok()["lsn"];
        assert_eq!(written.ok(), json!({ "seqno": 0, "lsn": lsn, "repeated": false }));
        let head = http.get(&format!("/shards/a%2Fb?consistency=at-least:{lsn}")).await;
        assert_eq!([&written.headers["etag"], &head.headers["etag"]], ["\"0\""; 2]);
        let (head, time) = (head.ok(), head.ok()["entry"]["time"].take());
        assert_eq!(
            head["entry"],
            json!({ "seqno": 0, "lsn": lsn, "step": 0, "time": time, "bytes": 3, "data": "{ }" })
        );
        assert!(
            humantime::parse_rfc3339(time.as_str().unwrap()).is_ok()
                && head["lsn"] == *lsn
                && head["served"].is_string()
        );

        for (seqno, tags) in (1..).zip(["\"0\"", "W/\"1\"", "2", "\"9\", \"3\"", "*"]) {
            assert_eq!(
                http.call(&format!("POST /shards/a/b | If-Match: {tags}"), b"\xff\0").await.ok()["seqno"],
                seqno
            );
        }
        for stale in [
            "POST /shards/a/b",
            "PUT /shards/a/b",
            "GET /shards/a/b",
            "DELETE /shards/a/b",
            "DELETE /entries/a/b?cut=1",
        ] {
            assert_eq!(
                http.call(&format!("{stale} | If-Match: \"4\""), "").await.error(412, "mismatch")["head"],
                5
            );
        }
        http.call("PUT /shards/a/b | If-None-Match: *", "x").await.error(412, "mismatch");
        assert_eq!(http.get("/shards/a/b | If-None-Match: \"5\"").await.status, 304);
        assert_eq!(http.get("/shards/a/b | If-None-Match: \"5-gzip\"").await.status, 200);
        assert_eq!(http.get("/shards/a/b | If-None-Match: \"5-gzip\", \"5\"").await.status, 304);
        assert_eq!(http.get("/shards/a/b | If-None-Match: \"4\"").await.ok()["entry"]["data_base64"], "/wA=");
        let raw = http.get("/shards/a/b | Accept: application/json;q=0.5, application/octet-stream").await;
        assert!(raw.body == b"\xff\0" && raw.headers.contains_key("headwater-lsn"), "{raw:?}");
        http.send("HEAD /shards/a/b", "").await;
        assert_eq!(http.receive_head().await.headers["etag"], "\"5\"");

        assert_eq!(http.call("DELETE /shards/a/b | If-Match: \"5\"", "").await.ok()["removed"], 6);
        http.get("/shards/a/b").await.error(404, "unknown-shard");
        for (request, status, code) in [
            ("POST /shards/a/b", 410, "invalid-argument"),
            ("POST /shards/a/b | If-None-Match: *", 410, "invalid-argument"),
            ("PUT /shards/a/b | If-Match: \"5\"", 412, "mismatch"),
            ("PUT /shards/a/b | If-Match: *", 412, "mismatch"),
        ] {
            let error = http.call(request, "x").await.error(status, code);
            assert!(error["reason"] == "shard-deleted" && error["head"] == 5, "{error}");
        }
        assert_eq!(http.call("PUT /shards/a/b", "").await.ok()["seqno"], 6);
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn commits_scans_listings_and_truncates() {
    on_each_role(async |mut http| {
        let append = |shard, data| json!({ "op": "append", "shard": shard, "data": data });
        let commit = json!({
            "conditions": [{ "if": "version", "shard": "x", "lsn": 0 }, { "if": "head", "shard": "a", "head": null }],
            "operations": [append("a", "0"), append("a", "1"), append("a", "2"), append("b é+", "3"), append("c", ""), { "op": "delete", "shard": "c" }],
        });
        let done = http.call("POST /commit?commit=local", format!("\u{feff}{commit:#}")).await.ok();
        assert_eq!(column(&done["effects"], "seqno"), json!([0, 1, 2, 0, 0, null]));
        assert_eq!(done["effects"][5], json!({ "shard": "c", "removed": 1 }));
        let conflict = http.call("POST /commit", commit.to_string()).await.error(412, "mismatch");
        assert!(conflict["condition"] == 1 && conflict["head"] == 2 && conflict["lsn"].is_u64(), "{conflict}");

        for (path, list, field, expected, more) in [
            ("/entries/a", "entries", "step", json!([0, 1, 2]), false),
            ("/entries/a?from=1&limit=1", "entries", "data", json!(["1"]), true),
            ("/entries/a?last=2", "entries", "seqno", json!([1, 2]), true),
            ("/entries/b%20%C3%A9+", "entries", "data", json!(["3"]), false),
            ("/entries/c", "entries", "data", json!([]), false),
            ("/shards?limit=1", "shards", "entries", json!([3]), true),
            ("/shards?prefix=b+", "shards", "shard", json!(["b é+"]), false),
            ("/shards?after=a&deleted=true", "shards", "deleted", json!([false, true]), false),
        ] {
            let page = http.get(path).await.ok();
            assert_eq!((column(&page[list], field), &page["more"]), (expected, &json!(more)), "{path}");
        }
        let heads = http.call("POST /heads", r#"{"shards": ["x", "c", "a"]}"#).await.ok()["shards"].take();
        assert_eq!(column(&heads, "head"), json!([null, 0, 2]));
        assert_eq!(column(&column(&heads, "entry"), "step"), json!([null, null, 2]));

        assert_eq!(http.call("DELETE /entries/a?cut=3", "").await.error(409, "cut-above-head")["head"], 2);
        http.call("DELETE /entries/x?cut=0", "").await.error(404, "unknown-shard");
        let cut = http.call("DELETE /entries/a?cut=2", "").await.ok();
        assert_eq!(cut["removed"], 2);
        assert_eq!(
            http.call("POST /heads", r#"{"shards": ["a"], "data": false}"#).await.ok()["shards"][0],
            json!({ "shard": "a", "first": 2, "head": 2, "entries": 1, "bytes": 1, "deleted": false, "changed_lsn": cut["lsn"], "entry": null })
        );
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn producers_and_retention() {
    on_each_role(async |mut http| {
        for (sequence, seqno, repeated) in [(7, 0, false), (8, 1, false), (7, 0, true)] {
            let done = http.call(&format!("POST /shards/a?producer=p&sequence={sequence}"), "x").await.ok();
            assert!(done["seqno"] == seqno && done["repeated"] == repeated, "{done}");
        }
        http.call("POST /shards/a?producer=p&sequence=8", "other").await.error(400, "invalid-argument");

        let policy = json!({
            "prefix": "a", "max_entries": 1, "max_bytes": 500, "max_age_ms": 90_000, "tombstone_age_ms": 7,
        });
        for changed in [true, false] {
            assert_eq!(
                http.call("PUT /retention", policy.to_string()).await.ok(),
                json!({ "changed": changed })
            );
        }
        assert_eq!(http.get("/retention").await.ok()["policies"], json!([policy]));
        for changed in [true, false] {
            assert_eq!(http.call("DELETE /retention?prefix=a", "").await.ok()["changed"], changed);
        }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bad_request_names_its_cause_writes_nothing_and_keeps_the_connection() {
    let (long, large) = (format!("GET /shards/{}", "n".repeat(1025)), "x".repeat(8 << 20));
    let chunked = format!("4000\r\n{}\r\n1\r\nx\r\n0\r\n\r\n", &large[..0x4000]);
    let nested = format!(r#"{{"operations": [{{"x": [{}0]}}]}}"#, "[],".repeat(100_000));
    on_each_role(async |mut http| {
        for (request, body, status, cause) in [
            ("GET /shards/", "", 400, "empty"),
            (&long, "", 400, "1024"),
            ("POST /shards/%ff", "x", 400, "UTF-8"),
            ("GET /shards?prefix=%ff", "", 400, "UTF-8"),
            ("POST /shards/a?expected=1", &large, 400, "`expected`"),
            ("POST /shards/a?consistency=strong", "x", 400, "`consistency`"),
            ("POST /shards/a?commit=all", "x", 400, "commit"),
            ("POST /shards/a?timeout_ms=0", "x", 400, "timeout_ms"),
            ("POST /shards/a?producer=p", "x", 400, "together"),
            ("POST /shards/a?producer=p&sequence=1 | If-Match: 0", "x", 400, "If-Match"),
            ("POST /shards/a | If-Match: undefined", "x", 400, "if-match"),
            ("POST /shards/a | If-Match:", "x", 400, "if-match"),
            ("POST /shards/a | If-None-Match: 1", "x", 400, "either"),
            ("POST /shards/a | Content-Encoding: gzip", "x", 400, "content-encoding"),
            ("POST /shards/a | Transfer-Encoding: gzip, chunked", "0\r\n\r\n", 400, "Transfer-Encoding"),
            ("POST /shards/a", &large, 413, "entry_bytes_max"),
            ("POST /shards/a | Transfer-Encoding: chunked", &chunked, 413, "entry_bytes_max"),
            ("POST /shards/@pg/tables", "x", 400, "reserved"),
            ("PUT /shards/@pg/.retention", "{}", 400, "reserved"),
            ("GET /shards/a?consistency=weak", "", 400, "strong, eventual"),
            ("GET /entries/a?limit=0", "", 400, "limit"),
            ("GET /entries/a?from=1&from=2", "", 400, "duplicate"),
            ("GET /entries/a?from=9223372036854775808", "", 400, "at most"),
            ("GET /entries/a?from=1&last=2", "", 400, "combined"),
            ("DELETE /entries/a", "", 400, "`cut`"),
            ("DELETE /shards/a", r#"{"cut": 1}"#, 400, "no body"),
            ("POST /commit | If-Match: 0", "{}", 400, "if-match"),
            ("POST /commit", "{}", 400, "neither"),
            ("POST /commit", "[]", 400, "object"),
            ("POST /commit", &nested, 413, "values"),
            ("PUT /retention", r#"{"max_entries": 1}"#, 400, "`prefix`"),
            ("PUT /retention", r#"{"prefix": "", "max_entries": 0}"#, 400, "above 0"),
            ("GET /feed?since=now&after_lsn=1", "", 400, "at most one"),
            ("GET /feed?since=yesterday", "", 400, "`since`"),
            ("GET /feed | Last-Event-ID: 1-0", "", 400, "Last-Event-ID"),
        ] {
            let error = http.call(request, body).await.error(status, "invalid-argument");
            assert!(error["message"].as_str().unwrap().contains(cause), "{request}: {error}");
        }
        http.get("/nothing").await.error(404, "no-route");
        let wrong = http.get("/commit").await;
        wrong.error(405, "no-route");
        assert_eq!(wrong.headers["allow"], "POST");
        assert_eq!(http.get("/shards?deleted=true").await.ok()["shards"], json!([]));
        http.call("POST /shards/a | If-None-Match: *", &large[..0x4000]).await.ok();
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn of_concurrent_conditional_writes_exactly_one_wins() {
    let cluster = cluster(&[], 1).await;
    let mut all = join_all((0..4).flat_map(|_| cluster.nodes()).map(Node::http)).await;
    for round in 0..10 {
        // Only the first round creates the shard. The others recreate it.
        for (condition, winners) in [
            ("If-None-Match: *", 1),
            (&*format!("If-Match: {}", 18 * round), 1),
            ("If-Match: *", 8),
            ("X: none", 8),
        ] {
            if condition == "X: none" {
                all[0].call("DELETE /shards/a", "").await.ok();
            }
            let request = format!("PUT /shards/a?timeout_ms=60000 | {condition}");
            let responses = join_all(all.iter_mut().map(|http| http.call(&request, "x"))).await;
            let count = |status| responses.iter().filter(|response| response.status == status).count();
            assert_eq!((count(200), count(412)), (winners, 8 - winners), "{condition}");
        }
        assert_eq!(all[1].call("DELETE /shards/a", "").await.ok()["removed"], 8);
    }
}
