//! The status page, in a browser. `scripts/pictures` runs these tests to save the manual's screenshots.

mod data;
mod nginx;
mod origins;

use std::fs;
use std::path::Path;
use std::time::Duration;

use headwater_protocol::Consistency;
use headwater_tests::browser::Browser;
use headwater_tests::cluster::{Cluster, Node};
use headwater_tests::kit::flags::{API, HTTP};
use headwater_tests::kit::{NodeExt, cli, shard};
use headwater_tests::proxy::{Mode, Proxy};

/// Starts an RW with the API and one user, who has the prefix `own/`. Also returns the user's `NAME:SECRET`.
async fn with_user(dir: &Path, role: &str) -> (Node, String) {
    let user = cli(&["user", "viewer", "--role", role, "--shards", "own/"]).expect_json(0).await;
    let mut node = Node::rw(dir, "rw");
    for (flag, text) in
        [("users", user["entry"].as_str().unwrap()), ("secret-file", "the secret of the nodes")]
    {
        fs::write(dir.join(flag), text).unwrap();
        node.set(flag, dir.join(flag).display());
    }
    node.set("http-listen", "127.0.0.1:0").set("http-api", "on").start().await;
    (node, format!("viewer:{}", user["secret"].as_str().unwrap()))
}

/// If `PICTURES` names a directory, lets the charts grow for `seconds` and saves a screenshot there.
async fn picture(browser: &mut Browser, name: &str, seconds: u64) {
    if let Some(directory) = std::env::var_os("PICTURES") {
        tokio::time::sleep(Duration::from_secs(seconds)).await;
        browser.picture(&Path::new(&directory).join(name));
    }
}

async fn page(node: &Node) -> Browser {
    Browser::open(&format!("http://{}/", node.http_address().await))
}

fn assert_fits_a_phone(browser: &mut Browser) {
    browser.show(360, 800, true);
    assert_eq!(browser.eval("document.documentElement.scrollWidth"), 360);
}

