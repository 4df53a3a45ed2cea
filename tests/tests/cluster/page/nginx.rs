//! An application's page behind nginx, with the file in `deploy/nginx`.

use std::fs;
use std::path::Path;
use std::process::{Command, Stdio};

use headwater_tests::browser::Browser;
use headwater_tests::cluster::{Cluster, eventually, free_port};
use headwater_tests::kit::{Http, NodeExt, Process};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

use super::API;

/// Starts nginx in front of `nodes`, and returns its port.
async fn nginx(dir: &Path, nodes: [&str; 3]) -> (Process, u16) {
    let (port, home) = (free_port(), dir.to_str().unwrap());
    let mut site = include_str!("../../../../deploy/nginx/headwater.conf")
        .replace("8080", &format!("127.0.0.1:{port}"))
        .replace("/var/www/app", home);
    for (example, node) in [7800, 7810, 7820].into_iter().zip(nodes) {
        site = site.replace(&format!("127.0.0.1:{example} "), &format!("{node} "));
    }
    let paths = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"]
        .map(|kind| format!("{kind}_temp_path {kind};"))
        .concat();
    let settings = format!(
        "daemon off; master_process off; pid pid; events {{}} http {{ access_log off; {paths}\n{site} }}"
    );
    fs::write(dir.join("conf"), settings).unwrap();
    fs::write(dir.join("index.html"), "<body>").unwrap();
    let mut command = Command::new("nginx");
    command.env("PATH", std::env::var("PATH").unwrap() + ":/usr/sbin");
    let process =
        Process::spawn(command.args(["-p", home, "-c", "conf", "-e", "stderr"]).stdin(Stdio::null()));
    eventually("nginx listens", async || TcpStream::connect(("127.0.0.1", port)).await.ok()).await;
    (process, port)
}

#[tokio::test(flavor = "multi_thread")]
async fn an_event_source_that_is_opened_in_an_outage_delivers_the_pages_write() {
    let mut cluster =
        Cluster::start_of_equals(&[API[0], API[1], ("http-hosts", "node.test")], &["tcp"]).await;
    let (dir, address) = (tempfile::tempdir().unwrap(), format!("127.0.0.1:{}", free_port()));
    let (_nginx, port) = nginx(dir.path(), [&address; 3]).await;
    cluster.rw.kill();
    cluster.ros[0].kill();

    let mut browser = Browser::open("about:blank");
    browser.navigate(&format!("http://node.test:{port}/"));
    browser.eval(
        "window.seen = {};
         const source = new EventSource('/v1/watch/a?from=0&heartbeat=true&timeout_ms=1000');
         for (const name of ['error', 'failure', 'caught-up', 'message', 'heartbeat'])
           source.addEventListener(name, event => seen[name] = event.data ?? true);",
    );
    browser.until("'error' in seen").await;
    cluster.ros[0].set("http-listen", &address).spawn();
    browser.until("'failure' in seen").await;
    cluster.rw.start().await;
    browser.until("'caught-up' in seen").await;
    let write =
        "fetch('/v1/shards/a?timeout_ms=50000', { method: 'POST', body: 'placed' }).then(r => r.status)";
    assert_eq!(browser.eval(write), 200);
    browser.until("'heartbeat' in seen && String(seen.message).includes('placed')").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_put_that_nginx_resends_takes_effect_once() {
    let (cluster, dir) = (Cluster::start(&API, &[]).await, tempfile::tempdir().unwrap());
    let node = cluster.rw.http_address().await;
    let lossy = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let (_nginx, port) = nginx(dir.path(), [&lossy.local_addr().unwrap().to_string(), &node, &node]).await;
    let mut http = Http::at(&format!("127.0.0.1:{port}")).await;
    http.send("PUT /shards/a | Host: localhost | If-None-Match: *", "!").await;

    // The first upstream passes the request on, and loses the response.
    let (mut proxy, mut request) = (lossy.accept().await.unwrap().0, Vec::new());
    while !request.ends_with(b"!") {
        request.push(proxy.read_u8().await.unwrap());
    }
    let mut first = Http::at(&node).await;
    first.socket.write_all(&request).await.unwrap();
    first.receive().await.ok();
    drop(proxy);
    assert_eq!(http.receive().await.ok()["repeated"], true);
}
