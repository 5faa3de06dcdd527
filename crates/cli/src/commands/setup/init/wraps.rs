//! `--wrap` of `init` and `backup restore`: wraps a new cluster's key file in memory.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use clap::Args;
use custody::{KeySource, WrapInfo};
use domain::CentreName;

use crate::bootstrap::{Plan, WrappedKeys};
use crate::commands::cluster::key::{file, wrap};
use crate::exit::Failure;

const RECOVERY: &str = "recovery";

/// The key sources of a new cluster.
#[derive(Debug, Clone, Args)]
pub struct KeyWraps {
    /// Wrap the key file before it is written. Repeat it for each centre, with the `pkcs11:` URI or
    /// `hook:PROGRAM` that its nodes use, and for `recovery=file:PATH`, which is created if missing.
    // Parsed later, because clap would quote an invalid source, and it may hold a PIN.
    #[arg(long, value_name = "NAME=SOURCE")]
    wrap: Vec<String>,
}

/// The wraps to add to a new cluster's key file.
#[derive(Default)]
pub(crate) struct PlannedWraps {
    sources: BTreeMap<String, KeySource>,
    new_recovery_key: Option<PathBuf>,
}

fn centres(plan: &Plan) -> Vec<&str> {
    let centres = std::iter::once(&plan.primary).chain(&plan.secondary);
    centres.map(CentreName::as_str).collect()
}

impl KeyWraps {
    /// Reads the values, for a cluster in the folder `dir`, which `dir_flag` names. No error quotes
    /// a value, because it may hold a PIN.
    pub(crate) fn plan(
        &self,
        plan: &Plan,
        dir_flag: &str,
        dir: &Path,
    ) -> Result<PlannedWraps, Failure> {
        let (mut wraps, centres) = (PlannedWraps::default(), centres(plan));
        let dir = std::path::absolute(dir).unwrap_or_else(|_| dir.to_owned());
        for value in &self.wrap {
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
                    return refuse(&format!("keep the recovery key outside {dir_flag}"));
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
}

impl PlannedWraps {
    /// Whether every centre has a key source.
    pub(crate) fn covers_centres(&self, plan: &Plan) -> bool {
        let mut centres = centres(plan).into_iter();
        centres.all(|centre| self.sources.contains_key(centre))
    }

    /// Whether the wrap of this name gets a new source.
    pub(crate) fn replaces(&self, name: &str) -> bool {
        self.sources.contains_key(name)
    }

    /// The recovery key that this command creates.
    pub(crate) fn new_recovery_key(&self) -> Option<&Path> {
        self.new_recovery_key.as_deref()
    }

    /// Names the wraps that a wrapped file still needs. It already has those in `kept`.
    pub(crate) fn warnings(&self, plan: &Plan, kept: &[WrapInfo]) -> Vec<String> {
        let names = centres(plan).into_iter().chain([RECOVERY]);
        let has = |name: &str| {
            self.sources.contains_key(name) || kept.iter().any(|wrap| wrap.name == name)
        };
        let missing = names.filter(|name| !self.sources.is_empty() && !has(name));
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

    /// Wraps the key file `text`, which `source` opens, and passes the result to `write`. Without
    /// any wrap, it passes `None`. A new recovery key stays only if `write` succeeds.
    pub(crate) fn with_wrapped_keys<T>(
        &self,
        text: &str,
        source: Option<&KeySource>,
        write: impl FnOnce(Option<WrappedKeys>) -> Result<T, Failure>,
    ) -> Result<T, Failure> {
        if let Some(key) = &self.new_recovery_key {
            wrap::create_recovery_key(key)?;
        }
        let written = self.wrap(text, source).and_then(write);
        if let (Err(_), Some(key)) = (&written, &self.new_recovery_key) {
            let _gone = std::fs::remove_file(key);
        }
        written
    }

    fn wrap(&self, text: &str, source: Option<&KeySource>) -> Result<Option<WrappedKeys>, Failure> {
        if self.sources.is_empty() {
            return Ok(None);
        }
        let mut opened = custody::open(text, source, None)
            .map_err(|error| file::failure(Path::new("keys.toml"), &error))?;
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
