//! `key wrap`: encrypts a key file under a token's key, through a hook, or under a recovery key.

use std::io::Write as _;
use std::path::Path;

use credential::SystemEntropy;
use credential::keys::wrapped::{RawKey, WRAPS_MAX, is_wrap_name};
use custody::{KeySource, WrapInfo};

use super::args::Wrap;
use super::file::{self, KeyFile};
use crate::exit::{Failure, file_failure};
use crate::render::Output;

/// Adds a wrap to a key file atomically.
///
/// # Errors
/// If the file or a source fails. The key file is then unchanged.
pub(super) fn run(flags: &Wrap, output: Output) -> Result<(), Failure> {
    let (path, name) = (&flags.file, &flags.name);
    if !is_wrap_name(name) {
        let rule = "--name must be 1 to 64 letters, digits, - or _, such as a centre's name";
        return Err(Failure::usage(rule));
    }
    let source = file::parse_source("--with", &flags.with)?;
    crate::stream::require_replaceable(path)?;
    let keys = KeyFile::read(path, &flags.source)?;
    let before = custody::wraps(&keys.text);
    let exists = before.iter().any(|wrap| wrap.name == *name);
    if exists && !flags.replace && !flags.start_over {
        let problem = format!("{} already has a wrap named {name}", path.display());
        return Err(Failure::pre_check(problem).next("choose another --name, or add --replace"));
    }
    if before.len() >= WRAPS_MAX && !exists && !flags.start_over {
        let problem = format!("{} has the maximum of {WRAPS_MAX} wraps", path.display());
        return Err(Failure::pre_check(problem).next("delete an unused [[wrap]] table"));
    }
    let new_key = match &source {
        KeySource::File(key) => (!key.exists()).then_some(key),
        KeySource::Pkcs11(_) | KeySource::Hook(_) => None,
    };
    if let Some(key) = new_key.filter(|_| !flags.dry_run) {
        create_recovery_key(key)?;
        output.note(&format!(
            "created the recovery key {}; move it to offline storage, away from both centres",
            key.display()
        ));
    }
    let mut after = before.clone();
    after.retain(|wrap| wrap.name != *name && !flags.start_over);
    after.push(WrapInfo {
        name: name.clone(),
        is_recovery: source.is_recovery_key(),
    });
    // A dry run creates no recovery key, so it has none to test.
    if !flags.dry_run || new_key.is_none() {
        let text = keys.opened.wrapped(name, &source, flags.start_over);
        let text = text.map_err(|error| file::failure(path, &error))?;
        if !flags.dry_run {
            keys.replace(path, &text, output)?;
        }
    }
    if !after.iter().any(|wrap| wrap.is_recovery) {
        output.note(
            "warning: the file has no recovery wrap, so losing its key sources loses every key; \
             add one with --name recovery --with file:PATH",
        );
    }
    output.note(if flags.dry_run {
        "dry run: nothing was changed"
    } else if before.is_empty() {
        "next: add a wrap for each centre, set unwrap_with in every node.toml, and replace every \
         plain copy of the file"
    } else {
        "next: once each centre has its wrap, copy the file to every node and to offline storage"
    });
    let document = serde_json::json!({
        "dry_run": flags.dry_run, "wrap": name, "wraps": file::wrap_documents(&after),
        "recovery_key": new_key.map(|key| key.display().to_string()),
    });
    output.data(&document, || file::wraps_line(&after))
}

/// The key is durable before the key file depends on it. Its folder must exist: a missing one may
/// be a medium that is not mounted.
pub(crate) fn create_recovery_key(path: &Path) -> Result<(), Failure> {
    let key = RawKey::generate(&SystemEntropy::new()).to_base64();
    let failed = |error: std::io::Error| file_failure("write", path, &error);
    let mut file = file::create_private(path).map_err(failed)?;
    let folder = path.parent().unwrap_or(path);
    writeln!(file, "{}", key.as_str())
        .and_then(|()| file.sync_all())
        .and_then(|()| consensus::storage::layout::sync_folder(folder))
        .map_err(|error| {
            let _gone = std::fs::remove_file(path);
            failed(error)
        })
}
