//! A node's own signing key, and the endorsement that ties it to the node's TLS certificate.
//!
//! Every node has the cluster's key, so any of them could list false node keys in a bundle. Only
//! the node itself has its TLS key, so the endorsement excludes that.

use std::time::Duration;

use rcgen::SigningKey as _;
use rustls_pki_types::{CertificateDer, TrustAnchor, UnixTime};
use serde_bytes::ByteBuf;
use webpki::{EndEntityCert, KeyUsage};
use zeroize::Zeroizing;

use domain::access::keys::CheckpointKey;
use domain::access::keys::node::{CHAIN_LENGTH_MAX, ENDORSEMENT_BYTES_MAX, Endorsement, NodeKey};
use domain::{Ciphertext, ClusterId, NodeId, UnixMs};

use crate::entropy::Entropy;
use crate::keys::associated::AssociatedData;
use crate::keys::checkpoint::{PublicKey, Signer};
use crate::keys::encryption;
use crate::keys::keyring::Keyring;
use crate::pki::certificate::{self, Holder, Identity};
use crate::pki::key::PrivateKey;
use crate::statement::Statement;

const PURPOSE: &str = "tidemark node key endorsement v1";

/// The Ed25519 key with which one node signs its statements. It never leaves the node's machine.
pub struct NodeSigner {
    seed: Zeroizing<[u8; 32]>,
    signer: Signer,
}

impl NodeSigner {
    /// Generates a key. Returns `None` if `ring` rejects the random bytes.
    #[must_use]
    pub fn generate(entropy: &dyn Entropy) -> Option<Self> {
        let mut seed = Zeroizing::new([0_u8; 32]);
        entropy.fill(seed.as_mut_slice());
        Self::from_seed(seed)
    }

    fn from_seed(seed: Zeroizing<[u8; 32]>) -> Option<Self> {
        let signer = Signer::from_seed(&seed)?;
        Some(Self { seed, signer })
    }

    /// The public key.
    #[must_use]
    pub fn public(&self) -> PublicKey {
        self.signer.public()
    }

    /// Encrypts the private key for storage.
    ///
    /// # Errors
    /// If the active encryption key is not loaded.
    pub fn encrypt(
        &self,
        keyring: &Keyring,
        associated: &AssociatedData,
        entropy: &dyn Entropy,
    ) -> Result<Ciphertext, encryption::Error> {
        keyring.encrypt(self.seed.as_slice(), associated, entropy)
    }

    /// Decrypts a stored key.
    ///
    /// # Errors
    /// If its encryption key is not loaded, or it is damaged or belongs to another node.
    pub fn decrypt(
        keyring: &Keyring,
        ciphertext: &Ciphertext,
        associated: &AssociatedData,
    ) -> Result<Self, encryption::Error> {
        let seed = keyring.decrypt(ciphertext, associated)?;
        let seed = <[u8; 32]>::try_from(seed.as_slice()).map(Zeroizing::new);
        let signer = seed.ok().and_then(Self::from_seed);
        signer.ok_or(encryption::Error::Damaged {
            key: ciphertext.key,
        })
    }

    pub(crate) fn sign_labelled(&self, statement: &[u8]) -> Vec<u8> {
        self.signer.sign_labelled(statement)
    }
}

fn endorsed_bytes(cluster: ClusterId, node: NodeId, public: CheckpointKey, at: UnixMs) -> Vec<u8> {
    let statement = Statement::new(PURPOSE).bytes(&cluster.0).number(node.0);
    statement.bytes(&public.0).number(at.0).finish()
}

