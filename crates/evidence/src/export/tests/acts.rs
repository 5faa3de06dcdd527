//! Tests with trails that break the two-person rule (S34).

use domain::audit::Approved;
use domain::{AccountId, ParticipantId};

use super::*;

/// An arguments digest that differs from the one in the earlier approvals.
const OTHER_ARGUMENTS: domain::Digest = domain::Digest([5; 32]);

/// Returns a trail in which two operators approve an operation, which is then executed.
fn approved_trail(act: &str, kind: Kind) -> (Vec<Row>, [IssuedCertificate; 2]) {
    let by = [operator("li.wei"), operator("chan.mei")];
    let mut rows = rows(Head::default(), 6);
    mark_approval(&mut rows[1], &by[0], act);
    mark_approval(&mut rows[2], &by[1], act);
    mark_executed(&mut rows[3], kind);
    (rows, by)
}

pub(super) fn assert_row_fault(rows: Vec<Row>, at: u64, words: &str) {
    let fault = resign_and_verify(&keyring(1), rows).unwrap_err();
    assert!(
        matches!(fault, Fault::Row { sequence, .. } if sequence == at),
        "{fault}"
    );
    assert!(fault.to_string().contains(words), "{words}: {fault}");
}

#[test]
fn s34_operation_without_two_approvals_is_detected_in_a_validly_signed_trail() {
    for (act, kind) in [
        ("policy.set", Kind::PolicySet),
        ("account.import", Kind::AccountsImported),
        ("registration.register", Kind::CallerRegistered),
        ("participant.resume", Kind::ParticipantResumed),
        ("go-live.approve", Kind::GoLiveSet),
        ("method.set", Kind::MethodsSet),
        ("session.open", Kind::SessionOpened),
        ("session.abandon", Kind::SessionAbandoned),
        ("session.resume", Kind::SessionAbandoned),
        ("centre.nodes", Kind::NodesChanged),
    ] {
        let (whole, [li, chan]) = approved_trail(act, kind);
        let good = resign_and_verify(&keyring(1), whole.clone()).unwrap();
        assert_eq!((good.rows, good.approvals), (6, 2), "{act}");
        let mut none = whole.clone();
        none[3].approved = None;
        assert_row_fault(none, 3, "names none");
        let mut other = whole.clone();
        other[3].approved.as_mut().unwrap().act = domain::Digest([4; 32]);
        assert_row_fault(other, 3, "two operators");
        let mut one = whole.clone();
        one[1] = rows(Head::default(), 2).remove(1);
        assert_row_fault(one, 3, "two operators");
        let mut twice = whole.clone();
        mark_approval(&mut twice[1], &chan, act);
        assert_row_fault(twice, 3, "two operators");
        let mut after = whole.clone();
        after.swap(2, 3);
        assert_row_fault(after, 2, "two operators");
        let mut late = whole.clone();
        let mut over = statement(act);
        over.expires_at = UnixMs(3);
        late[1].approval = approved(&li, over);
        for row in &mut late {
            row.at = UnixMs(row.sequence);
        }
        assert_row_fault(late, 3, "two operators");
        // The two approvals have the same arguments digest, but name a different operation.
        let (mut another, _) = approved_trail("script.grant", kind);
        another[3].kind = kind;
        let of_session = kind == Kind::SessionOpened;
        match of_session {
            true => drop(resign_and_verify(&keyring(1), another).unwrap()),
            false => assert_row_fault(another, 3, "different operation"),
        }
    }
}

