//! Cards with certificates, and the revocation lists that are about them.

use domain::auth::factor::CardProof;
use domain::auth::revocation::{Certificate, Issuer, IssuerId, List, Serial};
use domain::topology::cluster;
use domain::{CardNumber, Command, Digest, UnixMs};

use super::World;

const WEEK_MS: u64 = 7 * 24 * 3_600_000;

/// An authority of cards, by its number.
fn authority(number: u8) -> Issuer {
    Issuer {
        id: IssuerId(Digest([number; 32])),
        name: format!("CN=cards {number}"),
    }
}

/// An authority's list that is good from `now` on for a week.
pub fn revoking(issuer: u8, number: u64, now: UnixMs, serials: &[u8]) -> List {
    List {
        issuer: authority(issuer),
        anchor: authority(issuer).id,
        number,
        this_update: now,
        next_update: now.plus(WEEK_MS),
        serials: serials.iter().map(|serial| Serial(vec![*serial])).collect(),
        long_number: None,
        partition: None,
    }
}

/// What the edge found of a card: its number, and of each certificate up to the anchor who issued
/// it, and its serial number.
pub fn shown(card: &str, chain: &[(u8, u8)]) -> CardProof {
    let chain = chain.iter().map(|(issuer, serial)| Certificate {
        issuer: authority(*issuer).id,
        serial: Serial(vec![*serial]),
        coverage: None,
    });
    CardProof {
        number: CardNumber::parse(card).unwrap(),
        chain: chain.collect(),
    }
}

impl World {
    /// The same history in a cluster that was founded by release 0.1.0.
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
