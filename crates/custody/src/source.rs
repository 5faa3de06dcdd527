//! Key sources: a key on a PKCS#11 token, a command hook, or a recovery key in a file.

use std::fmt;
use std::fs::File;
use std::io::Read as _;
use std::path::{Path, PathBuf};
use std::str::FromStr;

use credential::SystemEntropy;
use credential::keys::wrapped::{RawKey, Wrap, WrapKind, is_wrap_value};
use serde::{Deserialize, Serialize};
use supervisor::Program;
use zeroize::Zeroizing;

use crate::error::Error;
use crate::pkcs11::Uri;
use crate::{child, hook};

const RECOVERY_CONTEXT: &[u8] = b"tidemark recovery wrap v1";

/// The holder of a key that wraps and unwraps a key file's file key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub enum KeySource {
    /// `pkcs11:…`: an AES key on a token.
    Pkcs11(Box<Uri>),
    /// `hook:PROGRAM`.
    Hook(PathBuf),
    /// `file:PATH`: a recovery key.
    File(PathBuf),
}

impl KeySource {
    /// Resolves the source's relative paths against a folder.
    #[must_use]
    pub fn relative_to(&self, folder: &Path) -> Self {
        match self {
            Self::Pkcs11(uri) => Self::Pkcs11(Box::new(Uri::clone(uri).relative_to(folder))),
            Self::Hook(path) => Self::Hook(folder.join(path)),
            Self::File(path) => Self::File(folder.join(path)),
        }
    }

    /// The file from which a token's PIN is read.
    #[must_use]
    pub fn pin_path(&self) -> Option<PathBuf> {
        match self {
            Self::Pkcs11(uri) => uri.pin_path().ok().flatten(),
            Self::Hook(_) | Self::File(_) => None,
        }
    }

    /// Whether this is a recovery key, which belongs in offline storage.
    #[must_use]
    pub fn is_recovery_key(&self) -> bool {
        self.kind() == WrapKind::File
    }

    pub(crate) fn kind(&self) -> WrapKind {
        match self {
            Self::Pkcs11(_) => WrapKind::Pkcs11,
            Self::Hook(_) => WrapKind::Hook,
            Self::File(_) => WrapKind::File,
        }
    }

    /// Wraps the file key, and proves that the wrap can be unwrapped.
    pub(crate) fn wrap(&self, name: &str, key: &RawKey) -> Result<Wrap, Error> {
        let plain = key.to_base64();
        let value = match self {
            Self::Pkcs11(uri) => child::call(uri, "wrap", &plain)?,
            Self::Hook(path) => call_hook(path, "wrap", name, &plain)?,
            Self::File(path) => {
                let value = read_key(path)?.encrypt(key, RECOVERY_CONTEXT, &SystemEntropy::new());
                Zeroizing::new(value.unwrap_or_default())
            }
        };
        let refused = |problem: &str| Err(Error::Source(format!("{self} {problem}")));
        if value.contains(plain.trim_end_matches('=')) {
            return refused("returned the key unencrypted");
        }
        if !is_wrap_value(value.trim()) {
            return refused("must print one line of printable ASCII, of at most 4 KiB");
        }
        let wrap = Wrap {
            name: name.to_owned(),
            kind: self.kind(),
            value: value.trim().to_owned(),
        };
        if self.unwrap_key(&wrap)? != *key {
            return refused("does not unwrap its own wrap to the same key");
        }
        Ok(wrap)
    }

    pub(crate) fn unwrap_key(&self, wrap: &Wrap) -> Result<RawKey, Error> {
        let text = match self {
            Self::Pkcs11(uri) => child::call(uri, "unwrap", &wrap.value)?,
            Self::Hook(path) => call_hook(path, "unwrap", &wrap.name, &wrap.value)?,
            Self::File(path) => {
                let key = read_key(path)?.decrypt(&wrap.value, RECOVERY_CONTEXT);
                return key.ok_or(Error::WrongKey);
            }
        };
        RawKey::from_base64(&text)
            .ok_or_else(|| Error::Source(format!("{self} did not print 32 bytes as base64")))
    }
}

fn call_hook(
    path: &Path,
    operation: &str,
    name: &str,
    input: &str,
) -> Result<Zeroizing<String>, Error> {
    // Never search PATH for a bare name.
    let mut program = Program::new(&Path::new(".").join(path));
    program.command().args([operation, name]);
    hook::run(program, input, hook::TIME_LIMIT)
        .map_err(|problem| Error::Source(format!("the hook {} {problem}", path.display())))
}

fn read_key(path: &Path) -> Result<RawKey, Error> {
    let name = path.display();
    let mut bytes = Zeroizing::new(Vec::with_capacity(512));
    let text = File::open(path)
        .and_then(|file| file.take(256).read_to_end(&mut bytes))
        .and_then(|_| decode::text::decode(&bytes).map_err(std::io::Error::other))
        .map_err(|error| Error::Source(format!("cannot read the recovery key {name}: {error}")))?;
    RawKey::from_base64(&text).ok_or_else(|| {
        Error::Source(format!(
            "{name} is not a recovery key, which is one line of 44 base64 characters"
        ))
    })
}

impl FromStr for KeySource {
    type Err = Error;

    /// An error never quotes the text, which may hold a PIN.
    fn from_str(text: &str) -> Result<Self, Error> {
        match text.split_once(':') {
            Some(("pkcs11", _)) => match text.parse::<Uri>() {
                Ok(uri) => Ok(Self::Pkcs11(Box::new(uri))),
                Err(error) => Err(Error::Source(error.to_string())),
            },
            Some(("hook", path)) if !path.is_empty() => Ok(Self::Hook(path.into())),
            Some(("file", path)) if !path.is_empty() => Ok(Self::File(path.into())),
            _ => Err(Error::Source(
                "a key source is a pkcs11: URI, hook:PROGRAM or file:RECOVERY_KEY".to_owned(),
            )),
        }
    }
}

impl fmt::Display for KeySource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Pkcs11(uri) => write!(f, "{uri}"),
            Self::Hook(path) => write!(f, "hook:{}", path.display()),
            Self::File(path) => write!(f, "file:{}", path.display()),
        }
    }
}

impl TryFrom<String> for KeySource {
    type Error = Error;

    fn try_from(text: String) -> Result<Self, Error> {
        text.parse()
    }
}

impl From<KeySource> for String {
    fn from(source: KeySource) -> Self {
        source.to_string()
    }
}
