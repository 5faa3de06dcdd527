//! The position file of `audit watch`: how much of each trail has been printed.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Read as _, Write as _};
use std::path::Path;

use serde::{Deserialize, Serialize};

use crate::exit::{Failure, file_failure};

const VERSION: u32 = 1;
/// Enough for tens of thousands of drills.
const BYTES_MAX: u64 = 4 * 1024 * 1024;

/// How far a feed has printed each trail.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct FeedPosition {
    version: u32,
    /// Sequence numbers mean nothing in another cluster, or in another node's `reads` trail.
    source: String,
    /// The node's position in the watched line; empty before the first event.
    pub(super) position: String,
    /// The next sequence number of each branch and each trail of dropped records.
    pub(super) next: BTreeMap<String, u64>,
    /// How many events each finished trail had when it was read to its end.
    pub(super) finished: BTreeMap<String, u64>,
}

impl FeedPosition {
    /// Reads the file. If there is none, the feed starts with the oldest event.
    pub(super) fn load(path: &Path, source: &str) -> Result<Self, Failure> {
        crate::stream::require_replaceable(path)?;
        let mut bytes = Vec::new();
        match File::open(path).and_then(|file| file.take(BYTES_MAX).read_to_end(&mut bytes)) {
            Ok(_) => {}
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                return Ok(Self {
                    version: VERSION,
                    source: source.to_owned(),
                    ..Self::default()
                });
            }
            Err(error) => return Err(file_failure("read", path, &error)),
        }
        let problem = match serde_json::from_slice::<Self>(&bytes) {
            Ok(saved) if saved.version > VERSION => "is from a newer tidemark version".to_owned(),
            Ok(saved) if saved.source == source => return Ok(saved),
            Ok(saved) => format!("is for {}, not for {source}", saved.source),
            Err(error) => format!("is damaged, or is not a position file: {error}"),
        };
        Err(Failure::pre_check(format!("{} {problem}", path.display()))
            .next("name a new file with --position-file to start again from the oldest event"))
    }

    /// Replaces the file atomically. The folder needs no fsync: an older position only repeats
    /// events.
    pub(super) fn save(&self, path: &Path) -> Result<(), Failure> {
        let write = || -> io::Result<()> {
            let temporary = path.with_added_extension("new");
            let mut file = File::create(&temporary)?;
            file.write_all(&serde_json::to_vec(self)?)?;
            file.sync_all()?;
            std::fs::rename(temporary, path)
        };
        write().map_err(|error| file_failure("write", path, &error))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_position_is_resumed_only_for_its_own_source() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("position");
        let mut position = FeedPosition::load(&path, "cluster a").unwrap();
        position.next.insert("S2".to_owned(), 7);
        position.save(&path).unwrap();
        assert_eq!(FeedPosition::load(&path, "cluster a"), Ok(position));
        let refused = FeedPosition::load(&path, "cluster b").unwrap_err();
        assert!(refused.what.ends_with("for cluster a, not for cluster b"));
    }

    #[test]
    fn a_damaged_file_is_refused() {
        let file = tempfile::NamedTempFile::new().unwrap();
        for text in ["", "main@1:4", "{\"version\":1"] {
            std::fs::write(&file, text).unwrap();
            let refused = FeedPosition::load(file.path(), "cluster a").unwrap_err();
            assert!(refused.what.contains("is damaged"), "{text}");
        }
    }
}
