//! Reads and writes the `standing` file, which holds this node's promotion state.

use std::path::{Path, PathBuf};

pub use failover_rules::standing::{EpochStanding, Freeze};

use crate::storage::identity::{self, Error};

const CONTEXT: &[u8] = b"standing";

fn path(data: &Path) -> PathBuf {
    data.join("standing")
}

/// Reads the node's promotion state, or returns the default if none is stored. Blocks.
///
/// # Errors
/// `Damaged`. The node must not start then, because it might restart a frozen or fenced main line.
pub fn read(data: &Path) -> Result<EpochStanding, Error> {
    Ok(identity::read_record(&path(data), CONTEXT)?.unwrap_or_default())
}

/// Writes the node's promotion state durably. Blocks.
///
/// # Errors
/// File system errors. The previously stored state then remains in force.
pub fn write(data: &Path, standing: &EpochStanding) -> Result<(), Error> {
    identity::write_record(&path(data), CONTEXT, standing)
}
