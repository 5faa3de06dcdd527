//! Looks up passwords in a file of breached password hashes (S18).
//!
//! The file has the Pwned Passwords format: sorted hexadecimal SHA-1 hashes, one per line, with an
//! optional `:count`. It can be many gigabytes, so it is binary-searched on disk.

use std::cmp::Ordering;
use std::fs::File;
use std::io;
use std::os::unix::fs::{FileExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

use ring::digest;
use zeroize::Zeroize;

use crate::digest::copy_prefix;
use crate::secret::Password;

const HASH_BYTES: usize = 20;
/// The length of a SHA-1 hash in hexadecimal.
const HASH_DIGITS: usize = 2 * HASH_BYTES;
/// The maximum line length: hash, colon, count and line ending.
const LINE_BYTES_MAX: usize = HASH_DIGITS + 1 + 20 + 2;
/// The number of lines sampled to validate the file when it is opened.
const SAMPLES: u64 = 1_024;
/// The write permission bits for group and others.
const WRITABLE_BY_OTHERS: u32 = 0o022;

/// An error from opening or searching a breached-password list.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The file cannot be read.
    #[error("cannot read the breached passwords in {path}: {source}")]
    Read {
        /// The list's path.
        path: PathBuf,
        /// The I/O error.
        source: io::Error,
    },
    /// The path is not a regular file, or the file is empty.
    #[error("{path} is not a list of breached passwords: it is empty or a folder")]
    Empty {
        /// The list's path.
        path: PathBuf,
    },
    /// Other Unix users can write to the file, so they could remove a breached password from the
    /// list.
    #[error("{path} is writable by other users: run chmod go-w {path}")]
    Writable {
        /// The list's path.
        path: PathBuf,
    },
    /// A line is malformed.
    #[error(
        "{path}, byte {offset}: a line should be a SHA-1 hash in hexadecimal, alone or before :count"
    )]
    Form {
        /// The list's path.
        path: PathBuf,
        /// The byte offset of the line.
        offset: u64,
    },
    /// The lines are not sorted, so binary search would fail.
    #[error("{path}, byte {offset}: the lines must be sorted by hash, each once")]
    Unsorted {
        /// The list's path.
        path: PathBuf,
        /// The byte offset of a line that is out of order.
        offset: u64,
    },
}

/// A password's SHA-1 hash, for look-ups. Zeroed on drop, because it is easy to crack.
pub struct PasswordSha1([u8; HASH_BYTES]);

impl PasswordSha1 {
    /// Hashes the normalised password (NFKC, S16).
    #[must_use]
    pub fn from_password(password: &Password) -> Self {
        let bytes = password.text().as_bytes();
        let hash = digest::digest(&digest::SHA1_FOR_LEGACY_USE_ONLY, bytes);
        let mut sha1 = Self([0; HASH_BYTES]);
        copy_prefix(&mut sha1.0, hash.as_ref());
        sha1
    }
}

impl Drop for PasswordSha1 {
    fn drop(&mut self) {
        self.0.zeroize();
    }
}

/// A line of the file.
struct Line {
    begins: u64,
    ends: u64,
    hash: [u8; HASH_BYTES],
}

/// An open breached-password list.
#[derive(Debug)]
pub struct BreachedPasswords {
    file: File,
    bytes: u64,
    path: PathBuf,
}

impl BreachedPasswords {
    /// Opens a list, and checks that a sample of its lines are sorted hashes. Does blocking I/O.
    ///
    /// # Errors
    /// [`Error`], with the path and any byte offset.
    pub fn open(path: &Path) -> Result<Self, Error> {
        let failed = |source| Error::Read {
            path: path.to_owned(),
            source,
        };
        let file = File::open(path).map_err(failed)?;
        let metadata = file.metadata().map_err(failed)?;
        let path = path.to_owned();
        if !metadata.is_file() || metadata.len() == 0 {
            return Err(Error::Empty { path });
        }
        if metadata.permissions().mode() & WRITABLE_BY_OTHERS != 0 {
            return Err(Error::Writable { path });
        }
        let list = Self {
            file,
            bytes: metadata.len(),
            path,
        };
        list.validate_sample()?;
        Ok(list)
    }

