//! Every command in a shell block runs, or is exempt for a stated reason. A scenario supplies the steps that its page gives in prose.
//!
//! This holds for the released manual too. Keep a scenario for as long as either edition has its page.

use headwater_tests::cluster::{eventually, program};
use headwater_tests::manual::{Manual, blocks};
use headwater_tests::nodejs;
use serde_json::Value;

use super::deploy::deploy;
use super::failover::failover;
use super::page::{Page, runnable};
use super::released_rust::released_program;
use super::{manual, read, released_pages};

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
    let released = Manual::released();
    let all = manual().chain(released_pages(&released));
    for path in all.filter(|path| !pages.iter().any(|page| path.ends_with(page))) {
        let commands = runnable(&read(&path));
        assert!(
            commands.is_empty(),
            "{}: add a scenario, or a reason to NOT_RUN: {commands:#?}",
            path.display()
        );
    }
}

/// The first settings of the released page on etcd. They choose a commit mode, and `procedures::etcd` runs them too.
pub(super) fn released_etcd_settings() -> String {
    let page = Manual::released().read("docs/operations/etcd.md");
    blocks(&page).into_iter().find(|block| block.0 == "toml").unwrap().1
}

/// The tests of these pages otherwise know only the current edition, so they cover the released one while it has no other code.
#[test]
fn the_released_procedures_and_migrations_are_still_shown() {
    let released = Manual::released();
    let current = Vec::from_iter(manual().flat_map(|page| blocks(&read(page))));
    let etcd_settings = released_etcd_settings();
    for page in [&PROCEDURES[..], &["docs/guides/postgres-migration.md"]].concat() {
        for block in blocks(&released.read(page)) {
            assert!(
                current.contains(&block) || block.1 == etcd_settings,
                "run this block of the released {page} in a test:\n{}",
                block.1
            );
        }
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
    page.terminal.succeed(&format!("ln -s '{}' client", page.manual.path("client").display())).await;
    let worker = match page.manual {
        Manual::Released(_) => released_program("leader_election"),
        Manual::Current => format!("'{}'", program("examples/leader_election").display()),
    };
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
    let json = |output: &str| serde_json::from_str::<Value>(output).expect(output);
    assert_eq!(json(page.output_of("-d placed").await)["seqno"], 0);
    let head = page.output_of("-si").await.to_lowercase();
    assert!(head.starts_with("http/1.1 200") && head.contains("etag: \"0\""), "{head}");
    assert_eq!(json(page.output_of("-d paid").await)["seqno"], 1);
    let error = json(page.output_of("-d lost").await)["error"].take();
    assert!(
        error["code"] == "mismatch" && error["head"] == 1 && error["outcome_unknown"] == false,
        "{error}"
    );
    assert_eq!(json(page.output_of("-d shipped").await)["seqno"], 2);
    let events = page.output_of("feed").await.lines().filter_map(|line| line.strip_prefix("data: "));
    let commits = events.filter_map(|event| json(event)["changes"][0]["data"].as_str().map(str::to_owned));
    assert_eq!(Vec::from_iter(commits), ["placed", "paid", "shipped"]);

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
