//! Runs every command of docs/operations/security.md in order, with free ports in place of the page's.

use headwater_protocol::status::Role;
use headwater_tests::kit::Process;
use headwater_tests::manual::Manual;

use super::*;

const PAGE: &str = "docs/operations/security.md";

/// Starts a command that the page runs in the background.
fn start_job(dir: &Path, line: &str) -> Process {
    Process::spawn(&mut shell(dir, &format!("exec {}", line.strip_suffix(" &").unwrap())))
}

fn shell(dir: &Path, script: &str) -> Command {
    let programs = find_program("headwater").unwrap();
    let path = format!("{}:{}", programs.parent().unwrap().display(), std::env::var("PATH").unwrap());
    let mut command = Command::new("sh");
    command.args(["-ec", script]).current_dir(dir).env_clear().env("PATH", path);
    // Their default ports may belong to another test.
    command.env("HEADWATER_PG_LISTEN", "off").env("HEADWATER_HTTP_LISTEN", "off");
    command
}

/// Waits until all nodes know each other and follow one RW. Returns its name.
async fn settled(nodes: &[Node]) -> String {
    let mut rws = Vec::new();
    for node in nodes {
        let status = node.until("it knows all members", |status| status.members.nodes.len() == 3).await;
        assert_eq!(status.address, node.address());
        if status.role == Role::Rw { rws.push(status.name) } else { node.attached().await }
    }
    rws.join(",")
}

#[tokio::test(flavor = "multi_thread")]
async fn the_page_sets_up_tls_for_a_host_name_switches_over_and_rotates_secrets() {
    for manual in Manual::editions_of(PAGE) {
        println!("Following {}", manual.name());
        follow(manual.read(PAGE)).await;
    }
}

async fn follow(mut page: String) {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let nodes = [7600, 7610, 7620].map(|port| {
        let mut node = Node::elsewhere(&format!("localhost:{}", free_port()));
        page = page.replace(&format!("localhost:{port}"), node.address());
        node.set("secret-file", dir.join("secret").display()).set("tls-ca", dir.join("ca.pem").display());
        node
    });
    let (mut jobs, mut exports, mut rws) = (Vec::new(), String::new(), Vec::new());
    for block in page.split("```").skip(1).step_by(2) {
        let script = block.strip_prefix("sh\n").expect("every block is a shell script");
        if script.ends_with(" &\n") {
            jobs.extend(script.lines().map(|line| start_job(dir, line)));
        } else {
            let output = shell(dir, &format!("{exports}{script}")).output().unwrap();
            assert!(output.status.success(), "{script}{output:?}");
            exports.extend(script.split_inclusive('\n').filter(|line| line.starts_with("export ")));
        }
        if !jobs.is_empty() {
            rws.push(settled(&nodes).await);
        }
    }
    rws.dedup();
    assert_eq!(rws, ["a", "b"]);
    assert!(jobs.iter().all(|job| !job.stderr().contains("will reject")));

    let trusting = || Identity::default().trusting(&dir.join("ca.pem")).unwrap();
    for node in &nodes {
        open(node, trusting().node(&dir.join("secret.new")).unwrap()).await.unwrap();
        let old = open(node, trusting().node(&dir.join("secret.old")).unwrap()).await;
        assert!(matches!(old, Err(ClientError::NotAdmitted { .. })));
    }
}
