//! `headwater retention`, and retention in the status.

use headwater_client::Commit;
use headwater_protocol::Error;
use headwater_protocol::request::Request;
use headwater_protocol::status::ProblemKind::RetentionUnenforced;
use headwater_tests::cluster::{Cluster, eventually};
use headwater_tests::kit::flags::HTTP;
use headwater_tests::kit::{
    Action, ClusterExt, NodeExt, cli_at, committed, http_get, interleave, scan_data, shard as name,
    until_cleared, until_shown,
};
use serde_json::json;

/// Runs `headwater retention`, and checks its exit code. Returns standard output and standard error.
#[track_caller]
fn run(node: &str, args: &str, code: i32) -> (String, String) {
    let args = Vec::from_iter(args.split(' ').map(|arg| arg.trim_matches('\'')));
    let output = cli_at(node, "retention").args(&args).run_blocking().expect_code(code);
    (output.stdout, output.stderr)
}

/// The output of a command that succeeds without a warning.
#[track_caller]
fn text(node: &str, args: &str) -> String {
    let (stdout, stderr) = run(node, args, 0);
    assert_eq!(stderr, "");
    Vec::from_iter(stdout.split_whitespace()).join(" ")
}

#[track_caller]
fn assert_has(text: &str, expected: &str) {
    assert!(text.contains(expected), "{expected} is not in {text}");
}