/// Endorses a node's signing key with its TLS chain and PEM private key. `at` is the machine's time.
///
/// # Errors
/// The reason, if the TLS key cannot sign or the chain is too large to register.
pub fn endorse(
    (chain, key_pem): (&[CertificateDer<'_>], &str),
    cluster: ClusterId,
    node: NodeId,
    public: CheckpointKey,
    at: UnixMs,
) -> Result<Endorsement, String> {
    let key = PrivateKey::from_pem(key_pem).map_err(|error| error.to_string())?;
    let signature = key.sign(&endorsed_bytes(cluster, node, public, at));
    let endorsement = Endorsement {
        at,
        chain: chain.iter().map(|it| ByteBuf::from(it.to_vec())).collect(),
        signature: ByteBuf::from(signature.map_err(|_| "the TLS key cannot sign")?),
    };
    if !endorsement.is_within_limits() {
        return Err(format!(
            "the certificate chain exceeds {CHAIN_LENGTH_MAX} certificates, or \
             {ENDORSEMENT_BYTES_MAX} bytes with its signature; install a shorter chain"
        ));
    }
    Ok(endorsement)
}

/// Verifies that the key was endorsed with its node's certificate, and that the certificate led to
/// one of `anchors` at that time.
///
/// # Errors
/// The first check that fails.
pub fn verify_endorsement(
    key: &NodeKey,
    cluster: ClusterId,
    anchors: &[CertificateDer<'_>],
) -> Result<(), String> {
    let endorsement = key.endorsement.as_ref().ok_or("it has no endorsement")?;
    if !endorsement.is_within_limits() {
        return Err("its endorsement is too large".to_owned());
    }
    let chain = endorsement.chain.iter();
    let chain: Vec<CertificateDer<'_>> = chain.map(|it| it.as_slice().into()).collect();
    let (leaf, intermediates) = chain.split_first().ok_or("it has no certificate")?;
    let found = certificate::peer(leaf).map_err(|error| error.to_string())?;
    let holder = Holder::Node(key.node.slot());
    let expected = Identity { cluster, holder };
    if found.identity != expected {
        let found = found.identity;
        return Err(format!("its certificate names {found}, not {expected}"));
    }
    let leaf = EndEntityCert::try_from(leaf).map_err(|_| "its certificate is damaged")?;
    let anchors: Vec<TrustAnchor<'_>> = anchors
        .iter()
        .filter_map(|anchor| webpki::anchor_from_trusted_cert(anchor).ok())
        .collect();
    let algorithms = webpki::ALL_VERIFICATION_ALGS;
    let at = UnixTime::since_unix_epoch(Duration::from_millis(endorsement.at.0));
    let usage = KeyUsage::server_auth();
    leaf.verify_for_usage(algorithms, &anchors, intermediates, at, usage, None, None)
        .map_err(|error| {
            use webpki::Error::{CertExpired, CertNotValidYet};
            match matches!(error, CertExpired { .. } | CertNotValidYet { .. }) {
                true => "its certificate was not valid at the time of the endorsement",
                false => "its certificate has no valid chain to the given CA",
            }
        })?;
    let signed = endorsed_bytes(cluster, key.node, key.public, endorsement.at);
    let signature = endorsement.signature.as_slice();
    let mut algorithms = algorithms.iter().copied();
    if !algorithms.any(|algorithm| leaf.verify_signature(algorithm, &signed, signature).is_ok()) {
        return Err("its endorsement's signature is invalid".to_owned());
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::entropy::SeededEntropy;
    use crate::keys::attestation::Attestation;
    use crate::keys::key_file;
    use crate::pki::authority::{Authority, Validity};

    const CLUSTER: ClusterId = ClusterId([7; 16]);
    const NOW: UnixMs = UnixMs(1_686_391_200_000);
    const VALIDITY: Validity = Validity {
        not_before: UnixMs(1_600_000_000_000),
        not_after: UnixMs(1_700_000_000_000),
    };

    fn signer(seed: u64) -> NodeSigner {
        NodeSigner::generate(&SeededEntropy::new(seed)).unwrap()
    }

    fn keyring() -> Keyring {
        Keyring::parse(&key_file::generate(NOW, &SeededEntropy::new(9))).unwrap()
    }

    /// A key of `node`, endorsed with a certificate for `slot` that `issuer` signed.
    fn endorsed(issuer: &Authority, slot: u64, node: u64, at: UnixMs) -> NodeKey {
        let issued = issuer.issue_node(CLUSTER, NodeId(slot), &["node.example"], &[], VALIDITY);
        let issued = issued.unwrap();
        let pem = format!("{}{}", issued.certificate_pem, issuer.chain_pem());
        let chain = certificate::from_pem(&pem).unwrap();
        let (node, public) = (NodeId(node), CheckpointKey(signer(1).public().0));
        let identity = (chain.as_slice(), issued.key_pem.as_str());
        NodeKey {
            node,
            public,
            registered_at: NOW,
            endorsement: Some(endorse(identity, CLUSTER, node, public, at).unwrap()),
        }
    }

    fn verify(key: &NodeKey, cluster: ClusterId, ca: &Authority) -> Result<(), String> {
        verify_endorsement(key, cluster, std::slice::from_ref(ca.certificate()))
    }

    #[test]
    fn endorsement_verifies_through_an_intermediate_and_for_a_replaced_node() {
        let root = Authority::create_root("root", VALIDITY).unwrap();
        let issuer = root.create_intermediate("issuer", VALIDITY).unwrap();
        for node in [2, 1_002] {
            let key = endorsed(&issuer, 2, node, NOW);
            assert_eq!(verify(&key, CLUSTER, &root), Ok(()));
        }
    }

    #[test]
    fn endorsement_by_another_node_ca_or_cluster_or_at_another_time_is_refused() {
        let ca = Authority::create("peer", VALIDITY).unwrap();
        let refused = |key: &NodeKey, cluster: ClusterId, words: &str| {
            let problem = verify(key, cluster, &ca).unwrap_err();
            assert!(problem.contains(words), "{problem}");
        };
        refused(&endorsed(&ca, 3, 2, NOW), CLUSTER, "node/3, not");
        refused(&endorsed(&ca, 2, 2, NOW), ClusterId([8; 16]), "names");
        let namesake = Authority::create("peer", VALIDITY).unwrap();
        refused(&endorsed(&namesake, 2, 2, NOW), CLUSTER, "no valid chain");
        let late = VALIDITY.not_after.plus(1_000);
        refused(&endorsed(&ca, 2, 2, late), CLUSTER, "not valid at");
        let changes: [fn(&mut NodeKey); 3] = [
            |key| key.public = CheckpointKey([1; 32]),
            |key| key.node = NodeId(1_002),
            |key| key.endorsement.as_mut().unwrap().at = NOW.plus(1),
        ];
        for change in changes {
            let mut key = endorsed(&ca, 2, 2, NOW);
            change(&mut key);
            refused(&key, CLUSTER, "signature is invalid");
        }
        let mut key = endorsed(&ca, 2, 2, NOW);
        key.endorsement = None;
        refused(&key, CLUSTER, "no endorsement");
    }

    #[test]
    fn oversized_chain_gives_no_endorsement() {
        let ca = Authority::create("peer", VALIDITY).unwrap();
        let chain = vec![ca.certificate().clone(); CHAIN_LENGTH_MAX + 1];
        let (identity, public) = ((chain.as_slice(), ca.key_pem()), CheckpointKey([1; 32]));
        let problem = endorse(identity, CLUSTER, NodeId(1), public, NOW).unwrap_err();
        assert!(problem.contains("shorter chain"), "{problem}");
    }

    #[test]
    fn stored_node_key_is_encrypted_and_decrypts_only_for_its_node() {
        let (keyring, signer) = (keyring(), signer(1));
        let own = AssociatedData::node_key(CLUSTER, NodeId(2));
        let ciphertext = signer.encrypt(&keyring, &own, &SeededEntropy::new(2));
        let ciphertext = ciphertext.unwrap();
        let seed = signer.seed.as_slice();
        assert!(!ciphertext.bytes.windows(32).any(|part| part == seed));
        let opened = NodeSigner::decrypt(&keyring, &ciphertext, &own).unwrap();
        assert_eq!(opened.public(), signer.public());
        for (cluster, node) in [(CLUSTER, 1_002), (ClusterId([8; 16]), 2)] {
            let other = AssociatedData::node_key(cluster, NodeId(node));
            assert!(NodeSigner::decrypt(&keyring, &ciphertext, &other).is_err());
        }
    }

    #[test]
    fn holder_of_the_cluster_key_cannot_alter_a_statement_that_a_node_signed() {
        let (keyring, node) = (keyring(), signer(1));
        let (_, cluster_key) = keyring.checkpoint_keys().next().unwrap();
        let text = r#"{"node":1,"finding":{"lost":0}}"#.to_owned();
        let signed = Attestation::sign_as_node(&keyring, &node, text.clone()).unwrap();
        assert!(signed.signed_by(&cluster_key) && signed.signed_by_node(&node.public()));
        assert!(!signed.signed_by_node(&signer(2).public()));
        let json: serde_json::Value = serde_json::from_str(&signed.text).unwrap();
        assert_eq!(json["finding"]["lost"], 0);

        let altered = signed.text.replace(r#""lost":0"#, r#""lost":1"#);
        let altered = Attestation::sign(&keyring, altered).unwrap();
        assert!(altered.has_node_signature() && !altered.signed_by_node(&node.public()));
        let plain = Attestation::sign(&keyring, text).unwrap();
        assert!(!plain.has_node_signature() && !plain.signed_by_node(&node.public()));
    }
}
