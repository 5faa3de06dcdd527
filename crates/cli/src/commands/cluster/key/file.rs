//! Reads, lists and extends a key file, offline.

use std::fs::{self, File, OpenOptions, Permissions};
use std::io::{self, Write as _};
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _, PermissionsExt as _, fchown};
use std::path::Path;

use consensus::runtime::clock::{Clock as _, WallClock};
use credential::SystemEntropy;
use credential::keys::key_file::{self, KEYS_MAX, Purpose};
use custody::{KeySource, Opened, WrapInfo};
use input::file::InputFile;
use zeroize::Zeroizing;

use super::args::{self, Add, UnwrapWith};
use crate::args::read_input;
use crate::exit::{Exit, Failure, file_failure};
use crate::render::{Output, Table};

/// A key file's text as stored, and its keys.
pub(crate) struct KeyFile {
    pub(crate) text: Zeroizing<String>,
    pub(crate) opened: Opened,
    /// The source that unwrapped it; `None` for a plain file.
    pub(crate) source: Option<KeySource>,
}

impl KeyFile {
    pub(crate) fn read(path: &Path, flags: &UnwrapWith) -> Result<Self, Failure> {
        let source = flags.unwrap_with.as_deref().filter(|text| !text.is_empty());
        let source = source.map(|text| parse_source("--unwrap-with", text));
        let source = source.transpose()?;
        let text = Zeroizing::new(read_input(InputFile::Keys, path)?);
        let opened = custody::open(&text, source.as_ref(), None);
        let opened = opened.map_err(|error| failure(path, &error))?;
        let source = source.filter(|_| opened.wrap.is_some());
        Ok(Self {
            text,
            opened,
            source,
        })
    }

    /// Replaces the file atomically and durably. Keeps its owner, and its mode except for access
    /// by other users.
    pub(super) fn replace(&self, path: &Path, text: &str, output: Output) -> Result<(), Failure> {
        let failed = |error: io::Error| file_failure("write", path, &error);
        // Replacing a symbolic link would leave the old keys in its target.
        let target = path.canonicalize().map_err(failed)?;
        let old = target.metadata().map_err(failed)?;
        let partial = target.with_extension("partial");
        let mut file = create_private(&partial).map_err(|error| {
            let next =
                "check the folder's permissions; delete the file if a killed command left it";
            file_failure("write", &partial, &error).next(next)
        })?;
        let mut write = || -> io::Result<()> {
            // The partial file excludes other commands from here on.
            if Zeroizing::new(InputFile::Keys.read_text(&target)?) != self.text {
                return Err(io::Error::other("it changed meanwhile; repeat the command"));
            }
            match fchown(&file, Some(old.uid()), Some(old.gid())) {
                Ok(()) => file.set_permissions(Permissions::from_mode(old.mode() & 0o660))?,
                Err(error) => output.note(&format!(
                    "warning: cannot keep the file's owner and group: {error}; check that the \
                     node can read it"
                )),
            }
            file.write_all(text.as_bytes())?;
            file.sync_all()?;
            consensus::storage::layout::rename(&partial, &target)
        };
        write().map_err(|error| {
            // The partial file may contain key material.
            let _gone = fs::remove_file(&partial);
            failed(error)
        })
    }
}

/// Creates a new file that only its owner can read.
pub(super) fn create_private(path: &Path) -> io::Result<File> {
    let mut options = OpenOptions::new();
    options.write(true).create_new(true).mode(0o600).open(path)
}

/// Parses a flag's key source, and makes its paths absolute.
pub(crate) fn parse_source(flag: &str, text: &str) -> Result<KeySource, Failure> {
    let source = text.parse::<KeySource>();
    let source = source.map_err(|error| Failure::usage(format!("{flag}: {error}")))?;
    Ok(source.relative_to(&std::env::current_dir().unwrap_or_default()))
}

pub(crate) fn failure(path: &Path, error: &custody::Error) -> Failure {
    let problem = format!("{}: {error}", path.display());
    if error.is_pin_rejected() {
        Failure::new(Exit::PinRejected, problem)
    } else if error.needs_source() {
        let next = "add --unwrap-with and a pkcs11: URI, hook:PROGRAM or file:RECOVERY_KEY";
        Failure::pre_check(problem).next(next)
    } else {
        Failure::pre_check(problem)
    }
}

