//! The canaries' credentials and progress, in a file that only its owner can read.

use std::io::{self, Read as _, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::{fmt, fs};

use domain::UnixMs;
use serde::{Deserialize, Serialize};

use super::CanaryCheck;
use toolkit::exit::{Failure, file_failure};

const FILE_NAME: &str = "canary-secrets.json";
const TEMPORARY_NAME: &str = "canary-secrets.json.new";
const FILE_BYTES_MAX: u64 = 1 << 20;

/// One canary's credentials.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Credentials {
    pub(crate) user_id: String,
    pub(crate) password: String,
    /// The authenticator key, in Base32.
    pub(super) seed: String,
}

impl fmt::Debug for Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Credentials({})", self.user_id)
    }
}

/// Everything that a restarted runner needs. It exists once the set-up is complete.
#[derive(Serialize, Deserialize)]
pub(super) struct Secrets {
    /// The account that the checks use.
    pub(super) proof: Credentials,
    /// The version of its password on the main line.
    pub(super) password_version: u64,
    /// The password that it sets on the branch.
    pub(super) branch_password: String,
    /// Its token from the branch, and when that expires.
    pub(super) branch_token: Option<(String, UnixMs)>,
    /// The prober's accounts.
    pub(super) pool: Vec<Credentials>,
    /// The result of each finished step.
    pub(super) set_up: CanaryCheck,
    pub(super) on_branch: Option<CanaryCheck>,
    pub(super) after_rollover: Option<Vec<CanaryCheck>>,
}

/// The file that holds the [`Secrets`].
#[derive(Debug, Clone)]
pub(super) struct SecretsFile {
    dir: PathBuf,
}

impl SecretsFile {
    pub(super) fn new(dir: &Path) -> Self {
        Self {
            dir: dir.to_owned(),
        }
    }

    pub(super) fn dir(&self) -> &Path {
        &self.dir
    }

    fn path(&self) -> PathBuf {
        self.dir.join(FILE_NAME)
    }

    pub(super) fn load(&self) -> Result<Option<Secrets>, Failure> {
        let path = self.path();
        let mut bytes = zeroize::Zeroizing::new(Vec::new());
        let read = fs::File::open(&path);
        match read.and_then(|file| file.take(FILE_BYTES_MAX).read_to_end(&mut bytes)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(file_failure("read", &path, &error)),
            Ok(_) => {}
        }
        // The parser's message could quote a secret.
        serde_json::from_slice(&bytes).map(Some).map_err(|_| {
            Failure::pre_check(format!("{} is damaged", path.display()))
                .next("delete it; the canary's checks can then run only in a new drill")
        })
    }

    /// Like `load`, but a missing file is an error.
    pub(super) fn require(&self) -> Result<Secrets, Failure> {
        self.load()?.ok_or_else(|| {
            Failure::pre_check(format!(
                "the canaries have not been set up: {} is missing",
                self.path().display()
            ))
        })
    }

    /// Replaces the file atomically.
    pub(super) fn save(&self, secrets: &Secrets) -> Result<(), Failure> {
        let path = self.path();
        let write = || -> io::Result<()> {
            let bytes = zeroize::Zeroizing::new(serde_json::to_vec(secrets)?);
            let temporary = self.dir.join(TEMPORARY_NAME);
            remove_if_present(&temporary)?;
            let mut options = fs::File::options();
            options.write(true).create_new(true).mode(0o600);
            let mut file = options.open(&temporary)?;
            file.write_all(&bytes)?;
            file.sync_all()?;
            fs::rename(&temporary, &path)?;
            fs::File::open(&self.dir)?.sync_all()
        };
        write().map_err(|error| file_failure("write", &path, &error))
    }

    pub(super) fn remove(&self) -> Result<(), Failure> {
        for path in [self.path(), self.dir.join(TEMPORARY_NAME)] {
            remove_if_present(&path).map_err(|error| file_failure("delete", &path, &error))?;
        }
        Ok(())
    }
}

fn remove_if_present(path: &Path) -> io::Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        other => other,
    }
}
