//! File system access for this crate: `std::fs`, or simulated disks (`simulated::files`) in a
//! simulation build. All of the crate's file I/O goes through this module.

#[cfg(not(feature = "simulation"))]
pub use std::fs::{
    File, TryLockError, canonicalize, create_dir, create_dir_all, read_dir, remove_dir_all,
    remove_file, rename,
};
#[cfg(not(feature = "simulation"))]
pub use std::os::unix::fs::FileExt;

#[cfg(feature = "simulation")]
pub use crate::simulated::files::{
    File, FileExt, TryLockError, canonicalize, create_dir, create_dir_all, exists, is_dir,
    read_dir, remove_dir_all, remove_file, rename,
};

/// Whether the path exists.
#[cfg(not(feature = "simulation"))]
#[must_use]
pub fn exists(path: &std::path::Path) -> bool {
    path.exists()
}

/// Whether the path is a folder.
#[cfg(not(feature = "simulation"))]
#[must_use]
pub fn is_dir(path: &std::path::Path) -> bool {
    path.is_dir()
}
