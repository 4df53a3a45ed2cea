//! `headwater`: the command-line client and administration tool.

/// Joins files of `src/help` into the text that follows the options in `--help` and in the man page.
///
/// Each file starts with a heading, such as `Exit codes:`. Blank lines separate the blocks. Prose is indented
/// by 2 columns and ends at column 80. Lists and examples are indented by 4 and end at column 75, because the
/// man page indents them further and keeps their line breaks.
macro_rules! help {
    ($first:literal $(, $next:literal)*) => {
        concat!(
            include_str!(concat!("help/", $first, ".txt"))
            $(, "\n", include_str!(concat!("help/", $next, ".txt")))*
        )
    };
}

mod exit;
mod failure;
mod output;
mod promote;
mod forget;
mod durability;
mod erase;
mod restore;
mod archive;
mod time;
mod units;
mod cluster;
mod arguments;
mod input;
mod data;
mod head;
mod heads;
mod scan;
mod shards;
mod cas;
mod append;
mod truncate;
mod retention;
mod commit;
mod delete;
mod warnings;
mod watch;
mod feed;
mod logs;
mod import;
mod export;
mod status;
mod counters;
mod signals;
mod demo;
mod dev;
mod init;
mod chaos;
mod bench;
mod wal;
mod doctor;
mod check_rdma;
mod user;
mod shell;
mod command_groups;

use std::io;
use std::process::ExitCode;

use clap::{CommandFactory, FromArgMatches, Parser, Subcommand};
use serde_json::json;

use crate::cluster::ClusterArgs;
use crate::exit::Exit;
use crate::failure::Failure;
use crate::output::Output;

/// Read, write, administer and test a Headwater cluster: one primary (RW) and its read replicas (ROs)
#[derive(Parser, Debug)]
#[command(name = "headwater", version = headwater_version::version!(s3, verbs), after_help = Exit::HELP)]
#[command(after_long_help = [Exit::HELP, help!("headwater")].join("\n\n"))]
// Lists the global options after those of a command.
#[command(next_display_order = 100)]
struct Cli {
    /// Print JSON, one document per line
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
    #[command(after_long_help = help!("head", "entry"))]
    Head(head::HeadArgs),
    /// Show the newest entries of several shards, all as of one LSN
    #[command(after_long_help = help!("heads", "shard-details", "entry"))]
    Heads(heads::HeadsArgs),
    /// Show entries of a shard
    #[command(after_long_help = help!("scan", "entry"))]
    Scan(scan::ScanArgs),
    /// Compare-and-set: append an entry only if the shard's head is the expected one
    #[command(after_long_help = help!("entry-size", "cas"))]
    Cas(cas::CasArgs),
    /// Append an entry, creating the shard if necessary
    #[command(after_long_help = help!("entry-size", "append"))]
    Append(append::AppendArgs),
    /// Append an entry, and recreate the shard if it is deleted
    #[command(after_long_help = help!("entry-size", "recreate"))]
    Put(append::PutArgs),
    /// Remove a shard's oldest entries
    #[command(after_long_help = help!("truncate"))]
    Truncate(truncate::TruncateArgs),
    /// Set, list or remove the policies that truncate shards by count, size or age
    #[command(subcommand)]
    Retention(retention::RetentionCommand),
    /// Apply conditions and writes on several shards, all or nothing
    #[command(after_long_help = help!("commit"))]
    Commit(commit::CommitCommandArgs),
    /// Delete a shard and all its entries
    #[command(after_long_help = help!("delete"))]
    Delete(delete::DeleteArgs),
    /// Reuse the name of a deleted shard, starting after its last seqno
    #[command(after_long_help = help!("entry-size", "recreate"))]
    Recreate(delete::RecreateArgs),
    /// List shards
    #[command(after_long_help = help!("shards", "shard-details"))]
    Shards(shards::ShardsArgs),
    /// Follow a shard or a prefix, and print its entries as they commit
    #[command(after_long_help = help!("watch", "entry"))]
    Watch(watch::WatchArgs),
    /// Print the changes of many shards in commit order, and optionally follow them
    #[command(after_long_help = help!("feed", "entry"))]
    Feed(feed::FeedArgs),
    /// Import an export directory or Delta Lake commit logs
    #[command(after_long_help = help!("import"))]
    Import(import::ImportArgs),
    /// Export shards to a directory that `import` can read
    #[command(after_long_help = help!("export"))]
    Export(export::ExportArgs),
    /// Show each node's role, health, log positions and replication lag
    #[command(after_long_help = help!("status"))]
    Status(status::StatusArgs),
    /// Write the settings, secrets and certificates of a new cluster; later, add hosts or renew certificates
    #[command(after_long_help = help!("init"))]
    Init(init::InitArgs),
    /// Run a local cluster for development, with automatic failover and data that survives a restart
    #[command(after_long_help = help!("dev"))]
    Dev(dev::DevArgs),
    /// Start three local nodes, run a workload and verify the results
    #[command(after_long_help = help!("demo", "measurements"))]
    Demo(demo::DemoArgs),
    /// Start four local nodes, inject faults under load, and check for lost writes and stale reads
    #[command(after_long_help = help!("chaos"))]
    Chaos(chaos::ChaosArgs),
    /// Measure the throughput and latency of a running cluster
    #[command(subcommand, after_long_help = help!("bench", "measurements"))]
    Bench(bench::BenchCommand),
    /// Verify or dump a write-ahead log (WAL) on disk
    #[command(subcommand)]
    Wal(wal::WalCommand),
    /// Fail over: promote an RO to replace a failed RW
    #[command(after_long_help = help!("promote", "promotion"))]
    Promote(promote::PromoteArgs),
    /// Replace a running RW with an RO; writes pause briefly, and none is lost
    #[command(after_long_help = help!("switchover", "promotion"))]
    Switchover(promote::SwitchoverArgs),
    /// Remove a permanently lost member, so that quorums no longer include it
    #[command(after_long_help = help!("forget"))]
    Forget(forget::ForgetArgs),
    /// Show or change the cluster's default commit mode
    #[command(after_long_help = help!("commit-mode"))]
    CommitMode(durability::CommitModeArgs),
    /// Stop reporting that a promotion has lost writes
    #[command(after_long_help = help!("acknowledge-loss"))]
    AcknowledgeLoss,
    /// Erase all deleted and truncated entries from the files of every node
    #[command(after_long_help = help!("erase"))]
    Erase(erase::EraseArgs),
    /// Build a new cluster from an archive or a copied data directory
    #[command(after_long_help = help!("restore", "epochs"))]
    Restore(restore::RestoreArgs),
    /// Verify or prune an archive
    #[command(subcommand)]
    Archive(archive::ArchiveCommand),
    /// Create a user, rotate its secret, or remove it
    #[command(after_long_help = help!("user"))]
    User(user::UserArgs),
    /// Check this machine's configuration and its connectivity to the nodes
    #[command(after_long_help = help!("doctor"))]
    Doctor(doctor::DoctorArgs),
    /// Check RDMA between two hosts: ordering, fencing, latency and throughput
    #[command(after_long_help = help!("check-rdma"))]
    CheckRdma(check_rdma::CheckRdmaArgs),
    /// Print shell completions
    Completions(shell::CompletionsArgs),
    /// Write man pages to a directory
    #[command(after_long_help = help!("man"))]
    Man(shell::ManArgs),
}

