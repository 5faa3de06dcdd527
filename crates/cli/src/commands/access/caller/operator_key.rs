//! Refuses to register an operator who could connect, but not approve.
//!
//! A registration carries only the key's fingerprint, so the nodes cannot check this.

use std::path::Path;

use credential::approval;
use credential::pki::certificate;
use domain::access::approval::CERTIFICATE_BYTES_MAX;

use crate::bootstrap::certificates::{read_pem, unusable};
use crate::exit::Failure;

/// Checks that the certificate's key can sign approvals under the cluster's rules version.
pub(super) fn check(path: &Path, rules_version: u32) -> Result<(), Failure> {
    let chain = certificate::from_pem(&read_pem(path)?).map_err(|error| unusable(path, error))?;
    let leaf = chain.first().map_or(&[][..], |der| der.as_ref());
    if leaf.len() > CERTIFICATE_BYTES_MAX {
        let problem = format!(
            "an operator's certificate may have at most {CERTIFICATE_BYTES_MAX} bytes in DER, \
             because every approval contains it"
        );
        return Err(unusable(path, problem));
    }
    let needed = approval::rules_needed(leaf).map_err(|error| {
        unusable(path, error).next("create a new key: tidemark certificate request")
    })?;
    // Release 0.1.0 reports no rules version.
    if rules_version.max(domain::apply::rules::V1) < needed {
        let problem = format!("approvals with P-384 and RSA keys need rules version {needed}");
        return Err(unusable(path, problem).next("finish the upgrade, or use a P-256 key"));
    }
    Ok(())
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a test may fail loudly")]
mod tests {
    use super::*;

    #[test]
    fn only_p256_keys_are_registered_before_the_upgrade_is_complete() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("carol.pem");
        let accepted = |algorithm| {
            let key = rcgen::KeyPair::generate_for(algorithm).unwrap();
            let signed = rcgen::CertificateParams::default().self_signed(&key);
            std::fs::write(&path, signed.unwrap().pem()).unwrap();
            [0, 2, 3].map(|rules_version| check(&path, rules_version).is_ok())
        };
        assert_eq!(accepted(&rcgen::PKCS_ECDSA_P256_SHA256), [true; 3]);
        let p384 = accepted(&rcgen::PKCS_ECDSA_P384_SHA384);
        assert_eq!(p384, [false, false, true]);
        assert_eq!(accepted(&rcgen::PKCS_ED25519), [false; 3]);
    }
}
