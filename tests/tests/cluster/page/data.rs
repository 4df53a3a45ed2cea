//! The status page's data browser.

use headwater_client::Commit;
use headwater_protocol::Seqno;
use headwater_tests::browser::Browser;
use headwater_tests::cluster::{Cluster, Node, free_port};
use headwater_tests::kit::flags::{HTTP, STATE_ONLY};
use headwater_tests::kit::{NodeExt, committed, shard};
use headwater_tests::promotion::hand_over;

use super::{API, assert_fits_a_phone, page, until_headline, with_user};

async fn commit(node: &Node, commit: Commit) {
    committed(&node.unrecorded_client().await, commit).await;
}

/// Appends each name to the shard of that name.
async fn append(node: &Node, names: impl IntoIterator<Item = impl ToString>) {
    let names = names.into_iter().map(|name| name.to_string());
    commit(node, names.fold(Commit::new(), |commit, name| commit.append(&shard(&name), name))).await;
}

async fn until_status(browser: &mut Browser, text: &str) {
    browser.until(&format!("byId('data-status').textContent.includes({text:?})")).await;
}

async fn click(browser: &mut Browser, selector: &str, status: &str) {
    browser.eval(&format!("document.querySelector({selector:?}).click()"));
    until_status(browser, status).await;
}

async fn enter(browser: &mut Browser, field: &str, text: &str, status: &str) {
    browser.eval(&format!("byId({field:?}).value = {text:?}"));
    click(browser, &format!("#{field} + button"), status).await;
}

fn column(browser: &mut Browser, table: &str, index: usize) -> Vec<String> {
    let texts = format!("[...byId({table:?}).rows].map(row => row.cells[{index}].textContent)");
    serde_json::from_value(browser.eval(&texts)).unwrap()
}

/// The feed's shards, once `newest` has arrived.
async fn feed_until(browser: &mut Browser, newest: &str) -> Vec<String> {
    browser.until(&format!("byId('feed').rows[0]?.cells[0].textContent === {newest:?}")).await;
    column(browser, "feed", 0)
}

