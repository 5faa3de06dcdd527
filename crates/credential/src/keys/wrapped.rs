//! The format of a wrapped key file. Its secrets are encrypted under a random file key, and each
//! `[[wrap]]` table holds that file key under one outside key. The file names no code to run.

use data_encoding::BASE64;
use ring::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use serde::{Deserialize, Serialize};
use zeroize::Zeroizing;

use crate::entropy::Entropy;
use crate::keys::key_file::{self, FILE_BYTES_MAX, KEY_BYTES, Malformed, Purpose};
use crate::statement::Statement;

/// The maximum number of wraps in a file.
pub const WRAPS_MAX: usize = 8;
/// The maximum length of a wrap's value.
pub const VALUE_BYTES_MAX: usize = 4096;

const HEADER: &str = "# This cluster's keys, wrapped. Put the same file on every node, and back it \
                      up.\n# tidemark rewrites this file, and does not keep comments.\n\n";

/// An AES-256 key: a file key, a recovery key, or one secret of a key file.
#[derive(PartialEq, Eq)]
pub struct RawKey(Zeroizing<[u8; KEY_BYTES]>);

impl RawKey {
    /// Generates a random key.
    #[must_use]
    pub fn generate(entropy: &dyn Entropy) -> Self {
        let mut bytes = Zeroizing::new([0; KEY_BYTES]);
        entropy.fill(bytes.as_mut());
        Self(bytes)
    }

    /// Decodes exactly 32 bytes of base64. Ignores surrounding white space.
    #[must_use]
    pub fn from_base64(text: &str) -> Option<Self> {
        key_file::decode(text.trim()).map(Self)
    }

    /// Encodes the key.
    #[must_use]
    pub fn to_base64(&self) -> Zeroizing<String> {
        Zeroizing::new(BASE64.encode(self.0.as_ref()))
    }

    fn cipher(&self) -> Option<LessSafeKey> {
        let key = UnboundKey::new(&AES_256_GCM, self.0.as_ref()).ok()?;
        Some(LessSafeKey::new(key))
    }

    /// Encrypts `secret` with AES-256-GCM. Returns the nonce, ciphertext and tag as base64.
    #[must_use]
    pub fn encrypt(&self, secret: &Self, context: &[u8], entropy: &dyn Entropy) -> Option<String> {
        let mut nonce = [0; NONCE_LEN];
        entropy.fill(&mut nonce);
        let mut bytes = secret.0.clone();
        let (unique, context) = (Nonce::assume_unique_for_key(nonce), Aad::from(context));
        let cipher = self.cipher()?;
        let tag = cipher.seal_in_place_separate_tag(unique, context, bytes.as_mut_slice());
        let tag = tag.ok()?;
        let parts: [&[u8]; 3] = [&nonce, bytes.as_slice(), tag.as_ref()];
        Some(BASE64.encode(&parts.concat()))
    }

    /// Reverses `encrypt`. Returns `None` if the key, the context or the value differs.
    #[must_use]
    pub fn decrypt(&self, value: &str, context: &[u8]) -> Option<Self> {
        let mut bytes = Zeroizing::new(BASE64.decode(value.as_bytes()).ok()?);
        let (nonce, rest) = bytes.split_first_chunk_mut::<NONCE_LEN>()?;
        let (nonce, context) = (Nonce::assume_unique_for_key(*nonce), Aad::from(context));
        let plain: &[u8] = self.cipher()?.open_in_place(nonce, context, rest).ok()?;
        Some(Self(Zeroizing::new(plain.try_into().ok()?)))
    }
}

/// The kind of key source that made a wrap.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum WrapKind {
    /// A key on a PKCS#11 token.
    Pkcs11,
    /// A command hook.
    Hook,
    /// A recovery key in a file.
    File,
}

/// The file key, encrypted by one key source.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Wrap {
    /// The operator's name for it, such as a centre's.
    pub name: String,
    /// The kind of its source.
    pub kind: WrapKind,
    /// The source's output.
    pub value: String,
}

/// Whether a wrap can have this name. Hooks get it as an argument, so it cannot look like a flag.
#[must_use]
pub fn is_wrap_name(name: &str) -> bool {
    let allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_".contains(&byte);
    (1..=64).contains(&name.len()) && !name.starts_with('-') && name.bytes().all(allowed)
}

