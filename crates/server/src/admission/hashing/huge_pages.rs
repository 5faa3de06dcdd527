//! Enables transparent huge pages only where they help.
//!
//! The allocator requests huge pages for everything, which nearly doubles a small node's memory
//! use. They do speed up Argon2, which reads its memory at random, and the loading of a large
//! snapshot.

use std::sync::{Mutex, PoisonError};

/// Huge pages stay on if a snapshot is at least this large: the faster load is then worth the
/// wasted memory.
const LARGE_SNAPSHOT_BYTES: u64 = 64 << 20;

/// Whether huge pages are allowed only for password hashing. The mutex also serialises changes to
/// the process-wide setting.
static IS_RESTRICTED: Mutex<bool> = Mutex::new(false);

/// Turns huge pages off for this process, except for password hashing. Call it early.
pub fn restrict_huge_pages() {
    *IS_RESTRICTED.lock().unwrap_or_else(PoisonError::into_inner) = true;
    allow(false);
}

/// Allows huge pages for the whole process again, if the node is about to load a large snapshot.
pub(crate) fn allow_huge_pages_for(snapshot_bytes: u64) {
    let mut is_restricted = IS_RESTRICTED.lock().unwrap_or_else(PoisonError::into_inner);
    if *is_restricted && snapshot_bytes >= LARGE_SNAPSHOT_BYTES {
        *is_restricted = false;
        allow(true);
    }
}

/// Runs `allocate` with huge pages allowed. `allocate` must write to its memory, because the kernel
/// assigns pages only on first use.
pub(super) fn with_huge_pages<T>(allocate: impl FnOnce() -> T) -> T {
    let is_restricted = IS_RESTRICTED.lock().unwrap_or_else(PoisonError::into_inner);
    if !*is_restricted {
        return allocate();
    }
    allow(true);
    let allocated = allocate();
    allow(false);
    allocated
}

#[cfg(target_os = "linux")]
fn allow(allowed: bool) {
    if let Err(error) = rustix::thread::disable_transparent_huge_pages(!allowed) {
        tracing::debug!(%error, "cannot change the use of huge pages");
    }
}

#[cfg(not(target_os = "linux"))]
fn allow(_allowed: bool) {}