#[test]
fn s34_row_with_attached_approvals_needs_two_valid_ones() {
    let (mut rows, [li, chan]) = approved_trail("policy.set", Kind::PolicySet);
    let with = |by: Vec<Option<Box<Approval>>>| {
        let by = by.into_iter().map(|approval| *approval.unwrap());
        Some(Box::new(Approved {
            act: OTHER_ARGUMENTS,
            by: by.collect(),
        }))
    };
    let sign = |by: &IssuedCertificate, act: &str| {
        let arguments = OTHER_ARGUMENTS;
        approved(
            by,
            Statement {
                arguments,
                ..statement(act)
            },
        )
    };
    let act = "centre.promote";
    rows[4].kind = Kind::Promoted;
    rows[4].actor = "node/4".to_owned();
    rows[4].approved = with(vec![sign(&li, act), sign(&chan, act)]);
    assert_eq!(
        resign_and_verify(&keyring(1), rows.clone())
            .unwrap()
            .approvals,
        4
    );
    for (by, words) in [
        (vec![sign(&li, act)], "two operators"),
        (vec![sign(&li, act), sign(&li, act)], "two operators"),
        (
            vec![sign(&li, act), sign(&chan, "session.open")],
            "for a different operation",
        ),
        (
            vec![sign(&li, act), sign(&operator("chan.mei"), act)],
            "not signed with the operator's key",
        ),
    ] {
        let mut tampered = rows.clone();
        tampered[4].approved = with(by);
        assert_row_fault(tampered, 4, words);
    }
    let mut tampered = rows.clone();
    tampered[4].approved.as_mut().unwrap().by[0].signature[9] ^= 1;
    assert_row_fault(tampered, 4, "signature is invalid");
}

#[test]
fn s34_script_opens_a_session_only_with_a_grant_from_two_operators() {
    let (mut rows, _) = approved_trail("script.grant", Kind::ScriptGranted);
    mark_executed(&mut rows[4], Kind::SessionOpened);
    rows[4].actor = "script/nightly".to_owned();
    // Long after the approvals.
    for row in &mut rows[4..] {
        row.at = UnixMs(TTL_MS_MAX * 40);
    }
    resign_and_verify(&keyring(1), rows.clone()).unwrap();
    let mut by_nobody = rows.clone();
    by_nobody[4].approved.as_mut().unwrap().act = domain::Digest([4; 32]);
    assert_row_fault(by_nobody, 4, "two operators");
    let mut not_granted = rows;
    not_granted[3] = super::rows(Head::default(), 4).remove(3);
    assert_row_fault(not_granted, 4, "two operators");
}

#[test]
fn s34_a_standing_grant_opens_many_shadow_drills_and_their_endings_need_no_approval() {
    let (mut whole, _) = approved_trail("script.grant", Kind::ScriptGranted);
    whole.extend(rows(Head::default(), 10).split_off(6));
    for (row, day) in whole[4..].iter_mut().zip(100..) {
        row.at = UnixMs(day * 86_400_000);
    }
    for row in &mut whole[4..7] {
        mark_executed(row, Kind::SessionOpened);
        row.actor = "script/daily".to_owned();
    }
    for (at, kind, actor) in [
        (7, Kind::ShadowCancelled, "operator/li.wei"),
        (8, Kind::ResumeDeferred, "operator/li.wei"),
        (9, Kind::SessionMissed, "node/1"),
    ] {
        (whole[at].kind, whole[at].actor) = (kind, actor.to_owned());
    }
    resign_and_verify(&keyring(1), whole.clone()).unwrap();
    whole[6].approved.as_mut().unwrap().act = OTHER_ARGUMENTS;
    assert_row_fault(whole, 6, "two operators");
}

#[test]
fn s34_a_script_creates_enabled_canaries_and_no_other_account() {
    let (mut whole, _) = approved_trail("canary.enable", Kind::ParticipantResumed);
    whole[3].participant = Some(ParticipantId::canary());
    whole[5].kind = Kind::AccountCreated;
    whole[5].actor = "script/nightly".to_owned();
    whole[5].account = Some(AccountId::canary(0));
    whole[5].participant = Some(ParticipantId::canary());
    whole[5].detail = Some("canary reset".to_owned());
    resign_and_verify(&keyring(1), whole.clone()).unwrap();
    let changes: [fn(&mut Row); 5] = [
        |row| row.account = AccountId::parse("C00001U9").ok(),
        |row| row.account = Some(AccountId::canary(domain::access::canary::ACCOUNTS)),
        |row| row.participant = ParticipantId::parse("C00001").ok(),
        |row| row.actor = "operator/li.wei".to_owned(),
        |row| row.kind = Kind::EmailSet,
    ];
    for change in changes {
        let mut changed = whole.clone();
        change(&mut changed[5]);
        assert_row_fault(changed, 5, "without an approved change request");
    }
    whole[3].participant = ParticipantId::parse("C00001").ok();
    assert_row_fault(whole, 5, "never enabled");
}

