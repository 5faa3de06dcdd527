//! Signs and verifies operators' approvals, using the key of the operator's certificate.
//!
//! The signature covers the cluster, epoch, operation, arguments and log index, so an approval
//! cannot be reused for another operation or after a promotion. `domain` decides who must approve
//! what.

use rustls_pki_types::CertificateDer;
use webpki::EndEntityCert;

use domain::UnixMs;
use domain::access::approval::{
    Approval, CERTIFICATE_BYTES_MAX, SIGNATURE_BYTES_MAX, Statement, TTL_MS_MAX,
};
use domain::topology::cluster::KeyPin;

use crate::pki::certificate;
use crate::pki::key::{KeyType, PrivateKey, PublicKey};
use crate::statement::Statement as Signed;

const PURPOSE: &str = "tidemark approval v1";

/// Encodes a statement for signing: `tidemark approval v1`, a zero byte, then each field prefixed
/// with its length. Lengths and numbers are eight bytes, big-endian.
#[must_use]
pub fn to_bytes(statement: &Statement) -> Vec<u8> {
    Signed::new(PURPOSE)
        .bytes(&statement.cluster.0)
        .number(statement.epoch)
        .text(&statement.act)
        .bytes(&statement.arguments.0)
        .number(statement.index)
        .number(statement.expires_at.0)
        .finish()
}

/// An error from signing or verifying an approval.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The key cannot be read, or is of a type that cannot sign approvals.
    #[error(
        "the operator's key cannot sign approvals: it must be an unencrypted P-256 or P-384 key, \
         or an RSA key with 2048, 3072 or 4096 bits"
    )]
    Key,
    /// Signing failed.
    #[error("cannot sign the approval")]
    Sign,
    /// The key's token failed.
    #[error("{0}")]
    Token(String),
    /// The certificate cannot be read.
    #[error(transparent)]
    Certificate(#[from] certificate::Error),
    /// The signing key is not the operator's registered key.
    #[error("the approval was not signed with the operator's registered key")]
    OtherKey,
    /// The approval has expired.
    #[error("the approval has expired: approve again")]
    Expired,
    /// The approval's expiry is too far in the future.
    #[error("an approval may be valid for at most {} minutes", TTL_MS_MAX / 60_000)]
    TooLong,
    /// The signature does not match the statement.
    #[error(
        "the approval's signature does not match the operation, its arguments or the state; \
         review and approve again"
    )]
    Signature,
}

/// Signs a statement with an operator's key and certificate, both PEM.
///
/// # Errors
/// [`Error`] if either cannot be read.
pub fn sign(key_pem: &str, certificate_pem: &str, statement: Statement) -> Result<Approval, Error> {
    let key = PrivateKey::from_pem(key_pem).map_err(|_| Error::Key)?;
    sign_with(&key, certificate_pem, statement)
}

/// Like [`sign`], with a key that may be on a token.
///
/// # Errors
/// [`Error`] if the certificate cannot be read, or the key cannot sign.
pub fn sign_with(
    key: &PrivateKey,
    certificate_pem: &str,
    statement: Statement,
) -> Result<Approval, Error> {
    key.public().key_type().ok_or(Error::Key)?;
    let certificate = certificate::first_from_pem(certificate_pem)?;
    let signature = key.sign_message(&to_bytes(&statement)).map_err(|error| {
        if let rustls::Error::General(cause) = error {
            return Error::Token(cause);
        }
        Error::Sign
    })?;
    Ok(Approval {
        key: certificate::spki_fingerprint(&certificate)?,
        statement,
        certificate: certificate.to_vec(),
        signature,
    })
}

/// Checks that this DER certificate's key can sign approvals.
///
/// # Errors
/// [`Error::Key`] if it cannot.
pub fn check_key(certificate: &[u8]) -> Result<(), Error> {
    key_type(certificate).map(drop)
}

/// Returns the type of this DER certificate's key.
///
/// # Errors
/// [`Error::Key`] if the key cannot sign approvals.
pub fn key_type(certificate: &[u8]) -> Result<KeyType, Error> {
    let key = PublicKey::from_certificate(certificate).ok();
    key.and_then(|key| key.key_type()).ok_or(Error::Key)
}

/// Verifies that the registered key signed the approval, and that the approval is valid at `now`.
///
/// # Errors
/// [`Error`] for the first check that fails.
pub fn verify(registered: KeyPin, approval: &Approval, now: UnixMs) -> Result<(), Error> {
    let statement = &approval.statement;
    if now >= statement.expires_at {
        return Err(Error::Expired);
    }
    if statement.expires_at.since(now) > TTL_MS_MAX {
        return Err(Error::TooLong);
    }
    if approval.key != registered {
        return Err(Error::OtherKey);
    }
    verify_signature(approval)
}

