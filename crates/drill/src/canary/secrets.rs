//! The canaries' credentials and progress, in a file that only its owner can read.

use std::io::{self, Read as _, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::{fmt, fs};

use domain::UnixMs;
use proto::operator::v1::LogInCanaryResponse;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::CanaryCheck;
use toolkit::exit::{Failure, file_failure};
use toolkit::render::wire;

const FILE_NAME: &str = "canary-secrets.json";
const TEMPORARY_NAME: &str = "canary-secrets.json.new";
const FILE_BYTES_MAX: u64 = 1 << 20;
/// The shortest idle timeout that a policy can set.
const TOKEN_IDLE_MS_MIN: u64 = 120_000;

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

/// A token, and the earliest time at which it can expire by itself.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct HeldToken(String, UnixMs);

impl HeldToken {
    /// `began` is a time before the login was sent.
    pub(crate) fn from_login(login: &LogInCanaryResponse, began: UnixMs) -> Self {
        let ends = wire::unix_ms(login.expire_time.as_ref());
        let idle = began.plus(TOKEN_IDLE_MS_MIN);
        Self(login.access_token.clone(), ends.min(idle))
    }

    pub(super) fn text(&self) -> &str {
        &self.0
    }

    /// Whether expiry could explain that the token is inactive at `now`.
    pub(super) fn may_have_expired(&self, now: UnixMs) -> bool {
        self.1 <= now
    }
}

impl fmt::Debug for HeldToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("HeldToken")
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
    /// Its token from the branch. After the close, the prober's last one.
    pub(super) branch_token: Option<HeldToken>,
    /// In a shadow drill, a main-line token from before the boundary.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) main_token: Option<HeldToken>,
    /// The other accounts: first those of a shadow drill's checks, then the prober's.
    pub(super) pool: Vec<Credentials>,
    /// The result of each finished step.
    pub(super) set_up: CanaryCheck,
    pub(super) on_branch: Option<CanaryCheck>,
    pub(super) after_rollover: Option<Vec<CanaryCheck>>,
}

/// The file that holds the [`Secrets`], or the credentials of a restore drill's canary.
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
        self.load_as()
    }

    pub(super) fn load_as<T: DeserializeOwned>(&self) -> Result<Option<T>, Failure> {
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
    pub(super) fn save(&self, secrets: &impl Serialize) -> Result<(), Failure> {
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