#[test]
fn s34_a_grant_opens_a_session_after_its_approver_got_a_new_key() {
    let (mut whole, [li, chan]) = approved_trail("script.grant", Kind::ScriptGranted);
    whole.extend(rows(Head::default(), 9).split_off(6));
    mark_approval(&mut whole[4], &li, "registration.register");
    mark_approval(&mut whole[5], &chan, "registration.register");
    mark_executed(&mut whole[6], Kind::CallerRegistered);
    let new_key = operator("li.wei").key;
    whole[6].detail = Some(format!("operator/li.wei, key {new_key}: a new card"));
    let adopted = |act: domain::Digest| {
        let mut grant = statement("script.grant");
        grant.arguments = act;
        let by = [&li, &chan].map(|by| *approved(by, grant.clone()).unwrap());
        let mut rows = whole.clone();
        // The registration's approvals have the same digest as the grant's in these tests.
        mark_approval(&mut rows[7], &chan, "script.grant");
        rows[8].kind = Kind::SessionAdopted;
        rows[8].actor = "node/1".to_owned();
        rows[8].approved = Some(Box::new(Approved { act, by: by.into() }));
        rows
    };
    resign_and_verify(&keyring(1), adopted(statement("").arguments)).unwrap();
    // The old key is accepted only for approvals that the trail has already recorded.
    assert_row_fault(
        adopted(OTHER_ARGUMENTS),
        8,
        "not signed with the operator's key",
    );
}

/// Returns a trail in which one administrator requests a change and another approves it.
fn requested() -> Vec<Row> {
    let mut rows = rows(Head::default(), 6);
    for (at, kind, by) in [
        (1, Kind::ChangeRequested, "C1A1"),
        (3, Kind::ChangeApproved, "C1A2"),
        (4, Kind::EmailSet, "C1A2"),
    ] {
        rows[at].kind = kind;
        rows[at].by = by.to_owned();
        rows[at].detail = Some("EmailSet (0a0b): a new (old) one): there".to_owned());
    }
    rows
}

#[test]
fn s34_self_approved_or_unrequested_change_is_detected() {
    let whole = requested();
    resign_and_verify(&keyring(1), whole.clone()).unwrap();
    let mut own = whole.clone();
    own[3].by = "C1A1".to_owned();
    assert_row_fault(own, 3, "by its own maker");
    let mut unrequested = whole.clone();
    unrequested[1].detail = Some("EmailSet (0a0c): another".to_owned());
    assert_row_fault(unrequested, 3, "never made");
    let mut rejected = whole.clone();
    rejected[1].verdict = Verdict::Rejected("TooMany".to_owned());
    assert_row_fault(rejected, 3, "never made");
    let mut unapproved = whole;
    unapproved[3].kind = Kind::ChangeWithdrawn;
    assert_row_fault(unapproved, 4, "without an approved change request");
}

#[test]
fn partial_export_verifies_without_the_approvals_that_precede_it() {
    let (all, _) = approved_trail("policy.set", Kind::PolicySet);
    let ours = keyring(1);
    let mut own = all[2..].to_vec();
    own.extend(requested().into_iter().skip(3).take(2));
    let mut head = all[1].head();
    for (sequence, row) in (2..).zip(&mut own) {
        row.sequence = sequence;
        row.at = UnixMs(sequence);
        row.previous = head.hash;
        head = row.head();
    }
    let mut records: Vec<_> = own.iter().map(row).collect();
    records.push(signed(
        &ours,
        &LineId::Main,
        &own,
        Claim::Export { first: 2 },
    ));
    assert_eq!(read(&records, key(&ours)).unwrap().rows, 6);
}

#[test]
fn withdrawn_approval_does_not_count() {
    let (li, chan) = (operator("li.wei"), operator("chan.mei"));
    let mut rows = rows(Head::default(), 6);
    mark_approval(&mut rows[0], &li, "policy.set");
    mark_approval(&mut rows[2], &chan, "policy.set");
    mark_executed(&mut rows[3], Kind::PolicySet);
    resign_and_verify(&keyring(1), rows.clone()).unwrap();

    let act = statement("policy.set").arguments;
    rows[1].kind = Kind::ApprovalWithdrawn;
    rows[1].actor = "operator/li.wei".to_owned();
    rows[1].facts = Some(Box::new(domain::audit::Facts::ApprovalWithdrawal { act }));
    let found = resign_and_verify(&keyring(1), rows).unwrap_err();
    assert!(found.to_string().contains("lacks the approvals"), "{found}");
}
