//! The flags of `init` and `backup restore` that prepare mail, the portal and the scripts.

use std::fs;
use std::path::{Path, PathBuf};

use clap::Args;
use credential::SystemEntropy;
use credential::keys::key_file;
use domain::ClusterId;
use domain::auth::authenticator::passkey::PasskeySettings;

use super::wraps::PlannedWraps;
use crate::bootstrap::certificates::shell_word;
use crate::bootstrap::kubernetes::{self, Releases};
use crate::bootstrap::node_config::SharedSettings;
use crate::bootstrap::placement::Placement;
use crate::bootstrap::scripts::{SET_UP_FILE, ScriptRole};
use crate::bootstrap::{self, Additions, Base, Plan};
use crate::commands::setup::portal;
use crate::exit::Failure;

const PORTAL_FILE: &str = "portal.toml";

/// The optional parts of a new cluster.
#[derive(Debug, Clone, Args)]
pub struct Production {
    /// Settings to add to every `node.toml`, such as `[mail]` and `fence_hook`.
    #[arg(long, value_name = "FILE")]
    node_settings: Option<PathBuf>,
    /// The portal's public address. Writes `portal.toml`, and `status` probes it. `init` also turns passkeys on for this host name.
    #[arg(long, value_name = "URL", value_parser = origin)]
    portal_url: Option<String>,
    /// Create these scripts' identities, and a file from which two operators approve them.
    #[arg(long, value_enum, value_delimiter = ',')]
    scripts: Vec<ScriptRole>,
}

/// Converts a URL to the origin that browsers report.
fn origin(text: &str) -> Result<String, &'static str> {
    let text = text.to_ascii_lowercase();
    let origin = text.trim_end_matches('/');
    let origin = origin.strip_suffix(":443").unwrap_or(origin);
    match passkeys_at(origin).problems().is_empty() {
        true => Ok(origin.to_owned()),
        false => {
            Err("write https:// and a DNS name without a path, such as https://login.example.com")
        }
    }
}

fn passkeys_at(origin: &str) -> Box<PasskeySettings> {
    let host = origin.split(':').nth(1).unwrap_or_default();
    Box::new(PasskeySettings {
        rp_id: host.trim_start_matches('/').to_owned(),
        origins: vec![origin.to_owned()],
        ..PasskeySettings::default()
    })
}

impl Production {
    pub(super) fn passkeys(&self) -> Option<Box<PasskeySettings>> {
        self.portal_url.as_deref().map(passkeys_at)
    }

    /// Reads and validates the files that the flags name.
    pub(crate) fn additions(&self, plan: &Plan) -> Result<Additions, Failure> {
        let settings = self.node_settings.as_deref().zip(plan.nodes.first());
        let settings = settings.map(|(path, node)| SharedSettings::read(path, node));
        Ok(Additions {
            keys: None,
            settings: settings.transpose()?.unwrap_or_default(),
            scripts: self.scripts.iter().copied().collect(),
            public: super::public::addresses(plan, self.portal_url.as_deref()),
        })
    }

    /// Says what the portal's configuration may have wrong. `passkeys` are the new cluster's.
    pub(crate) fn warnings(&self, plan: &Plan, passkeys: Option<&PasskeySettings>) -> Vec<String> {
        let Some(origin) = &self.portal_url else {
            return Vec::new();
        };
        let mut warnings = Vec::new();
        if let Some(passkeys) = passkeys.filter(|passkeys| !passkeys.origins.contains(origin)) {
            warnings.push(format!(
                "passkeys will not work at {origin}, because the policy allows only {}; use that \
                 address, or change the policy as in docs/login/passkeys.md",
                passkeys.origins.join(", ")
            ));
        }
        warnings.extend(ambiguous("front_end", &plan.front_ends));
        warnings.extend(ambiguous("back_end", &plan.back_ends));
        warnings
    }

    pub(crate) fn set_up_file(&self, dir: &Path) -> Option<PathBuf> {
        (!self.scripts.is_empty()).then(|| dir.join(SET_UP_FILE))
    }