fn main() -> ExitCode {
    let command = command_groups::with_headings(Cli::command());
    let matches = command
        .try_get_matches()
        .unwrap_or_else(|error| arguments::escape_error(arguments::explain_removal(error)).exit());
    let cli = Cli::from_arg_matches(&matches).unwrap_or_else(|error| error.exit());
    let out = Output::new(cli.json);
    warnings::print_as_notes(out);
    arguments::unused_flags(&Cli::command(), &matches).iter().for_each(|warning| out.note(warning));
    if arguments::is_online(&matches) {
        cli.cluster.ineffective_variables().iter().for_each(|warning| out.note(warning));
    }
    let is_feed = matches!(cli.command, Command::Feed(_));
    let ended = match tokio::runtime::Runtime::new() {
        Ok(runtime) => {
            let ended = runtime.block_on(dispatch(out, &cli.cluster, cli.command));
            // A pending DNS lookup must not delay the exit.
            runtime.shutdown_background();
            ended
        }
        Err(e) => Err(Failure::Failed(format!("cannot start the runtime: {e}"))),
    };
    match ended {
        Ok(exit) => exit.into(),
        // `headwater scan … | head` is not an error.
        Err(Failure::Output(e)) if e.kind() == io::ErrorKind::BrokenPipe => Exit::Done.into(),
        Err(failure) if is_feed => {
            out.diagnostic(&json!({ "error": failure.json() }), &failure);
            failure.exit().into()
        }
        Err(failure) => {
            out.failure(&failure);
            failure.exit().into()
        }
    }
}

