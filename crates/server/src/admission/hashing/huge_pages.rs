//! Limits transparent huge pages to the memory of password hashes.
//!
//! The allocator asks for huge pages everywhere, which nearly doubles a small node's memory. Only
//! Argon2 gains much from them, because it reads its blocks at random.

use std::sync::{Mutex, PoisonError};

/// Whether `restrict_huge_pages` was called. Also serialises changes of the process-wide setting.
static IS_RESTRICTED: Mutex<bool> = Mutex::new(false);

/// Turns huge pages off for this process, except for password hashing. Call it early.
pub fn restrict_huge_pages() {
    *IS_RESTRICTED.lock().unwrap_or_else(PoisonError::into_inner) = true;
    allow(false);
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
