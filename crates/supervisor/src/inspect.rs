//! Finds the reasons why a program cannot start, without running it.

use std::ffi::OsStr;
use std::fs::{self, File};
use std::io::{ErrorKind, Read as _};
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use rustix::fs::{Access, AtFlags, CWD};

const HEAD_BYTES: u64 = 64 * 1024;
/// Linux follows this many interpreters that are scripts themselves.
const NESTING_MAX: u8 = 4;
const SHELLS: [&str; 3] = ["sh", "dash", "bash"];
const ELF_MAGIC: &[u8] = b"\x7fELF";
/// The start of a 64-bit, little-endian ELF file.
const ELF64_MAGIC: &[u8] = b"\x7fELF\x02\x01";
const ELF_MACHINES: [(usize, &str); 2] = [(62, "x86_64"), (183, "aarch64")];
/// The type of the program header that names the dynamic loader.
const PT_INTERP: usize = 3;

/// The reason why a program cannot work.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Defect {
    /// Continues a sentence that starts with the program's name.
    pub what: String,
    /// The remedy.
    pub next: &'static str,
}

fn refuse(what: impl Into<String>, next: &'static str) -> Result<(), Defect> {
    let what = what.into();
    Err(Defect { what, next })
}

/// Checks that this user can start the file, if it runs in `folder` with this process's `PATH`.
///
/// # Errors
/// The first defect of the file, or of its interpreter.
pub fn inspect(path: &Path, folder: &Path) -> Result<(), Defect> {
    inspect_nested(path, folder, 0)
}

fn inspect_nested(path: &Path, folder: &Path, depth: u8) -> Result<(), Defect> {
    let name_a_file = "give the path of an executable file, without arguments";
    match fs::metadata(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => {
            return refuse("does not exist", name_a_file);
        }
        Err(error) => return refuse(format!("cannot be read: {error}"), name_a_file),
        Ok(found) if found.is_dir() => return refuse("is a folder", name_a_file),
        Ok(found) if !found.is_file() => return refuse("is not a regular file", name_a_file),
        Ok(_) => {}
    }
    if !is_executable(path) {
        let next = "run chmod +x on it, and keep it on a file system without noexec";
        return refuse("is not an executable file for this user", next);
    }
    // A binary needs no permission to read.
    let Some(head) = read_head(path) else {
        return Ok(());
    };
    let add_line = "make #!/bin/sh, or another interpreter, its very first line";
    match head.as_slice() {
        [] => refuse("is empty", "copy it again"),
        [0xEF, 0xBB, 0xBF, ..] => refuse(
            "starts with a byte-order mark (BOM), which hides its #! line",
            "save it as UTF-8 without a BOM",
        ),
        [0xFF, 0xFE, ..] | [0xFE, 0xFF, ..] => {
            refuse("is UTF-16 text", "save it as UTF-8 without a BOM")
        }
        [b'#', b'!', script @ ..] => inspect_script(script, folder, depth),
        binary if binary.starts_with(ELF_MAGIC) => inspect_binary(binary),
        other if other.contains(&0) => refuse(
            "is neither a Linux program nor a script",
            "start it from a script that begins with #!/bin/sh",
        ),
        _ => refuse("has no #! line", add_line),
    }
}

fn is_executable(path: &Path) -> bool {
    rustix::fs::accessat(CWD, path, Access::EXEC_OK, AtFlags::EACCESS).is_ok()
}

fn read_head(path: &Path) -> Option<Vec<u8>> {
    let mut head = Vec::new();
    let file = File::open(path).ok()?;
    file.take(HEAD_BYTES).read_to_end(&mut head).ok()?;
    Some(head)
}

/// Finds a program as `env` does.
pub(crate) fn search_path(name: &OsStr) -> Option<PathBuf> {
    let folders = std::env::var_os("PATH").unwrap_or_else(|| "/bin:/usr/bin".into());
    let mut candidates = std::env::split_paths(&folders).map(|folder| folder.join(name));
    candidates.find(|path| path.is_file() && is_executable(path))
}

/// A script's first line, as the kernel splits it.
struct InterpreterLine<'a> {
    interpreter: &'a Path,
    /// The rest of the line, which is passed as one argument.
    argument: &'a [u8],
}

impl<'a> InterpreterLine<'a> {
    /// `script` starts after the `#!`.
    fn parse(script: &'a [u8]) -> Self {
        let line = script.split(|byte| *byte == b'\n').next();
        let mut parts = line
            .unwrap_or_default()
            .trim_ascii()
            .splitn(2, u8::is_ascii_whitespace);
        Self {
            interpreter: Path::new(OsStr::from_bytes(parts.next().unwrap_or_default())),
            argument: parts.next().unwrap_or_default().trim_ascii(),
        }
    }

    /// The program that `env` starts, unless options or variables may change its search.
    fn env_program(&self) -> Option<&'a OsStr> {
        let words = self.argument.strip_prefix(b"-S").unwrap_or(self.argument);
        let word = words.trim_ascii().split(u8::is_ascii_whitespace).next()?;
        let is_plain = |byte: &u8| byte.is_ascii_alphanumeric() || b"-_.+/".contains(byte);
        let is_name = word.first().is_some_and(|first| *first != b'-') && word.iter().all(is_plain);
        (is_name && self.interpreter.ends_with("env")).then(|| OsStr::from_bytes(word))
    }

    /// The shell that runs the script, if it is a common one.
    fn shell(&self) -> Option<&'a Path> {
        let program = self.env_program().map_or(self.interpreter, Path::new);
        let is_shell = SHELLS.iter().any(|name| program.ends_with(name));
        is_shell.then_some(program)
    }
}

