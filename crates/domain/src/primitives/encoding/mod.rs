//! The encoding of everything stored, replicated or hashed: MessagePack with named fields.
//!
//! Named fields allow additions. Framing and checksums belong to the storage layer.

mod deserializer;
#[cfg(test)]
mod tests;

use serde::Serialize;
use serde::de::DeserializeOwned;

use deserializer::Deserializer;

/// What most values take at most: their bytes are written without being moved.
const USUAL_BYTES: usize = 1024;

/// The bytes are not what was expected.
#[derive(Debug, thiserror::Error)]
#[error("not a valid {what}: {source}")]
pub struct Undecodable {
    what: &'static str,
    source: deserializer::Error,
}

/// Encodes a value; equal values give equal bytes, on every node.
///
/// Our own types hold nothing that MessagePack cannot express, so that this cannot fail; a type
/// that could would be a bug, and shows itself as the empty encoding, which never decodes.
#[must_use]
#[inline(never)] // See `decode`.
pub fn encode<T: Serialize + ?Sized>(value: &T) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(USUAL_BYTES);
    match rmp_serde::encode::write_named(&mut bytes, value) {
        Ok(()) => bytes,
        Err(_) => Vec::new(),
    }
}

/// Decodes what `encode` wrote.
///
/// # Errors
/// `Undecodable`, naming the type, when the bytes are damaged or of another version.
// Optimised builds share a generic function's instances with dependent crates only if it is never
// inlined.
#[inline(never)]
pub fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, Undecodable> {
    T::deserialize(&mut Deserializer::new(bytes)).map_err(|source| Undecodable {
        what: std::any::type_name::<T>(),
        source,
    })
}
