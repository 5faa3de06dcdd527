//! Records which reasons each method returns during a test, for `scripts/reasons`.
//!
//! Only builds with debug assertions have this module.

use std::collections::BTreeSet;
use std::env;
use std::fs::OpenOptions;
use std::io::Write as _;
use std::sync::{Mutex, PoisonError};

use http::HeaderMap;
use tonic::Status;
use tonic_types::StatusExt as _;

/// The lines that this process has written: at most one for each method and reason.
static WRITTEN: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());

/// Appends the method, the response's reason and the test's name to the file `TIDEMARK_REASONS`.
pub(super) fn append(method: &str, head: &HeaderMap) {
    let (Some(path), Ok(test)) = (
        env::var_os("TIDEMARK_REASONS"),
        env::var("NEXTEST_TEST_NAME"),
    ) else {
        return;
    };
    let status = Status::from_header_map(head);
    let Some(info) = status.and_then(|status| status.get_details_error_info()) else {
        return;
    };
    let line = format!("{method} {} {test}\n", info.reason);
    let mut written = WRITTEN.lock().unwrap_or_else(PoisonError::into_inner);
    if written.contains(&line) {
        return;
    }
    // One write for the whole line, because other processes append to the same file.
    let file = OpenOptions::new().create(true).append(true).open(path);
    match file.and_then(|mut file| file.write_all(line.as_bytes())) {
        Ok(()) => {
            written.insert(line);
        }
        Err(error) => tracing::warn!(%error, "cannot append to the file in TIDEMARK_REASONS"),
    }
}
