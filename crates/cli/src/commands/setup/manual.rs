//! `manual`: writes a man page for every command.

use std::path::PathBuf;

use clap::Args;

use crate::exit::{Failure, file_failure};
use crate::render::Output;

/// Flags of `manual`.
#[derive(Debug, Clone, Args)]
pub struct Manual {
    /// The folder for the pages. It is created if necessary.
    #[arg(long, value_name = "DIR")]
    pub dir: PathBuf,
}

/// Writes `tidemark.1`, `tidemark-status.1` and so on.
///
/// # Errors
/// If the folder cannot be written.
pub fn run(flags: &Manual, command: clap::Command, output: Output) -> Result<(), Failure> {
    std::fs::create_dir_all(&flags.dir)
        .and_then(|()| clap_mangen::generate_to(with_example_breaks(command), &flags.dir))
        .map_err(|error| file_failure("write", &flags.dir, &error))?;
    output.note(&format!("wrote the man pages to {}", flags.dir.display()));
    Ok(())
}

/// roff joins consecutive lines, which would turn several examples into one.
fn with_example_breaks(command: clap::Command) -> clap::Command {
    let examples = command.get_after_help().map(ToString::to_string);
    let command = command.mut_subcommands(with_example_breaks);
    match examples {
        Some(text) => command.after_help(text.replace("\n  tidemark", "\n\n  tidemark")),
        None => command,
    }
}
