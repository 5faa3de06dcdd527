//! The reasons for which a passkey or an attestation anchor is refused.

/// An error from verifying a passkey. It never quotes the input.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The client data cannot be read.
    #[error("the client data is malformed or too large")]
    MalformedClientData,
    /// The attestation object cannot be read.
    #[error("the attestation object is malformed or too large")]
    MalformedAttestation,
    /// The authenticator data cannot be read.
    #[error("the authenticator data is malformed or too large")]
    MalformedAuthenticatorData,
    /// A registration was presented as a login, or the reverse.
    #[error("the client data has the wrong type: creating and using a passkey are different steps")]
    Ceremony,
    /// The page was in a frame of another origin.
    #[error("the page is in a frame of another site; open it directly")]
    CrossOrigin,
    /// The RP ID's hash differs.
    #[error("the passkey belongs to another domain (RP ID)")]
    RelyingParty,
    /// The "user present" flag is not set.
    #[error("the device did not confirm that a person was present")]
    UserAbsent,
    /// The "backup state" flag is set without "backup eligible".
    #[error("the device reports a backup of a passkey that cannot be backed up")]
    BackupFlags,
    /// The credential id is empty or too long.
    #[error("the credential id must have 1 to 1023 bytes")]
    CredentialId,
    /// The key's COSE algorithm is not supported.
    #[error("the passkey uses COSE algorithm {0}; use a device with ES256, EdDSA or RS256")]
    Algorithm(i32),
    /// The key is malformed, or does not fit its algorithm.
    #[error("the public key is not a valid P-256, Ed25519 or RSA key of 2048 to 8192 bits")]
    Key,
    /// The signature is wrong.
    #[error("the passkey's signature is invalid")]
    Signature,
    /// The user handle is another passkey's.
    #[error("the user handle is not that of the passkey")]
    UserHandle,
    /// The signature of a `packed` attestation is wrong.
    #[error("the attestation's signature is invalid")]
    AttestationSignature,
    /// The certificate of a `packed` attestation breaks a requirement of WebAuthn.
    #[error("the attestation certificate {0}")]
    AttestationCertificate(&'static str),
    /// An attestation anchor cannot be used.
    #[error("the attestation anchor {0}")]
    Anchor(&'static str),
    /// An attestation anchor is PEM, but cannot be read in full.
    #[error("the attestation anchor must hold whole certificates, but {0}")]
    AnchorPem(decode::pem::Error),
    /// The system's random number generator failed.
    #[error("the software passkey could not generate a key or a signature")]
    Software,
}
