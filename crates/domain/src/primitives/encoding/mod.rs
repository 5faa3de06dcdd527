//! The encoding of everything stored, replicated or hashed: MessagePack with named fields.
//!
//! Because fields are named, new ones can be added later. The storage layer adds framing and
//! checksums.

mod deserializer;
#[cfg(test)]
mod tests;

use std::cell::Cell;

use serde::Serialize;
use serde::de::DeserializeOwned;

use deserializer::Deserializer;

/// The initial buffer capacity, large enough to encode most values without reallocating.
const INITIAL_CAPACITY: usize = 1024;
/// A larger buffer is not kept for the thread's next value.
const REUSED_CAPACITY_MAX: usize = 64 << 10;

thread_local! {
    static REUSED: Cell<Vec<u8>> = const { Cell::new(Vec::new()) };
}

/// The error for bytes that do not decode as the expected type.
#[derive(Debug, thiserror::Error)]
#[error("not a valid {what}: {source}")]
pub struct Undecodable {
    what: &'static str,
    source: deserializer::Error,
}

/// Encodes a value. Equal values give equal bytes on every node.
///
/// MessagePack can express all of this workspace's types, so encoding cannot fail. A type that did
/// fail would be a bug, and would give an empty result, which never decodes.
#[must_use]
pub fn encode<T: Serialize + ?Sized>(value: &T) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(INITIAL_CAPACITY);
    overwrite(&mut bytes, value);
    bytes
}

/// Like `encode`, but lends the bytes to `read`. It reuses a buffer, which stays in the CPU's cache
/// and is never wiped, so the value must hold no secret in clear.
pub fn with_encoded<T: Serialize + ?Sized, R>(value: &T, read: impl FnOnce(&[u8]) -> R) -> R {
    let mut bytes = REUSED.take();
    overwrite(&mut bytes, value);
    let result = read(&bytes);
    if bytes.capacity() <= REUSED_CAPACITY_MAX {
        REUSED.set(bytes);
    }
    result
}

/// Like `encode`, but allocates no spare capacity. See `with_encoded` about secrets.
#[must_use]
pub fn encode_compact<T: Serialize + ?Sized>(value: &T) -> Vec<u8> {
    with_encoded(value, <[u8]>::to_vec)
}

#[inline(never)] // See `decode`.
fn overwrite<T: Serialize + ?Sized>(bytes: &mut Vec<u8>, value: &T) {
    bytes.clear();
    if rmp_serde::encode::write_named(bytes, value).is_err() {
        bytes.clear();
    }
}

/// Decodes the output of `encode`.
///
/// # Errors
/// `Undecodable`, with the type's name, if the bytes are damaged or from another version.
// Not inlining keeps the binary small: optimised builds let dependent crates reuse a generic
// function's compiled instances only if it is never inlined.
#[inline(never)]
pub fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, Undecodable> {
    T::deserialize(&mut Deserializer::new(bytes)).map_err(|source| Undecodable {
        what: std::any::type_name::<T>(),
        source,
    })
}

/// Like `decode`, for verifiers, which must not pass what they have skipped. Returns `None` also if
/// the bytes have a field that this version does not know.
#[must_use]
pub fn decode_all_fields<T: DeserializeOwned>(bytes: &[u8]) -> Option<T> {
    T::deserialize(&mut Deserializer::strict(bytes)).ok()
}

/// Whether a file declares a later format than `newest`, which is a first line that ends with a
/// one-digit version, such as `tidemark audit 2`.
#[must_use]
pub fn is_newer_format(file: &[u8], newest: &[u8]) -> bool {
    let [name @ .., known, b'\n'] = newest else {
        return false;
    };
    let rest = file.strip_prefix(name).unwrap_or_default();
    matches!(rest, [version @ b'0'..=b'9', b'\n', ..] if version > known)
}
