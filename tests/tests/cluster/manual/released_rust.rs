//! The Rust programs of the released manual, built with this tree's clients, against nodes with default settings.
//!
//! The quickstart's scenario runs the example `leader_election`.

use headwater_tests::cluster::{program, report_skipped};
use headwater_tests::manual::{Manual, blocks};
use serde_json::Value;

use super::terminal::Terminal;

/// The command that runs one of the programs of `tests/compat/src/bin/released-program.rs`.
pub(super) fn released_program(name: &str) -> String {
    format!("env PROGRAM={name} '{}'", program("released-program").display())
}

/// Runs `steps` with an RW on the default port, and an RO.
async fn with_cluster(steps: impl AsyncFnOnce(&mut Terminal)) {
    let Some(mut terminal) = Terminal::open().await else {
        return report_skipped("this user cannot create namespaces");
    };
    terminal.start(&["rw-node"]).await;
    terminal.start(&["ro-node --rw 127.0.0.1:7600 --listen 127.0.0.1:7601"]).await;
    steps(&mut terminal).await;
}

async fn run(terminal: &mut Terminal, name: &str, arguments: &str) -> String {
    terminal.succeed(&format!("{} {arguments}", released_program(name))).await
}

/// Runs a program that never ends, until the shell condition holds for its file `printed`. Returns its lines.
async fn run_until(terminal: &mut Terminal, name: &str, arguments: &str, condition: &str) -> Vec<String> {
    let start = format!(": >printed; {} {arguments} >printed 2>>~/.log & job=$!", released_program(name));
    terminal.succeed(&start).await;
    terminal.until_succeeds(condition).await;
    let printed = terminal.succeed("kill $job && { ! wait $job; } 2>/dev/null && cat printed").await;
    printed.lines().map(str::to_owned).collect()
}

#[tokio::test]
async fn the_programs_that_write() {
    with_cluster(async |terminal| {
        assert_eq!(run(terminal, "read_and_write", "").await, "committed 0\n");
        assert_eq!(run(terminal, "read_and_write", "").await, "committed 1\n");
        let printed = run(terminal, "commit", "127.0.0.1:7601 orders two").await;
        assert_eq!(printed, "orders is at version 2\n0: one\n1: one\n2: two\n");

        terminal.succeed("headwater append draft old && headwater append draft new").await;
        run(terminal, "atomic_commit", "").await;
        assert_eq!(terminal.succeed("headwater scan archive --raw").await, "new");
        assert!(!terminal.succeed("headwater shards").await.contains("draft"));

        assert!(run(terminal, "retention", "").await.contains("metrics/"));
        let listed = terminal.succeed("headwater retention list --json").await;
        let policy = serde_json::from_str::<Value>(&listed).unwrap()["policies"][0].take();
        assert!(policy["max_entries"] == 1000 && policy["max_age_ms"] == 24 * 60 * 60 * 1000, "{policy}");
    })
    .await;
}

#[tokio::test]
async fn the_programs_that_read() {
    with_cluster(async |terminal| {
        for shard in ["orders/2", "orders/1", "orders/2", "ticks"] {
            terminal.succeed(&format!("headwater append {shard} data")).await;
        }
        assert_eq!(run(terminal, "view", "").await, "3\n");
        let recent = run(terminal, "commit_order", "").await;
        let shards = recent.split('"').filter(|word| word.starts_with("orders/"));
        assert_eq!(Vec::from_iter(shards), ["orders/2", "orders/1", "orders/2"], "{recent}");

        let is_change = |line: &&String| line.starts_with("orders/");
        let first = run_until(terminal, "feed", "", "sed -n '/orders.2 1/,$p' printed | grep -q store").await;
        assert_eq!(
            Vec::from_iter(first.iter().filter(is_change)),
            ["orders/2 0", "orders/1 0", "orders/2 1"]
        );
        let position = first.last().unwrap().split(' ').nth(1).unwrap();
        terminal.succeed("headwater append orders/3 data").await;
        let resumed = run_until(terminal, "feed", position, "grep -q orders/3 printed").await;
        assert_eq!(Vec::from_iter(resumed.iter().filter(is_change)), ["orders/3 0"]);

        let watched = run_until(terminal, "watch", "", "test $(wc -l <printed) -ge 3").await;
        let seqnos = Vec::from_iter(watched.iter().map(|line| line.parse::<u64>().unwrap()));
        assert!(seqnos[0] > 0 && seqnos.is_sorted_by(|earlier, later| earlier + 1 == *later), "{seqnos:?}");
    })
    .await;
}

#[tokio::test]
async fn the_programs_that_embed_a_replica() {
    with_cluster(async |terminal| {
        for (name, shard, data) in
            [("blocking_replica", "orders", "four"), ("replica", "config/limits", "100")]
        {
            let printed = run(terminal, name, "").await;
            assert!(printed.starts_with("Some(") && printed.contains(&format!("\"{data}\"")), "{printed}");
            assert_eq!(terminal.succeed(&format!("headwater head {shard} --raw")).await, data);
        }
    })
    .await;
}

#[tokio::test]
async fn the_program_that_logs_in_over_tls() {
    let Some(mut terminal) = Terminal::open().await else {
        return report_skipped("this user cannot create namespaces");
    };
    // These two blocks create the user, the certificates and the settings.
    for (_, script) in &blocks(&Manual::released().read("docs/operations/security.md"))[..2] {
        let (code, output) = terminal.run("bash -e", script).await;
        assert_eq!(code, 0, "{output}");
    }
    terminal.spawn(&["rw-node --config node.toml --commit local --listen localhost:7600"]).await;
    run(&mut terminal, "login", "$(cat ann.secret)").await;
    let head = "headwater --nodes localhost --tls-ca ca.pem --secret-file secret head orders/1 --raw";
    assert_eq!(terminal.succeed(head).await, "logged in");
}
