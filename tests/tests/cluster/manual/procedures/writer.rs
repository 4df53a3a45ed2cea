//! The client that keeps writing to a [`Site`], as a process on its network.

use std::fs::File;
use std::io::Write;
use std::path::Path;
use std::time::Duration;
use std::{env, process};

use headwater_client::{Client, Options};
use headwater_protocol::ShardName;
use headwater_security::Identity;
use headwater_tests::cluster::eventually;

use super::site::{Site, child};

pub(super) const LOAD: &str = "orders/load";
const PAUSE: Duration = Duration::from_millis(200);

/// Appends unique entries, and records those that are acknowledged. It does not repeat a failed write.
#[tokio::test]
#[ignore = "the child process of another test"]
async fn keep_writing() {
    let Ok(user) = env::var("WRITING_USER") else { return };
    let files = Path::new("etc/headwater");
    let identity = Identity::default().user_from_file(&user, &files.join(format!("{user}.secret"))).unwrap();
    let options = Options {
        nodes: env::var("HEADWATER_NODES").unwrap().split(',').map(String::from).collect(),
        identity: identity.trusting(&files.join("ca.pem")).unwrap(),
        ..Options::default()
    };
    let client = eventually("a node responds", async || Client::connect(options.clone()).await.ok()).await;
    let shard = ShardName::new(LOAD).unwrap();
    let mut acknowledged = File::options().append(true).open("acknowledged").unwrap();
    for number in 0..u64::MAX {
        let entry = format!("{}-{number}", process::id());
        match client.append(&shard, entry.clone().into()).await {
            Ok(_) => acknowledged.write_all(format!("{entry}\n").as_bytes()).unwrap(),
            Err(error) => eprintln!("the client cannot write {entry}: {error}"),
        }
        tokio::time::sleep(PAUSE).await;
    }
}

impl Site {
    /// Starts the client with the current node list and credentials.
    pub(super) async fn restart_writer(&mut self) {
        self.stop_writer().await;
        let writer = format!("WRITING_USER={} {}", self.user, child("writer::keep_writing"));
        self.terminal.succeed(&format!("touch acknowledged; {writer} &>>~/.log & writer=$!")).await;
    }

    pub(super) async fn stop_writer(&mut self) {
        self.terminal
            .succeed("test -z $writer || { kill -KILL $writer && ! wait $writer && writer=; }")
            .await;
    }

    pub(super) async fn acknowledged(&mut self) -> Vec<String> {
        self.terminal.succeed("cat acknowledged").await.lines().map(String::from).collect()
    }

    /// Waits until the client has completed a write that it began after this call.
    pub(super) async fn until_written(&mut self) {
        self.note("until the client writes");
        let before = self.acknowledged().await.len();
        let has_written = async || (self.acknowledged().await.len() > before + 1).then_some(());
        eventually("the client writes", has_written).await;
    }
}
