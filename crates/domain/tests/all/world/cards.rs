//! Fixtures for card certificates and revocation lists.

use domain::auth::factor::CardProof;
use domain::auth::revocation::{Certificate, Issuer, IssuerId, List, Serial};
use domain::topology::cluster;
use domain::{CardNumber, Command, Digest, UnixMs};

use super::World;

const WEEK_MS: u64 = 7 * 24 * 3_600_000;

/// The card-issuing certificate authority with this number.
fn authority(number: u8) -> Issuer {
    Issuer {
        id: IssuerId(Digest([number; 32])),
        name: format!("CN=cards {number}"),
    }
}

/// A revocation list that is valid for a week from `now`.
pub fn revocation_list(issuer: u8, number: u64, now: UnixMs, serials: &[u8]) -> List {
    List {
        issuer: authority(issuer),
        anchor: authority(issuer).id,
        number,
        this_update: now,
        next_update: now.plus(WEEK_MS),
        serials: serials.iter().map(|serial| Serial(vec![*serial])).collect(),
        long_number: None,
        partition: None,
        signer: None,
        delta: None,
        holds: Vec::new(),
        announces_deltas: false,
    }
}

/// A card as verified by the server. `chain` holds the issuer and serial number of each certificate
/// up to the trust anchor.
pub fn card_proof(card: &str, chain: &[(u8, u8)]) -> CardProof {
    let chain = chain.iter().map(|(issuer, serial)| Certificate {
        issuer: authority(*issuer).id,
        serial: Serial(vec![*serial]),
        coverage: None,
        authority: None,
    });
    CardProof {
        number: CardNumber::parse(card).unwrap(),
        chain: chain.collect(),
    }
}

impl World {
    /// Replays the log under rules version 1, as in a cluster bootstrapped by release 0.1.0.
    pub fn under_rules_1(mut self) -> Self {
        self.state = Self::empty().state;
        self.rows.clear();
        for (at, envelope) in &mut self.log {
            if let Command::Cluster(cluster::Command::Found(founding)) = &mut envelope.command {
                founding.rules_version = None;
            }
            let applied = domain::apply(&mut self.state, &self.line, *at, envelope);
            self.rows.extend(applied.audit);
        }
        self
    }
}
