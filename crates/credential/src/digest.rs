//! Copies hashes and MACs into fixed-size values.

use domain::Digest;

/// Copies as many leading bytes of `source` as fit in `target`.
pub(crate) fn copy_prefix(target: &mut [u8], source: &[u8]) {
    for (to, from) in target.iter_mut().zip(source) {
        *to = *from;
    }
}

/// Copies a 32-byte hash. A shorter one, which no algorithm here produces, is padded with zeros.
pub(crate) fn digest_of(hash: impl AsRef<[u8]>) -> Digest {
    let mut bytes = [0; 32];
    copy_prefix(&mut bytes, hash.as_ref());
    Digest(bytes)
}

pub(crate) fn sha256(bytes: &[u8]) -> Digest {
    digest_of(ring::digest::digest(&ring::digest::SHA256, bytes))
}
