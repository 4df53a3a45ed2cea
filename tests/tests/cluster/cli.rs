//! The `headwater` command against a running cluster: importing and exporting logs, and the behavior that
//! scripts rely on.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use futures_util::future::try_join_all;
use headwater_tests::cluster::{Cluster, PATIENCE, eventually, program};
use headwater_tests::kit::{ClusterExt, NodeExt, cli, shard};
use serde_json::Value;

use crate::fixtures::embedded::embed;

/// The contents of each log's files, by file number.
type Logs = BTreeMap<String, BTreeMap<u64, Vec<u8>>>;

fn read_logs(dir: &Path) -> Logs {
    let mut logs = Logs::new();
    for folder in fs::read_dir(dir).unwrap().map(|folder| folder.unwrap().path()).filter(|path| path.is_dir())
    {
        let mut log = BTreeMap::new();
        for file in fs::read_dir(&folder).unwrap().map(|file| file.unwrap().path()) {
            let number = file.file_name().unwrap().to_str().unwrap().strip_suffix(".json");
            if let Some(number) = number.and_then(|number| number.parse().ok()) {
                log.insert(number, fs::read(&file).unwrap());
            }
        }
        logs.insert(folder.file_name().unwrap().to_str().unwrap().into(), log);
    }
    logs
}

fn has_gap(log: &BTreeMap<u64, Vec<u8>>) -> bool {
    log.keys().zip(log.keys().skip(1)).any(|(one, next)| one + 1 != *next)
}

/// Runs the command, and returns its exit code and JSON output.
async fn headwater(cluster: &Cluster, args: &[&str]) -> (i32, Value) {
    let output = cli(args).nodes(&cluster.addresses()).with_json().run().await;
    let json = serde_json::from_str(output.stdout.lines().next().unwrap_or("null"));
    (output.code, json.unwrap_or_else(|error| panic!("{args:?}: {error}: {output:?}")))
}

/// Entries as large as real commits.
const LARGE: [(&str, &str); 2] = [("entry-bytes-max", "4MiB"), ("ring-bytes", "16MiB")];

