//! `protos`: writes the gRPC definitions from which front ends generate their clients.

use std::path::{Path, PathBuf};

use clap::Args;

use crate::exit::{Failure, file_failure};
use crate::render::Output;

/// Flags of `protos`.
#[derive(Debug, Clone, Args)]
pub struct Protos {
    /// The folder for the files, to be used as the import path. It is created if necessary.
    #[arg(long, value_name = "DIR")]
    pub dir: PathBuf,
}

/// Writes every file under its import path.
///
/// # Errors
/// If a file cannot be written.
pub fn run(flags: &Protos, output: Output) -> Result<(), Failure> {
    write(&flags.dir)?;
    output.note(&format!("wrote the protos to {}", flags.dir.display()));
    Ok(())
}

pub(super) fn write(folder: &Path) -> Result<(), Failure> {
    for (name, text) in proto::SOURCES {
        let path = folder.join(name);
        std::fs::create_dir_all(path.parent().unwrap_or(folder))
            .and_then(|()| std::fs::write(&path, text))
            .map_err(|error| file_failure("write", &path, &error))?;
    }
    Ok(())
}
