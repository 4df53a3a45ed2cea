//! Man pages and shell completions, generated from the command-line definition.

use std::path::PathBuf;

use clap::{Args, Command};
use clap_complete::Shell;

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
    std::fs::create_dir_all(&args.dir).map_err(Failure::file("create", &args.dir))?;
    clap_mangen::generate_to(cli, &args.dir).map_err(Failure::file("write into", &args.dir))?;
    Ok(Exit::Done)
}