    /// Whether the password is on the list. Blocks for about forty reads.
    ///
    /// # Errors
    /// [`Error`] if the file has become unreadable or malformed since it was opened.
    pub fn contains(&self, wanted: &PasswordSha1) -> Result<bool, Error> {
        // Invariant: a matching line, if there is one, starts in `from..to`.
        let (mut from, mut to) = (0, self.bytes);
        while from < to {
            let middle = from + (to - from) / 2;
            let Some(line) = self.line_from(middle)?.filter(|line| line.begins < to) else {
                to = middle;
                continue;
            };
            match line.hash.cmp(&wanted.0) {
                Ordering::Equal => return Ok(true),
                Ordering::Less => from = line.ends,
                Ordering::Greater => to = middle,
            }
        }
        Ok(false)
    }

    /// Checks the format and order of evenly spaced lines, starting with the first.
    fn validate_sample(&self) -> Result<(), Error> {
        let mut last: Option<Line> = None;
        let step = (self.bytes / SAMPLES).max(1);
        let mut at = 0;
        while at < self.bytes {
            let Some(line) = self.line_from(at)? else {
                break;
            };
            if last.as_ref().is_some_and(|last| last.hash >= line.hash) {
                return Err(Error::Unsorted {
                    path: self.path.clone(),
                    offset: line.begins,
                });
            }
            at = line.ends.max(at.saturating_add(step));
            last = Some(line);
        }
        Ok(())
    }

    /// Returns the first line that starts at or after `offset`.
    fn line_from(&self, offset: u64) -> Result<Option<Line>, Error> {
        let begins = match offset.checked_sub(1) {
            None => 0,
            // Search for the newline from one byte earlier, so that a line that starts exactly at
            // `offset` is not skipped.
            Some(before) => {
                let read = self.read(before)?;
                match read.iter().position(|byte| *byte == b'\n') {
                    Some(end) => before.saturating_add(end as u64).saturating_add(1),
                    None if read.len() < LINE_BYTES_MAX => return Ok(None),
                    None => return Err(self.malformed(before)),
                }
            }
        };
        if begins >= self.bytes {
            return Ok(None);
        }
        let read = self.read(begins)?;
        let end = read.iter().position(|byte| *byte == b'\n');
        let text = end.map_or(Some(read.as_slice()), |end| read.get(..end));
        let hash = text
            .and_then(parse_hash)
            .ok_or_else(|| self.malformed(begins))?;
        let length = end.map_or(read.len(), |end| end.saturating_add(1));
        Ok(Some(Line {
            begins,
            ends: begins.saturating_add(length as u64),
            hash,
        }))
    }

    fn malformed(&self, offset: u64) -> Error {
        Error::Form {
            path: self.path.clone(),
            offset,
        }
    }

    /// Reads `LINE_BYTES_MAX` bytes from `offset`, or fewer at the end of the file.
    fn read(&self, offset: u64) -> Result<Vec<u8>, Error> {
        let mut bytes = vec![0; LINE_BYTES_MAX];
        let mut length = 0;
        while let Some(rest) = bytes.get_mut(length..).filter(|rest| !rest.is_empty()) {
            let at = offset.saturating_add(length as u64);
            match self.file.read_at(rest, at) {
                Ok(0) => break,
                Ok(read) => length = length.saturating_add(read),
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(source) => {
                    return Err(Error::Read {
                        path: self.path.clone(),
                        source,
                    });
                }
            }
        }
        bytes.truncate(length);
        Ok(bytes)
    }
}

/// Parses a line's hash. Returns `None` if any part of the line is malformed.
fn parse_hash(line: &[u8]) -> Option<[u8; HASH_BYTES]> {
    let line = line.strip_suffix(b"\r").unwrap_or(line);
    let (digits, rest) = line.split_at_checked(HASH_DIGITS)?;
    let count = match rest.split_first() {
        None => None,
        Some((b':', count)) => Some(count),
        Some(_) => return None,
    };
    if count.is_some_and(|count| count.is_empty() || !count.iter().all(u8::is_ascii_digit)) {
        return None;
    }
    let bytes = data_encoding::HEXLOWER_PERMISSIVE.decode(digits).ok()?;
    bytes.try_into().ok()
}

#[cfg(test)]
mod tests {
    use std::fmt::Write as _;
    use std::fs::Permissions;

    use super::*;

    fn sha1(text: &str) -> PasswordSha1 {
        PasswordSha1::from_password(&Password::parse(text).unwrap())
    }

    fn hex(text: &str) -> String {
        data_encoding::HEXUPPER.encode(&sha1(text).0)
    }

    /// Writes a temporary file that only its owner can modify.
    fn write_file(name: &str, text: &str) -> PathBuf {
        let folder = std::env::temp_dir().join(format!("tidemark-breached-{}", std::process::id()));
        std::fs::create_dir_all(&folder).unwrap();
        let path = folder.join(name);
        std::fs::write(&path, text).unwrap();
        std::fs::set_permissions(&path, Permissions::from_mode(0o644)).unwrap();
        path
    }

