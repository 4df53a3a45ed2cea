//! Lists the commands under several headings in `headwater --help`. clap has only one heading for them.

use clap::Command;

/// Each heading and its commands, in their order.
const GROUPS: [(&str, &[&str]); 7] = [
    ("Setup commands", &["dev", "init"]),
    ("Read commands", &["head", "heads", "scan", "shards", "watch", "feed"]),
    ("Write commands", &["append", "cas", "put", "commit", "recreate"]),
    ("Removal commands", &["truncate", "delete", "retention", "erase"]),
    (
        "Cluster commands",
        &["status", "switchover", "promote", "forget", "commit-mode", "acknowledge-loss", "user"],
    ),
    ("Backup commands", &["export", "import", "restore", "archive"]),
    ("Test and diagnostic commands", &["demo", "doctor", "check-rdma", "wal", "bench", "chaos"]),
];

/// Changes only the layout of the help. A command that is in no group appears under "Other commands".
pub(crate) fn with_headings(cli: Command) -> Command {
    let style = *cli.get_styles().get_header();
    let heading = |text| format!("{style}{text}:{style:#}\n");
    let mut template = "{about-with-newline}\n{usage-heading} {usage}\n\n".to_owned();
    for (title, names) in GROUPS {
        template += &heading(title);
        template += &list(names.iter().filter_map(|name| cli.find_subcommand(name)), false);
    }
    let is_grouped = |name| GROUPS.iter().any(|(_, names)| names.contains(&name));
    template += &heading("Other commands");
    template += &list(cli.get_subcommands().filter(|command| !is_grouped(command.get_name())), true);
    template += &heading("Options");
    cli.help_template(template + "{options}{after-help}")
}

/// Lets clap align and wrap the commands' summaries. `with_help` adds clap's own command `help`.
fn list<'a>(commands: impl Iterator<Item = &'a Command>, with_help: bool) -> String {
    let summaries = commands.map(|command| {
        Command::new(command.get_name().to_owned()).about(command.get_about().cloned().unwrap_or_default())
    });
    let group = Command::new("group").subcommands(summaries).disable_help_subcommand(!with_help);
    format!("{}\n", group.help_template("{subcommands}").render_help().ansi())
}
