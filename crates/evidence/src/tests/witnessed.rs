//! Tests of the report of a promotion under the witness's grant.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Cursor;

use credential::witness::WitnessSigner;
use domain::access::approval::Act;
use domain::audit::{Approved, Facts, Head, Kind};
use domain::topology::promotion::{Loss, Terms};
use domain::topology::witness::{Claim, Grant, Record, Settings, Tenure, WitnessMode};
use domain::{ClusterId, Digest, LogId};

use super::fixture::{CLUSTER, Drill, approvals, chain, keyring, keys, row};
use super::outage::{disruption, promotion};
use super::{failed, result_of};
use crate::bundle::{BundleSubject, Extract};
use crate::verify::claims::LossList;
use crate::{Assessment, Severity, Verdict, view};

fn signer() -> WitnessSigner {
    WitnessSigner::from_seed(&[1; 32]).unwrap()
}

fn standing_order() -> Settings {
    Settings {
        key: signer().key(),
        address: "witness.example:7400".to_owned(),
        mode: WitnessMode::Automatic,
        unattended: false,
        protects_drills: false,
    }
}

fn approved(act: &Act) -> Box<Approved> {
    Box::new(Approved {
        act: act.digest(),
        by: approvals(act).into_values().collect(),
    })
}

/// West promotes itself at the end of epoch 3, under a standing order from epoch 1. Nobody has read
/// the old primary. `change` can alter the claim and the accepted loss.
pub(super) fn witnessed(change: fn(&mut Claim, &mut Loss)) -> Drill {
    let record = Record {
        sequence: 9,
        tenure: Some(Tenure {
            epoch: 3,
            generation: 0,
            primary: "east".parse().unwrap(),
        }),
        grant: Some(Grant::Promote),
    };
    let mut claim = Claim {
        grant: signer().sign(CLUSTER, &record),
        standing_order: Some(standing_order()),
        served_until: None,
    };
    let (mut loss, act) = (Loss::None, standing_order().act());
    change(&mut claim, &mut loss);
    let mut drill = promotion(None, &[(10, 400)]);
    drill.main[1].facts = Some(Box::new(Facts::Promotion {
        primary: "west".to_owned(),
        loss,
        disruption: (loss != Loss::None).then(|| disruption(31, 12, None)),
        claim: Some(Box::new(claim)),
    }));
    drill.main[1].approved = Some(approved(&act));
    drill
}

fn sign_again(claim: &mut Claim) {
    claim.grant = signer().sign(CLUSTER, &claim.grant.record);
}

#[test]
fn report_of_an_automatic_promotion_is_complete_without_the_old_primary() {
    let drill = witnessed(|_, _| {});
    assert_eq!(failed(&drill), []);
    let assessment = drill.assess();
    assert_eq!(assessment.title, "Failover by automatic promotion");
    assert!(assessment.summary[4].contains("both data centres are in service again"));
    assert_eq!(assessment.verdict().1, "Completed without loss");
    for id in ["approvals", "witness-grant", "loss"] {
        assert_eq!(result_of(&assessment, id), Verdict::Pass, "{id}");
    }
    let (html, key) = (view::html(&assessment).unwrap(), signer().key().to_string());
    for part in [
        "under the standing order of alice, bob",
        "No acknowledged write was lost. The promotion ended no token.",
        assessment.witness.as_ref().unwrap().signature.as_str(),
        key.as_str(),
    ] {
        assert!(html.contains(part), "{part} is not in {html}");
    }
    let unwitnessed = serde_json::to_value(promotion(None, &[]).assess()).unwrap();
    assert_eq!(unwitnessed.get("witness"), None);
}

#[test]
fn report_of_a_promotion_ends_with_the_return_of_protection() {
    let report = |recovery_second: u64, detail: &str| {
        let mut drill = witnessed(|_, _| {});
        let mut recovered = row(recovery_second, Kind::ProtectionRecovered, None);
        recovered.detail = Some(detail.to_owned());
        // A node adds later records singly, after the unbroken extract.
        recovered.sequence = 900;
        let (mut writer, run) = drill.writer();
        writer.row(Extract::Selected, &recovered);
        let bundle = [writer.sign(&keyring(1)).unwrap(), run].concat();
        let with = Assessment::from_bundle(Cursor::new(bundle), &keys(1)).unwrap();
        let without = drill.assess();
        assert_eq!(with.verdict(), without.verdict());
        assert_eq!(with.summary[..4], without.summary[..4]);
        assert_eq!(without.protection, None);
        // A recovery from before the promotion does not count.
        drill.main[0].kind = Kind::ProtectionRecovered;
        chain(&mut drill.main, Head::default());
        assert_eq!(drill.assess().protection, None);
        with
    };
    let recovered = report(631, "after 600 s without the secondary");
    assert_eq!(
        recovered.summary[4],
        "After the failover, the service ran without the protection of a second data centre for \
         10 min; both were in service again at 2023-06-10 15:10:31+01:00. Nothing needs action."
    );
    assert_eq!(recovered.protection.unwrap().unprotected_ms, Some(600_000));
    let later_period = report(631, "after 5 s without the secondary");
    assert!(later_period.summary[4].contains("for at most 10 min;"));
}

