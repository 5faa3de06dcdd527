//! Recognises a full disk as the cause of a failure. A full disk damages nothing.

use std::io;

/// Linux's `ENOSPC` and `EDQUOT`.
const CODES: [i32; 2] = [28, 122];

/// Whether an error's text names a full disk or an exhausted quota as its cause.
///
/// It reads the text, because only that survives the Raft engine, sled and the peer protocol. The
/// phrases are the standard library's own.
#[must_use]
pub fn is_cause_of(error: &str) -> bool {
    let kinds = [io::ErrorKind::StorageFull, io::ErrorKind::QuotaExceeded];
    let from_system = CODES.map(io::Error::from_raw_os_error).into_iter();
    let mut causes = from_system.chain(kinds.map(io::Error::from));
    causes.any(|cause| error.contains(&cause.to_string()))
}

#[cfg(test)]
mod tests {
    use openraft::errors::Fatal;
    use openraft::{ErrorSubject, ErrorVerb, StorageError};

    use super::*;
    use crate::replication::line;
    use crate::storage::raft::TypeConfig;
    use crate::storage::store;

    #[test]
    fn full_disk_is_recognised_after_the_store_and_the_raft_engine() {
        for (code, is_full) in [(28, true), (122, true), (5, false), (2, false)] {
            let written = store::Error::File {
                path: "data/wal/main".into(),
                source: io::Error::from_raw_os_error(code),
            };
            let stored =
                StorageError::from_io_error(ErrorSubject::Logs, ErrorVerb::Write, written.into());
            let error = line::Error::from(Fatal::<TypeConfig>::StorageError(stored));
            assert_eq!(is_cause_of(&error.to_string()), is_full, "{error}");
        }
    }
}
