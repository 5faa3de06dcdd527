//! The encoding of everything stored, replicated or hashed: MessagePack with named fields.
//!
//! Because fields are named, new ones can be added later. The storage layer adds framing and
//! checksums.

mod deserializer;
#[cfg(test)]
mod tests;

use serde::Serialize;
use serde::de::DeserializeOwned;

use deserializer::Deserializer;

/// The initial buffer capacity, large enough to encode most values without reallocating.
const INITIAL_CAPACITY: usize = 1024;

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
#[inline(never)] // See `decode`.
pub fn encode<T: Serialize + ?Sized>(value: &T) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(INITIAL_CAPACITY);
    match rmp_serde::encode::write_named(&mut bytes, value) {
        Ok(()) => bytes,
        Err(_) => Vec::new(),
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
