//! Genesis files: the state at a session's boundary, from which its branch starts. They are stored
//! apart from the snapshots, and removed only together with the branch.

use std::path::Path;

use domain::state::{Digests, State};
use domain::{Digest, LineRef, LogId, SessionId};

use crate::storage::image::{self, Error, Header, Image, Kind};
use crate::storage::layout;

/// Identifies a genesis that this node has verified. A session can have several boundaries, because
/// an opening can be interrupted, or dropped by a promotion.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct VerifiedGenesis {
    /// The main-line entry that produced this state.
    pub boundary: LogId,
    /// The digest of the whole state.
    pub digest: Digest,
}

/// Durably writes the main line's state at the boundary. Until this returns, the caller must keep
/// (pin) the log entries that can rebuild that state. Blocks.
///
/// # Errors
/// If a file system operation fails.
pub fn write(
    path: &Path,
    parent: &LineRef,
    boundary: LogId,
    state: &State,
) -> Result<Digests, Error> {
    let header = Header::new(Kind::Genesis, parent.clone(), Some(boundary));
    image::write(path, &header, state)
}

/// Reads and fully verifies a genesis file. Blocks.
///
/// # Errors
/// `Damaged` with the position, or `Mismatch` if the file is not a genesis, such as a snapshot.
pub fn read(path: &Path) -> Result<Image, Error> {
    let image = image::read(path)?;
    match image.header.kind {
        Kind::Genesis => Ok(image),
        kind @ (Kind::Snapshot | Kind::Base | Kind::Backup) => {
            Err(Error::mismatch(path, format!("it is {}", kind.name())))
        }
    }
}

/// Reads a genesis file, and checks that it has this boundary and digest. Blocks.
///
/// # Errors
/// As `read`; `Mismatch` if the digest or the boundary differs.
pub fn verify(path: &Path, boundary: LogId, full: &Digest) -> Result<Image, Error> {
    let image = read(path)?;
    let mismatch = |why: String| Error::mismatch(path, why);
    if image.digests.full != *full {
        let found = image.digests.full;
        return Err(mismatch(format!("its digest is {found}, expected {full}")));
    }
    if image.header.last != Some(boundary) {
        let found = image.header.last.unwrap_or_default();
        return Err(mismatch(format!(
            "its boundary is {found}, expected {boundary}"
        )));
    }
    Ok(image)
}

/// Removes a genesis file, if it exists.
///
/// # Errors
/// If a file system operation fails.
pub fn remove(data: &Path, session: &SessionId) -> Result<(), Error> {
    let path = layout::genesis(data, session);
    image::at(&path, layout::remove_file(&path))
}
