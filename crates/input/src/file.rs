//! Reads user-supplied files, with a size limit for each kind.
//!
//! Backups, log exports and audit exports are not read here. They can be of any length, and their
//! readers limit each record instead.

use std::fs::File;
use std::io::{self, Read as _};
use std::os::fd::AsFd as _;
use std::path::Path;

use decode::{pem, text};
use zeroize::Zeroizing;

use crate::key_permissions;

const KIB: u64 = 1024;
const MIB: u64 = 1024 * KIB;

/// The path that stands for `-` in an argument that is read.
pub const STDIN: &str = "/dev/stdin";

/// Whether the path is a name of this process's stdin.
#[must_use]
pub fn is_stdin(path: &Path) -> bool {
    let names = [STDIN, "/dev/fd/0", "/proc/self/fd/0"];
    names.iter().any(|name| path == Path::new(name))
}

/// Opens a file for reading. Stdin is duplicated instead: opening it by name fails for a socket,
/// and for another user's pipe under `sudo`.
///
/// # Errors
/// An I/O error.
pub fn open(path: &Path) -> io::Result<File> {
    if is_stdin(path) {
        return io::stdin().as_fd().try_clone_to_owned().map(File::from);
    }
    File::open(path)
}

/// A kind of input file. `docs/operate/process.md` lists the limits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum InputFile {
    /// A node's configuration file, `node.toml`.
    NodeConfig,
    /// A witness's configuration file, `witness.toml`.
    WitnessConfig,
    /// The cluster's bootstrap file, `founding.json`.
    Founding,
    /// A node's key file.
    Keys,
    /// Certificates, trust anchors or a private key.
    Pem,
    /// One password or password hash.
    Secret,
    /// A profile with the connection settings of the `tidemark` command.
    Profile,
    /// The cluster's policy file.
    Policy,
    /// A timetable or a list of holidays.
    Calendar,
    /// The file that defines a drill.
    Drill,
    /// A drill's `report.json`.
    DrillReport,
    /// A certificate revocation list.
    RevocationList,
}

impl InputFile {
    /// Returns the size limit in bytes, and the words for this kind of file in error messages.
    fn limit(self) -> (u64, &'static str) {
        match self {
            Self::NodeConfig => (64 * KIB, "a node configuration"),
            Self::WitnessConfig => (64 * KIB, "a witness configuration"),
            Self::Founding => (16 * MIB, "a founding file"),
            Self::Keys => (
                credential::keys::key_file::FILE_BYTES_MAX as u64,
                "a key file",
            ),
            Self::Pem => (4 * MIB, "a PEM file"),
            Self::Secret => (64 * KIB, "a password or verifier file"),
            Self::Profile => (MIB, "a profile"),
            Self::Policy => (MIB, "a policy"),
            Self::Calendar => (4 * MIB, "a timetable or holiday file"),
            Self::Drill => (MIB, "a drill"),
            Self::DrillReport => (64 * MIB, "a drill report"),
            Self::RevocationList => (32 * MIB, "a revocation list"),
        }
    }

    /// Reads a whole file. Pipes and devices are read up to the limit. Logs a warning if the file
    /// holds a key that other users can read.
    ///
    /// # Errors
    /// An I/O error, or `FileTooLarge` with the limit.
    pub fn read_bytes(self, path: &Path) -> io::Result<Vec<u8>> {
        let (limit, _) = self.limit();
        let file = open(path)?;
        let metadata = file.metadata()?;
        let length = metadata.len();
        if length > limit {
            return Err(self.too_large());
        }
        // Allocate once: a reallocation would leave a copy of a secret in freed memory.
        let mut bytes = Vec::with_capacity(usize::try_from(length + 1).unwrap_or(0));
        file.take(limit + 1).read_to_end(&mut bytes)?;
        if bytes.len() as u64 > limit {
            return Err(self.too_large());
        }
        key_permissions::warn_if_exposed(path, &metadata, || self.holds_key(&bytes));
        Ok(bytes)
    }

    fn holds_key(self, bytes: &[u8]) -> bool {
        self == Self::Keys || (self == Self::Pem && pem::has_private_key(&text::lossy(bytes)))
    }

    /// Reads a text file: UTF-8 with or without a byte-order mark, or UTF-16 with one.
    ///
    /// # Errors
    /// As [`Self::read_bytes`], or `InvalidData` for another encoding.
    pub fn read_text(self, path: &Path) -> io::Result<String> {
        let mut bytes = Zeroizing::new(self.read_bytes(path)?);
        if self == Self::Calendar && text::encoding(&bytes).is_ascii_compatible() {
            // An iCalendar file may fold a line inside a UTF-8 character.
            *bytes = holidays::join_split_characters(&bytes);
        }
        let mut text = if self == Self::Pem {
            text::lossy(&bytes)
        } else {
            text::decode(&bytes)
                .map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))?
        };
        Ok(std::mem::take(&mut *text))
    }

    fn too_large(self) -> io::Error {
        let (limit, kind) = self.limit();
        let size = if limit >= MIB {
            format!("{} MiB", limit / MIB)
        } else {
            format!("{} KiB", limit / KIB)
        };
        io::Error::new(
            io::ErrorKind::FileTooLarge,
            format!("it is larger than {size}, the limit for {kind}; check the file name"),
        )
    }
}

