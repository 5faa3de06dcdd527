//! Fuzzes the parsers of X.509 certificates, revocation lists and timestamps. A card proof with an
//! invalid signature must never verify.

use std::sync::LazyLock;

use credential::pki::card::{self, Anchors, Challenge};
use credential::pki::{certificate, revocation, timestamp};
use domain::auth::portal::Portal;
use domain::{ClusterId, LineId, LineRef, UnixMs};

/// The CA that issued the files in `corpus/certificates`.
const AUTHORITY: &str = include_str!("authority.pem");
static ANCHORS: LazyLock<Anchors> = LazyLock::new(|| Anchors::from_pem(AUTHORITY).unwrap());

/// A time at which those certificates are valid: 10 June 2023, 18:00 in Hong Kong.
pub const NOW: UnixMs = UnixMs(1_686_391_200_000);

/// The challenge that a card must sign at `NOW`.
#[must_use]
pub fn challenge() -> Challenge {
    Challenge {
        line: LineRef {
            cluster: ClusterId([7; 16]),
            line: LineId::Main,
            epoch: 1,
        },
        portal: Portal::Ccms,
        option: "ccms-smartcard-online-and-reports".to_owned(),
        user_id: "C1U1".to_owned(),
        nonce: [3; 16],
        expires_at: NOW.plus(60_000),
    }
}

pub(crate) fn read(bytes: &[u8]) -> bool {
    let proved = card::verify(&ANCHORS, &[bytes.to_vec()], &challenge(), &[0; 64], NOW);
    assert!(proved.is_err(), "a signature of nobody was believed");
    certificate::peer(bytes).is_ok()
        | revocation::read(bytes, AUTHORITY).is_ok()
        | timestamp::token_from_response(bytes, &[7; 32], 0x8000_0000_0000_0001).is_ok()
}
