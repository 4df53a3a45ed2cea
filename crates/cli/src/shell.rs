//! Man pages and shell completions, generated from the command-line definition.

use std::path::{Path, PathBuf};
use std::{fs, io};

use clap::{Args, Command};
use clap_complete::Shell;
use clap_mangen::Man;

use crate::exit::Exit;
use crate::failure::Failure;
use crate::output::Output;

/// Arguments of `completions`.
#[derive(Args, Debug)]
pub(crate) struct CompletionsArgs {
    /// Shell to generate completions for
    #[arg(ignore_case = true)]
    shell: Shell,
}

/// Arguments of `man`.
#[derive(Args, Debug)]
pub(crate) struct ManArgs {
    /// Output directory; created if missing
    dir: PathBuf,
}

/// Prints completions.
pub(crate) fn completions(out: Output, mut cli: Command, args: &CompletionsArgs) -> Result<Exit, Failure> {
    let mut script = Vec::new();
    clap_complete::generate(args.shell, &mut cli, "headwater", &mut script);
    out.raw(&script)?;
    Ok(Exit::Done)
}

/// Writes one man page per command.
pub(crate) fn man(cli: Command, args: &ManArgs) -> Result<Exit, Failure> {
    fs::create_dir_all(&args.dir).map_err(Failure::file("create", &args.dir))?;
    let mut cli = cli.disable_help_subcommand(true);
    cli.build();
    write_pages(&cli, &args.dir).map_err(Failure::file("write into", &args.dir))?;
    Ok(Exit::Done)
}

fn write_pages(command: &Command, dir: &Path) -> io::Result<()> {
    // The default synopsis omits the values of options.
    let usage = command.clone().render_usage().to_string().replacen("Usage: ", "", 1);
    let source = concat!("headwater ", env!("CARGO_PKG_VERSION"));
    let man = Man::new(command.clone().override_usage(usage)).source(source);
    let mut page = Vec::new();
    man.render(&mut page)?;
    // `.nh` keeps flags from being hyphenated.
    let page = String::from_utf8_lossy(&page).replacen("\n.SH ", "\n.nh\n.SH ", 1);
    fs::write(dir.join(man.get_filename()), with_sections(&page))?;
    command.get_subcommands().try_for_each(|subcommand| write_pages(subcommand, dir))
}

/// Gives the text after the options its own sections, and keeps the line breaks of its lists.
///
/// `clap_mangen` escapes that text, but puts all of it under the heading EXTRA, where roff would refill it.
fn with_sections(page: &str) -> String {
    let Some((before, rest)) = page.split_once(".SH EXTRA\n") else { return page.to_owned() };
    let (text, after) = rest.split_at(rest.find("\n.SH ").unwrap_or(rest.len()));
    let mut roff = before.to_owned();
    for block in text.trim_end().split("\n\n") {
        let (start, body) = match block.split_once(":\n").filter(|_| !block.starts_with(' ')) {
            Some((heading, body)) => (format!(".SH \"{}\"\n", heading.to_uppercase()), body),
            None => (".PP\n".to_owned(), block),
        };
        let is_list = body.starts_with("    ");
        roff.push_str(&start);
        roff.push_str(if is_list { ".nf\n" } else { "" });
        for line in body.lines() {
            // Without `\&`, a line that starts with a dot would be a request.
            roff.extend(["\\&", line.strip_prefix("  ").unwrap_or(line), "\n"]);
        }
        roff.push_str(if is_list { ".fi\n" } else { "" });
    }
    roff + after.trim_start()
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;
    use crate::Cli;

    #[test]
    fn man_pages_have_the_sections_and_lists_of_the_long_help() {
        let dir = tempfile::tempdir().unwrap();
        man(Cli::command(), &ManArgs { dir: dir.path().to_owned() }).unwrap();
        let page = |name: &str| fs::read_to_string(dir.path().join(name)).unwrap();
        let check = page("headwater-wal-check.1");
        assert!(check.contains("\n.SH \"JSON OUTPUT\"\n.nf\n\\&  ok "), "{check}");
        let cas = page("headwater-cas.1");
        assert!(cas.contains("[OPTIONS] \\-\\-expected <SEQNO|none> <SHARD>"), "{cas}");
        let main = page("headwater.1");
        assert!(main.contains("\n.SH \"CLUSTER IDENTITY\"\n\\&A command"), "{main}");
        assert!(main.contains("\n.SH VERSION\n") && !main.contains(".SH EXTRA"), "{main}");
    }
}
