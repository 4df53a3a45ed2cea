//! The restore and the drill of docs/operations/runbooks.md, on the configuration of the deployment page.
//!
//! Each cluster also has a non-voter and evicted history, and a client keeps writing to the original.

use headwater_protocol::status::Role;
use headwater_tests::cluster::eventually;
use serde_json::Value;

use super::commands::blocks;
use super::deploy::create_security_files;
use super::page::Page;
use super::read;
use super::terminal::Terminal;

const OLD_ENTRIES: usize = 20;
const OLD_ENTRY_BYTES: usize = 10_000;

/// Where a cluster runs, and how its settings differ from the deployment page's.
struct Site {
    port: u16,
    flags: &'static str,
}

const ORIGINAL: Site = Site { port: 7600, flags: "" };
const RESTORED: Site = Site { port: 7600, flags: "--archive /mnt/backup/restored" };
const DRILL: Site = Site { port: 7610, flags: "--archive /mnt/backup/drill --etcd off" };

impl Site {
    fn peers(&self) -> String {
        [1, 2, 3].map(|host| format!("10.0.0.{host}:{}", self.port)).join(",")
    }

    fn data_dir(&self, host: u8) -> String {
        format!("data-{}/{host}", self.port)
    }

    /// The command line of a user that may write under `orders/`.
    fn client(&self) -> String {
        let credentials = "--user ann --secret-file /etc/headwater/ann.secret --tls-ca /etc/headwater/ca.pem";
        format!("headwater --nodes {} {credentials} --deadline 1m", self.peers())
    }

    fn admin(&self) -> String {
        let credentials = "--secret-file /etc/headwater/secret --tls-ca /etc/headwater/ca.pem";
        format!("headwater --nodes {} {credentials}", self.peers())
    }

    async fn start(&self, terminal: &mut Terminal) {
        let Site { port, flags } = self;
        let node = |program: &str, host: u8, listen: String| {
            let own = format!("--name node-{host} --listen {listen} --data-dir {}", self.data_dir(host));
            let small = "--evict-above 64KiB --ring-bytes 4MiB --entry-bytes-max 64KiB --archive-every 200ms";
            format!("{program} --config node.toml {own} --peers {} {small} {flags}", self.peers())
        };
        let voter = |program, host| node(program, host, format!("10.0.0.{host}:{port}"));
        let reader = node("ro-node --voter off", 4, format!("10.0.0.3:{}", port + 1));
        terminal.start(&[&voter("rw-node", 1), &voter("ro-node", 2), &voter("ro-node", 3), &reader]).await;
    }

    /// Checks the data and the status. `orders` is the contents of the shard `orders/1`.
    async fn assert_healthy(&self, terminal: &mut Terminal, orders: &str) {
        let client = self.client();
        assert_eq!(terminal.succeed(&format!("{client} scan orders/1 --raw")).await, orders);
        let old = terminal.succeed(&format!("{client} scan orders/old --raw")).await;
        assert!(old == "x".repeat(OLD_ENTRIES * OLD_ENTRY_BYTES), "{} bytes", old.len());
        eventually("the status has no problems", async || {
            let output = terminal.succeed(&format!("{} --json status", self.admin())).await;
            let status: Value = serde_json::from_str(&output).unwrap();
            println!("{}", status["problems"]);
            (status["problems"].as_array()?.is_empty() && status["nodes"].as_array()?.len() == 4)
                .then_some(())
        })
        .await;
    }

    async fn append(&self, terminal: &mut Terminal, data: &str) {
        terminal.succeed(&format!("{} append orders/1 {data}", self.client())).await;
    }
}

