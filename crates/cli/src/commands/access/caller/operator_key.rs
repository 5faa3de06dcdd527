//! Refuses to register an operator who could connect, but not approve.
//!
//! A registration carries only the key's fingerprint, so the nodes cannot check this.

use std::path::Path;

use credential::approval;
use credential::pki::certificate;
use domain::access::approval::CERTIFICATE_BYTES_MAX;

use crate::bootstrap::certificates::{read_pem, unusable};
use crate::exit::Failure;

/// Checks that the certificate's key can sign approvals.
pub(super) fn check(path: &Path) -> Result<(), Failure> {
    let chain = certificate::from_pem(&read_pem(path)?).map_err(|error| unusable(path, error))?;
    let leaf = chain.first().map_or(&[][..], |der| der.as_ref());
    if leaf.len() > CERTIFICATE_BYTES_MAX {
        let problem = format!(
            "an operator's certificate may have at most {CERTIFICATE_BYTES_MAX} bytes in DER, \
             because every approval contains it"
        );
        return Err(unusable(path, problem));
    }
    approval::check_key(leaf).map_err(|error| {
        unusable(path, error).next("create a new key: tidemark certificate request")
    })
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a test may fail loudly")]
mod tests {
    use super::*;

    #[test]
    fn only_keys_that_can_sign_approvals_are_registered() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("carol.pem");
        let accepted = |algorithm| {
            let key = rcgen::KeyPair::generate_for(algorithm).unwrap();
            let signed = rcgen::CertificateParams::default().self_signed(&key);
            std::fs::write(&path, signed.unwrap().pem()).unwrap();
            check(&path).is_ok()
        };
        assert!(accepted(&rcgen::PKCS_ECDSA_P256_SHA256));
        assert!(accepted(&rcgen::PKCS_ECDSA_P384_SHA384));
        assert!(!accepted(&rcgen::PKCS_ED25519));
    }
}
