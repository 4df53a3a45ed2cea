//! P2: a page of another origin can neither write nor read through a visitor's browser.

use std::io;
use std::sync::{Arc, Mutex};

use headwater_tests::browser::Browser;
use headwater_tests::cluster::{Cluster, Node};
use headwater_tests::kit::{NodeExt, Relay};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;

use super::{API, with_user};

/// The requests of `attempts.js`.
const WAYS: [&str; 5] = ["form", "no-cors", "events", "fetch", "script"];

/// Each request to the node, with the status of its response.
type Exchanges = Arc<Mutex<Vec<(String, u16)>>>;

async fn empty_page(mut browser: TcpStream) -> io::Result<()> {
    let mut lines = BufReader::new(&mut browser).lines();
    while lines.next_line().await?.is_some_and(|line| !line.is_empty()) {}
    browser.write_all(b"HTTP/1.0 200 OK\r\nContent-Type: text/html\r\n\r\n<body>").await
}

/// Passes bytes on unchanged. Its record proves that the browser sent a request, and what the node responded.
async fn relay(mut browser: TcpStream, node: String, exchanges: Exchanges) -> io::Result<()> {
    // The browser opens spare connections, which the node would time out.
    browser.peek(&mut [0]).await?;
    let (mut node, mut request) = (TcpStream::connect(node).await?, String::new());
    loop {
        let (mut sent, mut received) = (Vec::with_capacity(1 << 16), Vec::with_capacity(1 << 16));
        let bytes = tokio::select! {
            bytes = browser.read_buf(&mut sent) => bytes?,
            bytes = node.read_buf(&mut received) => bytes?,
        };
        if bytes == 0 {
            return Ok(());
        }
        request += &String::from_utf8_lossy(&sent);
        if let Some(status) = String::from_utf8_lossy(&received).strip_prefix("HTTP/1.1 ") {
            exchanges.lock().unwrap().push((std::mem::take(&mut request), status[..3].parse().unwrap()));
        }
        node.write_all(&sent).await?;
        browser.write_all(&received).await?;
    }
}

/// A browser that reaches the node through `relay`.
struct Visitor {
    browser: Browser,
    relay: Relay,
    exchanges: Exchanges,
    credentials: Option<String>,
}

impl Visitor {
    async fn new(node: &Node, credentials: Option<String>) -> Visitor {
        let address = node.http_address().await;
        let exchanges = Exchanges::default();
        let record = exchanges.clone();
        let relay = Relay::serve(move |browser| relay(browser, address.clone(), record.clone())).await;
        Visitor { browser: Browser::open("about:blank"), relay, exchanges, credentials }
    }

    /// Runs `attempts.js` in a page from `page_port`. Returns the reads that succeeded, and the statuses of [`WAYS`].
    fn attempt(&mut self, host: &str, page_port: u16) -> (String, [u16; 5]) {
        if let Some(credentials) = &self.credentials {
            self.browser.navigate(&format!("http://{credentials}@{host}:{}/", self.relay.port()));
        }
        // Unlike the status page, this path has no content security policy that would stop the requests.
        self.browser.navigate(&format!("http://{host}:{page_port}/livez"));
        let script = format!("({})('http://{host}:{}/v1')", include_str!("attempts.js"), self.relay.port());
        let reads = self.browser.eval(&script).as_str().unwrap().into();
        let exchanges = std::mem::take(&mut *self.exchanges.lock().unwrap());
        let statuses = WAYS.map(|way| {
            let found = exchanges.iter().find(|(request, _)| request.contains(&format!("own/{way} HTTP")));
            let (request, status) = found.unwrap_or_else(|| panic!("{way} was not sent: {exchanges:?}"));
            assert_eq!(request.contains("Authorization: Basic"), self.credentials.is_some(), "{request}");
            assert_eq!(request.contains("Sec-Fetch-Site"), host == "127.0.0.1", "{request}");
            *status
        });
        (reads, statuses)
    }

    async fn assert_only_the_same_origin_passes(&mut self, node: &Node) {
        let foreign = Relay::serve(empty_page).await;
        assert_eq!(self.attempt("127.0.0.1", foreign.port()), (String::new(), [403; 5]));
        // Without `Sec-Fetch-Site`, the node cannot recognize a script's request. The browser withholds the response.
        assert_eq!(self.attempt("node.test", foreign.port()), (String::new(), [403, 403, 403, 403, 200]));
        assert_eq!(node.status().await.entries, 0);

        // The control: the same requests work from the node's origin, although no response runs as a script.
        for host in ["127.0.0.1", "node.test"] {
            assert_eq!(self.attempt(host, self.relay.port()), ("events,fetch".into(), [200; 5]));
        }
        assert_eq!(node.status().await.entries, 4);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn foreign_pages_and_names_are_refused_without_authentication() {
    let cluster = Cluster::start(&[API[0], API[1], ("http-hosts", "node.test")], &[]).await;
    let mut visitor = Visitor::new(&cluster.rw, None).await;
    // After DNS rebinding, the page and the node have the same origin.
    assert_eq!(visitor.attempt("foreign.test", visitor.relay.port()), (String::new(), [403; 5]));
    visitor.assert_only_the_same_origin_passes(&cluster.rw).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_foreign_page_cannot_use_cached_credentials() {
    let dir = tempfile::tempdir().unwrap();
    let (node, credentials) = with_user(dir.path(), "writer").await;
    Visitor::new(&node, Some(credentials)).await.assert_only_the_same_origin_passes(&node).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_page_of_an_allowed_origin_reads_and_writes_with_credentials() {
    let dir = tempfile::tempdir().unwrap();
    let page = Relay::serve(empty_page).await;
    let (mut node, credentials) = with_user(dir.path(), "writer").await;
    node.kill();
    node.set("http-origins", format!("http://{}", page.address())).start().await;
    let mut visitor = Visitor::new(&node, Some(credentials.clone())).await;
    let other_page = Relay::serve(empty_page).await;
    assert_eq!(visitor.attempt("127.0.0.1", other_page.port()), (String::new(), [403; 5]));
    assert_eq!(visitor.attempt("127.0.0.1", page.port()).0, "events,fetch");
    // This needs a preflight, which has no credentials.
    let put = format!(
        "fetch('http://127.0.0.1:{}/v1/shards/own/a', {{
           method: 'PUT', headers: {{ 'If-None-Match': '*', Authorization: 'Bearer {credentials}' }},
         }}).then(response => response.headers.get('ETag'))",
        visitor.relay.port()
    );
    assert_eq!(visitor.browser.eval(&put), "\"0\"");
}
