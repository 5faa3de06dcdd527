//! Reading configuration files, with errors that name the setting and the file.

use std::fmt::Display;
use std::fs::File;
use std::io::Read as _;
use std::path::Path;

use decode::text;
use serde::de::DeserializeOwned;
use zeroize::Zeroizing;

const FILE_MAX: usize = 1 << 20;

/// A setting is invalid, or a file that it names cannot be used.
#[derive(Debug, thiserror::Error)]
#[error("{setting}: {problem}")]
pub struct ConfigError {
    /// The key in `portal.toml`, or `--config` for the file itself.
    pub setting: &'static str,
    /// What is wrong with it.
    pub problem: String,
}

impl ConfigError {
    pub(super) fn new(setting: &'static str, problem: impl Into<String>) -> Self {
        Self {
            setting,
            problem: problem.into(),
        }
    }

    pub(super) fn in_file(setting: &'static str, path: &Path, problem: impl Display) -> Self {
        Self::new(setting, format!("{}: {problem}", path.display()))
    }
}

pub(super) fn read(setting: &'static str, path: &Path) -> Result<Vec<u8>, ConfigError> {
    let mut bytes = Vec::new();
    File::open(path)
        .and_then(|file| file.take(FILE_MAX as u64 + 1).read_to_end(&mut bytes))
        .map_err(|error| {
            ConfigError::new(setting, format!("cannot read {}: {error}", path.display()))
        })?;
    if bytes.len() > FILE_MAX {
        return Err(ConfigError::in_file(setting, path, "larger than 1 MiB"));
    }
    Ok(bytes)
}

pub(super) fn read_text(
    setting: &'static str,
    path: &Path,
) -> Result<Zeroizing<String>, ConfigError> {
    let bytes = Zeroizing::new(read(setting, path)?);
    text::decode(&bytes).map_err(|error| ConfigError::in_file(setting, path, error))
}

/// Reads a file for `decode::pem`, which reports any fault in the text's blocks.
pub(super) fn read_pem(
    setting: &'static str,
    path: &Path,
) -> Result<Zeroizing<String>, ConfigError> {
    Ok(text::lossy(&Zeroizing::new(read(setting, path)?)))
}

/// Parses a TOML file. An error gives the line's number but not its text, in case the path names a
/// key file by mistake.
pub(super) fn read_toml<T: DeserializeOwned>(
    setting: &'static str,
    path: &Path,
) -> Result<T, ConfigError> {
    let text = read_text(setting, path)?;
    toml::from_str(&text).map_err(|error| {
        let before = error.span().and_then(|span| text.get(..span.start));
        let line = before.unwrap_or_default().matches('\n').count() + 1;
        let lookalike = typed_text::lookalike(&text, error.span());
        let cause = lookalike.as_deref().unwrap_or(error.message().trim_end());
        let problem = format!("line {line}: {cause}");
        ConfigError::in_file(setting, path, problem)
    })
}
