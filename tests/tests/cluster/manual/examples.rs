//! Every command in a shell block runs, or is exempt for a stated reason. A scenario supplies the steps that its page gives in prose.

use headwater_tests::cluster::{eventually, program};
use headwater_tests::nodejs;
use serde_json::Value;

use super::deploy::deploy;
use super::failover::failover;
use super::page::{Page, runnable};
use super::{manual, read, root};

macro_rules! scenarios {
    ($($scenario:ident: $path:literal,)*) => {
        const PAGES: &[&str] = &[$($path),*];

        mod run {$(
            #[tokio::test]
            async fn $scenario() {
                super::Page::follow($path, super::$scenario).await;
            }
        )*}
    };
}

scenarios! {
    readme: "README.md",
    quickstart: "docs/guides/quickstart.md",
    backup: "docs/operations/backup.md",
    deploy: "docs/operations/deploy.md",
    erase: "docs/guides/erase.md",
    failover: "docs/internals/life-of-a-failover.md",
    feed: "docs/guides/feed.md",
    http: "docs/guides/http.md",
    postgres: "docs/guides/postgres.md",
    read_leases: "docs/operations/read-leases.md",
    retention: "docs/guides/retention.md",
    shared_storage: "docs/operations/shared-storage.md",
}

/// The `security` tests run this page.
pub(super) const SECURITY: &str = "docs/operations/security.md";

/// The tests in `procedures` run these pages.
pub(super) const PROCEDURES: [&str; 2] = ["docs/operations/etcd.md", "docs/operations/runbooks.md"];

#[test]
fn every_page_with_commands_has_a_scenario() {
    let pages = [PAGES, &PROCEDURES, &[SECURITY]].concat();
    for path in manual().filter(|path| !pages.iter().any(|page| path.ends_with(page))) {
        let commands = runnable(&read(&path));
        assert!(
            commands.is_empty(),
            "{}: add a scenario, or a reason to NOT_RUN: {commands:#?}",
            path.display()
        );
    }
}

async fn readme(page: &mut Page) {
    // On a loaded machine, a failover can take longer than the default deadline.
    page.replace("audit survived", "audit survived --deadline 50s");
}

async fn quickstart(page: &mut Page) {
    if nodejs::is_missing() {
        return page.skip_rest();
    }
    page.terminal.succeed(&format!("ln -s '{}' client", root().join("client").display())).await;
    let worker = format!("'{}'", program("examples/leader_election").display());
    page.replace("target/demo/examples/leader_election", &worker);
    page.replace("head job/output", "head job/output --deadline 50s");
    page.replace("worker-1 &", "worker-1 &>>~/.log &");

    page.run_until("headwater switchover").await;
    until_the_worker_writes(page).await;
    page.run_until("kill").await;
    page.terminal.until_succeeds("grep -q 'node-2 is the RW' ~/.dev").await;
    page.terminal.succeed("headwater status --wait 50s").await;
    page.run_until("add workers").await;
    page.run_next().await;
    until_the_worker_writes(page).await;
    assert_eq!(page.terminal.succeed("headwater head orders --raw").await, "two");
    assert!(page.terminal.succeed("headwater head config/workers --raw").await.contains(r#""value":5"#));
    page.terminal.until_succeeds("grep -q 'node-2 restarted' ~/.dev").await;
}

async fn until_the_worker_writes(page: &mut Page) {
    let mut written =
        async || page.terminal.run("headwater scan job/output --raw 2>/dev/null", "").await.1.len();
    let before = written().await;
    eventually("the worker writes", async || (written().await > before).then_some(())).await;
}

async fn backup(page: &mut Page) {
    page.save_settings().await;
    fill_archive(page, "--config node.toml").await;
    page.terminal.succeed("cp -a data copy").await;
}

async fn shared_storage(page: &mut Page) {
    page.terminal.succeed("mkdir -p /mnt/backup/restored").await;
    fill_archive(page, "--archive /mnt/backup/headwater --offload-above 0").await;
}

/// Also moves the page's restore points into the future, because the archive is written now.
async fn fill_archive(page: &mut Page, settings: &str) {
    page.replace("2026-", "2126-");
    let terminal = &mut page.terminal;
    terminal.succeed("mkdir -p /mnt/backup/headwater").await;
    terminal.start(&[&format!("rw-node --data-dir data --archive-every 100ms {settings}")]).await;
    terminal.succeed("headwater --nodes 127.0.0.1:7600 append orders one").await;
    terminal
        .until("the log is archived", |nodes| nodes[0].positions.archived >= nodes[0].positions.visible)
        .await;
    terminal.stop(0).await;
}

async fn erase(page: &mut Page) {
    page.terminal.start(&["rw-node --data-dir ./data"]).await;
    page.terminal.succeed("headwater append customers/42 one").await;
}

async fn feed(page: &mut Page) {
    page.terminal.start(&["rw-node --data-dir ./data"]).await;
    page.terminal.succeed("headwater append orders/1 one").await;
    let change: Value = serde_json::from_str(&page.terminal.succeed("headwater feed --json").await).unwrap();
    page.replace("POSITION", change["position"].as_str().unwrap());
}

async fn http(page: &mut Page) {
    page.run_until("feed").await;
    let scan: Value =
        serde_json::from_str(&page.terminal.succeed("headwater scan orders/1 --json").await).unwrap();
    let entries = scan["entries"].as_array().unwrap().iter().map(|entry| &entry["data"]);
    assert_eq!(Vec::from_iter(entries), ["placed", "paid", "shipped"]);
}

async fn postgres(page: &mut Page) {
    page.terminal.start(&["rw-node --data-dir ./data"]).await;
}

async fn read_leases(page: &mut Page) {
    page.terminal.start(&["rw-node --data-dir data --listen 10.0.0.1:7600 --anonymous on"]).await;
}

async fn retention(page: &mut Page) {
    page.terminal.start(&["rw-node --data-dir ./data"]).await;
}
