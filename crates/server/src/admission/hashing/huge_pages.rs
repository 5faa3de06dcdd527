//! Enables transparent huge pages only where they help.
//!
//! The allocator requests huge pages everywhere, which nearly doubles a small node's memory. Argon2
//! gains from them because it reads its blocks at random, and a large state loads faster.

use std::sync::{Mutex, PoisonError};

/// From this snapshot size, the speed gain of huge pages outweighs the memory that they waste.
const LARGE_SNAPSHOT_BYTES: u64 = 64 << 20;

/// Whether huge pages are restricted. Also serialises changes of the process-wide setting.
static IS_RESTRICTED: Mutex<bool> = Mutex::new(false);

/// Turns huge pages off for this process, except for password hashing. Call it early.
pub fn restrict_huge_pages() {
    *IS_RESTRICTED.lock().unwrap_or_else(PoisonError::into_inner) = true;
    allow(false);
}

/// Lifts the restriction if the node is about to load a large snapshot.
pub(crate) fn allow_huge_pages_for(snapshot_bytes: u64) {
    let mut is_restricted = IS_RESTRICTED.lock().unwrap_or_else(PoisonError::into_inner);
    if *is_restricted && snapshot_bytes >= LARGE_SNAPSHOT_BYTES {
        *is_restricted = false;
        allow(true);
    }
}

/// Runs `allocate` with huge pages allowed. It must touch the memory that it allocates.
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
