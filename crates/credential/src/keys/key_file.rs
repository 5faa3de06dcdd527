//! Reads and writes the key file: TOML with one `[[key]]` table per key. Keys are never modified.

use std::collections::BTreeSet;
use std::fmt::Write as _;

use data_encoding::BASE64;
use serde::Deserialize;
use zeroize::{Zeroize as _, Zeroizing};

use domain::UnixMs;

use crate::entropy::Entropy;

/// The length of a key.
pub const KEY_BYTES: usize = 32;
/// The maximum number of keys in a file.
pub const KEYS_MAX: usize = 64;
/// The maximum size of a key file.
pub const FILE_BYTES_MAX: usize = 64 * 1024;

pub use domain::access::keys::Purpose;

/// An error from parsing a key file. Never quotes the file's content.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Malformed {
    /// The file exceeds the size limit.
    #[error("the key file is larger than {FILE_BYTES_MAX} bytes")]
    TooLarge,
    /// The file has the wrong structure. The faulty line is not quoted, since it may hold a key.
    #[error("the key file must consist of [[key]] tables with id, created_ms, purpose and secret")]
    Form,
    /// The file is wrapped, and was read as a plain one.
    #[error("the key file is wrapped, and cannot be read without a key source")]
    Wrapped,
    /// A wrapped file has the wrong structure. The cause never quotes the file.
    #[error("the wrapped key file is invalid: {0}; use another copy")]
    WrappedForm(String),
    /// A wrapped key fails authentication.
    #[error(
        "key {id} does not decrypt: the key file was altered, or combines tables of different \
         files; use another copy"
    )]
    Altered {
        /// The key's id.
        id: u32,
    },
    /// A key is not 32 bytes of base64.
    #[error("the secret of key {id} is not {KEY_BYTES} bytes of base64")]
    Secret {
        /// The key's id.
        id: u32,
    },
    /// Two keys have the same id.
    #[error("key {id} is in the key file twice")]
    Twice {
        /// The duplicated id.
        id: u32,
    },
    /// The file holds too many keys.
    #[error("the key file holds more than {KEYS_MAX} keys: retire the unused ones")]
    TooMany,
    /// The file lacks an encryption key or a digest key. One of each is required.
    #[error("the key file holds no key for purpose \"{purpose}\"")]
    None {
        /// The purpose that has no key.
        purpose: &'static str,
    },
}

/// Generates the key file for a new cluster, with one encryption key and one digest key. All nodes
/// get this file.
#[must_use]
pub fn generate(created: UnixMs, entropy: &dyn Entropy) -> Zeroizing<String> {
    let mut text = Zeroizing::new(String::with_capacity(1024));
    text.push_str(
        "# This cluster's keys. With this file and a copy of the store, anyone can decrypt\n",
    );
    text.push_str(
        "# every stored secret. Put the same file on every node, and back it up separately\n",
    );
    text.push_str("# from the store.\n");
    for (id, purpose) in [(1, Purpose::Seal), (2, Purpose::Digest)] {
        add(&mut text, id, created, purpose, entropy);
    }
    text
}

/// Appends a new key to a key file's text. The key is unused until `Keyring::use_key` activates it.
pub fn add(
    text: &mut Zeroizing<String>,
    id: u32,
    created: UnixMs,
    purpose: Purpose,
    entropy: &dyn Entropy,
) {
    let mut secret = Zeroizing::new([0; KEY_BYTES]);
    entropy.fill(secret.as_mut());
    let secret = Zeroizing::new(BASE64.encode(secret.as_ref()));
    append(text, id, created.0, purpose, &secret);
}

pub(crate) fn append(text: &mut String, id: u32, created_ms: u64, purpose: Purpose, secret: &str) {
    // Writing to a string cannot fail.
    let _infallible = write!(
        text,
        "\n[[key]]\nid = {id}\ncreated_ms = {created_ms}\npurpose = \"{purpose}\"\nsecret = \"{secret}\"\n",
    );
}

/// Decodes a key from base64.
pub(crate) fn decode(text: &str) -> Option<Zeroizing<[u8; KEY_BYTES]>> {
    // Check the length first: `decode_mut` needs a buffer of exactly `decode_len` bytes.
    let mut bytes = Zeroizing::new([0; KEY_BYTES + 1]);
    if BASE64.decode_len(text.len()) != Ok(bytes.len()) {
        return None;
    }
    let length = BASE64.decode_mut(text.as_bytes(), bytes.as_mut()).ok()?;
    let (key, _) = bytes.split_first_chunk::<KEY_BYTES>()?;
    (length == KEY_BYTES).then(|| Zeroizing::new(*key))
}

/// Parses a key file's rows, and rejects duplicate ids.
pub(crate) fn parse(text: &str) -> Result<Vec<Row>, Malformed> {
    if text.len() > FILE_BYTES_MAX {
        return Err(Malformed::TooLarge);
    }
    let File { key: rows } = toml::from_str(text).map_err(|_| Malformed::Form)?;
    if rows.len() > KEYS_MAX {
        return Err(Malformed::TooMany);
    }
    let mut ids = BTreeSet::new();
    for row in &rows {
        if !ids.insert(row.id) {
            return Err(Malformed::Twice { id: row.id });
        }
    }
    Ok(rows)
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct File {
    #[serde(default)]
    key: Vec<Row>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Row {
    pub(crate) id: u32,
    pub(crate) created_ms: u64,
    pub(crate) purpose: Purpose,
    secret: String,
}

impl Row {
    /// Decodes the key from base64.
    pub(crate) fn secret(&self) -> Result<Zeroizing<[u8; KEY_BYTES]>, Malformed> {
        decode(&self.secret).ok_or(Malformed::Secret { id: self.id })
    }
}

impl Drop for Row {
    fn drop(&mut self) {
        self.secret.zeroize();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::entropy::SeededEntropy;
    use crate::keys::keyring::Keyring;

    fn file(seed: u64) -> Zeroizing<String> {
        generate(UnixMs(1_686_391_200_000), &SeededEntropy::new(seed))
    }

    fn refusal(text: &str) -> Malformed {
        Keyring::parse(text)
            .err()
            .expect("should have been refused")
    }

    #[test]
    fn malformed_key_file_is_rejected_without_quoting_its_content() {
        assert_eq!(refusal(""), Malformed::None { purpose: "seal" });
        assert_eq!(refusal("secret = \"hunter2\""), Malformed::Form);
        assert_eq!(
            refusal(&file(1).replace("created_ms", "made")),
            Malformed::Form
        );
        assert_eq!(
            refusal(&file(1).replace("\"seal\"", "\"sign\"")),
            Malformed::Form
        );
        assert_eq!(
            refusal(&file(1).replace("id = 2", "id = 1")),
            Malformed::Twice { id: 1 }
        );
        assert_eq!(
            refusal(&file(1).replace("=\"", "\"")),
            Malformed::Secret { id: 1 }
        );
        assert_eq!(
            refusal(&file(1).replace("\"digest\"", "\"seal\"")),
            Malformed::None { purpose: "digest" }
        );
        assert_eq!(
            refusal(&" ".repeat(FILE_BYTES_MAX + 1)),
            Malformed::TooLarge
        );
        assert!(
            !refusal("secret = \"hunter2\"")
                .to_string()
                .contains("hunter2")
        );
    }
}
