//! Signs and verifies a witness's records.

use domain::ClusterId;
use domain::topology::cluster::KeyPin;
use domain::topology::witness::{Grant, Record, SignedRecord, WitnessKey};

use crate::keys::checkpoint::{PublicKey, Signer};
use crate::pki::certificate;
use crate::statement::Statement;

/// Encodes a record for signing: `tidemark witness record v1`, a zero byte, then each field
/// prefixed with its length. A record without a tenure has zeros and an empty centre.
fn to_bytes(cluster: ClusterId, record: &Record) -> Vec<u8> {
    let tenure = record.tenure.as_ref();
    Statement::new("tidemark witness record v1")
        .bytes(&cluster.0)
        .number(record.sequence)
        .number(tenure.map_or(0, |tenure| tenure.epoch))
        .number(tenure.map_or(0, |tenure| tenure.generation))
        .text(tenure.map_or("", |tenure| tenure.primary.as_str()))
        .text(match record.grant {
            None => "none",
            Some(Grant::Degrade) => "degrade",
            Some(Grant::Promote) => "promote",
        })
        .finish()
}

/// Returns the fingerprint by which the witness knows the key of a node's DER certificate.
#[must_use]
pub fn node_key_pin(der: &[u8]) -> Option<KeyPin> {
    certificate::peer(der).ok().map(|peer| peer.key)
}

/// A witness's private key.
pub struct WitnessSigner(Signer);

impl WitnessSigner {
    /// Derives the key from an Ed25519 seed. Returns `None` if `ring` rejects it.
    #[must_use]
    pub fn from_seed(seed: &[u8; 32]) -> Option<Self> {
        Signer::from_seed(seed).map(Self)
    }

    /// Returns the witness's identity.
    #[must_use]
    pub fn key(&self) -> WitnessKey {
        WitnessKey(self.0.public().0)
    }

    /// Signs a record for a cluster.
    #[must_use]
    pub fn sign(&self, cluster: ClusterId, record: &Record) -> SignedRecord {
        SignedRecord {
            witness: self.key(),
            record: record.clone(),
            signature: self.0.sign_labelled(&to_bytes(cluster, record)),
        }
    }
}

/// Whether the key that the record names signed it for this cluster.
#[must_use]
pub fn verify(cluster: ClusterId, signed: &SignedRecord) -> bool {
    PublicKey(signed.witness.0).verifies(&to_bytes(cluster, &signed.record), &signed.signature)
}

#[cfg(test)]
mod tests {
    use domain::CentreName;
    use domain::topology::witness::Tenure;

    use super::*;

    #[test]
    fn signature_covers_the_cluster_the_key_and_every_field_of_a_record() {
        let cluster = ClusterId([7; 16]);
        let record = Record {
            sequence: 3,
            tenure: Some(Tenure {
                epoch: 1,
                generation: 0,
                primary: CentreName::parse("east").unwrap(),
            }),
            grant: Some(Grant::Degrade),
        };
        let signer = WitnessSigner::from_seed(&[1; 32]).unwrap();
        let signed = signer.sign(cluster, &record);
        assert!(verify(cluster, &signed));
        assert!(!verify(ClusterId([8; 16]), &signed));
        let changes: [fn(&mut SignedRecord); 7] = [
            |one| one.witness = WitnessSigner::from_seed(&[2; 32]).unwrap().key(),
            |one| one.record.sequence += 1,
            |one| one.record.grant = Some(Grant::Promote),
            |one| one.record.tenure = None,
            |one| one.record.tenure.as_mut().unwrap().epoch += 1,
            |one| one.record.tenure.as_mut().unwrap().generation += 1,
            |one| one.record.tenure.as_mut().unwrap().primary = CentreName::parse("west").unwrap(),
        ];
        for change in changes {
            let mut changed = signed.clone();
            change(&mut changed);
            assert!(!verify(cluster, &changed), "{changed:?}");
        }
    }
}