#[tokio::test(flavor = "multi_thread")]
async fn policies_are_set_listed_and_removed() {
    let cluster = Cluster::start(&[], &[]).await;
    let rw = cluster.rw.address();
    assert_eq!(text(rw, "list"), "no retention policies");
    for (args, effect) in [
        (
            "'' --max-age 1M",
            "'' (all shards) keeps at most 30 days 10 hours 33 minutes 36 seconds of history",
        ),
        (
            "a --max-age 1min --max-entries 2_000 --max-bytes 1GiB",
            "a keeps at most 2,000 entries and 1.0 GiB and 1 minute of history",
        ),
        ("t --tombstone-age 1d", "t keeps all entries, and its tombstone for 1 day"),
        ("b --max-age 1h30m", "b keeps at most 1 hour 30 minutes of history"),
        ("a\n\x1b --keep-all", r"$'a\n\x1b' keeps all entries"),
    ] {
        for done in ["set", "unchanged"] {
            assert_eq!(text(rw, &format!("set {args}")), format!("policy {done}: each shard under {effect}"));
        }
        assert_has(&text(rw, "list"), &effect.replace(" keeps", ""));
    }
    let a = json!({
        "prefix": "a", "max_entries": 2000, "max_bytes": 1 << 30, "max_age_ms": 60_000, "tombstone_age_ms": null,
    });
    assert_eq!(cli_at(rw, "retention list").json().await.1["policies"][1], a);
    let set = json!({
        "prefix": "ab", "max_entries": null, "max_bytes": 7, "max_age_ms": null, "tombstone_age_ms": null,
        "changed": true,
    });
    assert_eq!(cli_at(rw, "retention set ab --max-bytes 7").json().await, (0, set));

    assert_eq!(
        cli_at(rw, "retention remove ab").json().await,
        (0, json!({ "prefix": "ab", "removed": true, "inherited": a }))
    );
    assert_eq!(
        cli_at(rw, "retention remove ab").json().await,
        (5, json!({ "prefix": "ab", "removed": false }))
    );
    assert_has(&run(rw, "remove a/", 5).1, "no policy has the prefix a/;");
    assert_has(&text(rw, "remove a"), "now applies: each shard under '' (all shards) keeps at most 30 days");
    assert_has(&text(rw, "remove ''"), "no policy with a shorter prefix applies");
    text(rw, "set b/c --max-entries 5");
    assert_eq!(
        text(rw, "set b --keep-all"),
        "policy set: each shard under b keeps all entries previous policy: at most 1 hour 30 minutes of history \
         exception: each shard under b/c keeps at most 5 entries"
    );
    for prefix in ["a/*", "a%", "a,b"] {
        assert_has(&run(rw, &format!("set {prefix} --keep-all"), 0).1, "is matched literally");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn invalid_arguments_change_nothing() {
    let cluster = Cluster::start(&[], &[]).await;
    let rw = cluster.rw.address();
    for (args, why) in [
        ("set a", "--keep-all"),
        ("set --max-entries 1", "<PREFIX>"),
        ("set a --keep-all --max-age 1d", "cannot be used with"),
        ("set a --max-entries 0", "above 0"),
        ("set a --max-bytes 0KiB", "above 0"),
        ("set a --max-age 0s", "above 0"),
        ("set a --max-age 30", "with a unit"),
        ("set a --max-age 6m", "min or months"),
        ("set a --max-age 1y6m", "min or months"),
        ("set a --max-age 1H30M", "ambiguous"),
        ("set @pg/t --max-entries 1", "reserved"),
        ("remove", "<PREFIX>"),
    ] {
        assert_has(&run(rw, args, 2).1, why);
    }
    run(rw, "remove a", 5);
    assert_eq!(text(rw, "list"), "no retention policies");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_exit_code_is_that_of_the_write() {
    let cluster = Cluster::start(&[], &[]).await;
    let rw = cluster.rw.address();
    for args in ["retention set a --keep-all", "retention remove a"] {
        let lose_write = async |request| match request {
            Request::SetRetention { mode, .. } | Request::RemoveRetention { mode, .. } => {
                assert_eq!(mode, Some("applied:2".parse().unwrap()));
                Action::Disconnect
            }
            _ => Action::Forward,
        };
        // The command resends a lost write until its deadline.
        let with_mode = format!("{args} --commit applied:2 --deadline 1s");
        let (code, json) =
            interleave(rw, async |relay| cli_at(relay, &with_mode).json().await, lose_write).await;
        assert!(code == 4 && json.to_string().contains("Repeat this command"), "{json}");

        let (mut is_written, mut refused) = (false, 0);
        let refuse_later_reads = async |request: Request| {
            if is_written {
                refused += 1;
                return Action::Refuse(Error::InvalidArgument("no reads".into()));
            }
            is_written = matches!(request, Request::SetRetention { .. } | Request::RemoveRetention { .. });
            Action::Forward
        };
        let (code, json) =
            interleave(rw, async |relay| cli_at(relay, args).json().await, refuse_later_reads).await;
        assert!(code == 0 && refused > 0 && json.get("inherited").is_none(), "{json}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_ro_lists_the_policies_without_an_rw() {
    let mut cluster = Cluster::start(&[], &["tcp"]).await;
    let ro = cluster.ros[0].address();
    text(ro, "set a --max-entries 7 --commit applied:1");
    assert_has(&text(ro, "list"), "a at most 7 entries");
    cluster.rw.kill();
    assert_has(&text(ro, "list --consistency eventual"), "a at most 7 entries");
}

#[tokio::test(flavor = "multi_thread")]
async fn paused_enforcement_is_reported_until_it_resumes() {
    let mut cluster = Cluster::start(&[HTTP, ("retention-every", "off")], &[]).await;
    let commit =
        ["1", "2", "3"].into_iter().fold(Commit::new(), |commit, data| commit.append(&name("a"), data));
    committed(&cluster.unrecorded_client().await, commit).await;
    assert_eq!(text(cluster.rw.address(), "list"), "no retention policies");
    for args in ["set a --max-entries 1", "list --json"] {
        assert_has(&run(cluster.rw.address(), args, 0).1, "not enforced: `retention_every` is off");
    }
    until_shown(&cluster.rw, RetentionUnenforced).await;

    cluster.rw.kill();
    cluster.rw.set("retention-every", "20ms");
    cluster.rw.start().await;
    let client = cluster.unrecorded_client().await;
    eventually("only the head is left", async || (scan_data(&client, "a").await == ["3"]).then_some(()))
        .await;
    until_cleared(&cluster.rw, RetentionUnenforced).await;
    assert_has(&cluster.rw.cli("status").run().await.stdout, "1 policy; 2 entries removed");
    let metrics = http_get(&cluster.rw.http_address().await, "/metrics", "").await.1;
    assert_has(&metrics, "\nheadwater_retention_removed_entries_total 2\n");
}