#[test]
fn time_without_protection_is_unknown_across_a_clock_repair() {
    let (mut writer, run) = witnessed(|_, _| {}).writer();
    for (sequence, kind) in [(899, Kind::ClockRepaired), (900, Kind::ProtectionRecovered)] {
        let mut later = row(31, kind, None);
        (later.sequence, later.detail) = (sequence, Some("after 0 s without the secondary".into()));
        writer.row(Extract::Selected, &later);
    }
    let bundle = [writer.sign(&keyring(1)).unwrap(), run].concat();
    let report = Assessment::from_bundle(Cursor::new(bundle), &keys(1)).unwrap();
    assert!(report.summary[4].contains("for an unknown time;"));
    assert_eq!(report.protection.unwrap().unprotected_ms, None);
}

#[test]
fn forged_grant_or_standing_order_makes_the_evidence_inconsistent() {
    type Forgery = fn(&mut Claim, &mut Loss);
    let grants: [Forgery; 5] = [
        |claim, _| claim.grant.record.sequence += 1,
        |claim, _| claim.grant = signer().sign(ClusterId([8; 16]), &claim.grant.record),
        |claim, _| {
            claim.grant.record.grant = Some(Grant::Degrade);
            sign_again(claim);
        },
        |claim, _| {
            let other = WitnessSigner::from_seed(&[2; 32]).unwrap();
            claim.grant = other.sign(CLUSTER, &claim.grant.record);
        },
        |_, loss| *loss = Loss::Unknown,
    ];
    for forgery in grants {
        let drill = witnessed(forgery);
        let expected = [("witness-grant".to_owned(), Severity::Mismatch)];
        assert_eq!(failed(&drill), expected);
        assert_eq!(drill.assess().verdict().1, "Evidence inconsistent");
    }
    let moved = witnessed(|claim, _| claim.standing_order.as_mut().unwrap().address.push('0'));
    let expected = [("approvals".to_owned(), Severity::Mismatch)];
    assert_eq!(failed(&moved), expected);
}

#[test]
fn grant_proves_no_loss_even_if_the_operators_accepted_one() {
    let mut drill = witnessed(|claim, loss| {
        (claim.standing_order, *loss) = (None, Loss::Unknown);
        claim.grant.record.tenure.as_mut().unwrap().epoch = 1;
        sign_again(claim);
    });
    // Without a standing order, the approvals of the witness's settings do not count.
    let expected = [("approvals".to_owned(), Severity::Mismatch)];
    assert_eq!(failed(&drill), expected);
    let act = Act::Promotion(Box::new(Terms {
        centre: "west".parse().unwrap(),
        epoch: 2,
        boundary: LogId::default(),
        genesis: Digest::ZERO,
        voters: BTreeMap::new(),
        left_out: BTreeSet::new(),
        accepted_loss: Loss::Unknown,
        accepts_split_brain: false,
        old: None,
        reason: "fire".to_owned(),
    }));
    drill.main[1].approved = Some(approved(&act));
    assert_eq!(failed(&drill), []);
    let html = view::html(&drill.assess()).unwrap();
    for part in [
        "operators alice, bob",
        "No acknowledged write was lost. The promotion ended every token: 12 on the main line, and any of a branch.",
    ] {
        assert!(html.contains(part), "{part} is not in {html}");
    }
}

#[test]
fn old_primary_that_degraded_despite_the_grant_withdraws_the_claim_of_no_loss() {
    let mut drill = witnessed(|_, _| {});
    drill.subject = Some(BundleSubject::RoleChange {
        sequence: 1,
        terms: None,
        loss_listed: true,
    });
    drill.dropped = vec![row(21, Kind::PasswordChanged, Some(1))];
    assert_eq!(drill.assess().loss_list, Some(LossList::NothingLost));

    let degraded = row(21, Kind::ProtectionDegraded, None);
    drill.dropped.insert(0, degraded);
    chain(&mut drill.dropped, drill.main[0].head());
    assert_eq!(drill.assess().loss_list, Some(LossList::Provisional));

    let mut reinstated = row(50, Kind::NodesChanged, None);
    reinstated.facts = Some(Box::new(Facts::Reinstatement {
        nodes: None,
        standing_order: None,
        epoch: 3,
        records: 2,
        head: drill.dropped[1].hash(),
        complete: true,
    }));
    drill.main.push(reinstated);
    chain(&mut drill.main, Head::default());
    let assessment = drill.assess();
    assert_eq!(assessment.verdict().1, "Completed with loss");
    let html = view::html(&assessment).unwrap();
    assert!(html.contains("degraded despite the grant"), "{html}");
}
