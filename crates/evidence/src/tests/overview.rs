//! Tests the parts of a report that a manager reads.

use domain::audit::{Facts, Kind, Row};
use domain::auth::authenticator::AuthenticatorId;
use domain::auth::factor::ChannelKind;

use super::fixture::{Drill, row, sample};
use super::outage::{pausing_drill, service};
use crate::view;

#[test]
fn five_sentences_give_the_drill_its_effect_and_the_actions() {
    assert_eq!(
        pausing_drill().assess().summary,
        [
            "The drill of 10 June 2023 rehearsed serving logins from the secondary data centre, west, with the primary paused.",
            "Only test accounts logged in during the drill.",
            "The records show that logins were unavailable for 97 s, and 15 active logins ended early.",
            "No confirmed change was lost; as planned, the drill discarded 1 change made at the secondary.",
            "Action is needed: find out why the outage exceeded its target of 5 s.",
        ]
    );
    let mut drill = Drill::with_accounts(3);
    let [_, logins, .., actions] = drill.assess().summary;
    assert!(logins.starts_with("Of 3 users"), "{logins}");
    assert_eq!(
        actions,
        "Action is needed: review the access that was removed during the drill, in 1 removal \
         (U0000000), with 1 waived and so not in force."
    );
    drill.final_record().replies.clear();
    assert!(drill.assess().summary[4].contains("repeat or waive"));
    drill.branch.pop();
    assert!(drill.assess().summary[3].starts_with("A check failed"));
}

#[test]
fn first_page_names_thefts_discarded_access_and_a_missing_target() {
    let with_branch = |rows: Vec<Row>| {
        let branch = [vec![row(71, Kind::BranchStarted, None)], rows].concat();
        let mut drill = Drill::from_rows("S2", pausing_drill().main, 2, branch);
        drill.run.samples = vec![sample(80, true), sample(81, true)];
        drill
    };
    let mut quiet = with_branch(vec![row(80, Kind::PasswordChanged, Some(1))]);
    assert_eq!(quiet.assess().summary[4], "Nothing needs action.");
    quiet.run.targets.rpo_ms = None;
    let assessment = quiet.assess();
    assert_eq!(
        assessment.summary[4],
        "Action is needed: set the missing target for the data loss (RPO)."
    );
    assert_eq!(assessment.verdict(), ("pass", "Passed"));

    let theft = Row {
        kind: Kind::AccountReportedStolen,
        ..row(80, Kind::AccountSuspended, Some(1))
    };
    let mut branch = vec![theft, row(81, Kind::AccountCreated, Some(2))];
    branch.extend((3..8).map(|account| row(82, Kind::RoleGranted, Some(account))));
    let [.., actions] = with_branch(branch).assess().summary;
    for part in [
        "1 reported theft (U0000001)",
        "1 new account (U0000002)",
        "5 access grants (U0000003, U0000004, U0000005, and 2 more)",
    ] {
        assert!(actions.contains(part), "{actions}");
    }
}

#[test]
fn time_without_a_prober_is_named_and_proves_no_target() {
    let back_at = |second| {
        let mut drill = pausing_drill();
        drill.service = service(&[(73, 99)]);
        drill.run.samples = [74, 75, second].map(|at| sample(at, true)).into();
        drill.assess()
    };
    let late = back_at(95);
    assert_eq!(late.impact.as_ref().unwrap().unmeasured_ms, 19_960);
    let [_, _, outage, _, actions] = &late.summary;
    assert!(outage.contains("(19.9 s went unmeasured)"), "{outage}");
    assert!(
        actions.contains("19.9 s without a test client"),
        "{actions}"
    );
    // The target is 5 s.
    assert_eq!(late.rto.is_met(), None);
    assert_eq!(back_at(79).rto.is_met(), Some(true));
    assert_eq!(back_at(76).impact.unwrap().unmeasured_ms, 0);
}

#[test]
fn digests_appear_only_in_the_appendix() {
    let assessment = pausing_drill().assess();
    let html = view::html(&assessment).unwrap();
    let body = html.split_once("<body>").unwrap().1;
    let (front, appendix) = body.split_once("id=\"appendix\"").unwrap();
    let has_digest = |text: &str| {
        text.split(|c: char| !c.is_ascii_hexdigit())
            .any(|run| run.len() >= 16)
    };
    assert!(!has_digest(front) && has_digest(appendix), "{front}");
    let top = front.split_once("<h2>").unwrap().0;
    assert!(assessment.summary.iter().all(|one| top.contains(one)));
}

#[test]
fn drill_without_a_prober_shows_one_outage_and_no_empty_lower_bound() {
    let mut drill = pausing_drill();
    drill.run.samples.clear();
    let assessment = drill.assess();
    assert_eq!(assessment.rto.measured_text(), "97 s, unconfirmed");
    assert_eq!(assessment.rto.is_met(), Some(false));
    drill.service = service(&[]);
    let html = view::html(&drill.assess()).unwrap();
    assert!(html.contains(">none recorded<") && !html.contains("at least 0"));
}

#[test]
fn passkeys_are_counted_apart_from_one_time_passwords() {
    let code = |account| row(80, Kind::LoginVerified, Some(account));
    let (id, kind) = (AuthenticatorId(1), ChannelKind::Passkey);
    let passkey = |account| Row {
        facts: Some(Box::new(Facts::Authenticator {
            id,
            kind,
            refusal: None,
        })),
        ..code(account)
    };
    let branch = vec![code(1), passkey(1), passkey(2), passkey(2)];
    let assessment = Drill::from_rows("S2", pausing_drill().main, 2, branch).assess();
    let cells = assessment.contents.matrix.iter();
    let cells = Vec::from_iter(cells.map(|cell| (cell.method.as_str(), cell.passed)));
    assert_eq!(cells, [("OTP", 1), ("passkey", 1), ("passkey", 2)]);
    assert_eq!(
        assessment.contents.participants[0].accounts[..2],
        [(1, 1), (2, 2)]
    );
    assert!(assessment.summary[1].starts_with("Of 2 users"));
}
