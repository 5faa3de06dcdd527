//! Converts hashes and MACs to the domain's digest type.

/// Copies a 32-byte hash. A shorter one, which no algorithm here produces, is padded with zeros.
pub(crate) fn digest_of(hash: impl AsRef<[u8]>) -> domain::Digest {
    let mut bytes = [0; 32];
    for (byte, hashed) in bytes.iter_mut().zip(hash.as_ref()) {
        *byte = *hashed;
    }
    domain::Digest(bytes)
}
