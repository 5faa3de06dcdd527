//! The initial main-line state of a cluster that was restored from a backup. Each node keeps it in
//! a file beside `founding.json`, which holds its digest. A node reads the file at every start, and
//! refuses to start if the file is missing or has another digest.

use std::path::{Path, PathBuf};

use domain::state::State;
use domain::topology::backup;
use domain::topology::cluster::Founding;
use domain::{Digest, LineId, LineRef};

use crate::storage::FIRST_EPOCH;
use crate::storage::files;
use crate::storage::image::{self, Error, Header, Kind};

/// The file name of the restored state.
pub const FILE: &str = "restored.image";
/// The extension that a cluster's folder name has while a restore is still writing it.
pub const UNFINISHED: &str = "restoring";

/// Returns the path of the restored state, given the path of `founding.json`.
#[must_use]
pub fn path(founding: &Path) -> PathBuf {
    founding.with_file_name(FILE)
}

/// Durably writes the main line's initial state, derived from a backup. Returns its digest. Blocks.
///
/// # Errors
/// If a file system operation fails.
pub fn write(path: &Path, cluster: domain::ClusterId, backup: &State) -> Result<Digest, Error> {
    let reference = LineRef {
        cluster,
        line: LineId::Main,
        epoch: FIRST_EPOCH,
    };
    let header = Header::new(Kind::Base, reference, None);
    let written = image::write(path, &header, &backup::base(backup))?;
    Ok(written.full)
}

/// Returns the main line's initial state. For a restored cluster, reads and fully verifies the
/// file. Blocks.
///
/// # Errors
/// `File` if the file is missing, `Damaged` with the position, or `Mismatch` if it holds another
/// state.
pub fn read(path: &Path, founding: &Founding) -> Result<State, Error> {
    let Some(restored) = &founding.restored else {
        return Ok(State::unfounded());
    };
    let mismatch = |why: String| Error::mismatch(path, why);
    if image::at(path, is_unfinished(path))? {
        return Err(mismatch(
            "the restore that writes it has not ended".to_owned(),
        ));
    }
    let image = image::read(path)?;
    if image.header.kind != Kind::Base || image.header.reference.cluster != founding.cluster {
        let (kind, cluster) = (image.header.kind.name(), image.header.reference.cluster);
        return Err(mismatch(format!("it is {kind} of cluster {cluster}")));
    }
    if image.digests.full != restored.base {
        let (found, expected) = (image.digests.full, restored.base);
        return Err(mismatch(format!(
            "its digest is {found}, expected {expected}"
        )));
    }
    Ok(image.state)
}

/// Whether the path is inside the folder of a running or interrupted restore.
fn is_unfinished(path: &Path) -> std::io::Result<bool> {
    let whole = files::canonicalize(path)?;
    let mut folders = whole.ancestors();
    Ok(folders.any(|folder| folder.extension().is_some_and(|name| name == UNFINISHED)))
}

/// Checks that the initial state has the digest that `founding.json` names. A node with a different
/// initial state would diverge from its peers on the same log.
pub(crate) fn check(founding: &Founding, base: &State) -> Result<(), String> {
    let wanted = match &founding.restored {
        Some(restored) => restored.base,
        None => State::unfounded().digests().full,
    };
    let found = base.digests().full;
    if found == wanted {
        return Ok(());
    }
    Err(format!(
        "the main line would begin with a state of digest {found}, and the founding record names {wanted}"
    ))
}
