//! Tests with trails that forge or misuse the witness's grants and the standing order.

use credential::witness::WitnessSigner;
use domain::access::approval::Act;
use domain::audit::{Approved, Facts};
use domain::schedule::session::Fencing;
use domain::topology::promotion::Loss;
use domain::topology::witness::{
    Change, Claim as WitnessClaim, Grant, Record as WitnessRecord, Settings, SignedRecord, Tenure,
    WitnessMode,
};

use super::acts::assert_row_fault;
use super::*;

const CLUSTER: ClusterId = ClusterId([7; 16]);
const DEGRADE: Option<Grant> = Some(Grant::Degrade);
const PROMOTE: Option<Grant> = Some(Grant::Promote);

fn signer(seed: u8) -> WitnessSigner {
    WitnessSigner::from_seed(&[seed; 32]).unwrap()
}

fn settings(seed: u8, mode: WitnessMode) -> Settings {
    Settings {
        key: signer(seed).key(),
        address: "witness.example:7400".to_owned(),
        mode,
        unattended: false,
        protects_drills: false,
    }
}

fn automatic() -> Settings {
    settings(1, WitnessMode::Automatic)
}

/// A record of the witness with this seed. East is the primary in odd epochs.
fn granted(seed: u8, sequence: u64, epoch: u64, grant: Option<Grant>) -> SignedRecord {
    let primary = if epoch % 2 == 1 { "east" } else { "west" };
    let tenure = Some(Tenure {
        epoch,
        generation: 0,
        primary: primary.parse().unwrap(),
    });
    let body = WitnessRecord {
        sequence,
        tenure,
        grant,
    };
    signer(seed).sign(CLUSTER, &body)
}

fn event(kind: Kind, facts: Option<Facts>) -> Row {
    Row {
        kind,
        actor: "node/1".to_owned(),
        facts: facts.map(Box::new),
        ..rows(Head::default(), 1).remove(0)
    }
}

fn using(kind: Kind, signed: SignedRecord) -> Row {
    event(kind, Some(Facts::WitnessRecord(signed.into())))
}

fn founded(first: Settings) -> Row {
    let facts = Facts::WitnessChange(Change::Set(first));
    event(Kind::Founded, Some(facts))
}

struct Operators([IssuedCertificate; 2]);

impl Operators {
    fn new() -> Self {
        Self([operator("li.wei"), operator("chan.mei")])
    }

    /// Attaches both operators' approvals from epoch 1, which have expired.
    fn approve(&self, act: &Act, mut executed: Row) -> Row {
        let statement = act.statement((CLUSTER, 1), 0, UnixMs(0));
        let by = self.0.iter();
        let by = by.map(|by| *approved(by, statement.clone()).unwrap());
        executed.approved = Some(Box::new(Approved {
            act: act.digest(),
            by: by.collect(),
        }));
        executed
    }

    fn change(&self, change: Change) -> Row {
        let act = Act::Witness(change.clone());
        let facts = Facts::WitnessChange(change);
        self.approve(&act, event(Kind::WitnessChanged, Some(facts)))
    }

    fn promotion(&self, primary: &str, grant: SignedRecord, order: Settings) -> Row {
        let act = order.act();
        let facts = Facts::Promotion {
            primary: primary.to_owned(),
            loss: Loss::None,
            disruption: None,
            claim: Some(Box::new(WitnessClaim {
                grant,
                standing_order: Some(order),
                served_until: None,
            })),
        };
        self.approve(&act, event(Kind::Promoted, Some(facts)))
    }

    /// The primary degrades and recovers. Row 4 promotes west automatically.
    fn trail(&self) -> Vec<Row> {
        vec![
            founded(automatic()),
            using(Kind::ProtectionDegraded, granted(1, 1, 1, DEGRADE)),
            using(Kind::ProtectionRecovered, granted(1, 1, 1, DEGRADE)),
            using(Kind::WitnessRecorded, granted(1, 2, 1, None)),
            self.promotion("west", granted(1, 3, 1, PROMOTE), automatic()),
        ]
    }
}