pub(super) fn wrap_documents(wraps: &[WrapInfo]) -> Vec<serde_json::Value> {
    let document =
        |wrap: &WrapInfo| serde_json::json!({ "name": wrap.name, "recovery": wrap.is_recovery });
    wraps.iter().map(document).collect()
}

pub(super) fn wraps_line(wraps: &[WrapInfo]) -> String {
    let names: Vec<&str> = wraps.iter().map(|wrap| wrap.name.as_str()).collect();
    format!("wraps: {}", names.join(", "))
}

/// Lists the keys in a key file.
///
/// # Errors
/// When the file cannot be read, or is no key file.
pub(super) fn list(path: &Path, source: &UnwrapWith, output: Output) -> Result<(), Failure> {
    let keys = KeyFile::read(path, source)?;
    let (keyring, wraps) = (&keys.opened.keyring, custody::wraps(&keys.text));
    if let Some(name) = &keys.opened.wrap {
        output.note(&format!("{}; opened with {name}", wraps_line(&wraps)));
    }
    let rows: Vec<_> = keyring
        .keys()
        .map(|(id, purpose, created)| {
            let mut public = keyring.checkpoint_keys();
            let public = public.find(|(key, _)| *key == id);
            let public = public.map(|(_, key)| key.to_string());
            (id, purpose, created.to_string(), public)
        })
        .collect();
    let documents: Vec<_> = rows
        .iter()
        .map(|(id, purpose, created, public)| {
            serde_json::json!({
                "id": id, "purpose": purpose, "created": created, "checkpoint_key": public,
            })
        })
        .collect();
    let document = serde_json::json!({
        "keys": documents, "wraps": wrap_documents(&wraps), "opened_with": keys.opened.wrap,
    });
    output.list(&document, || {
        let mut table = Table::new(&["KEY", "PURPOSE", "CREATED", "CHECKPOINT PUBLIC KEY"]);
        for (id, purpose, created, public) in &rows {
            table.row([
                id.to_string(),
                purpose.to_string(),
                created.clone(),
                public.clone().unwrap_or_else(|| "-".to_owned()),
            ]);
        }
        table
    })
}

/// Adds a new key to a key file atomically.
///
/// # Errors
/// If the file is invalid, is full, already has the id, or cannot be written.
pub(super) fn add(flags: &Add, output: Output) -> Result<(), Failure> {
    let path = &flags.file;
    crate::stream::require_replaceable(path)?;
    let keys = KeyFile::read(path, &flags.source)?;
    let ids: Vec<u32> = keys.opened.keyring.keys().map(|(id, _, _)| id).collect();
    let greatest = ids.iter().copied().max().unwrap_or(0);
    let next = greatest.checked_add(1);
    let id = flags.id.or(next).ok_or_else(|| {
        Failure::pre_check("the key file already uses the highest possible id")
            .next("choose another with --id")
    })?;
    if ids.contains(&id) {
        let what = format!("{} already contains key {id}", path.display());
        return Err(Failure::pre_check(what).next("choose another with --id"));
    }
    if ids.len() >= KEYS_MAX {
        let what = format!(
            "{} already contains the maximum of {KEYS_MAX} keys",
            path.display()
        );
        return Err(Failure::pre_check(what)
            .next("remove retired keys from the file; tidemark key list shows them"));
    }
    let purpose = match flags.purpose {
        args::Purpose::Seal => Purpose::Seal,
        args::Purpose::Digest => Purpose::Digest,
    };
    let (now, entropy) = (WallClock.now(), SystemEntropy::new());
    let text = keys
        .opened
        .edited(|plain| key_file::add(plain, id, now, purpose, &entropy));
    let text = text.map_err(|error| failure(path, &error))?;
    if flags.dry_run {
        output.note("dry run: nothing was changed");
    } else {
        keys.replace(path, &text, output)?;
        output.note(&format!(
            "next: copy the file to every node, then run tidemark key announce {id}"
        ));
    }
    let document = serde_json::json!({
        "dry_run": flags.dry_run, "key": id, "purpose": purpose.name(),
    });
    output.data(&document, || id.to_string())
}
