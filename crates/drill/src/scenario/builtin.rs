//! The drill that `demo` plays by default, embedded in the binary with its data files.

use std::fs;
use std::path::PathBuf;

use tempfile::TempDir;

use toolkit::exit::{Failure, file_failure};

/// A file under `deploy/`: its relative path and its content.
macro_rules! embed {
    ($path:literal) => {
        ($path, include_str!(concat!("../../../../deploy/", $path)))
    };
}

const DRILL: (&str, &str) = embed!("drills/annex-1.toml");
const DATA: [(&str, &str); 4] = [
    embed!("demo/accounts.csv"),
    embed!("demo/holidays.txt"),
    embed!("demo/participants.csv"),
    embed!("demo/timetable.toml"),
];

/// The embedded files in a temporary folder, which is removed on drop. From there the drill is
/// read and played like any other.
pub struct BuiltinDrill {
    folder: TempDir,
}

impl BuiltinDrill {
    /// Writes the embedded files to a new temporary folder.
    pub fn extract() -> Result<Self, Failure> {
        let folder = tempfile::Builder::new()
            .prefix("tidemark-drill-")
            .tempdir()
            .map_err(|error| {
                Failure::internal(format!("cannot create a temporary folder: {error}"))
            })?;
        for (name, text) in DATA.into_iter().chain([DRILL]) {
            let path = folder.path().join(name);
            path.parent()
                .map_or(Ok(()), fs::create_dir_all)
                .and_then(|()| fs::write(&path, text))
                .map_err(|error| file_failure("write", &path, &error))?;
        }
        Ok(Self { folder })
    }

    /// The drill file.
    pub fn path(&self) -> PathBuf {
        self.folder.path().join(DRILL.0)
    }
}
