//! `headwater`: everything that a person types to use, look at, try and measure a cluster.

mod exit;
mod failure;
mod output;
mod promote;
mod forget;
mod restore;
mod units;
mod cluster;
mod data;
mod head;
mod scan;
mod shards;
mod cas;
mod append;
mod truncate;
mod watch;
mod logs;
mod import;
mod export;
mod status;
mod counters;
mod signals;
mod demo;
mod chaos;
mod bench;
mod wal;
mod doctor;
mod user;
mod shell;

use std::io;
use std::process::ExitCode;

use clap::{CommandFactory, Parser, Subcommand};

use crate::cluster::ClusterArgs;
use crate::exit::Exit;
use crate::failure::Failure;
use crate::output::Output;

/// Uses, looks at, tries and measures a Headwater cluster.
#[derive(Parser, Debug)]
#[command(name = "headwater", version, after_help = Exit::HELP)]
struct Cli {
    /// Answer in JSON: one document a line
    #[arg(long, global = true)]
    json: bool,
    #[command(flatten)]
    cluster: ClusterArgs,
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand, Debug)]
enum Command {
    /// Show a shard's newest entry
    Head(head::HeadArgs),
    /// Show entries of a shard
    Scan(scan::ScanArgs),
    /// Write an entry if the shard's head is the expected one
    Cas(cas::CasArgs),
    /// Write an entry after whatever the shard's head is
    Append(append::AppendArgs),
    /// Remove a shard's oldest entries
    Truncate(truncate::TruncateArgs),
    /// List shards
    Shards(shards::ShardsArgs),
    /// Show a shard's entries as each becomes visible
    Watch(watch::WatchArgs),
    /// Import a folder of logs, as table formats keep them
    Import(import::ImportArgs),
    /// Export shards into a folder that can be imported
    Export(export::ExportArgs),
    /// Show every node: its role, positions, lag and reads
    Status(status::StatusArgs),
    /// Start a cluster of three here, load logs, write and read, and verify while it runs
    Demo(demo::DemoArgs),
    /// Start a cluster of four here, kill, pause, cut off and promote its nodes under load, and verify that nothing is lost or stale
    Chaos(chaos::ChaosArgs),
    /// Measure a running cluster
    #[command(subcommand)]
    Bench(bench::BenchCommand),
    /// Verify or show a log on disk
    #[command(subcommand)]
    Wal(wal::WalCommand),
    /// Have an RO become the RW: the one that stands furthest, for an RW that is lost
    Promote(promote::PromoteArgs),
    /// Hand over from the RW to an RO in order: nothing is lost, and writes are refused for a moment
    Switchover(promote::SwitchoverArgs),
    /// Take a node that will never come back off the members, so that no promotion and no RO that joins waits for it
    Forget(forget::ForgetArgs),
    /// Make a new cluster of what an archive holds as of some LSN or time, or list what could be
    Restore(restore::RestoreArgs),
    /// Make a user with a new secret, for the nodes' list of users
    User(user::UserArgs),
    /// Say what this machine offers, and whether the nodes can be reached
    Doctor(doctor::DoctorArgs),
    /// Print completions for a shell
    Completions(shell::CompletionsArgs),
    /// Write the manual's pages
    Man(shell::ManArgs),
}

fn main() -> ExitCode {
    let cli = Cli::parse();
    let out = Output::new(cli.json);
    let ended = match tokio::runtime::Runtime::new() {
        Ok(runtime) => {
            let ended = runtime.block_on(dispatch(out, &cli.cluster, cli.command));
            // A name that is still being looked up, say, would hold up who has his answer.
            runtime.shutdown_background();
            ended
        }
        Err(e) => Err(Failure::Failed(format!("cannot start the runtime: {e}"))),
    };
    match ended {
        Ok(exit) => exit.into(),
        // Whoever read from us has enough: `headwater scan … | head` is no error.
        Err(Failure::Output(e)) if e.kind() == io::ErrorKind::BrokenPipe => Exit::Done.into(),
        Err(failure) => {
            out.failure(&failure);
            failure.exit().into()
        }
    }
}

async fn dispatch(out: Output, cluster: &ClusterArgs, command: Command) -> Result<Exit, Failure> {
    match command {
        Command::Head(args) => head::run(out, cluster, args).await,
        Command::Scan(args) => scan::run(out, cluster, args).await,
        Command::Cas(args) => cas::run(out, cluster, args).await,
        Command::Append(args) => append::run(out, cluster, args).await,
        Command::Truncate(args) => truncate::run(out, cluster, args).await,
        Command::Shards(args) => shards::run(out, cluster, args).await,
        Command::Watch(args) => watch::run(out, cluster, args).await,
        Command::Import(args) => import::run(out, cluster, args).await,
        Command::Export(args) => export::run(out, cluster, args).await,
        Command::Status(args) => status::run(out, cluster, args).await,
        Command::Demo(args) => demo::run(out, args).await,
        Command::Chaos(args) => chaos::run(out, args).await,
        Command::Bench(command) => bench::run(out, cluster, command).await,
        Command::Wal(command) => wal::run(out, command),
        Command::Promote(args) => promote::promote(out, cluster, args).await,
        Command::Switchover(args) => promote::switchover(out, cluster, args).await,
        Command::Forget(args) => forget::run(out, cluster, args).await,
        Command::Restore(args) => restore::run(out, args).await,
        Command::User(args) => user::run(out, args),
        Command::Doctor(args) => doctor::run(out, cluster, args).await,
        Command::Completions(args) => shell::completions(out, Cli::command(), &args),
        Command::Man(args) => shell::man(Cli::command(), &args),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_line_is_sound() {
        Cli::command().debug_assert();
    }

    #[test]
    fn help_lists_every_exit_code() {
        let help = Cli::command().render_help().to_string();
        for code in [
            "0  done",
            "1  not done",
            "2  the",
            "3  mismatch",
            "4  outcome unknown",
            "5  nothing",
            "6  damaged",
            "130",
        ] {
            assert!(help.contains(code), "{code}");
        }
    }

    #[test]
    fn flags_of_the_cluster_may_stand_anywhere() {
        for line in ["--nodes a:1,b:2 --json head s", "head s --nodes a:1,b:2 --json"] {
            let cli = Cli::try_parse_from(["headwater"].into_iter().chain(line.split(' '))).unwrap();
            assert!(cli.json);
            assert_eq!(cli.cluster.nodes().unwrap(), ["a:1", "b:2"]);
        }
    }

    #[test]
    fn data_comes_from_one_place() {
        let parse = |line: &str| Cli::try_parse_from(line.split(' ')).map(drop);
        parse("headwater append s text").unwrap();
        parse("headwater append s --file f").unwrap();
        parse("headwater cas s --expected none -").unwrap();
        for wrong in [
            "headwater append s",
            "headwater append s text --file f",
            "headwater cas s text",
            "headwater head s --raw --json",
        ] {
            parse(wrong).unwrap_err();
        }
    }
}
