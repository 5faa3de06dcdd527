//! Reads, lists and extends a key file, offline.

use std::fs::{self, OpenOptions};
use std::io::Write as _;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;

use consensus::runtime::clock::{Clock as _, WallClock};
use credential::SystemEntropy;
use credential::keys::key_file::{self, KEYS_MAX, Purpose};
use credential::keys::keyring::Keyring;
use server::config::input_file::InputFile;
use zeroize::Zeroizing;

use super::args::{self, Add};
use crate::args::read_input;
use crate::exit::{Failure, file_failure};
use crate::render::{Output, Table};

/// Only the owner may read a key file.
const MODE: u32 = 0o600;

/// A key file's text and its parsed keys.
pub(crate) struct KeyFile {
    pub(crate) text: Zeroizing<String>,
    pub(crate) ring: Keyring,
}

impl KeyFile {
    pub(crate) fn read(path: &Path) -> Result<Self, Failure> {
        let text = Zeroizing::new(read_input(InputFile::Keys, path)?);
        let ring = Keyring::parse(&text)
            .map_err(|wrong| Failure::pre_check(format!("{}: {wrong}", path.display())))?;
        Ok(Self { text, ring })
    }
}

/// Lists the keys in a key file.
///
/// # Errors
/// When the file cannot be read, or is no key file.
pub(super) fn list(path: &Path, output: Output) -> Result<(), Failure> {
    let keyring = KeyFile::read(path)?.ring;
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
    output.list(&serde_json::json!({ "keys": documents }), || {
        let mut table = Table::new(&[
            "KEY",
            "PURPOSE",
            "CREATED",
            super::public_key_heading(output),
        ]);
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
    let KeyFile {
        text: before,
        ring: keyring,
    } = KeyFile::read(path)?;
    let ids: Vec<u32> = keyring.keys().map(|(id, _, _)| id).collect();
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
    if flags.dry_run {
        output.note("dry run: nothing was changed");
    } else {
        // Reserve up front: a reallocation would leave key material in freed memory.
        let mut text = Zeroizing::new(String::with_capacity(before.len().saturating_add(512)));
        text.push_str(&before);
        let entropy = SystemEntropy::new();
        key_file::add(&mut text, id, WallClock.now(), purpose, &entropy);
        write(path, &text)?;
        output.note(&format!(
            "next: copy the file to every node, then run tidemark key announce {id}"
        ));
    }
    let document = serde_json::json!({
        "dry_run": flags.dry_run, "key": id, "purpose": purpose.name(),
    });
    output.data(&document, || id.to_string())
}

/// Replaces the file atomically and durably. Only its owner can ever read it.
fn write(path: &Path, text: &str) -> Result<(), Failure> {
    let partial = path.with_extension("partial");
    let failed = |error: std::io::Error| file_failure("write", path, &error);
    let mut options = OpenOptions::new();
    let created = options
        .write(true)
        .create_new(true)
        .mode(MODE)
        .open(&partial);
    let mut file = created.map_err(|error| file_failure("write", &partial, &error))?;
    let written = file
        .write_all(text.as_bytes())
        .and_then(|()| file.sync_all())
        .and_then(|()| consensus::storage::layout::rename(&partial, path));
    written.map_err(|error| {
        // The partial file contains key material.
        let _gone = fs::remove_file(&partial);
        failed(error)
    })
}
