//! What packages have beside the program: pages of the manual, and completions, both from the command line's own definition.

use std::path::PathBuf;

use clap::{Args, Command};
use clap_complete::Shell;

use crate::exit::Exit;
use crate::failure::Failure;
use crate::output::Output;

/// For which shell.
#[derive(Args, Debug)]
pub(crate) struct CompletionsArgs {
    /// The shell
    shell: Shell,
}

/// Where to.
#[derive(Args, Debug)]
pub(crate) struct ManArgs {
    /// An existing folder: a page for each command is written there
    dir: PathBuf,
}

/// Prints completions.
pub(crate) fn completions(out: Output, mut cli: Command, args: &CompletionsArgs) -> Result<Exit, Failure> {
    let mut script = Vec::new();
    clap_complete::generate(args.shell, &mut cli, "headwater", &mut script);
    out.raw(&script)?;
    Ok(Exit::Done)
}

/// Writes pages of the manual.
pub(crate) fn man(cli: Command, args: &ManArgs) -> Result<Exit, Failure> {
    clap_mangen::generate_to(cli, &args.dir).map_err(Failure::file("write into", &args.dir))?;
    Ok(Exit::Done)
}