fn inspect_script(script: &[u8], folder: &Path, depth: u8) -> Result<(), Defect> {
    let line = InterpreterLine::parse(script);
    let mut lines = script.split_inclusive(|byte| *byte == b'\n');
    let first_has_return = lines.next().is_some_and(|first| first.contains(&b'\r'));
    // Other languages accept CRLF after the first line. A few such lines may be a script's data.
    let mut rest = lines.filter(|line| line.ends_with(b"\n")).peekable();
    let rest_is_crlf = rest.peek().is_some() && rest.all(|line| line.ends_with(b"\r\n"));
    if first_has_return || (rest_is_crlf && line.shell().is_some()) {
        let next = "save it with Unix line ends (LF), for example with dos2unix";
        return refuse("has Windows line ends (CRLF)", next);
    }
    let correct_line = "install the interpreter, or correct the #! line";
    if line.interpreter.as_os_str().is_empty() {
        return refuse("names no interpreter in its #! line", correct_line);
    }
    if depth >= NESTING_MAX {
        return refuse("has too many nested interpreters", correct_line);
    }
    let check = |name: &Path, path: &Path| {
        inspect_nested(path, folder, depth + 1).or_else(|defect| {
            let what = format!(
                "needs the interpreter {}, which {}",
                name.display(),
                defect.what
            );
            refuse(what, correct_line)
        })
    };
    check(line.interpreter, &folder.join(line.interpreter))?;
    let Some(name) = line.env_program() else {
        return Ok(());
    };
    if line.argument != name.as_bytes() && !line.argument.starts_with(b"-S") {
        let what = "gives env several words in its #! line, which Linux passes as one name";
        return refuse(what, "write #!/usr/bin/env -S before them");
    }
    let has_folder = name.as_bytes().contains(&b'/');
    match has_folder
        .then(|| folder.join(name))
        .or_else(|| search_path(name))
    {
        Some(path) => check(Path::new(name), &path),
        None => refuse(
            format!(
                "needs the interpreter {}, which is not in PATH",
                name.display()
            ),
            "install the interpreter, or write its full path in the #! line",
        ),
    }
}

fn inspect_binary(head: &[u8]) -> Result<(), Defect> {
    if !head.starts_with(ELF64_MAGIC) {
        return Ok(());
    }
    let machine = little_endian(head, 18, 2);
    let own = std::env::consts::ARCH;
    let is_known = ELF_MACHINES.iter().any(|(_, name)| *name == own);
    let rebuild = "build it for this machine";
    if is_known && !machine.is_some_and(|machine| ELF_MACHINES.contains(&(machine, own))) {
        return refuse(
            format!("is a program for another processor than {own}"),
            rebuild,
        );
    }
    match loader(head).filter(|path| !path.exists()) {
        Some(path) => refuse(
            format!("needs the loader {}, which does not exist", path.display()),
            rebuild,
        ),
        None => Ok(()),
    }
}

/// The dynamic loader of a 64-bit ELF file. One for another C library is usually missing.
fn loader(head: &[u8]) -> Option<&Path> {
    let table = head.get(little_endian(head, 32, 8)?..)?;
    let entry_bytes = little_endian(head, 54, 2).filter(|bytes| *bytes > 0)?;
    let mut entries = table.chunks(entry_bytes).take(little_endian(head, 56, 2)?);
    let entry = entries.find(|entry| little_endian(entry, 0, 4) == Some(PT_INTERP))?;
    let name = head.get(little_endian(entry, 8, 8)?..)?;
    let name = std::ffi::CStr::from_bytes_until_nul(name).ok()?;
    Some(Path::new(OsStr::from_bytes(name.to_bytes())))
}

fn little_endian(bytes: &[u8], offset: usize, length: usize) -> Option<usize> {
    let mut field = bytes.get(offset..offset.checked_add(length)?)?.iter().rev();
    field.try_fold(0_usize, |value, byte| {
        value.checked_mul(256)?.checked_add(usize::from(*byte))
    })
}

/// Has a shell script's own shell parse it, without running any of it. Other programs pass.
///
/// # Errors
/// The shell's first message.
pub fn shell_syntax(path: &Path) -> Result<(), Defect> {
    let head = read_head(path).filter(|head| (head.len() as u64) < HEAD_BYTES);
    let text = head.and_then(|head| String::from_utf8(head).ok());
    // These words can change the syntax of the rest, or hand it to another language.
    let is_plain = |text: &&str| {
        let mut words = text.split_whitespace();
        // An installer keeps its data after an `exit`.
        let mut earlier_lines = text.trim_end().lines().rev().skip(1);
        !earlier_lines.any(|line| line.split(' ').next() == Some("exit"))
            && !words
                .any(|word| ["exec", "shopt", "alias"].contains(&word.trim_matches(['"', '\''])))
    };
    let script = text
        .as_deref()
        .filter(is_plain)
        .and_then(|text| text.strip_prefix("#!"));
    let Some(shell) = script.and_then(|script| InterpreterLine::parse(script.as_bytes()).shell())
    else {
        return Ok(());
    };
    let mut parse = Command::new(shell);
    // A file that the script sources may switch these patterns on.
    parse.env("BASHOPTS", "extglob").env_remove("BASH_ENV");
    match parse.arg("-n").arg(path).stdin(Stdio::null()).output() {
        Ok(parsed) if !parsed.status.success() => {
            let message = String::from_utf8_lossy(&parsed.stderr);
            let message = message.lines().next().unwrap_or_default();
            refuse(
                format!("is not valid for {}: {message}", shell.display()),
                "correct that line, or name the right shell in the #! line",
            )
        }
        Ok(_) | Err(_) => Ok(()),
    }
}