#[tokio::test(flavor = "multi_thread")]
async fn pages_are_adjacent_and_seqnos_exact() {
    const FIRST: u64 = (1 << 62) + 1;
    let flags =
        [API[0], API[1], ("entry-bytes-max", "1MiB"), ("ring-bytes", "16MiB"), ("segment-bytes", "16MiB")];
    let cluster = Cluster::start(&flags, &[]).await;
    let names = Vec::from_iter((10..70).map(|index| format!("n&+/{index}")));
    append(&cluster.rw, &names).await;
    commit(&cluster.rw, Commit::new().begin(&shard("high"), Seqno::new(FIRST).unwrap(), "")).await;
    append(&cluster.rw, ["high"; 59]).await;
    // More than the 8 MiB of one scan.
    for _ in 0..9 {
        commit(&cluster.rw, Commit::new().append(&shard("large"), "x".repeat(1_000_000))).await;
    }
    append(&cluster.rw, ["large"; 50]).await;

    let browser = &mut page(&cluster.rw).await;
    click(browser, "#data summary", "Page 1").await;
    enter(browser, "prefix", "n&+", "Page 1").await;
    click(browser, "#next", "Page 2").await;
    assert_eq!(column(browser, "shards", 0), names[50..]);
    assert_eq!(browser.eval("byId('next').disabled"), true);
    click(browser, "#previous", "Page 1").await;
    assert_eq!(column(browser, "shards", 0), names[..50]);

    let seqnos = |low, high| format!("Seqnos {} to {}.", FIRST + low, FIRST + high);
    enter(browser, "prefix", "high", "Page 1").await;
    assert_eq!(column(browser, "shards", 1), [FIRST.to_string()]);
    click(browser, "#shards button", &seqnos(10, 59)).await;
    click(browser, "#older", &seqnos(0, 9)).await;
    assert_eq!(column(browser, "entries", 0)[9], FIRST.to_string());
    assert!(column(browser, "entries", 3)[0].parse::<u64>().unwrap() > 0);
    humantime::parse_rfc3339(&column(browser, "entries", 4)[0]).unwrap();
    click(browser, "#newer", &seqnos(10, 59)).await;
    enter(browser, "from", &(FIRST + 2).to_string(), &seqnos(2, 51)).await;

    enter(browser, "prefix", "large", "Page 1").await;
    click(browser, "#shards button", "Seqnos 9 to 58.").await;
    click(browser, "#older", "Seqnos 1 to 8.").await;
    assert_eq!(column(browser, "entries", 1)[0], "x".repeat(256) + "…");
    assert_eq!(browser.complaints(), [""; 0]);
    enter(browser, "from", "x", "invalid-argument").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn names_and_data_stay_text() {
    let cluster = Cluster::start(&API, &[]).await;
    let long = "é".repeat(512);
    let (markup, escaped) = ("<img src=x>\n\u{202e}", r"<img src=x>\n\xe2\x80\xae");
    append(&cluster.rw, ["%2e%2e", "..", "/a/../b?c#d% +\\", markup, &long]).await;
    commit(&cluster.rw, Commit::new().append(&shard("binary"), vec![0xff; 100])).await;

    let browser = &mut page(&cluster.rw).await;
    click(browser, "#data summary", "Page 1").await;
    assert_eq!(column(browser, "shards", 0)[3], escaped);
    for (row, name, data) in [
        (1, "%2e%2e", None),
        (3, "/a/../b?c#d% +\\", None),
        (4, escaped, None),
        (5, "binary", Some(format!("hex{}…", ["ff"; 24].join(" ")))),
        (6, &long, Some("é".repeat(256) + "…")),
    ] {
        click(browser, &format!("#shards tr:nth-child({row}) button"), "Seqnos 0 to 0.").await;
        assert_eq!(browser.eval("byId('shard-name').textContent"), name);
        assert_eq!(column(browser, "entries", 1), [data.as_deref().unwrap_or(name)]);
        assert_fits_a_phone(browser);
        click(browser, "#open-shards", "Page 1").await;
    }
    click(browser, "#shards tr:nth-child(2) button", "browsers remove this name from a URL").await;
    assert_eq!(browser.complaints(), [""; 0]);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_feed_resumes_and_shows_gaps() {
    let address = format!("127.0.0.1:{}", free_port());
    let mut cluster =
        Cluster::start(&[("http-listen", &address), ("http-api", "on"), STATE_ONLY], &["tcp"]).await;
    let browser = &mut page(&cluster.rw).await;
    click(browser, "#data summary", "No shards").await;
    click(browser, "#open-feed", "Live").await;
    append(&cluster.rw, ["a"]).await;
    feed_until(browser, "a").await;

    cluster.rw.kill();
    until_status(browser, "Reconnecting").await;
    cluster.rw.start().await;
    cluster.all_attached().await;
    append(&cluster.rw, ["b"]).await;
    assert_eq!(feed_until(browser, "b").await, ["b", "a"]);

    hand_over(&cluster.client().await, "ro0").await;
    let rw = &cluster.ros[0];
    append(rw, ["c"]).await;
    assert_eq!(feed_until(browser, "c").await, ["c", "b", "a"]);

    click(browser, "#pause", "Paused").await;
    append(rw, ["lost"]).await;
    commit(rw, Commit::new().delete(&shard("lost"))).await;
    append(rw, ["d"]).await;
    assert_eq!(column(browser, "feed", 0), ["c", "b", "a"]);
    click(browser, "#pause", "Gaps: 1.").await;
    let rows = feed_until(browser, "d").await;
    assert!(rows.len() == 6 && rows[2].ends_with("lost through seqno 0"), "{rows:?}");

    append(rw, 1..=250).await;
    assert_eq!(feed_until(browser, "250").await.len(), 200);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_user_sees_only_its_prefix() {
    let dir = tempfile::tempdir().unwrap();
    let (node, credentials) = with_user(dir.path(), "reader").await;
    append(&node, ["other/1", "own/1"]).await;
    let browser = &mut Browser::open(&format!("http://{credentials}@{}/", node.http_address().await));
    click(browser, "#data summary", "Page 1").await;
    assert_eq!(column(browser, "shards", 0), ["own/1"]);
    click(browser, "#shards button", "Seqnos 0 to 0.").await;
    click(browser, "#open-feed", "Live").await;
    enter(browser, "prefix", "other/", "(denied)").await;
    until_status(browser, "Cannot read the feed").await;
    enter(browser, "prefix", "", "Live").await;
    append(&node, ["other/2", "own/2"]).await;
    assert_eq!(feed_until(browser, "own/2").await, ["own/2"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn it_loads_nothing_until_opened_and_says_how_to_enable_the_api() {
    let cluster = Cluster::start(&[HTTP], &[]).await;
    let browser = &mut page(&cluster.rw).await;
    until_headline(browser, "All is well").await;
    // The browser logs each request that fails, as all to the API do here.
    assert_eq!(browser.complaints(), [""; 0]);
    click(browser, "#data summary", "--http-api on").await;
    click(browser, "#open-feed", "--http-api on").await;
    assert!(browser.complaints()[0].contains("/v1/shards"));
}
