//! The first part of docs/operations/deploy.md, from empty hosts to a failover. Each host is a directory.
//!
//! `scripts/test-deploy systemd` also runs the part of `install` that needs the package.

use super::page::Page;
use super::procedures::Section;
use super::terminal::Terminal;

/// Stand-ins for the two remote commands. `install` only copies files, below the host's directory.
const REMOTE_COMMANDS: &str = r#"
scp() { mkdir -p hosts/${3%:}/home && cp -r $2 hosts/${3%:}/home; }
ssh() { (cd hosts/$2/home && DESTDIR=.. "${@:3}" | tee ../output); }
mkdir -p /mnt/backup/headwater"#;

const ADMIN: &str = "headwater --config cluster/client/client.toml --deadline 50s";
const TARGETS_UP: &str = r#"curl -s 127.0.0.1:9090/api/v1/targets | grep -o '"health":"up"' | wc -l"#;
const ANN: &str = "--user ann --secret-file ann.secret";

pub(super) async fn deploy(page: &mut Page) {
    page.terminal.succeed(REMOTE_COMMANDS).await;
    page.replace("--wait 1m", "--wait 50s");
    bootstrap(page).await;
    add_a_user_and_a_reader(page).await;
    renew(page).await;

    let terminal = &mut page.terminal;
    terminal.until_succeeds(&format!("test $({TARGETS_UP}) = 4")).await;
    terminal.kill(0).await;
    terminal.succeed(&format!("{ADMIN} append orders/1 after")).await;
    // The client's directory works elsewhere, and a node's file works on its host.
    terminal.succeed("cp -r cluster/client elsewhere").await;
    for settings in ["elsewhere/client.toml", &settings_of("10.0.0.4")] {
        let scan = format!("headwater --config {settings} --deadline 50s scan orders/1 --raw");
        assert_eq!(terminal.succeed(&scan).await, "beforeafter");
    }
}

async fn bootstrap(page: &mut Page) {
    let on_the_page = Section::find(&page.markdown, "Debian, Ubuntu").commands().into_iter();
    let on_the_page =
        Vec::from_iter(on_the_page.skip_while(|command| !command.starts_with("headwater init")));
    assert!(on_the_page.len() <= 10);
    page.replace(&on_the_page[0], &format!("{} | sed -n 's/^  //p' >printed", on_the_page[0]));
    page.run_until("status").await;
    assert_eq!(Vec::from_iter(page.terminal.succeed("cat printed").await.lines()), on_the_page[1..]);
    start(&mut page.terminal, &["10.0.0.1", "10.0.0.2", "10.0.0.3"]).await;
    page.run_next().await;
    assert_eq!(page.terminal.succeed("find hosts/*/home -mindepth 1; find hosts -name ca.key").await, "");

    // HTTP works with the generated certificates, and forwards a write.
    let curl = "curl -fsS --cacert cluster/ca.pem";
    let write =
        "-u admin:$(cat cluster/client/admin.secret) https://10.0.0.2:7800/v1/shards/orders%2F1 -d before";
    page.terminal.succeed(&format!("{curl} {write}")).await;

    // Prometheus finds the host that is added next without a restart.
    page.terminal.succeed("sed -i s/15s/1s/ cluster/prometheus/prometheus.yml").await;
    let prometheus = "prometheus --config.file cluster/prometheus/prometheus.yml --storage.tsdb.path series";
    page.terminal.succeed(&format!("{prometheus} --web.listen-address 127.0.0.1:9090 &>>~/.log &")).await;
}

async fn add_a_user_and_a_reader(page: &mut Page) {
    page.run_until("--renew").await;
    page.terminal.succeed("for host in hosts/*; do cp cluster/users.toml $host/etc/headwater; done").await;
    start(&mut page.terminal, &["10.0.0.4"]).await;
    page.terminal.succeed(&format!("{ADMIN} status --wait 50s")).await;
    page.terminal.succeed(&format!("{ADMIN} --nodes 10.0.0.4 {ANN} head orders/1")).await;
}

async fn renew(page: &mut Page) {
    let served = "openssl s_client -connect 10.0.0.1:7800 -CAfile cluster/ca.pem -x509_strict -verify_return_error \
        2>/dev/null | openssl x509 | cmp - cluster/10.0.0.1/node.pem";
    page.terminal.succeed(served).await;
    page.run_until("scp").await;
    assert_ne!(page.terminal.run(served, "").await.0, 0);
    page.run_until("--renew").await;
    page.run_next().await;
    page.terminal.until_succeeds(served).await;
}

fn settings_of(host: &str) -> String {
    format!("hosts/{host}/etc/headwater/node.toml")
}

/// Starts each host's node as the service that `install` named, with its paths below the host's directory.
async fn start(terminal: &mut Terminal, hosts: &[&str]) {
    let mut commands = Vec::new();
    for host in hosts {
        let settings = settings_of(host);
        terminal.succeed(&move_system_paths(&format!("hosts/{host}"), &settings)).await;
        let is_first = terminal.succeed(&format!("cat hosts/{host}/output")).await.contains("headwater-rw");
        let command = format!("{} --config {settings}", if is_first { "rw-node" } else { "ro-node" });
        terminal.succeed(&format!("{command} --check-config")).await;
        // The tests share a machine, which can pause a node for longer than the recommended timeout.
        commands.push(format!("{command} --election-timeout 5s"));
    }
    terminal.spawn(&Vec::from_iter(commands.iter().map(String::as_str))).await;
}

/// The command that makes a settings file name its files and its data below `root`, in the home directory.
pub(super) fn move_system_paths(root: &str, settings: &str) -> String {
    format!(r#"sed -Ei 's#"/(etc|var)/#"'$HOME'/{root}/\1/#' {settings}"#)
}
