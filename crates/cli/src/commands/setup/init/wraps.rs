//! `init --wrap`: generates a cluster's keys and wraps them in memory.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use credential::SystemEntropy;
use credential::keys::key_file;
use custody::KeySource;
use domain::{CentreName, UnixMs};

use crate::bootstrap::{Plan, WrappedKeys};
use crate::commands::cluster::key::{file, wrap};
use crate::exit::Failure;

const RECOVERY: &str = "recovery";

/// The wraps of a new key file. Without any, the file is plain.
#[derive(Default)]
pub(super) struct PlannedWraps {
    sources: BTreeMap<String, KeySource>,
    new_recovery_key: Option<PathBuf>,
}

fn centres(plan: &Plan) -> Vec<&str> {
    let centres = std::iter::once(&plan.primary).chain(&plan.secondary);
    centres.map(CentreName::as_str).collect()
}

impl PlannedWraps {
    /// Reads the values of `--wrap`. No error quotes one, because it may hold a PIN.
    pub(super) fn parse(values: &[String], plan: &Plan, dir: &Path) -> Result<Self, Failure> {
        let (mut wraps, centres) = (Self::default(), centres(plan));
        let dir = std::path::absolute(dir).unwrap_or_else(|_| dir.to_owned());
        for value in values {
            let pair = value.split_once('=');
            let pair = pair.filter(|(name, _)| *name == RECOVERY || centres.contains(name));
            let (name, source) = pair.ok_or_else(|| {
                let names = centres.join(", ");
                Failure::usage(format!(
                    "--wrap takes NAME=SOURCE, where NAME is {names} or {RECOVERY}"
                ))
            })?;
            let flag = format!("--wrap {name}");
            let refuse = |problem: &str| Err(Failure::usage(format!("{flag}: {problem}")));
            let source = file::parse_source(&flag, source)?;
            match (&source, centres.contains(&name)) {
                (KeySource::File(_), true) => {
                    return refuse("a centre needs a pkcs11: URI or hook:PROGRAM");
                }
                (KeySource::File(key), false) if key.starts_with(&dir) => {
                    return refuse("keep the recovery key outside --dir");
                }
                (KeySource::File(key), false) => {
                    wraps.new_recovery_key = (!key.exists()).then(|| key.clone())
                }
                (KeySource::Pkcs11(_) | KeySource::Hook(_), false) => {
                    return refuse("write the recovery key as file:PATH");
                }
                (KeySource::Pkcs11(_) | KeySource::Hook(_), true) => {}
            }
            if wraps.sources.insert(name.to_owned(), source).is_some() {
                return refuse("it is given twice");
            }
        }
        Ok(wraps)
    }

    /// The recovery key that this command creates.
    pub(super) fn new_recovery_key(&self) -> Option<&Path> {
        self.new_recovery_key.as_deref()
    }

    /// Names the wraps that a wrapped file still needs.
    pub(super) fn warnings(&self, plan: &Plan) -> Vec<String> {
        let names = centres(plan).into_iter().chain([RECOVERY]);
        let missing =
            names.filter(|name| !self.sources.is_empty() && !self.sources.contains_key(*name));
        let warning = |name| {
            let effect = match name {
                RECOVERY => "losing its key sources loses every key",
                _ => "that centre's nodes cannot start",
            };
            format!(
                "the key file has no wrap named {name}, so {effect}. Add it as in docs/rules/key-custody.md"
            )
        };
        missing.map(warning).collect()
    }

    /// Passes a new wrapped key file to `write`. A new recovery key stays only if that succeeds.
    pub(super) fn with_new_keys<T>(
        &self,
        now: UnixMs,
        write: impl FnOnce(Option<WrappedKeys>) -> Result<T, Failure>,
    ) -> Result<T, Failure> {
        if let Some(key) = &self.new_recovery_key {
            wrap::create_recovery_key(key)?;
        }
        let written = self.generate(now).and_then(write);
        if let (Err(_), Some(key)) = (&written, &self.new_recovery_key) {
            let _gone = std::fs::remove_file(key);
        }
        written
    }

    fn generate(&self, now: UnixMs) -> Result<Option<WrappedKeys>, Failure> {
        if self.sources.is_empty() {
            return Ok(None);
        }
        let plain = key_file::generate(now, &SystemEntropy::new());
        let mut opened = custody::open(&plain, None, None)
            .map_err(|error| Failure::internal(format!("cannot load the keys: {error}")))?;
        let mut text = String::new();
        for (name, source) in &self.sources {
            let failed = |error| file::failure(Path::new(&format!("--wrap {name}")), &error);
            text = opened.wrapped(name, source, false).map_err(failed)?;
            opened = custody::open(&text, Some(source), Some(name)).map_err(failed)?;
        }
        Ok(Some(WrappedKeys {
            text,
            keyring: opened.keyring,
            sources: self.sources.clone(),
        }))
    }
}