/// Verifies only the signature, against the key that the approval names. Ignores expiry.
///
/// # Errors
/// [`Error`] for the first check that fails.
pub fn verify_signature(approval: &Approval) -> Result<(), Error> {
    let certificate = approval.certificate.as_slice();
    if certificate.len() > CERTIFICATE_BYTES_MAX {
        return Err(certificate::Error::Unreadable.into());
    }
    if certificate::spki_fingerprint(certificate)? != approval.key {
        return Err(Error::OtherKey);
    }
    if approval.signature.len() > SIGNATURE_BYTES_MAX {
        return Err(Error::Signature);
    }
    let algorithm = match key_type(certificate)? {
        KeyType::P256 => webpki::ring::ECDSA_P256_SHA256,
        KeyType::P384 => webpki::ring::ECDSA_P384_SHA384,
        KeyType::Rsa => webpki::ring::RSA_PKCS1_2048_8192_SHA256,
    };
    let certificate = CertificateDer::from(certificate);
    EndEntityCert::try_from(&certificate)
        .map_err(|_| certificate::Error::Unreadable)?
        .verify_signature(
            algorithm,
            &to_bytes(&approval.statement),
            &approval.signature,
        )
        .map_err(|_| Error::Signature)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pki::authority::{Authority, IssuedCertificate, Validity};
    use crate::pki::certificate::{Holder, Identity};
    use domain::Digest;
    use domain::primitives::id::{ClusterId, OperatorId};

    const NOW: UnixMs = UnixMs(1_686_391_200_000);

    fn operator(id: &str) -> IssuedCertificate {
        let validity = Validity {
            not_before: UnixMs(1_577_836_800_000),
            not_after: UnixMs(2_208_988_800_000),
        };
        let identity = Identity {
            cluster: ClusterId([7; 16]),
            holder: Holder::Operator(OperatorId::parse(id).unwrap()),
        };
        Authority::create("test operator CA", validity)
            .unwrap()
            .issue_client(&identity, validity)
            .unwrap()
    }

    fn statement() -> Statement {
        Statement {
            cluster: ClusterId([7; 16]),
            epoch: 1,
            act: "session.open".to_owned(),
            arguments: Digest([3; 32]),
            index: 41,
            expires_at: NOW.plus(TTL_MS_MAX),
        }
    }

    fn signed(operator: &IssuedCertificate, statement: &Statement) -> Approval {
        let statement = statement.clone();
        sign(&operator.key_pem, &operator.certificate_pem, statement).unwrap()
    }

    #[test]
    fn s34_approval_is_valid_only_for_the_operator_who_signed_it() {
        let (li, chan) = (operator("li.wei"), operator("chan.mei"));
        let approval = signed(&li, &statement());
        assert_eq!(verify(li.key, &approval, NOW), Ok(()));
        assert_eq!(verify(chan.key, &approval, NOW), Err(Error::OtherKey));
        let relabelled = Approval {
            key: chan.key,
            ..approval
        };
        assert_eq!(verify(chan.key, &relabelled, NOW), Err(Error::OtherKey));
        let forged = Approval {
            certificate: chan.certificate.to_vec(),
            ..relabelled
        };
        assert_eq!(verify(chan.key, &forged, NOW), Err(Error::Signature));
    }

    #[test]
    fn s34_approval_signature_is_invalid_if_any_signed_field_changes() {
        let li = operator("li.wei");
        let approval = signed(&li, &statement());
        let changes: [fn(&mut Statement); 6] = [
            |s| s.cluster = ClusterId([8; 16]),
            |s| s.epoch = 2,
            |s| s.act = "session.abandon".to_owned(),
            |s| s.arguments = Digest([4; 32]),
            |s| s.index = 42,
            |s| s.expires_at = s.expires_at.minus(1),
        ];
        for change in changes {
            let mut other = approval.clone();
            change(&mut other.statement);
            let refused = verify(li.key, &other, NOW);
            assert_eq!(refused, Err(Error::Signature), "{other:?}");
        }
    }

    #[test]
    fn an_approval_is_valid_for_thirty_minutes_at_most() {
        let li = operator("li.wei");
        let statement = statement();
        let approval = signed(&li, &statement);
        let at = |now| verify(li.key, &approval, now);
        assert_eq!(at(NOW.minus(1)), Err(Error::TooLong));
        assert_eq!(at(NOW), Ok(()));
        assert_eq!(at(statement.expires_at.minus(1)), Ok(()));
        assert_eq!(at(statement.expires_at), Err(Error::Expired));
    }

    #[test]
    fn malformed_key_certificate_or_signature_is_rejected() {
        let li = operator("li.wei");
        let refused = sign("", &li.certificate_pem, statement());
        assert_eq!(refused.err(), Some(Error::Key));
        assert!(sign(&li.key_pem, "", statement()).is_err());
        let mut approval = signed(&li, &statement());
        approval.signature = vec![0; SIGNATURE_BYTES_MAX + 1];
        let refused = verify(li.key, &approval, NOW);
        assert_eq!(refused, Err(Error::Signature));
        approval.certificate.clear();
        assert!(verify(li.key, &approval, NOW).is_err());
    }
}
