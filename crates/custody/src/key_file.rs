//! Opens a plain or wrapped key file with a key source, and builds its next version.

use credential::SystemEntropy;
use credential::keys::keyring::Keyring;
use credential::keys::wrapped::{self, RawKey, Wrap, WrapKind, WrappedFile};
use zeroize::Zeroizing;

use crate::error::Error;
use crate::source::KeySource;

/// A wrap of a key file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WrapInfo {
    /// Its name.
    pub name: String,
    /// Whether a recovery key made it.
    pub is_recovery: bool,
}

/// Lists a key file's wraps, without a source. A plain or malformed file has none.
#[must_use]
pub fn wraps(text: &str) -> Vec<WrapInfo> {
    let file = wrapped::is_wrapped(text).then(|| WrappedFile::parse(text));
    let wraps = file.into_iter().flatten().flat_map(|file| file.wraps);
    let info = |wrap: Wrap| WrapInfo {
        is_recovery: wrap.kind == WrapKind::File,
        name: wrap.name,
    };
    wraps.map(info).collect()
}

/// An opened key file.
pub struct Opened {
    /// Its keys.
    pub keyring: Keyring,
    /// The name of the wrap that opened it; `None` for a plain file.
    pub wrap: Option<String>,
    plain: Zeroizing<String>,
    wrapping: Option<(RawKey, Vec<Wrap>)>,
}

/// Opens a key file. A plain file ignores the source. Otherwise the source is tried on each wrap
/// of its kind, starting with the one named `preferred`. Each try takes at most 10 s.
///
/// # Errors
/// If the file is invalid, or the source is missing, fails or opens no wrap.
pub fn open(
    text: &str,
    source: Option<&KeySource>,
    preferred: Option<&str>,
) -> Result<Opened, Error> {
    let (plain, wrap, wrapping) = if wrapped::is_wrapped(text) {
        let file = WrappedFile::parse(text)?;
        let source = source.ok_or_else(|| Error::NeedsSource(names(&file.wraps)))?;
        let (name, key) = unwrap_any(&file, source, preferred)?;
        (file.decrypt(&key)?, Some(name), Some((key, file.wraps)))
    } else {
        (Zeroizing::new(text.to_owned()), None, None)
    };
    Ok(Opened {
        keyring: Keyring::parse(&plain)?,
        wrap,
        plain,
        wrapping,
    })
}

fn names(wraps: &[Wrap]) -> String {
    let names: Vec<&str> = wraps.iter().map(|wrap| wrap.name.as_str()).collect();
    names.join(", ")
}

fn unwrap_any(
    file: &WrappedFile,
    source: &KeySource,
    preferred: Option<&str>,
) -> Result<(String, RawKey), Error> {
    let all = &file.wraps;
    let mut wraps: Vec<&Wrap> = all.iter().filter(|it| it.kind == source.kind()).collect();
    wraps.sort_by_key(|wrap| Some(wrap.name.as_str()) != preferred);
    let (mut failures, mut unfit) = (Vec::new(), None);
    for wrap in wraps {
        match source.unwrap_key(wrap) {
            // A hook that does not authenticate returns a wrong key for another hook's wrap.
            Ok(key) => match file.decrypt(&key) {
                Ok(_) => return Ok((wrap.name.clone(), key)),
                Err(error) => unfit = unfit.or(Some(error)),
            },
            Err(Error::WrongKey) => {}
            // A hook may call another service for another name.
            Err(error) if wrap.kind == WrapKind::Hook => {
                failures.push(format!("wrap {}: {error}", wrap.name));
            }
            // Another wrap would fail likewise, and a second wrong PIN could lock the token.
            Err(error) => return Err(error),
        }
    }
    if let Some(error) = unfit {
        return Err(error.into());
    }
    if failures.is_empty() {
        let names = names(all);
        failures.push(format!(
            "wrong key: {source} opens none of the key file's wraps ({names})"
        ));
    }
    Err(Error::Source(failures.join("; ")))
}

impl Opened {
    /// Returns the file's text after `edit` has changed its plain form, in memory. A wrapped file
    /// stays wrapped, and all its wraps stay valid.
    ///
    /// # Errors
    /// If the result is invalid or too large.
    pub fn edited(
        &self,
        edit: impl FnOnce(&mut Zeroizing<String>),
    ) -> Result<Zeroizing<String>, Error> {
        // Reserve up front: a reallocation would leave key material in freed memory.
        let mut plain = Zeroizing::new(String::with_capacity(self.plain.len() + 512));
        plain.push_str(&self.plain);
        edit(&mut plain);
        Keyring::parse(&plain)?;
        let Some((key, wraps)) = &self.wrapping else {
            return Ok(plain);
        };
        let text = wrapped::encrypt(&plain, key, wraps.clone(), &SystemEntropy::new())?;
        Ok(Zeroizing::new(text))
    }

    /// Returns the file's text with a new wrap, which replaces any of that name. With
    /// `start_over`, the text has a new file key and no other wrap.
    ///
    /// # Errors
    /// If the source cannot wrap and unwrap, or the result is too large.
    pub fn wrapped(
        &self,
        name: &str,
        source: &KeySource,
        start_over: bool,
    ) -> Result<String, Error> {
        let entropy = SystemEntropy::new();
        let fresh = (RawKey::generate(&entropy), Vec::new());
        let kept = self.wrapping.as_ref().filter(|_| !start_over);
        let (key, wraps) = kept.unwrap_or(&fresh);
        let mut wraps = wraps.clone();
        wraps.retain(|wrap| wrap.name != name);
        wraps.push(source.wrap(name, key)?);
        Ok(wrapped::encrypt(&self.plain, key, wraps, &entropy)?)
    }
}