/// Parses a TOML file that may name a key on a token.
///
/// # Errors
/// The parser's error. It quotes the faulty line, unless the text may hold a PIN or password.
pub fn parse_toml<T: serde::de::DeserializeOwned>(text: &str) -> Result<T, toml::de::Error> {
    toml::from_str(text).map_err(|mut error| {
        if custody::pkcs11::may_hold_pin(text) {
            error.set_input(None);
        }
        reworded(&error, text).unwrap_or(error)
    })
}

/// Rewrites an error whose line has a look-alike character, a URL with a login, or a misplaced
/// `password` key.
fn reworded(error: &toml::de::Error, text: &str) -> Option<toml::de::Error> {
    let has_login = |text: &str| {
        let rest = text
            .split_once("://")
            .and_then(|(_, rest)| rest.rsplit_once('@'));
        rest.is_some_and(|(login, _)| login.contains(':'))
    };
    let index = text.get(..error.span()?.start)?.matches('\n').count();
    let lookalike = typed_text::lookalike(text, error.span());
    let message = match error.message() {
        _ if let Some(cause) = &lookalike => cause,
        message if has_login(message) => {
            "invalid value; it is not shown, as it may hold a password"
        }
        message if message.starts_with("unknown field `password`") => message,
        message if has_login(text.lines().nth(index)?) => message,
        _ => return None,
    };
    Some(serde::de::Error::custom(format!(
        "line {}: {message}",
        index + 1
    )))
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a test may fail loudly")]
mod tests {
    use super::*;

    fn read(kind: InputFile, bytes: &[u8]) -> io::Result<String> {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, bytes).unwrap();
        kind.read_text(file.path())
    }

    #[test]
    fn pasted_character_is_named_only_where_it_breaks_the_syntax() {
        let refusal = |text: &str| {
            let parsed = parse_toml::<std::collections::BTreeMap<String, u8>>(text);
            parsed.unwrap_err().to_string()
        };
        for (text, code) in [
            ("a\u{a0}= 1", "U+00A0"),
            ("a =\u{a0}1", "U+00A0"),
            ("a =\u{a0}\"x\"", "U+00A0"),
            ("a = 1\u{3000}", "U+3000"),
            ("a = 1\n\u{a0}\n", "line 2: a no-break"),
            ("\u{a0}\u{a0}a = 1", "U+00A0"),
            ("a = \u{201c}x\u{201d}", "U+201C"),
            ("a = 1\n\u{feff}b = 2", "U+FEFF"),
        ] {
            assert!(refusal(text).contains(code), "{text:?}: {}", refusal(text));
        }
        for text in ["a = \"x\u{a0}y\"", "a = # \u{a0}", "a = x", "a"] {
            assert!(!refusal(text).contains("U+"), "{text:?}");
        }
    }

    #[test]
    fn parse_error_quotes_its_line_unless_that_may_show_a_pin() {
        type Settings = std::collections::BTreeMap<String, custody::KeySource>;
        let refusal = |text: &str| parse_toml::<Settings>(text).unwrap_err().to_string();
        let line = "unwrap_with = 'pkcs11:token=a?module-path=/m.so&pin-value=0471";
        for text in [line.to_owned(), format!("{line}'")] {
            assert!(!refusal(&text).contains("0471"), "{}", refusal(&text));
        }
        assert!(refusal("unwrap_with = 'vault'").contains("= 'vault'"));
    }

    #[test]
    fn file_of_exactly_the_size_limit_is_read_and_one_byte_more_is_rejected() {
        assert!(read(InputFile::Secret, &vec![b'x'; 65_536]).is_ok());
        let error = read(InputFile::Secret, &vec![b'x'; 65_537]).unwrap_err();
        assert!(error.to_string().contains("larger than 64 KiB"), "{error}");
    }

    #[test]
    fn endless_input_such_as_dev_zero_is_rejected_as_too_large() {
        let error = InputFile::Policy.read_bytes(Path::new("/dev/zero"));
        assert_eq!(error.unwrap_err().kind(), io::ErrorKind::FileTooLarge);
    }

    #[test]
    fn file_with_a_utf8_or_utf16_byte_order_mark_is_decoded_without_the_mark() {
        let marked = "\u{feff}title = \"港\"\r\n";
        let little = marked.encode_utf16().flat_map(u16::to_le_bytes).collect();
        let big = marked.encode_utf16().flat_map(u16::to_be_bytes).collect();
        for bytes in [marked.as_bytes().to_vec(), little, big] {
            let text = read(InputFile::Profile, &bytes).unwrap();
            assert_eq!(text, "title = \"港\"\r\n");
        }
    }

    #[test]
    fn file_that_is_not_valid_unicode_is_rejected_with_the_line_number_unless_it_is_pem() {
        let latin1 = b"a = 1\n# Z\xfcrich\n";
        let error = read(InputFile::Profile, latin1).unwrap_err();
        assert!(
            error
                .to_string()
                .starts_with("line 2: the text is not valid UTF-8"),
            "{error}"
        );
        assert!(read(InputFile::Pem, latin1).is_ok());
        assert!(read(InputFile::Profile, b"\xff\xfea\0b").is_err());
        let unmarked = read(InputFile::Secret, b"p\0w\0").unwrap_err().to_string();
        assert!(unmarked.contains("without a byte-order mark"), "{unmarked}");
    }
}
