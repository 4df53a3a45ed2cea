//! The production configuration of docs/operations/deploy.md, from an empty host to a failover.

use super::commands::blocks;
use super::examples::SECURITY;
use super::page::Page;
use super::read;
use super::terminal::Terminal;

const CLIENT: &str = "headwater --nodes 10.0.0.1,10.0.0.2,10.0.0.3 --user ann \
    --secret-file /etc/headwater/ann.secret --tls-ca /etc/headwater/ca.pem --deadline 1m";

pub(super) async fn deploy(page: &mut Page) {
    page.save_settings().await;
    create_security_files(&mut page.terminal).await;
    page.terminal.succeed("mkdir -p /mnt/backup/headwater").await;
    page.terminal.start_etcd("").await;
    start(&mut page.terminal).await;
    page.run_next().await;

    let terminal = &mut page.terminal;
    terminal.succeed(&format!("{CLIENT} append orders/1 before")).await;
    terminal.kill(0).await;
    terminal.until_replicating().await;
    terminal.succeed(&format!("{CLIENT} append orders/1 after")).await;
    assert_eq!(terminal.succeed(&format!("{CLIENT} scan orders/1 --raw")).await, "beforeafter");
}

/// The `subjectAltName` for every address of a terminal.
pub(super) fn certified_hosts() -> String {
    Vec::from_iter((1..=9).map(|host| format!("IP:10.0.0.{host}"))).join(",")
}

/// Runs the first two blocks of the security page, with one certificate for all hosts.
pub(super) async fn create_security_files(terminal: &mut Terminal) {
    let script = String::from_iter(blocks(&read(SECURITY)).into_iter().take(2).map(|(_, code)| code));
    let script = script.replace("DNS:localhost", &certified_hosts());
    terminal.succeed("mkdir -p /etc/headwater").await;
    let (code, output) = terminal.run("env -C /etc/headwater bash -e", &script).await;
    assert_eq!(code, 0, "{output}");
}

/// Starts the nodes as their services would. The first one uses the page's settings unchanged.
async fn start(terminal: &mut Terminal) {
    let ro = |host| {
        let own = format!("--name node-{host} --listen 10.0.0.{host}:7600 --data-dir host-{host}");
        format!("ro-node --config node.toml {own}")
    };
    terminal.start(&["rw-node --config node.toml", &ro(2), &ro(3)]).await;
}
