//! Refuses one of tidemark's own files where a command expects another kind.
//!
//! Each reader would only find that the file is not its own, and call it damaged or invalid.

use std::ffi::OsString;
use std::fs::File;
use std::io::{self, Read as _, Seek as _};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

use clap::{ArgMatches, Command};
use proto::ErrorReason;
use rustix::pipe::{SpliceFlags, tee};
use zeroize::Zeroizing;

use super::file_kind::FileKind::{self, *};
use crate::exit::Failure;
use crate::stream;

const HEAD_BYTES: usize = 64 * 1024;

/// The content that an argument takes.
#[derive(Debug, Clone, Copy)]
enum Content {
    /// One of these kinds. The first one gives its name in messages.
    Own(&'static [FileKind]),
    /// A file of this description, which is none of our kinds.
    Foreign(&'static str),
    /// A public key, or a certificate with one.
    PublicKey,
}

use Content::{Foreign, Own, PublicKey};

const PEOPLE: Content = Foreign("a table or an export to import");
const PROGRAM: Content = Foreign("a program");
const REVOCATION_LIST: &str = "a revocation list";

/// The start of the command's name, the argument's id, and its content. The first match counts.
const ARGUMENTS: &[(&str, &str, Content)] = &[
    ("", "card_anchors", Own(&[Certificate])),
    ("", "card_verifier_file", Foreign("a password hash")),
    ("", "holidays", Foreign("a list of holidays")),
    ("", "institution", Own(&[Institution])),
    ("", "keys", Own(&[Keys])),
    ("", "node_settings", Own(&[NodeConfig])),
    ("", "profile", Own(&[Profile])),
    ("", "timetable", Own(&[Timetable])),
    ("account import", "accounts", PEOPLE),
    ("account import", "file", PEOPLE),
    ("account import", "participants", PEOPLE),
    ("application", "public_key", PublicKey),
    ("audit", "archives", Own(&[AuditExport])),
    ("audit archive", "store", PROGRAM),
    ("audit verify", "file", Own(&[AuditExport, AccessReport])),
    ("audit watch", "position_file", Own(&[FeedPosition])),
    ("backup recover", "audit", Own(&[AuditExport])),
    ("", "audit", Own(&[AuditExport, AuditFeed])),
    ("backup", "file", Own(&[Backup])),
    ("caller register", "certificate", Own(&[Certificate])),
    ("certificate", "sign_with", PROGRAM),
    ("certificate card-identity", "file", Own(&[Certificate])),
    ("certificate issue", "request", Own(&[CertificateRequest])),
    ("demo", "drill", Own(&[Drill])),
    ("dev", "import", PEOPLE),
    ("dev", "portal_config", Own(&[PortalConfig])),
    ("drill", "file", Own(&[Drill])),
    ("drill start", "check", PROGRAM),
    ("drill start", "store", Own(&[Backup])),
    ("drill start", "store_program", PROGRAM),
    ("drill start", "via_ca", Own(&[Certificate])),
    ("drill verify", "node_ca", Own(&[Certificate])),
    // The command itself explains why an unsigned report cannot stand in for a bundle.
    (
        "drill verify",
        "report",
        Own(&[Bundle, DrillSummary, BundleReport]),
    ),
    ("drill verify", "timestamp_ca", Own(&[Certificate])),
    ("institution set", "file", Own(&[Institution])),
    ("key", "file", Own(&[Keys])),
    ("log list", "file", Own(&[LogExport])),
    ("log replay", "file", Own(&[LogExport])),
    ("log replay", "restored_from", Own(&[Snapshot])),
    ("policy set", "file", Own(&[Policy])),
    ("portal", "config", Own(&[PortalConfig])),
    ("portal", "follow_clock", Own(&[Profile])),
    ("portal", "init", Own(&[Profile])),
    ("revocation set", "list", Foreign(REVOCATION_LIST)),
    ("script approve", "set_up", Own(&[ScriptSetUp])),
    ("serve", "config", Own(&[NodeConfig])),
    ("witness init", "ca", Own(&[Certificate])),
    ("witness init", "founding", Own(&[Founding])),
    ("witness serve", "config", Own(&[WitnessConfig])),
];

fn content(command: &str, id: &str) -> Option<Content> {
    let mut all = ARGUMENTS.iter();
    let found = all.find(|entry| command.starts_with(entry.0) && entry.1 == id);
    found.map(|entry| entry.2)
}

/// The files that a command line names, each with the content that its argument takes.
#[derive(Debug, Default)]
pub struct InputFiles(Vec<(PathBuf, Content)>);

impl InputFiles {
    /// One file as an argument of a command. `None` if that argument's files are not checked.
    #[must_use]
    pub fn single(command: &str, id: &str, path: &Path) -> Option<Self> {
        Some(Self(vec![(path.to_owned(), content(command, id)?)]))
    }

    pub(super) fn collect(mut command: &Command, mut matches: &ArgMatches) -> Self {
        let mut words = Vec::new();
        while let Some((name, inner)) = matches.subcommand()
            && let Some(child) = command.find_subcommand(name)
        {
            words.push(child.get_name());
            (command, matches) = (child, inner);
        }
        let (name, mut files) = (words.join(" "), Vec::new());
        for arg in command.get_arguments() {
            let id = arg.get_id().as_str();
            let paths = matches.try_get_many::<PathBuf>(id).ok().flatten();
            // A backup store is text, because it may name a remote.
            let texts = matches.try_get_many::<OsString>(id).ok().flatten();
            let texts = texts.into_iter().flatten().map(PathBuf::from);
            let paths = paths.into_iter().flatten().cloned().chain(texts);
            files.extend(paths.filter_map(|path| Some((path, content(&name, id)?))));
        }
        Self(files)
    }

    /// Reads the start of each file. Any other problem is left to the command's own reader.
    ///
    /// # Errors
    /// If a file is of another of tidemark's kinds than its argument takes.
    pub fn check(&self) -> Result<(), Failure> {
        for (path, content) in &self.0 {
            let (expected, accepted): (_, &[FileKind]) = match *content {
                PublicKey => ("a public key", &[Certificate]),
                Foreign(name) => (name, &[]),
                Own(kinds @ [first, ..]) => (first.describe().0, kinds),
                Own([]) => continue,
            };
            let found = peek(path).ok().and_then(|head| FileKind::recognise(&head));
            let Some(found) = found.filter(|kind| !accepted.contains(kind)) else {
                continue;
            };
            let shown = path.display().to_string();
            let what = format!("{shown} is {}, not {expected}", found.describe().0);
            let argument = if stream::is_stdin(path) {
                "FILE"
            } else {
                &shown
            };
            let failure = Failure::pre_check(what).next(found.advice(argument));
            // Scripts know these reasons for any file that is not valid.
            return Err(match expected {
                _ if accepted == [Profile] => failure.with_reason("BAD_PROFILE"),
                REVOCATION_LIST => failure.with_reason(ErrorReason::BadRevocationList.as_str()),
                _ => failure,
            });
        }
        Ok(())
    }
}

/// Returns the first bytes, and leaves them for the command to read, even in a pipe.
fn peek(path: &Path) -> io::Result<Zeroizing<Vec<u8>>> {
    // Opening and closing a named pipe would end its writer. The shell's pipes stay open.
    if !path.is_file() && !stream::is_stdin(path) && !path.starts_with("/dev/fd") {
        return Err(io::ErrorKind::Unsupported.into());
    }
    let mut file: File = stream::open(path)?;
    let mut head = Zeroizing::new(vec![0; HEAD_BYTES]);
    let length = if file.metadata()?.is_file() {
        let position = file.stream_position()?;
        file.read_at(&mut head, position)?
    } else {
        let (mut copy, writer) = io::pipe()?;
        // It fails for anything but a pipe, such as a terminal.
        tee(&file, &writer, HEAD_BYTES, SpliceFlags::empty())?;
        drop(writer);
        copy.read(&mut head)?
    };
    head.truncate(length);
    Ok(head)
}