/// Waits until the page's headline shows `says`.
async fn until_headline(browser: &mut Browser, says: &str) {
    browser.until(&format!("byId('headline').textContent === {says:?}")).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_page_shows_each_problem_and_its_node() {
    let flags = [HTTP, ("cluster", "orders")];
    let mut cluster = Cluster::start_of_equals(&flags, &["shm"]).await;
    let network = Proxy::start(cluster.rw.address()).await;
    let mut far = cluster.ro("ro1", network.address(), "tcp");
    far.set_flags(&flags).start().await;
    far.attached().await;

    let mut load = cluster.load(8);
    load.pace(Duration::from_millis(2));
    // Even on a busy machine, they write more than the slow link below carries.
    for _ in 0..4 {
        load.writer(&cluster.rw, 2000).await;
    }
    for node in [&cluster.ros[0], &far] {
        load.reader(node).await;
        load.reader_of(node, Consistency::Eventual).await;
    }

    let mut browser = page(&cluster.ros[0]).await;
    browser.show(1120, 900, false);
    until_headline(&mut browser, "All is well").await;
    browser.until("document.querySelectorAll('.node').length === 3").await;
    picture(&mut browser, "page-well.png", 12).await;
    assert_fits_a_phone(&mut browser);
    picture(&mut browser, "page-phone.png", 0).await;
    browser.show(1120, 900, false);

    network.set(Mode::SlowFromUpstream(25_000));
    until_headline(&mut browser, "ro1: Replication lags").await;
    picture(&mut browser, "page-behind.png", 3).await;
    network.set(Mode::Open);
    until_headline(&mut browser, "All is well").await;

    cluster.rw.kill();
    until_headline(&mut browser, "No RW accepts writes").await;
    browser.until("document.querySelectorAll('.rw.gone').length === 1").await;
    picture(&mut browser, "page-no-rw.png", 3).await;
    assert_eq!(browser.complaints(), [""; 0]);

    // This node serves the page.
    cluster.ros[0].pause();
    until_headline(&mut browser, "This page has lost its connection").await;
    cluster.ros[0].resume();
    until_headline(&mut browser, "No RW accepts writes").await;
    load.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_page_shows_sizes_and_a_failing_archive() {
    let archive = tempfile::tempdir().unwrap();
    let path = archive.path().to_str().unwrap();
    let flags = [HTTP, ("cluster", "orders"), ("archive", path), ("archive-every", "1s")];
    let cluster = Cluster::start_of_equals(&flags, &["tcp"]).await;
    let mut browser = page(&cluster.ros[0]).await;
    browser.show(1120, 480, false);
    until_headline(&mut browser, "All is well").await;
    cluster.rw.until("it is archived", |status| status.positions.archived == status.positions.visible).await;
    // A recursive removal would race with the archiver's writes.
    std::fs::rename(path, cluster.dir.path().join("lost-archive")).unwrap();
    let shard = shard("a");
    cluster.client().await.compare_and_set(&shard, None, "abc".into()).await.unwrap();
    until_headline(&mut browser, "rw: Archiving fails").await;
    browser
        .until("/caught up1 shard · 3 B data · .* MiB memory.*lagnone/.test(rows.get('ro0').row.textContent)")
        .await;
    picture(&mut browser, "page-archive.png", 0).await;
    assert_eq!(browser.complaints(), [""; 0]);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_page_shows_read_leases() {
    const LEASES: &str = "[...document.querySelectorAll('.lease')].map(line => line.textContent).join()";
    let flags = [HTTP, ("cluster", "orders"), ("read-lease", "on"), ("read-lease-duration", "4s")];
    let cluster = Cluster::start_of_equals(&flags, &["shm", "tcp"]).await;
    let mut load = cluster.load(8);
    load.pace(Duration::from_millis(2));
    load.writer(&cluster.rw, 200).await;
    for ro in &cluster.ros {
        load.reader(ro).await;
    }
    let mut browser = page(&cluster.rw).await;
    browser.show(1120, 900, false);
    until_headline(&mut browser, "All is well").await;
    browser.until(&format!("{LEASES} === '1 read lease holder,read lease unneeded,read lease held'")).await;
    browser.until("byId('ways').textContent.includes('read lease')").await;
    picture(&mut browser, "page-read-lease.png", 10).await;

    // Replays the latest view with an RW of the release, which reports no lease fields.
    browser.eval(
        "events.close();
        const statuses = views.at(-1).nodes;
        statuses.get('rw').read_lease_grants = null;
        statuses.get('ro0').read_lease = null;
        statuses.get('ro1').read_lease.state = 'unsupported';
        const nodes = [...statuses.values()].map(status => ({ address: status.address, status, silent_since_ms: null }));
        const { address } = statuses.get('ro1');
        const problems = [{ problem: 'read-lease-missing', address, summary: 'No read lease', detail: '', remedy: '' }];
        show({ at_ms: Date.now(), by: '', nodes, problems });",
    );
    assert_eq!(browser.eval(LEASES), ",,read lease unsupported");
    until_headline(&mut browser, "ro1: No read lease").await;
    assert_eq!(browser.complaints(), [""; 0]);
    load.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_page_escapes_names() {
    let cluster = Cluster::start(&[HTTP, ("cluster", "<b>\n\x1b\u{202e}")], &[]).await;
    let mut browser = page(&cluster.rw).await;
    until_headline(&mut browser, "All is well").await;
    assert_eq!(browser.eval("byId('cluster').textContent"), r"Headwater: <b>\n\x1b\xe2\x80\xae");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_page_lists_embedded_replicas() {
    const CELLS: &str = "byId('embedded-rows').rows[0]?.cells";
    let flags = [HTTP, ("embedded-read-leases", "on"), ("read-lease-duration", "10s")];
    let cluster = Cluster::start(&flags, &[]).await;
    let replica = crate::fixtures::embedded::embed(&cluster.rw, "<b>\n\u{202e}").await;
    let mut browser = page(&cluster.rw).await;
    browser.until(&format!("!byId('embedded').hidden && {CELLS}[3].textContent === 'held'")).await;
    assert_eq!(browser.eval(&format!("{CELLS}[0].textContent")), r"<b>\n\xe2\x80\xae");
    browser
        .until("rows.size === 1 && rows.get('rw').row.textContent.includes('lease holders1 embedded')")
        .await;
    until_headline(&mut browser, "All is well").await;
    assert_fits_a_phone(&mut browser);
    drop(replica);
    browser.until("byId('embedded').hidden").await;
    assert_eq!(browser.complaints(), [""; 0]);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_page_counts_a_frozen_ro() {
    let cluster = Cluster::start_of_equals(&[HTTP], &["tcp", "tcp"]).await;
    let mut browser = page(&cluster.rw).await;
    browser.until("byId('summary').textContent.endsWith('2 of 2.')").await;
    cluster.ros[1].pause();
    browser
        .until("rows.get('ro1').row.matches('.gone') && byId('summary').textContent.endsWith('1 of 2.')")
        .await;
    assert_eq!(browser.eval(r"/\.\d{3,}m?s/.test(document.body.innerText)"), false);
}