    fn list(hashes: &[String], end: &str) -> String {
        let mut sorted = hashes.to_vec();
        sorted.sort();
        sorted.iter().fold(String::new(), |mut text, hash| {
            write!(text, "{hash}{end}").unwrap();
            text
        })
    }

    #[test]
    fn s18_lookup_finds_every_password_in_the_breached_list_and_no_other() {
        let hashes: Vec<String> = (0..3_000).map(|n| hex(&format!("stolen-{n}"))).collect();
        for (name, end) in [
            ("plain", "\n"),
            ("counted", ":17\r\n"),
            ("long", ":12345678901\n"),
        ] {
            let opened = BreachedPasswords::open(&write_file(name, &list(&hashes, end))).unwrap();
            for n in 0..3_000 {
                let stolen = sha1(&format!("stolen-{n}"));
                assert!(opened.contains(&stolen).unwrap(), "{name} {n}");
                let own = sha1(&format!("own-{n}"));
                assert!(!opened.contains(&own).unwrap(), "{name} {n}");
            }
        }
    }

    #[test]
    fn s18_breached_list_lookup_handles_mixed_line_lengths_and_a_missing_final_newline() {
        for count in 1..40 {
            let ends = ["", ":1", ":123456789"];
            let hashes: Vec<String> = (0..count)
                .map(|n| format!("{}{}", hex(&format!("p{n}")), ends[n % 3]))
                .collect();
            let text = list(&hashes, "\n");
            let opened = BreachedPasswords::open(&write_file("some", text.trim_end())).unwrap();
            for n in 0..count {
                let stolen = sha1(&format!("p{n}"));
                assert!(opened.contains(&stolen).unwrap(), "{n} of {count}");
            }
            assert!(!opened.contains(&sha1("q")).unwrap());
        }
    }

    #[test]
    fn s18_breached_list_lookup_uses_the_unicode_normalised_password() {
        // The SHA-1 of `password`, as it appears in the Pwned Passwords download.
        let text = "5BAA61E4C9B93F3F0682250B6CF8331B7EE68FD8:9545824\n";
        let opened = BreachedPasswords::open(&write_file("one", text)).unwrap();
        for typed in ["password", "ｐａｓｓｗｏｒｄ"] {
            assert!(opened.contains(&sha1(typed)).unwrap(), "{typed}");
        }
        assert!(!opened.contains(&sha1("Password")).unwrap());
    }

    #[test]
    fn invalid_breached_password_list_is_rejected_with_the_byte_offset_of_the_error() {
        let hashes: Vec<String> = (0..100).map(|n| hex(&format!("{n}"))).collect();
        let sorted = list(&hashes, "\n");
        let backwards: Vec<&str> = sorted.lines().rev().collect();
        for (name, text, expected) in [
            ("empty", String::new(), "is empty"),
            (
                "words",
                "password\n123456\n".to_owned(),
                "byte 0: a line should be",
            ),
            (
                "md5",
                format!("{}\n", &hashes[0][..32]),
                "byte 0: a line should be",
            ),
            (
                "count",
                format!("{}:many\n", hashes[0]),
                "byte 0: a line should be",
            ),
            (
                "twice",
                format!("{0}\n{0}\n", hashes[0]),
                "byte 41: the lines must be sorted",
            ),
            (
                "backwards",
                backwards.join("\n"),
                "byte 41: the lines must be sorted",
            ),
        ] {
            let refused = BreachedPasswords::open(&write_file(name, &text))
                .unwrap_err()
                .to_string();
            assert!(refused.contains(expected), "{name}: {refused}");
        }
        let path = write_file("open", &sorted);
        std::fs::set_permissions(&path, Permissions::from_mode(0o664)).unwrap();
        let refused = BreachedPasswords::open(&path).unwrap_err();
        assert!(matches!(refused, Error::Writable { .. }), "{refused}");
        let refused = BreachedPasswords::open(Path::new("/nowhere/list")).unwrap_err();
        assert!(matches!(refused, Error::Read { .. }), "{refused}");
    }

    #[test]
    fn lookup_fails_if_the_list_is_overwritten_while_open() {
        let hashes: Vec<String> = (0..100).map(|n| hex(&format!("{n}"))).collect();
        let path = write_file("cut", &list(&hashes, "\n"));
        let opened = BreachedPasswords::open(&path).unwrap();
        std::fs::write(&path, "no hash at all\n".repeat(400)).unwrap();
        assert!(opened.contains(&sha1("7")).is_err());
    }
}
