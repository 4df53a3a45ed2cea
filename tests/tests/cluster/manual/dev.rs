//! What the README and `--help` promise of `headwater dev`, with the settings that it writes itself.

use headwater_tests::cluster::report_skipped;

use super::terminal::Terminal;

const CLIENT: &str = "headwater --nodes 127.0.0.1:7600,127.0.0.1:7601,127.0.0.1:7602 --deadline 50s";

async fn start(terminal: &mut Terminal) {
    terminal.succeed("rm -f events; headwater dev >events 2>>~/.log & dev=$!").await;
    terminal.until_succeeds("grep -q 'is the RW' events").await;
}

async fn interrupt(terminal: &mut Terminal) {
    terminal.succeed("kill -INT $dev && wait $dev").await;
    assert_no_node_runs(terminal).await;
}

async fn assert_no_node_runs(terminal: &mut Terminal) {
    terminal.succeed("! grep -x 'r[ow]-node' /proc/*/comm && ! ls headwater-dev/rw.pid").await;
}

async fn assert_fails(terminal: &mut Terminal, command: &str, cause: &str) {
    let (code, output) = terminal.run(command, "").await;
    assert!(code == 1 && output.contains(cause), "{command}: exit code {code}\n{output}");
}

#[tokio::test]
async fn the_cluster_fails_over_and_keeps_its_data() {
    let Some(mut terminal) = Terminal::open().await else {
        return report_skipped("this user cannot create namespaces");
    };
    let terminal = &mut terminal;
    start(terminal).await;
    let printed = terminal.succeed("cat events").await;
    for address in ["127.0.0.1:7600", "127.0.0.1:7701", "http://127.0.0.1:7802/"] {
        assert!(printed.contains(address), "{printed}");
    }
    assert!(terminal.succeed(&format!("{CLIENT} commit-mode")).await.contains("flushed"));
    terminal.succeed(&format!("{CLIENT} append s a")).await;

    // A second cluster fails without harming the first, and does not take the first for its own.
    assert_fails(terminal, "headwater dev", "another `headwater dev` uses headwater-dev").await;
    assert_fails(terminal, "headwater dev --dir other", "in use").await;

    terminal.succeed("kill -9 $(cat headwater-dev/rw.pid)").await;
    terminal.until_succeeds("grep -q exited events").await;
    terminal.succeed(&format!("{CLIENT} append s b")).await;
    terminal.until_succeeds("grep -q restarted events && test $(grep -c 'is the RW' events) -gt 1").await;
    terminal.succeed(&format!("{CLIENT} status --wait 50s")).await;
    interrupt(terminal).await;
    assert_fails(terminal, &format!("{CLIENT} status --wait 500ms"), "127.0.0.1:7600").await;

    start(terminal).await;
    terminal.succeed(&format!("{CLIENT} append s c")).await;
    assert_eq!(terminal.succeed(&format!("{CLIENT} scan s --raw")).await, "abc");
    interrupt(terminal).await;

    terminal.succeed("echo 'comit = 1' >>headwater-dev/node.toml").await;
    assert_fails(terminal, "headwater dev", "did you mean commit?").await;
    assert_no_node_runs(terminal).await;
}
