//! Explains why a profile's certificates do not give a connection to a node.

use std::fmt::Display;
use std::path::Path;

use credential::pki::certificate;
use credential::pki::key::PrivateKey;
use rustls::pki_types::CertificateDer;
use zeroize::Zeroizing;

use crate::exit::Failure;
use crate::profile::{Identity, Profile};

/// Returns the next step for a failed call, if its message shows a rejected certificate or an
/// unknown name. tonic reports both only as text. Any further line of the message is one node's.
#[must_use]
pub fn next_step(message: &str) -> Option<&'static str> {
    let has = |part: &str| message.contains(part);
    if has("PKCS#11") {
        Some("check your token, and run the command again")
    } else if has("invalid peer certificate: UnknownIssuer") || has("certificate: BadSignature") {
        Some(
            "copy the cluster's current ca/peer.pem to the file that `ca` names in the profile. If \
             it is current, append the intermediate certificates to the node's node.pem, and send \
             the node SIGHUP",
        )
    } else if has("certificate not valid for name") {
        Some(
            "correct `server_name` in the profile, or have the node's certificate issued with that \
             name",
        )
    } else if has("certificate expired") || has("certificate not valid yet") {
        Some(
            "check this machine's clock. If it is right, follow \
             docs/runbooks/expired-certificates.md",
        )
    } else if has("received fatal alert") {
        Some(
            "the node rejected your certificate; its log gives the reason after \"a TLS handshake \
             failed\"",
        )
    } else if has("connection closed") || has("roken pipe") {
        // With TLS 1.3, the client's first request can overtake the node's alert.
        Some(
            "check that the node runs. If it rejected your certificate, its log gives the reason \
             after \"a TLS handshake failed\"",
        )
    } else if has("dns error") && message.lines().skip(1).all(|it| it.contains("dns error")) {
        Some(
            "check this machine's DNS, and the names in the profile. If they end in .svc, put \
             /usr/share/tidemark/kubernetes/forward before each command",
        )
    } else {
        None
    }
}

pub(super) fn unusable(profile: &Profile, file: &Path, problem: &dyn Display) -> Failure {
    let path = profile.path(file);
    Failure::pre_check(format!("cannot use {}: {problem}", path.display()))
}

pub(super) fn read_certificates(
    profile: &Profile,
    file: &Path,
) -> Result<Vec<CertificateDer<'static>>, Failure> {
    certificate::from_pem(&profile.text(file)?).map_err(|error| unusable(profile, file, &error))
}

/// Finds the file that makes an identity unusable. The TLS library's error names none.
pub(super) fn check_files(profile: &Profile, identity: &Identity) -> Result<(), Failure> {
    let unusable = |file: &Path, problem: &dyn Display| unusable(profile, file, problem);
    read_certificates(profile, &profile.file().ca)?;
    let chain = read_certificates(profile, &identity.cert)?;
    let leaf = chain.first().map_or(&[][..], |der| der.as_ref());
    let pin = certificate::spki_fingerprint(leaf);
    let pin = pin.map_err(|error| unusable(&identity.cert, &error))?;
    let key = PrivateKey::from_pem(&Zeroizing::new(profile.text(&identity.key)?));
    let key = key.map_err(|error| unusable(&identity.key, &error))?;
    if key.public().pin() != pin {
        let certificate = profile.path(&identity.cert);
        let problem = format!(
            "it is not the key of the first certificate in {}",
            certificate.display()
        );
        return Err(unusable(&identity.key, &problem)
            .next("install this key's certificate, followed by any intermediate certificates"));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::next_step;

    #[test]
    fn names_are_blamed_only_if_none_resolves() {
        let failures = "no node answers:\n  node 1: dns error: unknown\n  node 2:";
        let next = next_step(&format!("{failures} dns error: unknown"));
        assert!(next.is_some_and(|next| next.contains("kubernetes/forward")));
        assert_eq!(next_step(&format!("{failures} connection refused")), None);
    }
}
