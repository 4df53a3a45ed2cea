//! The status page, looked at in a browser: `scripts/pictures` installs one, and puts the pictures into `docs/`.

use std::path::PathBuf;
use std::time::Duration;

use headwater_protocol::{Consistency, ShardName};
use headwater_tests::browser::Browser;
use headwater_tests::cluster::{Cluster, Node};
use headwater_tests::proxy::{Mode, Proxy};

fn pictures() -> PathBuf {
    std::env::var("PICTURES").unwrap_or_else(|_| env!("CARGO_TARGET_TMPDIR").into()).into()
}

async fn page(node: &Node) -> Browser {
    let mut browser = Browser::open(&format!("http://{}/", node.status().await.doors.http.unwrap()));
    browser.until("typeof byId === 'function'").await;
    browser
}

/// Waits until the page says so in its largest letters.
async fn until_headline(browser: &mut Browser, says: &str) {
    browser.until(&format!("byId('headline').textContent === {says:?}")).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs chromium: scripts/pictures"]
async fn the_page_says_what_is_wrong_and_where() {
    let pictures = pictures();
    let flags = [("http-listen", "127.0.0.1:0"), ("cluster", "orders")];
    let mut cluster = Cluster::start_of_equals(&flags, &["shm"]).await;
    let network = Proxy::start(cluster.rw.address()).await;
    let mut far = cluster.ro("ro1", network.address(), "tcp");
    for (flag, value) in flags {
        far.set(flag, value);
    }
    far.start().await;
    far.attached().await;

    let mut load = cluster.load(8);
    load.pace(Duration::from_millis(2));
    for _ in 0..4 {
        load.writer(&cluster.rw, 200).await;
    }
    for node in [&cluster.ros[0], &far] {
        load.reader(node).await;
        load.reader_of(node, Consistency::Eventual).await;
    }

    let mut browser = page(&cluster.ros[0]).await;
    browser.show(1120, 900, false);
    until_headline(&mut browser, "All is well").await;
    browser.until("views.length > 12 && document.querySelectorAll('.node').length === 3").await;
    browser.picture(&pictures.join("page-well.png"));
    browser.show(360, 800, true);
    assert_eq!(browser.eval("document.documentElement.scrollWidth <= innerWidth"), true, "it fits a phone");
    browser.picture(&pictures.join("page-phone.png"));
    browser.show(1120, 900, false);

    network.set(Mode::SlowFromUpstream(25_000));
    until_headline(&mut browser, "ro1: Replication lags").await;
    browser.until("views.at(-1).nodes.get('ro1').upstream.lag_ms > 4000").await;
    browser.picture(&pictures.join("page-behind.png"));
    network.set(Mode::Open);
    until_headline(&mut browser, "All is well").await;

    cluster.rw.kill();
    until_headline(&mut browser, "No RW accepts writes").await;
    browser.until("views.at(-1).at - began.get('no-rw') > 3000").await;
    assert_eq!(browser.eval("document.querySelectorAll('.rw.gone').length"), 1);
    browser.picture(&pictures.join("page-no-rw.png"));
    assert_eq!(browser.complaints(), [""; 0]);

    // The page is of this node.
    cluster.ros[0].pause();
    until_headline(&mut browser, "This page has lost its connection").await;
    cluster.ros[0].resume();
    until_headline(&mut browser, "No RW accepts writes").await;
    load.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs chromium: scripts/pictures"]
async fn the_page_shows_sizes_and_a_failing_archive() {
    let archive = tempfile::tempdir().unwrap();
    let path = archive.path().to_str().unwrap();
    let flags =
        [("http-listen", "127.0.0.1:0"), ("cluster", "orders"), ("archive", path), ("archive-every", "1s")];
    let cluster = Cluster::start_of_equals(&flags, &["tcp"]).await;
    let mut browser = page(&cluster.ros[0]).await;
    browser.show(1120, 480, false);
    until_headline(&mut browser, "All is well").await;
    cluster.rw.until("it is archived", |status| status.positions.archived == status.positions.visible).await;
    archive.close().unwrap();
    let shard = ShardName::new("a").unwrap();
    cluster.client().await.compare_and_set(&shard, None, "abc".into()).await.unwrap();
    until_headline(&mut browser, "rw: Archiving fails").await;
    browser
        .until("/caught up1 shard · 3 B data · .* MiB memory.*lagnone/.test(rows.get('ro0').row.textContent)")
        .await;
    browser.picture(&pictures().join("page-archive.png"));
    assert_eq!(browser.complaints(), [""; 0]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs chromium: scripts/pictures"]
async fn the_page_shows_read_leases() {
    const LEASES: &str = "[...document.querySelectorAll('.lease')].map(line => line.textContent).join()";
    let flags = [
        ("http-listen", "127.0.0.1:0"),
        ("cluster", "orders"),
        ("read-lease", "on"),
        ("read-lease-duration", "4s"),
    ];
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
    browser.until("views.length > 10 && byId('ways').textContent.includes('read lease')").await;
    browser.picture(&pictures().join("page-read-lease.png"));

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
#[ignore = "needs chromium: scripts/pictures"]
async fn the_page_escapes_names() {
    let cluster =
        Cluster::start(&[("http-listen", "127.0.0.1:0"), ("cluster", "<b>\n\x1b\u{202e}")], &[]).await;
    let mut browser = page(&cluster.rw).await;
    until_headline(&mut browser, "All is well").await;
    assert_eq!(browser.eval("byId('cluster').textContent"), r"Headwater: <b>\n\x1b\xe2\x80\xae");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs chromium: scripts/pictures"]
async fn the_page_lists_embedded_replicas() {
    const CELLS: &str = "byId('embedded-rows').rows[0]?.cells";
    let flags =
        [("http-listen", "127.0.0.1:0"), ("embedded-read-leases", "on"), ("read-lease-duration", "10s")];
    let cluster = Cluster::start(&flags, &[]).await;
    let replica = crate::cli::embed(&cluster.rw, "<b>\n\u{202e}").await;
    let mut browser = page(&cluster.rw).await;
    browser.until(&format!("!byId('embedded').hidden && {CELLS}[3].textContent === 'held'")).await;
    assert_eq!(browser.eval(&format!("{CELLS}[0].textContent")), r"<b>\n\xe2\x80\xae");
    browser
        .until("rows.size === 1 && rows.get('rw').row.textContent.includes('lease holders1 embedded')")
        .await;
    until_headline(&mut browser, "All is well").await;
    browser.show(360, 800, true);
    assert_eq!(browser.eval("document.documentElement.scrollWidth <= innerWidth"), true, "it fits a phone");
    drop(replica);
    browser.until("byId('embedded').hidden").await;
    assert_eq!(browser.complaints(), [""; 0]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs chromium: scripts/pictures"]
async fn the_page_counts_a_frozen_ro() {
    let cluster = Cluster::start_of_equals(&[("http-listen", "127.0.0.1:0")], &["tcp", "tcp"]).await;
    let mut browser = page(&cluster.rw).await;
    browser.until("byId('summary').textContent.endsWith('2 of 2.')").await;
    cluster.ros[1].pause();
    browser
        .until("rows.get('ro1').row.matches('.gone') && byId('summary').textContent.endsWith('1 of 2.')")
        .await;
    assert_eq!(browser.eval(r"/\.\d{3,}m?s/.test(document.body.innerText)"), false);
}