    /// Writes the cluster folder. A failure leaves no file behind.
    pub(super) fn write(
        &self,
        plan: &Plan,
        wraps: &PlannedWraps,
        dir: &Path,
    ) -> Result<ClusterId, Failure> {
        let additions = self.additions(plan)?;
        let existed = dir.exists();
        bootstrap::ensure_empty(dir)?;
        // Without a wrap these keys are dropped, and the folder gets plain ones of its own.
        let plain = key_file::generate(plan.now, &SystemEntropy::new());
        let written = wraps.with_wrapped_keys(&plain, None, |keys| {
            let additions = Additions { keys, ..additions };
            // Another command may have filled the folder while the key sources were called.
            bootstrap::ensure_empty(dir)?;
            self.fill(plan, None, &additions, dir)
                .inspect_err(|_| clear(dir))
        });
        if written.is_err() && !existed {
            let _gone = fs::remove_dir(dir);
        }
        written
    }

    /// Writes the files of a new cluster, which starts from a backup if one is given.
    pub(crate) fn fill(
        &self,
        plan: &Plan,
        base: Option<&Base<'_>>,
        additions: &Additions,
        dir: &Path,
    ) -> Result<ClusterId, Failure> {
        let cluster = bootstrap::found_with(plan, base, additions, dir)?;
        if let Some(origin) = &self.portal_url {
            portal::init(
                &dir.join(PORTAL_FILE),
                &dir.join("profile.toml"),
                Some(origin),
                Placement::new(plan, base.is_some()),
            )?;
        }
        if let Some(prefix) = &plan.kubernetes {
            let releases = Releases {
                plan,
                prefix,
                cluster,
                scripts: &additions.scripts,
                portal_url: self.portal_url.as_deref(),
                is_restored: base.is_some(),
            };
            releases.write(dir)?;
        }
        Ok(cluster)
    }

    /// The steps that these flags add, each on a new line.
    pub(crate) fn next_steps(
        &self,
        plan: &Plan,
        new_recovery_key: Option<&Path>,
        dir: &Path,
    ) -> String {
        let mut text = String::new();
        if let Some(key) = new_recovery_key {
            text.push_str(&format!(
                "\nStore the new recovery key {} offline, away from both centres, with a copy of \
                 keys.toml.",
                key.display()
            ));
        }
        let config = shell_word(&dir.join(PORTAL_FILE));
        if self.portal_url.is_some() && plan.kubernetes.is_some() {
            text.push_str(&format!(
                "\nSet trusted_proxies in {config} to your ingress controller's addresses."
            ));
        } else if self.portal_url.is_some() {
            text.push_str(&format!(
                "\nStart the portal:\n  tidemark portal --config {config}"
            ));
        }
        if let Some(file) = self.set_up_file(dir) {
            text.push_str(&format!(
                "\nOnce the cluster runs, two operators approve its unattended operations:\n  \
                 {}tidemark script approve --set-up {} --reason \"new cluster\"",
                kubernetes::forward(plan),
                shell_word(&file)
            ));
        }
        text
    }
}

/// Warns if the portal gets the first of several identities: nothing records which one is its own.
fn ambiguous(setting: &str, ids: &[impl ToString]) -> Option<String> {
    let mut ids: Vec<String> = ids.iter().map(ToString::to_string).collect();
    ids.sort();
    let (first, others) = ids.split_first().filter(|(_, others)| !others.is_empty())?;
    Some(format!(
        "{PORTAL_FILE} gets {setting} = \"{first}\"; edit it if the portal is {}",
        others.join(" or ")
    ))
}

/// Removes a partial cluster, which holds private keys and would block the next attempt.
fn clear(dir: &Path) {
    for entry in fs::read_dir(dir).into_iter().flatten().flatten() {
        let path = entry.path();
        let _gone = fs::remove_file(&path).or_else(|_| fs::remove_dir_all(&path));
    }
}
