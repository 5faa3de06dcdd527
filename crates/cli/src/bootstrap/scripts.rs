//! The scripts that `init` prepares, and the file from which operators approve them.
//!
//! The file grants nothing. Its form limits the operations that it can ask operators to sign.

use std::collections::BTreeMap;
use std::path::Path;

use domain::topology::cluster::Founding;
use domain::topology::witness::WitnessMode;
use domain::{ScriptId, UnixMs};
use input::file::InputFile;
use serde::{Deserialize, Serialize};

use super::certificates::unusable;
use super::create;
use crate::args::read_input;
use crate::exit::Failure;

/// The set-up file in a cluster folder, beside the files that operators are given anyway.
pub(crate) const SET_UP_FILE: &str = "operators/set-up.toml";
const GRANT_MS: u64 = 365 * 86_400_000;

/// A script that `install-role` can install.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, clap::ValueEnum, Serialize, Deserialize,
)]
#[serde(rename_all = "lowercase")]
pub(crate) enum ScriptRole {
    /// Runs shadow drills with canary accounts.
    Drill,
    /// Takes backups, and has them verified.
    Backup,
    /// Reads the status for the status page. It needs no grant.
    Status,
    /// Archives the audit records that are past their retention period.
    Archive,
    /// Runs restore drills, on a machine that has the key file.
    Restore,
}

impl ScriptRole {
    /// The id that the script's systemd unit expects.
    pub(crate) fn id(self) -> Result<ScriptId, Failure> {
        let id = ScriptId::parse(match self {
            Self::Drill => "drill",
            Self::Backup => "backup",
            Self::Status => "status",
            Self::Archive => "archive",
            Self::Restore => "restore",
        });
        id.map_err(|error| Failure::internal(error.to_string()))
    }
}

/// The unattended operations of a new cluster, which await two operators' approval.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct SetUp {
    pub(crate) cluster: String,
    /// The grants' window. It is fixed here, so that all operators sign the same terms.
    pub(crate) from_ms: UnixMs,
    pub(crate) until_ms: UnixMs,
    /// The key of an automatic witness that lacks its standing order.
    pub(crate) witness: Option<String>,
    /// The fingerprint of each script's key.
    pub(crate) scripts: BTreeMap<ScriptRole, String>,
}

impl SetUp {
    pub(super) fn new(
        founding: &Founding,
        scripts: BTreeMap<ScriptRole, String>,
        now: UnixMs,
    ) -> Self {
        let witness = founding.witness.as_deref();
        let unsigned =
            witness.filter(|it| it.settings.mode == WitnessMode::Automatic && it.by.is_empty());
        Self {
            cluster: founding.cluster.to_string(),
            from_ms: now,
            until_ms: now.plus(GRANT_MS),
            witness: unsigned.map(|witness| witness.settings.key.to_string()),
            scripts,
        }
    }

    pub(super) fn save(&self, folder: &Path) -> Result<(), Failure> {
        let text = toml::to_string(self)
            .map_err(|error| Failure::internal(format!("cannot write TOML: {error}")))?;
        let header = "# Two operators run: tidemark script approve --set-up FILE --reason TEXT";
        create(
            &folder.join(SET_UP_FILE),
            &format!("{header}\n{text}"),
            0o644,
        )
    }

    pub(crate) fn read(path: &Path) -> Result<Self, Failure> {
        toml::from_str(&read_input(InputFile::Profile, path)?).map_err(|error| {
            unusable(
                path,
                format!("it is not a set-up file: {}", error.message()),
            )
            .next(format!(
                "pass the {SET_UP_FILE} that `tidemark init --scripts` wrote"
            ))
        })
    }
}
