//! The URI of a key on a token (RFC 7512).

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::fmt;
use std::os::unix::ffi::{OsStrExt as _, OsStringExt as _};
use std::path::{Path, PathBuf};
use std::str::FromStr;

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, percent_encode};

use super::error::Error;

const SCHEME: &str = "pkcs11:";
/// `type` is accepted and ignored: the use of a key decides its class.
const PATH: &str = "token manufacturer model serial object id type";
const QUERY: &str = "module-path pin-source";
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'.')
    .remove(b'_')
    .remove(b'/')
    .remove(b':');

/// Names a module, a token, a key on it, and the PIN's file. It never holds a PIN.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Uri(BTreeMap<&'static str, Vec<u8>>);

impl Uri {
    /// Whether a text is meant as a URI, valid or not.
    #[must_use]
    pub fn has_scheme(text: &str) -> bool {
        let start = text.trim().get(..SCHEME.len());
        start.is_some_and(|start| start.eq_ignore_ascii_case(SCHEME))
    }

    /// Resolves relative paths against `folder`. A module's bare name is left to the system loader.
    #[must_use]
    pub fn relative_to(&self, folder: &Path) -> Self {
        let mut uri = self.clone();
        for (name, value) in &mut uri.0 {
            if (*name == "module-path" && value.contains(&b'/'))
                || (*name == "pin-source" && !value.starts_with(b"credential:"))
            {
                *value = folder.join(path(value)).into_os_string().into_vec();
            }
        }
        uri
    }

    /// The file that holds the PIN, if the URI has a `pin-source`.
    ///
    /// # Errors
    /// If it names a systemd credential, and the process has none.
    pub fn pin_path(&self) -> Result<Option<PathBuf>, Error> {
        let source = self.get("pin-source");
        let Some(name) = source.and_then(|source| source.strip_prefix(b"credential:")) else {
            return Ok(source.map(|source| path(source).to_owned()));
        };
        let folder = std::env::var_os("CREDENTIALS_DIRECTORY").ok_or_else(|| {
            Error::NoPin(format!(
                "CREDENTIALS_DIRECTORY is not set; add LoadCredential={}:FILE to the systemd \
                 unit, or name a file in pin-source",
                path(name).display()
            ))
        })?;
        Ok(Some(Path::new(&folder).join(path(name))))
    }

    pub(super) fn get(&self, name: &str) -> Option<&[u8]> {
        self.0.get(name).map(Vec::as_slice)
    }

    pub(super) fn module(&self) -> &Path {
        path(self.get("module-path").unwrap_or_default())
    }

    /// Formats those of the space-separated attributes that are set.
    pub(super) fn format(&self, names: &str, separator: &str) -> String {
        let pair = |name| {
            let escaped = if name == "id" {
                NON_ALPHANUMERIC
            } else {
                ESCAPED
            };
            Some(format!(
                "{name}={}",
                percent_encode(self.get(name)?, escaped)
            ))
        };
        let pairs: Vec<String> = names.split(' ').filter_map(pair).collect();
        pairs.join(separator)
    }
}

fn path(bytes: &[u8]) -> &Path {
    Path::new(OsStr::from_bytes(bytes))
}

impl FromStr for Uri {
    type Err = Error;

    /// Errors quote no value, in case it is a misplaced PIN.
    fn from_str(text: &str) -> Result<Self, Error> {
        let invalid = |problem: &str| Err(Error::Uri(problem.to_owned()));
        if text.to_ascii_lowercase().contains("pin-value") {
            return invalid("pin-value would expose the PIN; put it in a file, and use pin-source");
        }
        let Some(rest) = text
            .trim()
            .get(SCHEME.len()..)
            .filter(|_| Self::has_scheme(text))
        else {
            return invalid("it must start with pkcs11:");
        };
        // Other tools accept an attribute on either side of the `?`, so this does too.
        let (before, after) = rest.split_once('?').unwrap_or((rest, ""));
        let pairs = before.split(';').chain(after.split(['&', ';']));
        let mut values = BTreeMap::new();
        for pair in pairs.map(str::trim).filter(|pair| !pair.is_empty()) {
            let Some((name, mut value)) = pair.split_once('=') else {
                return invalid("expected NAME=VALUE; in a value, write ; as %3B and ? as %3F");
            };
            let mut known = PATH.split(' ').chain(QUERY.split(' '));
            let Some(name) = known.find(|known| known.eq_ignore_ascii_case(name)) else {
                let known = format!("{PATH} {QUERY}").replace(' ', ", ");
                return invalid(&format!("unknown attribute \"{name}\"; use {known}"));
            };
            if name == "pin-source" {
                let file = ["file://localhost", "file://", "file:"].into_iter();
                let mut file = file.filter_map(|prefix| value.strip_prefix(prefix));
                value = file.next().unwrap_or(value);
            }
            if value.is_empty() && QUERY.contains(name) {
                return invalid(&format!("{name} is empty"));
            }
            if values
                .insert(name, percent_decode_str(value).collect())
                .is_some()
            {
                return invalid(&format!("{name} is given twice"));
            }
        }
        if !values.contains_key("module-path") {
            return invalid("add ?module-path=/PATH/TO/MODULE.so, and quote the URI in a shell");
        }
        if !values.contains_key("object") && !values.contains_key("id") {
            return invalid("name the key with object=LABEL or id=%01");
        }
        Ok(Self(values))
    }
}