fn verified(trail: Vec<Row>) -> WitnessSummary {
    resign_and_verify(&keyring(1), trail).unwrap().witness
}

fn claim_of(promoted: &mut Row) -> (&mut Loss, &mut Option<Box<WitnessClaim>>) {
    let Some(Facts::Promotion { loss, claim, .. }) = promoted.facts.as_deref_mut() else {
        panic!("not a promotion");
    };
    (loss, claim)
}

#[test]
fn expired_standing_order_from_an_earlier_epoch_allows_automatic_promotions() {
    let by = Operators::new();
    let mut trail = by.trail();
    trail.push(using(Kind::ProtectionRecovered, granted(1, 4, 2, DEGRADE)));
    trail.push(by.promotion("east", granted(1, 6, 2, PROMOTE), automatic()));
    assert_eq!(crate::ended_epoch(&trail[6]), Some(2));
    let expected = WitnessSummary {
        grants: 4,
        automatic_promotions: 2,
        assumed_key: None,
    };
    assert_eq!(verified(trail), expected);
}

#[test]
fn witness_of_a_restored_cluster_is_in_force_from_its_first_record() {
    let restored = |settings| {
        let mut trail = Operators::new().trail();
        let facts = Facts::RestoredWitness {
            settings,
            disruption: None,
        };
        trail[0] = event(Kind::Restored, Some(facts));
        trail
    };
    let expected = verified(Operators::new().trail());
    assert_eq!(verified(restored(automatic())), expected);
    let other = restored(settings(2, WitnessMode::Automatic));
    assert_row_fault(other, 1, "witness in force");
}

#[test]
fn forged_missing_or_reused_grant_to_degrade_is_detected() {
    let whole = Operators::new().trail();
    let degraded = |signed| using(Kind::ProtectionDegraded, signed);
    let mut altered = granted(1, 1, 1, None);
    altered.record.grant = DEGRADE;
    let foreign = signer(1).sign(ClusterId([8; 16]), &altered.record);
    let old = using(Kind::WitnessRecorded, granted(1, 0, 1, None));
    for (at, forged, words) in [
        (1_u8, degraded(altered), "signature is invalid"),
        (1, degraded(foreign), "signature is invalid"),
        (1, degraded(granted(2, 1, 1, DEGRADE)), "witness in force"),
        (1, degraded(granted(1, 1, 1, None)), "not a current grant"),
        (
            1,
            degraded(granted(1, 1, 2, DEGRADE)),
            "not a current grant",
        ),
        (
            3,
            degraded(granted(1, 1, 1, DEGRADE)),
            "not a current grant",
        ),
        (3, old, "older than"),
        (1, event(Kind::ProtectionDegraded, None), "or an override"),
        (1, event(Kind::WitnessRecorded, None), "does not match"),
        (
            1,
            founded(settings(2, WitnessMode::Manual)),
            "does not match",
        ),
    ] {
        let mut trail = whole.clone();
        trail[usize::from(at)] = forged;
        assert_row_fault(trail, u64::from(at), words);
    }
    let mut unwitnessed = whole;
    unwitnessed[0].facts = None;
    assert_row_fault(unwitnessed, 1, "witness in force");
}

