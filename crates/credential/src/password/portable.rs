//! The fields of a password hash, from which an export writes another system's format.

/// A password hash, taken apart. It cannot be printed.
pub struct PortableHash<'a> {
    /// The function and its cost.
    pub scheme: PortableScheme,
    /// The salt.
    pub salt: &'a [u8],
    /// The function's output.
    pub hash: &'a [u8],
}

/// A standard hash function with its parameters.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PortableScheme {
    /// Argon2 (RFC 9106).
    Argon2 {
        /// `argon2id`, `argon2i` or `argon2d`.
        variant: &'static str,
        /// 16 or 19.
        version: u32,
        /// The memory in KiB.
        memory_kib: u32,
        /// The number of passes.
        passes: u32,
        /// The number of lanes.
        lanes: u32,
    },
    /// PBKDF2 (RFC 8018).
    Pbkdf2 {
        /// `sha1`, `sha256`, `sha384` or `sha512`.
        digest: &'static str,
        /// The number of iterations.
        iterations: u32,
    },
}