pub(super) async fn runbooks(page: &mut Page) {
    set_up(&mut page.terminal).await;
    restore(page).await;
    rehearse(page).await;

    let terminal = &mut page.terminal;
    RESTORED.assert_healthy(terminal, "beforeagain").await;
    terminal.kill(0).await;
    RESTORED.append(terminal, "!").await;

    // Every write that the client saw acknowledged since the restore is there, in order.
    terminal.succeed("touch stop && wait $writer").await;
    let acknowledged = terminal.succeed("cat acknowledged").await;
    let log = terminal.succeed(&format!("{} scan orders/load --raw", RESTORED.client())).await;
    assert!(!acknowledged.is_empty() && log.ends_with(&acknowledged), "{log}\n{acknowledged}");
}

async fn set_up(terminal: &mut Terminal) {
    let deployment = blocks(&read("docs/operations/deploy.md"));
    let (_, settings) = deployment.iter().find(|(language, _)| language == "toml").unwrap();
    assert_eq!(terminal.run("cat >node.toml", settings).await.0, 0);
    create_security_files(terminal).await;
    terminal.succeed("mkdir -p /mnt/backup/{headwater,restored,drill}").await;
    terminal.start_etcd("").await;
    ORIGINAL.start(terminal).await;
    let append = format!("{} append orders/old {}", ORIGINAL.client(), "x".repeat(OLD_ENTRY_BYTES));
    terminal.succeed(&format!("for i in $(seq {OLD_ENTRIES}); do {append}; done")).await;
    eventually("the RW has evicted entries", async || {
        (terminal.run(&format!("ls {}/history/*.parquet", ORIGINAL.data_dir(1)), "").await.0 == 0)
            .then_some(())
    })
    .await;

    let write = format!("{} append orders/load $i, && printf $i, >>acknowledged", ORIGINAL.client());
    let writer = format!("i=0; until test -e stop; do i=$((i + 1)); {write}; sleep 0.5; done");
    terminal.succeed(&format!("({writer}) &>>~/.log & writer=$!")).await;
}

/// Returns to a point before a write.
async fn restore(page: &mut Page) {
    let terminal = &mut page.terminal;
    ORIGINAL.append(terminal, "before").await;
    let time = terminal.succeed("date -u +%FT%T.%3NZ").await;
    ORIGINAL.append(terminal, "mistake").await;
    until_archived(terminal).await;
    for index in (0..4).rev() {
        terminal.stop(index).await;
    }
    terminal.succeed("mv data-7600 old").await;
    page.replace("2026-12-31T23:59:59Z", time.trim());
    page.replace("DATA_DIR", &RESTORED.data_dir(1));
    page.run_next().await;

    let terminal = &mut page.terminal;
    // The restore undoes the client's later writes.
    terminal.succeed(": >acknowledged").await;
    RESTORED.start(terminal).await;
    RESTORED.append(terminal, "again").await;
    RESTORED.assert_healthy(terminal, "beforeagain").await;
}

/// Runs a drill beside the restored cluster, through a failover.
async fn rehearse(page: &mut Page) {
    until_archived(&mut page.terminal).await;
    page.replace("/mnt/backup/headwater", "/mnt/backup/restored");
    page.replace("DRILL_DIR", &DRILL.data_dir(1));
    page.run_next().await;

    let terminal = &mut page.terminal;
    let original = terminal.replace_nodes(Vec::new());
    DRILL.start(terminal).await;
    DRILL.append(terminal, "drill").await;
    DRILL.assert_healthy(terminal, "beforeagaindrill").await;
    terminal.kill(0).await;
    terminal.succeed(&format!("{} promote", DRILL.admin())).await;
    DRILL.append(terminal, "!").await;
    for index in (0..3).rev() {
        terminal.stop(index).await;
    }
    terminal.replace_nodes(original);
}

async fn until_archived(terminal: &mut Terminal) {
    let end = std::cell::OnceCell::new();
    terminal
        .until("the RW has archived its log", |nodes| {
            let rw = nodes.iter().find(|node| node.role == Role::Rw);
            rw.is_some_and(|rw| rw.positions.archived >= *end.get_or_init(|| rw.positions.visible))
        })
        .await;
}