impl fmt::Display for Uri {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (path, query) = (self.format(PATH, ";"), self.format(QUERY, "&"));
        write!(f, "{SCHEME}{path}?{query}")
    }
}

/// Whether a file's text may have a PIN in a URI. A parser's error must then not quote its lines.
#[must_use]
pub fn may_hold_pin(text: &str) -> bool {
    text.to_ascii_lowercase().contains("pin-value")
}

#[cfg(test)]
mod tests {
    use super::*;

    const PLAIN: &str = "pkcs11:token=east%20hsm;object=kek?module-path=/m.so&pin-source=/pin";

    fn uri(text: &str) -> Uri {
        text.parse().unwrap()
    }

    #[test]
    fn a_uri_reads_the_same_however_it_was_typed_or_saved() {
        for text in [
            PLAIN.to_owned(),
            format!(" {PLAIN} \r\n\r\n"),
            PLAIN.replace("%20", " "),
            PLAIN.replace("pkcs11:token", "PKCS11:Token"),
            PLAIN.replace(';', ";\n  "),
            PLAIN.replace(['?', '&'], ";"),
            PLAIN.replace('&', ";"),
            PLAIN.replace('?', ";?"),
            PLAIN.replace('/', "%2f"),
            PLAIN.replace("=/pin", "=file:/pin"),
            PLAIN.replace("=/pin", "=file:///pin"),
            PLAIN.replace("=/pin", "=file://localhost/pin"),
        ] {
            assert_eq!(uri(&text).to_string(), PLAIN, "{text:?}");
        }
    }

    #[test]
    fn binary_ids_and_reserved_characters_survive_printing() {
        let parsed = uri(
            "pkcs11:model=PKCS%2315%20emulated;manufacturer=piv_II;serial=00;token=R&D%3B東;\
             id=%00%ff%2F;type=private?module-path=/a%26b/m.so",
        );
        assert_eq!(parsed.get("id").unwrap(), [0, 0xff, b'/']);
        assert_eq!(parsed.get("token").unwrap(), "R&D;東".as_bytes());
        assert_eq!(parsed.module(), Path::new("/a&b/m.so"));
        assert_eq!(uri(&parsed.to_string()), parsed);
        assert_eq!(parsed.pin_path(), Ok(None));
    }

    #[test]
    fn a_bad_uri_names_the_fix_and_never_the_pin() {
        for (text, expected) in [
            (format!("{PLAIN}&pin-value=4711"), "use pin-source"),
            (PLAIN.replace("kek", "kek&PIN-VALUE=4711"), "use pin-source"),
            (format!("{PLAIN}&pin=4711"), "unknown attribute \"pin\""),
            (format!("{PLAIN}&4711"), "expected NAME=VALUE"),
            (format!("{PLAIN}&token=west"), "token is given twice"),
            (PLAIN.replace("/pin", ""), "pin-source is empty"),
            (PLAIN.replace(";object=kek", ""), "object=LABEL"),
            ("pkcs11:token=east".to_owned(), "quote the URI"),
            ("東京東京".to_owned(), "must start with pkcs11:"),
        ] {
            let error = text.parse::<Uri>().unwrap_err().to_string();
            assert!(
                error.contains(expected) && !error.contains("4711"),
                "{error}"
            );
        }
    }

    #[test]
    fn only_relative_paths_move_with_the_folder() {
        let moved = |query: &str| {
            let uri = uri(&format!("pkcs11:object=k?{query}"));
            uri.relative_to(Path::new("/etc/t")).format(QUERY, "&")
        };
        assert_eq!(
            moved("module-path=lib/m.so&pin-source=file:pin"),
            "module-path=/etc/t/lib/m.so&pin-source=/etc/t/pin"
        );
        for fixed in [
            "module-path=m.so&pin-source=credential:pin",
            "module-path=/m.so&pin-source=/pin",
        ] {
            assert_eq!(moved(fixed), fixed);
        }
    }
}