/// Whether a wrap can have this value: one line of printable ASCII.
#[must_use]
pub fn is_wrap_value(value: &str) -> bool {
    let printable = value.bytes().all(|byte| (b' '..=b'~').contains(&byte));
    printable && (1..=VALUE_BYTES_MAX).contains(&value.len())
}

/// Whether the text is meant as a wrapped key file, even if it is damaged.
#[must_use]
pub fn is_wrapped(text: &str) -> bool {
    let mut lines = text.split(['\n', '\r']).map(str::trim_start);
    lines.any(|line| line.starts_with("[[wrap]]") || line.starts_with("wrapped_secret"))
}

/// A parsed wrapped key file.
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct WrappedFile {
    /// Its wraps.
    #[serde(rename = "wrap")]
    pub wraps: Vec<Wrap>,
    key: Vec<WrappedRow>,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct WrappedRow {
    id: u32,
    created_ms: u64,
    purpose: Purpose,
    wrapped_secret: String,
}

fn row_context(id: u32, created_ms: u64, purpose: Purpose) -> Vec<u8> {
    let statement = Statement::new("tidemark wrapped key v1").number(u64::from(id));
    statement.number(created_ms).text(purpose.name()).finish()
}

impl WrappedFile {
    /// Parses a wrapped key file.
    ///
    /// # Errors
    /// If it is too large or invalid, or also holds a plain key.
    pub fn parse(text: &str) -> Result<Self, Malformed> {
        if text.len() > FILE_BYTES_MAX {
            return Err(Malformed::TooLarge);
        }
        let file: Self = toml::from_str(text).map_err(|error| {
            let before = error.span().and_then(|span| text.get(..span.start));
            Malformed::WrappedForm(format!(
                "an unknown, missing or damaged field at line {}. It must consist of [[wrap]] \
                 tables with name, kind and value, and [[key]] tables with id, created_ms, purpose \
                 and wrapped_secret",
                before.unwrap_or_default().split('\n').count()
            ))
        })?;
        let is_invalid = |wrap: &Wrap| !is_wrap_name(&wrap.name) || !is_wrap_value(&wrap.value);
        let cause = match (file.wraps.len(), file.wraps.iter().position(is_invalid)) {
            (1..=WRAPS_MAX, None) => return Ok(file),
            (_, Some(index)) => format!("wrap {} has an invalid name or value", index + 1),
            (count, None) => format!("it has {count} wraps, and needs 1 to {WRAPS_MAX}"),
        };
        Err(Malformed::WrappedForm(cause))
    }

    /// Returns the text of the equivalent plain key file, which must stay in memory.
    ///
    /// # Errors
    /// [`Malformed::Altered`] for the first key that does not decrypt.
    pub fn decrypt(&self, file_key: &RawKey) -> Result<Zeroizing<String>, Malformed> {
        // Reserve up front: a reallocation would leave key material in freed memory.
        let mut text = Zeroizing::new(String::with_capacity(256 * self.key.len()));
        for row in &self.key {
            let context = row_context(row.id, row.created_ms, row.purpose);
            let secret = file_key.decrypt(&row.wrapped_secret, &context);
            let secret = secret.ok_or(Malformed::Altered { id: row.id })?.to_base64();
            key_file::append(&mut text, row.id, row.created_ms, row.purpose, &secret);
        }
        Ok(text)
    }
}

/// Encrypts a plain key file's secrets, and returns the text of the wrapped file.
///
/// # Errors
/// If `plain` is invalid, or [`WrappedFile::parse`] would refuse the result.
pub fn encrypt(
    plain: &str,
    file_key: &RawKey,
    wraps: Vec<Wrap>,
    entropy: &dyn Entropy,
) -> Result<String, Malformed> {
    let mut key = Vec::new();
    for row in key_file::parse(plain)? {
        let context = row_context(row.id, row.created_ms, row.purpose);
        let secret = file_key.encrypt(&RawKey(row.secret()?), &context, entropy);
        key.push(WrappedRow {
            id: row.id,
            created_ms: row.created_ms,
            purpose: row.purpose,
            wrapped_secret: secret.ok_or(Malformed::Secret { id: row.id })?,
        });
    }
    let body = toml::to_string(&WrappedFile { wraps, key });
    let body = body.map_err(|error| Malformed::WrappedForm(error.to_string()))?;
    let text = format!("{HEADER}{body}");
    WrappedFile::parse(&text)?;
    Ok(text)
}

#[cfg(test)]
mod tests {
    use domain::UnixMs;

    use super::*;
    use crate::entropy::SeededEntropy;
    use crate::keys::key_file::KEYS_MAX;
    use crate::keys::keyring::Keyring;

    fn wrap(name: &str, value: &str) -> Wrap {
        Wrap {
            name: name.to_owned(),
            kind: WrapKind::Hook,
            value: value.to_owned(),
        }
    }

    /// A plain file, its file key, and the wrapped file.
    fn files() -> (Zeroizing<String>, RawKey, String) {
        let entropy = SeededEntropy::new(1);
        let plain = key_file::generate(UnixMs(7), &entropy);
        let key = RawKey::generate(&entropy);
        let text = encrypt(&plain, &key, vec![wrap("east", "a \"b\" \\")], &entropy).unwrap();
        (plain, key, text)
    }

    fn refusal(text: &str, key: &RawKey) -> Option<Malformed> {
        let file = WrappedFile::parse(text);
        file.and_then(|file| file.decrypt(key)).err()
    }

    #[test]
    fn wrapped_file_decrypts_to_the_same_keys_and_holds_no_secret() {
        let (plain, key, text) = files();
        let file = WrappedFile::parse(&text).unwrap();
        assert_eq!(file.wraps[0].value, "a \"b\" \\");
        let decrypted = file.decrypt(&key).unwrap();
        assert!(decrypted.contains("id = 1") && plain.ends_with(decrypted.as_str()));
        for row in key_file::parse(&plain).unwrap() {
            let secret = RawKey(row.secret().unwrap()).to_base64();
            assert!(!text.contains(secret.as_str()));
        }
        assert_eq!(Keyring::parse(&text).err(), Some(Malformed::Wrapped));
    }

    #[test]
    fn row_with_a_changed_id_time_or_purpose_does_not_decrypt() {
        let (_, key, text) = files();
        for (from, to, id) in [
            ("id = 2", "id = 9", 9),
            ("created_ms = 7", "created_ms = 8", 1),
            ("\"digest\"", "\"seal\"", 2),
            ("wrapped_secret = \"", "wrapped_secret = \"AAAA", 1),
        ] {
            let altered = text.replace(from, to);
            assert_eq!(refusal(&altered, &key), Some(Malformed::Altered { id }));
        }
        let other = RawKey::generate(&SeededEntropy::new(2));
        assert_eq!(refusal(&text, &other), Some(Malformed::Altered { id: 1 }));
    }

    #[test]
    fn mixed_or_truncated_file_and_unsafe_wrap_name_are_refused() {
        let (plain, key, text) = files();
        for (bad, cause) in [
            (format!("{text}{}", plain.as_str()), "field at line"),
            (text[..text.len() - 10].to_owned(), "field at line"),
            (text.replace("\"hook\"", "\"HOOK\""), "field at line 6."),
            (text.replace("\"east\"", "\"--east\""), "wrap 1 has"),
            (text.replace("\"east\"", "\"../east\""), "wrap 1 has"),
        ] {
            assert!(is_wrapped(&bad));
            let refusal = refusal(&bad, &key).unwrap().to_string();
            assert!(refusal.contains(cause), "{refusal}");
        }
    }

    #[test]
    fn fullest_file_fits_the_size_limit_or_is_refused() {
        let (mut plain, key, _) = files();
        let entropy = SeededEntropy::new(3);
        for id in (3..).take(KEYS_MAX - 2) {
            let created = UnixMs(1_686_391_200_000);
            key_file::add(&mut plain, id, created, Purpose::Digest, &entropy);
        }
        let with = |count: usize, value: &str| {
            let wraps = vec![wrap(&"n".repeat(64), value); count];
            encrypt(&plain, &key, wraps, &entropy)
        };
        let full = with(WRAPS_MAX, &"v".repeat(VALUE_BYTES_MAX)).unwrap();
        assert_eq!(refusal(&full, &key), None);
        let too_many = with(WRAPS_MAX + 1, "v").unwrap_err().to_string();
        assert!(too_many.contains("it has 9 wraps"), "{too_many}");
        // No TOML string can hold this value without escapes.
        let escaped = format!("'''{}", "\\".repeat(VALUE_BYTES_MAX - 3));
        assert_eq!(with(WRAPS_MAX, &escaped), Err(Malformed::TooLarge));
    }
}
