//! Warns about key files that other users can read.

use std::collections::BTreeSet;
use std::fs::Metadata;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};

use custody::KeySource;

const REPORTED_MAX: usize = 1024;

/// The files already warned about. Key files are read often, and each should get only one warning.
static REPORTED: Mutex<BTreeSet<PathBuf>> = Mutex::new(BTreeSet::new());

/// Logs a warning, once for each file, if other users can read a file that holds a key.
pub(super) fn warn_if_exposed(path: &Path, file: &Metadata, holds_key: impl FnOnce() -> bool) {
    let Some(class) = exposed_to(file.mode(), file.uid()) else {
        return;
    };
    if !file.is_file() || !holds_key() {
        return;
    }
    let mut reported = REPORTED.lock().unwrap_or_else(PoisonError::into_inner);
    if reported.len() < REPORTED_MAX && reported.insert(path.to_owned()) {
        let (path, mode) = (path.display(), file.mode() & 0o777);
        tracing::warn!(
            "other users can read the key file {path} (mode {mode:03o}); run: chmod {class}-rwx {path}"
        );
    }
}

/// Logs the same warning for a key source's PIN file or recovery key, without reading it.
pub fn warn_if_source_exposed(source: &KeySource) {
    let path = match source {
        KeySource::File(path) => Some(path.clone()),
        KeySource::Pkcs11(_) | KeySource::Hook(_) => source.pin_path(),
    };
    if let Some(path) = path
        && let Ok(file) = path.metadata()
    {
        warn_if_exposed(&path, &file, || true);
    }
}

/// Returns who must lose read access, in `chmod` notation (`go` or `o`). A file that root owns may
/// stay group-readable, so that a service can read its key but not overwrite it.
fn exposed_to(mode: u32, owner: u32) -> Option<&'static str> {
    if owner != 0 && mode & 0o040 != 0 {
        return Some("go");
    }
    (mode & 0o004 != 0).then_some("o")
}

#[cfg(test)]
mod tests {
    use super::exposed_to;

    #[test]
    fn group_readable_private_key_file_is_tolerated_only_if_root_owns_it() {
        for (mode, owner, expected) in [
            (0o600, 1000, None),
            (0o640, 1000, Some("go")),
            (0o604, 1000, Some("o")),
            (0o640, 0, None),
            (0o644, 0, Some("o")),
        ] {
            assert_eq!(exposed_to(mode, owner), expected, "{mode:o} of {owner}");
        }
    }
}