#[tokio::test(flavor = "multi_thread")]
async fn delta_logs_survive_import_and_export() {
    let dir = tempfile::tempdir().unwrap();
    let mut logs = read_logs(&Path::new(env!("CARGO_MANIFEST_DIR")).join("../crates/cli/demo-logs"));
    logs.insert("gap".into(), [(0, b"{}".into()), (2, b"{}".into())].into());
    logs.insert("large".into(), [(7, b"{}\n".repeat(500_000))].into());
    for (name, log) in logs {
        fs::create_dir(dir.path().join(&name)).unwrap();
        for (version, data) in log {
            fs::write(dir.path().join(format!("{name}/{version:020}.json")), data).unwrap();
        }
    }
    round_trip(dir.path(), 5, 1).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the logs of 58 Delta tables in $HEADWATER_SHARED_DATA/delta-logs"]
async fn a_corpus_of_delta_logs_survives_import_and_export() {
    let data = std::env::var_os("HEADWATER_SHARED_DATA").expect("HEADWATER_SHARED_DATA is set");
    round_trip(&PathBuf::from(data).join("delta-logs"), 53, 5).await;
}

async fn round_trip(dir: &Path, complete_logs: usize, logs_with_gaps: usize) {
    let (gaps, whole): (Logs, Logs) = read_logs(dir).into_iter().partition(|(_, log)| has_gap(log));
    let entries: usize = whole.values().map(BTreeMap::len).sum();
    assert_eq!((whole.len(), gaps.len()), (complete_logs, logs_with_gaps));
    let mut cluster = Cluster::start(&LARGE, &["shm", "tcp"]).await;
    let from = dir.to_str().unwrap();

    let (code, report) = headwater(&cluster, &["import", from]).await;
    assert_eq!(code, 1, "a gap is an error, and no other log's");
    assert_eq!((&report["imported"], &report["failed"]), (&whole.len().into(), &gaps.len().into()));
    assert_eq!(report["entries_added"], entries);
    for shard in report["shards"].as_array().unwrap() {
        let is_gap = gaps.contains_key(shard["shard"].as_str().unwrap());
        let error = shard["error"].as_str();
        assert_eq!(error.is_some(), is_gap, "{shard}");
    }

    let (code, report) = headwater(&cluster, &["import", from]).await;
    assert_eq!(code, 1);
    assert_eq!((&report["already_there"], &report["entries_added"]), (&whole.len().into(), &0.into()));

    // The data survives a crash, and reaches the ROs, from which an export reads.
    cluster.crash_rw().await;
    let out = cluster.dir.path().join("out");
    let (code, report) = headwater(&cluster, &["export", out.to_str().unwrap()]).await;
    assert_eq!((code, &report["exported"]), (0, &whole.len().into()));
    assert!(read_logs(&out) == whole, "what came out is not what went in");
}

#[tokio::test(flavor = "multi_thread")]
async fn exit_codes_reflect_the_outcome() {
    let cluster = Cluster::start(&[], &["shm"]).await;
    let run = async |args: &[&str]| headwater(&cluster, args).await;
    assert_eq!(run(&["head", "s"]).await.0, 5, "nothing there");
    let (code, written) = run(&["cas", "s", "--expected", "none", "a"]).await;
    assert_eq!((code, &written["seqno"]), (0, &0.into()));
    let (code, mismatch) = run(&["cas", "s", "--expected", "none", "b"]).await;
    assert_eq!((code, &mismatch["head"]), (3, &0.into()), "a mismatch, and the head");
    let (code, appended) = run(&["append", "s", "c"]).await;
    assert_eq!((code, &appended["seqno"]), (0, &1.into()));
    // A committed write exits with 0 even if printing the result fails. Otherwise a script would retry and
    // write twice.
    let mut unheard = cli("append s d").nodes(cluster.rw.address()).into_command();
    unheard.stdout(std::fs::File::options().write(true).open("/dev/full").unwrap());
    let status = tokio::task::spawn_blocking(move || unheard.status().unwrap()).await.unwrap();
    assert!(status.success(), "{status}");
    let (code, head) = run(&["head", "s"]).await;
    assert_eq!((code, &head["entry"]["data"]), (0, &"d".into()));
    let (code, scan) = run(&["scan", "s"]).await;
    assert_eq!((code, scan["entries"].as_array().unwrap().len()), (0, 3));
    let (code, cut) = run(&["truncate", "s", "1"]).await;
    assert_eq!((code, &cut["removed"]), (0, &1.into()));
    let (code, refused) = run(&["truncate", "s", "3"]).await;
    assert_eq!((code, &refused["error"]["code"]), (1, &"cut-above-head".into()));
    let (code, shards) = run(&["shards"]).await;
    assert_eq!((code, &shards["shards"][0]), (0, &"s".into()));

    let roles = async || {
        let (code, status) = run(&["status"]).await;
        assert_eq!(code, 0);
        let nodes = status["nodes"].as_array().unwrap().iter();
        // A node that responds too slowly has no role in the output.
        nodes.map(|node| node["status"]["role"].as_str().map(str::to_owned)).collect::<Option<Vec<_>>>()
    };
    let mut roles = eventually("all nodes say what they are", roles).await;
    roles.sort_unstable();
    assert_eq!(roles, ["ro", "rw"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_running_and_a_killed_rws_log_can_be_checked_and_dumped() {
    let mut cluster = Cluster::start(&[], &[]).await;
    headwater(&cluster, &["append", "s", "one"]).await;
    headwater(&cluster, &["append", "s", "two"]).await;
    let data_dir = cluster.rw.data_dir().display().to_string();
    for _ in 0..2 {
        let (code, report) = headwater(&cluster, &["wal", "check", &data_dir]).await;
        assert_eq!((code, &report["ok"]), (0, &true.into()), "{report}");
        let (code, record) = headwater(&cluster, &["wal", "dump", &data_dir, "--limit", "1"]).await;
        assert_eq!((code, &record["kind"]), (0, &"epoch-start".into()));
        cluster.rw.kill();
    }
}

/// The demo starts its own cluster, and checks its own results.
#[tokio::test(flavor = "multi_thread")]
async fn the_demo_passes_its_checks() {
    let cluster = Cluster::start(&[], &[]).await;
    let (code, report) = headwater(&cluster, &["demo", "--seconds", "2"]).await;
    assert_eq!(code, 0, "{report}");
    assert_eq!((&report["read_lease"], &report["served"]["lease"]), (&false.into(), &0.into()));
    assert_eq!((&report["lost_writes"], &report["stale_strong_reads"]), (&0.into(), &0.into()));
    assert!(
        report["cas"]["count"].as_u64() > Some(0) && report["strong"]["count"].as_u64() > Some(0),
        "{report}"
    );
    let embedded = &report["embedded"];
    assert_eq!([&embedded["writes"], &embedded["writes_seen"]], [20; 2], "{embedded}");
    assert!(embedded["local_reads"].as_u64() > Some(0), "{embedded}");
    for replica in [embedded, &embedded["ros"][0], &embedded["ros"][1]] {
        assert_eq!(replica["strong"]["count"], 500, "{embedded}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_demo_serves_reads_under_a_read_lease() {
    let cluster = Cluster::start(&[], &[]).await;
    let args = ["demo", "--seconds", "1", "--read-lease", "on", "--read-lease-duration", "10s"];
    let (code, report) = headwater(&cluster, &args).await;
    assert_eq!((code, &report["read_lease"]), (0, &true.into()), "{report}");
    assert!(report["served"]["lease"].as_u64() > Some(0), "{report}");

    for without_effect in [
        ["demo", "--read-lease=on", "--transport=shm"],
        ["demo", "--read-lease=off", "--read-lease-duration=1s"],
    ] {
        let (code, report) = headwater(&cluster, &without_effect).await;
        assert_eq!((code, &report["error"]["code"]), (2, &"usage".into()), "{report}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn ordinary_spellings_are_accepted() {
    let cluster = Cluster::start(&[], &[]).await;
    let script = r#"
        "$0" cas s --expected None -5 >&2
        "$0" append s $'\xff' >&2
        echo piped | "$0" append s --file - >&2
        "$0" scan s --limit 1,000 --raw
        "$0" scan s --start 1,000 --raw
        "$0" wal dump rw --from 1,000,000 --limit 1_000
        "$0" completions Bash >completions
        "$0" man new/man1
    "#;
    let mut shell = std::process::Command::new("bash");
    shell.args(["-ec", script]).arg(program("headwater")).current_dir(&cluster.dir);
    let output = shell.env("HEADWATER_NODES", cluster.rw.address()).output().unwrap();
    assert!(output.status.success() && output.stdout == b"-5\xffpiped\n", "{output:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_listing_can_be_longer_than_one_response() {
    let cluster = Cluster::start(&[], &[]).await;
    let names = Vec::from_iter((0..10_003).map(|i| shard(&format!("{i:05}"))));
    let client = cluster.rw.client(PATIENCE).await;
    for batch in names.chunks(200) {
        try_join_all(batch.iter().map(|name| client.compare_and_set(name, None, "".into()))).await.unwrap();
    }
    for (limit, end, more) in [("10001", 10_002, true), ("20000", 10_003, false)] {
        let (code, listing) = headwater(&cluster, &["shards", "--after", "00000", "--limit", limit]).await;
        assert_eq!((code, &listing["more"]), (0, &more.into()));
        assert!(listing["shards"] == serde_json::json!(names[1..end]), "--limit {limit}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn bench_takes_the_read_level_from_the_file_and_export_takes_a_prefix() {
    let cluster = Cluster::start(&[], &[]).await;
    let (config, export) = (cluster.dir.path().join("cli.toml"), cluster.dir.path().join("export"));
    fs::write(&config, "consistency = 'eventual'\ndeadline = '60s'").unwrap();
    let run = async |line: &str| {
        let (code, report) = headwater(
            &cluster,
            &Vec::from_iter(["--config", config.to_str().unwrap()].into_iter().chain(line.split(' '))),
        )
        .await;
        assert_eq!(code, 0, "{line}: {report}");
        report
    };
    let brief = "--seconds 0.2 --warmup 0 --shards 2";
    run(&format!("bench cas {brief} --truncate-every 2")).await;
    let read = run(&format!("bench read {brief} --op scan --scan-limit 3")).await;
    assert_eq!(read["consistency"], "eventual");
    let exported = run(&format!("export {} --prefix bench/read/", export.display())).await;
    let names = exported["shards"].as_array().unwrap().iter().map(|shard| shard["shard"].as_str().unwrap());
    assert_eq!(Vec::from_iter(names), ["bench/read/0", "bench/read/1"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_forced_promotion_needs_no_quorum() {
    let mut cluster = Cluster::start_of_equals(&[("commit", "flushed 1")], &["tcp", "tcp"]).await;
    cluster.rw.kill();
    cluster.ros[1].kill();
    assert_eq!(headwater(&cluster, &["promote", "--to", "ro0"]).await.0, 1);
    let (code, report) = headwater(&cluster, &["promote", "--force", "--to", "ro0"]).await;
    assert_eq!((code, &report["name"], &report["fenced"]), (0, &"ro0".into(), &false.into()), "{report}");
}

#[tokio::test(flavor = "multi_thread")]
async fn status_does_not_take_an_embedded_lease_holder_for_a_node() {
    let flags = [
        ("embedded-read-leases", "on"),
        ("read-lease", "on"),
        ("read-lease-duration", "10s"),
        ("lease", "10s"),
    ];
    let cluster = Cluster::start_of_equals(&flags, &["tcp"]).await;
    let text = |command: &str| cluster.rw.cli(command).dir(&cluster.dir).run_blocking().stdout;
    // It has the RO's name.
    let replica = embed(&cluster.rw, "ro0").await;
    let report = eventually("both hold a lease, and there is no problem", async || {
        let (_, report) = headwater(&cluster, &["status"]).await;
        let holders = report["nodes"][0]["status"]["read_lease_grants"]["holders"].as_array()?.len();
        (holders == 2 && report["problems"].as_array()?.is_empty()).then_some(report)
    })
    .await;
    let rw = &report["nodes"][0]["status"];
    let lists = [&report["nodes"], &rw["members"]["nodes"], &rw["replicas"], &rw["embedded"]["replicas"]];
    assert_eq!(lists.map(|list| list.as_array().unwrap().len()), [2, 2, 1, 1], "{report}");
    let listed = &rw["embedded"]["replicas"][0];
    assert_eq!((&listed["name"], &listed["read_lease"]), (&"ro0".into(), &true.into()));

    let (peer, status, doctor) = (listed["peer"].as_str().unwrap(), text("status"), text("doctor"));
    assert!(status.contains("commits wait for ro0, 1 embedded replica;"), "{status}");
    assert_eq!(status.matches(peer).count(), 1, "{status}");
    assert!(doctor.contains("RW rw") && !doctor.contains(peer), "{doctor}");

    drop(replica);
    eventually("the table is gone", async || (!text("status").contains("embedded")).then_some(())).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn status_fits_a_terminal_without_splitting_addresses() {
    let cluster = Cluster::start(&[], &["tcp"]).await;
    for (columns, no_color) in [(80, ""), (80, "1"), (120, ""), (120, "1")] {
        let status = format!(r#"stty rows 50 cols {columns}; "$PROGRAM" status --deadline 60s"#);
        let mut terminal = std::process::Command::new("script");
        terminal.args(["-qec", &status, "/dev/null"]).env("PROGRAM", program("headwater"));
        terminal.envs([
            ("SHELL", "/bin/sh"),
            ("HEADWATER_NODES", cluster.rw.address()),
            ("NO_COLOR", no_color),
        ]);
        let text = String::from_utf8(terminal.output().unwrap().stdout).unwrap();
        assert!(text.contains(cluster.rw.address()), "{text}");
        let widest = text.lines().map(|line| line.matches('─').count()).max().unwrap();
        assert!((1..=columns).contains(&widest), "{text}");
        assert!(columns > 80 || text.contains("too narrow for: uptime"), "{text}");
    }
}
