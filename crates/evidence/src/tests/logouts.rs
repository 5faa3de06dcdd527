//! Tests the back-channel logouts in a bundle and its reports.

use std::io::Cursor;

use domain::audit::Kind;
use domain::sso::logout::LogoutTally;

use super::fixture::{Drill, keys, row};
use crate::bundle::BundleError;
use crate::rows::ClientLogouts;
use crate::{Assessment, view};

/// A drill with two logins at each client, of which it confirmed the given number.
fn drill(confirmed: &[(&str, u64)]) -> Drill {
    let main = [Kind::SessionOpened, Kind::RolledOver].map(|kind| row(1, kind, None));
    let branch = [Kind::BranchStarted, Kind::SessionClosed].map(|kind| row(1, kind, None));
    let mut drill = Drill::from_rows("S2", main.into(), 0, branch.into());
    for (client, confirmed) in confirmed {
        drill.logouts.push(LogoutTally {
            session: "S2".parse().unwrap(),
            client: client.parse().unwrap(),
            ended: 2,
            confirmed: *confirmed,
            failed: 0,
            unsent: 0,
        });
    }
    drill
}

#[test]
fn unconfirmed_logout_is_a_warning_and_fails_no_claim() {
    let confirmed = drill(&[("wiki", 2)]).assess();
    assert_eq!(confirmed.verdict(), ("pass", "Passed"));
    let assessment = drill(&[("ledger", 1), ("wiki", 2)]).assess();
    assert_eq!(
        (assessment.passed(), assessment.verdict().0),
        (true, "warn")
    );
    let html = view::html(&assessment).unwrap();
    for part in [
        "Not every logout was confirmed by: ledger.",
        ">NOT CONFIRMED<",
        ">Confirmed</td>",
        ClientLogouts::CAVEAT,
    ] {
        assert!(html.contains(part), "{part}");
    }
    let json = serde_json::to_value(&assessment).unwrap();
    assert_eq!(json["logouts"][0]["pending"], 1);
}

#[test]
fn signature_covers_the_logouts() {
    let mut bundle = drill(&[("ledger", 1)]).bundle();
    let field = b"confirmed\x01";
    let at = bundle.windows(field.len()).position(|bytes| bytes == field);
    bundle[at.unwrap() + field.len() - 1] = 2;
    let result = Assessment::from_bundle(Cursor::new(bundle), &keys(1));
    assert!(matches!(result, Err(BundleError::Signature)));
}

#[test]
fn bundle_without_clients_has_no_logouts() {
    let drill = drill(&[]);
    assert!(!drill.bundle().windows(7).any(|bytes| bytes == b"logouts"));
    let assessment = drill.assess();
    let json = serde_json::to_value(&assessment).unwrap();
    assert_eq!(json.get("logouts"), None);
    assert!(!view::html(&assessment).unwrap().contains("Logouts"));
}
