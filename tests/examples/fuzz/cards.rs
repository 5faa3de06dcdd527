//! Fuzzes certificates, card signatures and revocation lists. A mutated one must be rejected, or
//! parse to the signed content.

use credential::pki::authority::{Authority, Validity};
use credential::pki::card::{self, Anchors};
use credential::pki::certificate::{self, Holder, Identity};
use credential::pki::revocation;
use credential::pki::software_card::SoftwareCard;
use domain::auth::revocation::Serial;
use domain::{CardNumber, FrontEndId, UnixMs};
use fuzz::NOW;

use crate::Run;

const VALIDITY: Validity = Validity {
    not_before: UnixMs(NOW.0 - 86_400_000),
    not_after: UnixMs(NOW.0 + 86_400_000),
};

pub(crate) fn fuzz_cards(run: &mut Run) {
    let authority = Authority::create("fuzz CA", VALIDITY).unwrap();
    let anchors = Anchors::from_pem(authority.certificate_pem()).unwrap();
    let number = CardNumber::parse("K1").unwrap();
    let card = SoftwareCard::issue(&authority, &number, "Fuzz", VALIDITY).unwrap();
    let challenge = fuzz::challenge();
    let signature = card.sign(&challenge).unwrap();
    let chain: Vec<Vec<u8>> = card.chain().iter().map(|one| one.to_vec()).collect();
    let identity = Identity {
        cluster: challenge.line.cluster,
        holder: Holder::FrontEnd(FrontEndId::parse("web-1").unwrap()),
    };
    let caller = authority.issue_client(&identity, VALIDITY).unwrap();
    let revoked = [Serial::from_bytes(&[9]).unwrap()];
    let list = authority.revoke(1, &revoked, VALIDITY).unwrap();
    let original = revocation::read(list.as_bytes(), authority.certificate_pem()).unwrap();

    while run.should_continue() {
        let altered = run.rng.mutate(&caller.certificate);
        // The TLS library checks the signature. This checks only that parsing does not panic.
        run.count(certificate::peer(&altered).is_ok());

        let mut altered = chain.clone();
        let at = run.rng.below(altered.len());
        altered[at] = run.rng.mutate(&altered[at]);
        let proved = card::verify(&anchors, &altered, &challenge, &signature, NOW);
        if let Ok(proved) = &proved {
            assert_eq!(
                proved.number, number,
                "an altered chain verified as another card"
            );
        }
        run.count(proved.is_ok());

        let altered = run.rng.mutate(&signature);
        if altered != signature {
            let proved = card::verify(&anchors, &chain, &challenge, &altered, NOW);
            assert!(proved.is_err(), "an altered signature was accepted");
            run.count(false);
        }

        let altered = run.rng.mutate(list.as_bytes());
        let read = revocation::read(&altered, authority.certificate_pem());
        if let Ok(read) = &read {
            assert_eq!(*read, original, "an altered revocation list was accepted");
        }
        run.count(read.is_ok());
    }
}
