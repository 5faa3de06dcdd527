//! File arguments that name stdin or stdout.
//!
//! The parser refuses `-` for a path argument, unless `parser::streams` in the `tidemark` crate
//! lists the argument. It then replaces `-` with [`STDIN`] or [`STDOUT`], so no command sees `-`.
//!
//! Read a listed argument once and without seeking, with `args::read_input`, `InputFile` or
//! [`open`]. Write one with `render::output_file::OutputFile`.

use std::fs::File;
use std::io::{self, IsTerminal as _};
use std::path::Path;

pub use input::file::{STDIN, is_stdin, open};

use crate::exit::{Failure, file_failure};

/// The path that stands for `-` in an argument that is written.
pub const STDOUT: &str = "/dev/stdout";

/// Whether the path is a name of this process's stdout.
#[must_use]
pub fn is_stdout(path: &Path) -> bool {
    let names = [STDOUT, "/dev/fd/1", "/proc/self/fd/1"];
    names.iter().any(|name| path == Path::new(name))
}

/// Whether the path exists and is neither a regular file nor a folder. Such a pipe or device can
/// be read only once, and cannot be replaced by a rename.
#[must_use]
pub fn is_pipe_or_device(path: &Path) -> bool {
    std::fs::metadata(path).is_ok_and(|found| !found.is_file() && !found.is_dir())
}

/// Opens an input that nobody can type, such as a backup.
///
/// # Errors
/// If it cannot be opened, or is a terminal.
pub fn open_binary(path: &Path) -> Result<File, Failure> {
    let opened = open(path).map_err(|error| file_failure("read", path, &error))?;
    if opened.is_terminal() {
        let what = format!(
            "cannot read binary data from {}, a terminal",
            path.display()
        );
        return Err(Failure::usage(what).next("pipe the data to this command, or name a file"));
    }
    Ok(opened)
}

/// Refuses to write binary data to the terminal on stdout.
///
/// # Errors
/// Wrong usage if `path` is stdout, and stdout is a terminal.
pub fn refuse_terminal(path: &Path) -> Result<(), Failure> {
    if is_stdout(path) && io::stdout().is_terminal() {
        return Err(Failure::usage("cannot write binary data to a terminal")
            .next("redirect stdout to a file or a pipe, or name a file"));
    }
    Ok(())
}

/// Refuses a stream for a file that the command reads and then replaces.
///
/// # Errors
/// If `path` is stdin, stdout, a pipe or a device.
pub fn require_replaceable(path: &Path) -> Result<(), Failure> {
    if is_stdin(path) || is_stdout(path) || is_pipe_or_device(path) {
        let what = format!("cannot update {}: it is not a regular file", path.display());
        return Err(Failure::pre_check(what).next("give the path of a file"));
    }
    Ok(())
}
