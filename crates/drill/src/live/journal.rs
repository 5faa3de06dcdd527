//! A drill's work folder: its lock, and the journal from which a killed run resumes.
//!
//! The cluster's state decides which operation comes next. The journal holds only data that the
//! cluster lacks: request ids, observations and signed statements. It holds no secret.

use std::collections::BTreeMap;
use std::fs::{self, File, TryLockError};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

use domain::UnixMs;
use domain::drill::DrillKind;
use proto::operator::v1::DrillResult;
use serde::{Deserialize, Serialize};

use evidence::run::RunRecord;
use toolkit::exit::{Exit, Failure, file_failure};

const JOURNAL: &str = "journal.json";

/// The progress of one drill.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Journal {
    /// The cluster and the drill, so that a folder is never used for another one.
    pub(super) subject: String,
    /// The id of a shadow drill, which no flag or grant names.
    pub(super) shadow_session: Option<String>,
    /// The record for the evidence bundle.
    pub(super) record: RunRecord,
    /// The id and time of each request whose outcome is not known yet.
    pub(super) requests: BTreeMap<String, (String, UnixMs)>,
    /// Whether the canary accounts were set up for this drill.
    pub(super) has_canary: bool,
    /// Whether the canary tried the branch and got an error.
    pub(super) canary_failed: bool,
    /// The session's opening time, if the runner began before that and nobody was being served.
    pub(super) service_due: Option<UnixMs>,
    /// When the runner first saw the session serve.
    pub(super) serving_since: Option<UnixMs>,
    /// By the prober's clock, a time before a shadow drill's boundary.
    pub(super) before_boundary: Option<UnixMs>,
    /// Each canary's latest TOTP step on a shadow branch.
    pub(super) branch_steps: BTreeMap<String, u64>,
    /// Whether the prober has seen the drill to its end. A later run does not start it again.
    pub(super) is_measured: bool,
    /// The result, once the bundle is written.
    pub(super) outcome: Option<Outcome>,
}

/// A finished drill's result.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Outcome {
    pub(super) bundle_digest: String,
    /// Whether no claim failed.
    pub(super) passed: bool,
    /// Whether nobody logged in, so that the drill does not count as passed.
    #[serde(default)]
    pub(super) is_untested: bool,
    /// The exit code that the evidence calls for.
    pub(super) exit: Exit,
    /// Why the drill did not pass.
    pub(super) detail: String,
    /// Whether the run got as far as recording the result in the cluster.
    pub(super) finished: bool,
}

impl Outcome {
    /// The result as the cluster records it.
    pub(super) fn to_result(&self, kind: DrillKind, session: &str) -> DrillResult {
        DrillResult {
            kind: kind.name().to_owned(),
            session: session.to_owned(),
            passed: self.passed && !self.is_untested,
            bundle_digest: self.bundle_digest.clone(),
            detail: self.detail.clone(),
            not_tested: Some(self.is_untested),
        }
    }
}

/// A work folder that this process has locked.
#[derive(Debug)]
pub(super) struct Folder {
    path: PathBuf,
    _lock: File,
}

impl Folder {
    /// Creates and locks the folder. The lock ends with the process.
    pub(super) fn lock(path: &Path) -> Result<Self, Failure> {
        fs::create_dir_all(path).map_err(|error| file_failure("create", path, &error))?;
        let name = path.join("lock");
        let lock = File::create(&name).map_err(|error| file_failure("create", &name, &error))?;
        match lock.try_lock() {
            Ok(()) => Ok(Self {
                path: path.to_owned(),
                _lock: lock,
            }),
            Err(TryLockError::WouldBlock) => Err(Failure::pre_check(format!(
                "another run is using {}; nothing was changed",
                path.display()
            ))
            .next("wait for it to end")),
            Err(TryLockError::Error(error)) => Err(file_failure("lock", &name, &error)),
        }
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    /// Reads a file of the folder; `None` if it does not exist.
    pub(super) fn read(&self, name: &str) -> Result<Option<String>, Failure> {
        let path = self.path.join(name);
        match fs::read_to_string(&path) {
            Ok(text) => Ok(Some(text)),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(file_failure("read", &path, &error)),
        }
    }

    /// Replaces a file of the folder, atomically and durably.
    pub(super) fn write(&self, name: &str, bytes: &[u8]) -> Result<(), Failure> {
        let (path, unfinished) = (self.path.join(name), self.path.join("unfinished"));
        let write = || {
            let mut file = File::create(&unfinished)?;
            file.write_all(bytes)?;
            file.sync_all()?;
            fs::rename(&unfinished, &path)?;
            File::open(&self.path)?.sync_all()
        };
        write().map_err(|error| file_failure("write", &path, &error))
    }

    pub(super) fn load(&self) -> Result<Option<Journal>, Failure> {
        let parse = |text: String| {
            serde_json::from_str(&text).map_err(|error| {
                let path = self.path.join(JOURNAL);
                Failure::pre_check(format!("{} is damaged: {error}", path.display()))
                    .next("delete it and run again; the drill resumes, with less evidence")
            })
        };
        self.read(JOURNAL)?.map(parse).transpose()
    }

    pub(super) fn save(&self, journal: &Journal) -> Result<(), Failure> {
        let bytes = serde_json::to_vec_pretty(journal)
            .map_err(|error| Failure::internal(format!("cannot write JSON: {error}")))?;
        self.write(JOURNAL, &bytes)
    }
}