#[test]
fn automatic_promotion_without_a_matching_grant_and_standing_order_is_detected() {
    let by = Operators::new();
    let good = || granted(1, 3, 1, PROMOTE);
    let with = |grant| by.promotion("west", grant, automatic());
    let under = |order| by.promotion("west", good(), order);
    let changed = |change: fn(&mut Row)| {
        let mut promoted = with(good());
        change(&mut promoted);
        promoted
    };
    let mut altered = good();
    altered.signature[9] ^= 1;
    let moved = Settings {
        address: "elsewhere.example:7400".to_owned(),
        ..automatic()
    };
    let stranger = settings(2, WitnessMode::Automatic);
    for (forged, words) in [
        (with(altered), "signature is invalid"),
        (with(granted(1, 3, 1, DEGRADE)), "does not allow"),
        (with(granted(1, 3, 3, PROMOTE)), "does not allow"),
        (with(granted(1, 2, 1, PROMOTE)), "older than"),
        (by.promotion("east", good(), automatic()), "does not allow"),
        (under(settings(1, WitnessMode::Observe)), "does not allow"),
        (
            by.promotion("west", granted(2, 3, 1, PROMOTE), stranger),
            "witness in force",
        ),
        (by.approve(&moved.act(), with(good())), "settings in force"),
        (under(moved), "settings in force"),
        (
            changed(|one| *claim_of(one).0 = Loss::Unknown),
            "does not allow",
        ),
        (
            changed(|one| *claim_of(one).1 = None),
            "different operation",
        ),
        (
            changed(|one| claim_of(one).1.as_mut().unwrap().standing_order = None),
            "different operation",
        ),
        (
            changed(|one| one.approved.as_mut().unwrap().by.truncate(1)),
            "two operators",
        ),
    ] {
        let mut trail = by.trail();
        trail[4] = forged;
        assert_row_fault(trail, 4, words);
    }
}

#[test]
fn recorded_approvals_of_a_witness_do_not_authorise_a_promotion() {
    let by = Operators::new();
    let mut trail = rows(Head::default(), 4);
    mark_approval(&mut trail[1], &by.0[0], "witness.set");
    mark_approval(&mut trail[2], &by.0[1], "witness.set");
    mark_executed(&mut trail[3], Kind::Promoted);
    assert_row_fault(trail, 3, "different operation");
}

#[test]
fn standing_order_ends_with_its_mode_its_witness_or_a_signer() {
    let by = Operators::new();
    let retired = Row {
        detail: Some("operator/li.wei: has left".to_owned()),
        ..event(Kind::CallerRetired, None)
    };
    let manual = Change::Set(settings(1, WitnessMode::Manual));
    let replaced = Change::Set(settings(2, WitnessMode::Automatic));
    for (ending, words) in [
        (by.change(manual), "settings in force"),
        (by.change(replaced), "witness in force"),
        (by.change(Change::Remove(None)), "witness in force"),
        (retired, "was retired"),
    ] {
        let mut trail = by.trail();
        trail.insert(4, ending);
        assert_row_fault(trail, 5, words);
    }
}

#[test]
fn line_degrades_without_a_grant_only_after_an_approved_override_or_removal() {
    let by = Operators::new();
    let after = |change| {
        let degraded = event(Kind::ProtectionDegraded, None);
        vec![founded(automatic()), by.change(change), degraded]
    };
    let overridden = after(Change::Override(Fencing::SplitBrainAccepted));
    for trail in [overridden.clone(), after(Change::Remove(None))] {
        assert_eq!(verified(trail), WitnessSummary::default());
    }
    assert_row_fault(after(Change::Set(automatic())), 2, "or an override");
    let mut later = overridden.clone();
    later[2].log.index += 1;
    assert_row_fault(later, 2, "or an override");
    let mut swapped = overridden;
    swapped[1].facts = Some(Box::new(Facts::WitnessChange(Change::Remove(None))));
    assert_row_fault(swapped, 1, "differs from the approved one");
}

#[test]
fn new_witness_starts_its_own_sequence() {
    let by = Operators::new();
    let mut trail = by.trail();
    trail[4] = by.change(Change::Set(settings(2, WitnessMode::Manual)));
    trail.push(using(Kind::ProtectionDegraded, granted(2, 1, 1, DEGRADE)));
    assert_eq!(verified(trail).grants, 2);
}

#[test]
fn export_without_the_appointment_takes_the_first_witness_and_reports_that() {
    let mut trail = Operators::new().trail().split_off(1);
    let found = verified(trail.clone());
    assert_eq!(found.assumed_key, Some(signer(1).key().to_string()));
    assert_eq!(found.automatic_promotions, 1);
    trail[2] = using(Kind::WitnessRecorded, granted(2, 2, 1, None));
    assert_row_fault(trail, 2, "witness in force");
}