async fn dispatch(out: Output, cluster: &ClusterArgs, command: Command) -> Result<Exit, Failure> {
    match command {
        Command::Head(args) => head::run(out, cluster, args).await,
        Command::Heads(args) => heads::run(out, cluster, args).await,
        Command::Scan(args) => scan::run(out, cluster, args).await,
        Command::Cas(args) => cas::run(out, cluster, args).await,
        Command::Append(args) => append::run(out, cluster, args).await,
        Command::Truncate(args) => truncate::run(out, cluster, args).await,
        Command::Retention(command) => retention::run(out, cluster, command).await,
        Command::Put(args) => append::put(out, cluster, args).await,
        Command::Commit(args) => commit::run(out, cluster, args).await,
        Command::Delete(args) => delete::delete(out, cluster, args).await,
        Command::Recreate(args) => delete::recreate(out, cluster, args).await,
        Command::Shards(args) => shards::run(out, cluster, args).await,
        Command::Watch(args) => watch::run(out, cluster, args).await,
        Command::Feed(args) => feed::run(out, cluster, args).await,
        Command::Import(args) => import::run(out, cluster, args).await,
        Command::Export(args) => export::run(out, cluster, args).await,
        Command::Status(args) => status::run(out, cluster, args).await,
        Command::Init(args) => init::run(out, &args),
        Command::Dev(args) => dev::run(out, &args).await,
        Command::Demo(args) => demo::run(out, args).await,
        Command::Chaos(args) => chaos::run(out, args).await,
        Command::Bench(command) => bench::run(out, cluster, command).await,
        Command::Wal(command) => wal::run(out, command),
        Command::Promote(args) => promote::promote(out, cluster, args).await,
        Command::Switchover(args) => promote::switchover(out, cluster, args).await,
        Command::Forget(args) => forget::run(out, cluster, args).await,
        Command::CommitMode(args) => durability::commit_mode(out, cluster, args).await,
        Command::AcknowledgeLoss => durability::acknowledge_loss(out, cluster).await,
        Command::Erase(args) => erase::run(out, cluster, args).await,
        Command::Archive(command) => archive::run(out, command).await,
        Command::Restore(args) => restore::run(out, args).await,
        Command::User(args) => user::run(out, args),
        Command::Doctor(args) => doctor::run(out, cluster, args).await,
        Command::CheckRdma(args) => check_rdma::run(out, args).await,
        Command::Completions(args) => shell::completions(out, Cli::command(), &args),
        Command::Man(args) => shell::man(Cli::command(), &args),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_definition_is_valid() {
        Cli::command().debug_assert();
    }

    #[test]
    fn help_lists_every_command_once_under_its_heading() {
        let mut cli = command_groups::with_headings(Cli::command());
        let help = cli.render_help().to_string();
        for name in cli.get_subcommands().map(clap::Command::get_name) {
            assert_eq!(help.matches(&format!("\n  {name} ")).count(), 1, "{name} in {help}");
        }
        let other = help.split("\n\n").find(|block| block.starts_with("Other commands:")).unwrap();
        let names = other.lines().filter_map(|line| line.strip_prefix("  ")?.split(' ').next());
        let names = Vec::from_iter(names.filter(|name| !name.is_empty()));
        assert_eq!(
            names,
            ["completions", "man", "help"],
            "add a new command to a group in command_groups.rs"
        );
    }

    #[test]
    fn help_lists_every_exit_code() {
        let help = Cli::command().render_help().to_string();
        for code in [
            "0  success",
            "1  full or partial failure",
            "2  invalid",
            "3  mismatch",
            "4  outcome unknown",
            "5  not found",
            "6  corrupt",
            "130",
        ] {
            assert!(help.contains(code), "{code}");
        }
    }

    #[test]
    fn the_long_help_of_chaos_describes_every_fault() {
        let mut cli = Cli::command();
        let chaos = cli.find_subcommand_mut("chaos").unwrap();
        let only = chaos.get_arguments().find(|flag| flag.get_long() == Some("only")).unwrap();
        let faults = only.get_possible_values();
        assert!(faults.iter().any(|fault| fault.get_name() == "kill-rw"));
        let help = chaos.render_long_help().to_string();
        for fault in faults {
            let name = fault.get_name();
            assert!(fault.get_help().is_some() && help.contains(&format!("- {name}:")), "{name}");
        }
    }

    #[test]
    fn cluster_flags_are_accepted_in_any_position() {
        for line in ["--nodes a:1,b:2 --json head s", "head s --nodes a:1,b:2 --json"] {
            let cli = Cli::try_parse_from(["headwater"].into_iter().chain(line.split(' '))).unwrap();
            assert!(cli.json);
            assert_eq!(cli.cluster.nodes().unwrap(), ["a:1", "b:2"]);
        }
    }

    #[test]
    fn data_sources_are_mutually_exclusive() {
        let parse = |line: &str| Cli::try_parse_from(line.split(' ')).map(drop);
        parse("headwater append s text").unwrap();
        parse("headwater append s --file f").unwrap();
        parse("headwater cas s --expected none -").unwrap();
        for wrong in [
            "headwater append s",
            "headwater append s text --file f",
            "headwater cas s text",
            "headwater head s --raw --json",
            "headwater append s text --producer p",
            "headwater append s text --sequence 1",
            "headwater scan s --last 1 --start 0",
            "headwater scan s --last 1 --limit 1",
            "headwater watch",
            "headwater watch s --prefix p",
            "headwater watch s --cursor f",
            "headwater watch s --existing",
            "headwater watch s --skip-gaps",
            "headwater watch --prefix p --start 0",
        ] {
            parse(wrong).unwrap_err();
        }
    }
}
