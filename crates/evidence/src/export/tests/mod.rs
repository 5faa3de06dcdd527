//! Tests that tampering with an exported trail is detected.

use domain::access::approval::{Approval, Statement, TTL_MS_MAX};
use domain::audit::{Kind, Verdict};
use domain::primitives::id::ClusterId;
use domain::topology::cluster::KeyPin;
use domain::{LineId, LineRef};

use super::*;
use credential::approval;
use credential::entropy::SeededEntropy;
use credential::keys::checkpoint::CheckpointBody;
use credential::keys::key_file;
use credential::keys::keyring::Keyring;
use credential::pki::authority::{Authority, IssuedCertificate, Validity};
use credential::pki::certificate::{self, Holder, Identity};

const AT: UnixMs = UnixMs(1_686_391_200_000);
const VALID: Validity = Validity {
    not_before: UnixMs(1_577_836_800_000),
    not_after: UnixMs(2_208_988_800_000),
};

fn keyring(seed: u64) -> Keyring {
    Keyring::parse(&key_file::generate(AT, &SeededEntropy::new(seed)))
        .ok()
        .unwrap()
}

fn key(keyring: &Keyring) -> PublicKey {
    keyring.checkpoint_keys().next().unwrap().1
}

fn rows(from: Head, count: u64) -> Vec<Row> {
    let mut head = from;
    (0..count)
        .map(|_| {
            let row = Row {
                sequence: head.sequence,
                previous: head.hash,
                log: LogId::default(),
                at: UnixMs(head.sequence),
                session: None,
                kind: Kind::LoggedOut,
                verdict: Verdict::Done,
                actor: "front-end/web-1".to_owned(),
                by: "C1".to_owned(),
                account: None,
                participant: None,
                class: None,
                portal: None,
                method: None,
                repeat: None,
                removed: None,
                attempt: None,
                rules: None,
                reason: None,
                ordered_by: Vec::new(),
                detail: None,
                access: None,
                approval: None,
                approved: None,
                facts: None,
                address: None,
            };
            head = row.head();
            row
        })
        .collect()
}

fn operator(id: &str) -> IssuedCertificate {
    let identity = Identity {
        cluster: ClusterId([7; 16]),
        holder: Holder::Operator(id.parse().unwrap()),
    };
    let authority = Authority::create("test operator CA", VALID).unwrap();
    authority.issue_client(&identity, VALID).unwrap()
}

fn statement(act: &str) -> Statement {
    Statement {
        cluster: ClusterId([7; 16]),
        epoch: 1,
        act: act.to_owned(),
        arguments: domain::Digest([3; 32]),
        index: 41,
        expires_at: UnixMs(TTL_MS_MAX),
    }
}

fn approved(by: &IssuedCertificate, statement: Statement) -> Option<Box<Approval>> {
    let signed = approval::sign(&by.key_pem, &by.certificate_pem, statement);
    Some(Box::new(signed.unwrap()))
}

/// Turns `row` into the record of an operator's approval of `act`.
fn mark_approval(row: &mut Row, by: &IssuedCertificate, act: &str) {
    row.kind = match act {
        "registration.register" => Kind::RegistrationApproved,
        "script.grant" => Kind::ScriptGrantApproved,
        "method.set" | "go-live.approve" => Kind::MigrationProposed,
        _ => Kind::ActApproved,
    };
    row.approval = approved(by, statement(act));
    let certificate = &row.approval.as_ref().unwrap().certificate;
    let peer = certificate::peer(certificate).unwrap();
    let Holder::Operator(id) = peer.identity.holder else {
        panic!("an operator's");
    };
    row.actor = format!("operator/{id}");
}

/// Turns `row` into the record of executing the operation that `statement` describes.
fn mark_executed(row: &mut Row, kind: Kind) {
    row.kind = kind;
    row.actor = "operator/chan.mei".to_owned();
    let (act, by) = (domain::Digest([3; 32]), Vec::new());
    row.approved = Some(Box::new(domain::audit::Approved { act, by }));
}

/// Returns six rows, two of which are approvals of `session.open`.
fn with_approvals(li: &IssuedCertificate, chan: &IssuedCertificate) -> Vec<Row> {
    let mut rows = rows(Head::default(), 6);
    for (at, who, by) in [(1, "li.wei", li), (4, "chan.mei", chan)] {
        rows[at].kind = Kind::ActApproved;
        rows[at].actor = format!("operator/{who}");
        rows[at].approval = approved(by, statement("session.open"));
    }
    rows
}

/// Re-hashes and re-signs the rows, as a forger with the cluster's keys could, then verifies them.
fn resign_and_verify(by: &Keyring, mut rows: Vec<Row>) -> Result<ExportSummary, Fault> {
    let mut head = Head::default();
    for (sequence, row) in (0..).zip(&mut rows) {
        row.sequence = sequence;
        row.previous = head.hash;
        head = row.head();
    }
    read(&exported(by, &rows), key(by))
}

#[test]
fn s34_valid_operator_approvals_verify() {
    let rows = with_approvals(&operator("li.wei"), &operator("chan.mei"));
    let whole = resign_and_verify(&keyring(1), rows).unwrap();
    assert_eq!((whole.rows, whole.approvals), (6, 2));
}

#[test]
fn s34_altered_missing_or_forged_approval_is_detected_in_a_validly_signed_trail() {
    let (li, chan) = (operator("li.wei"), operator("chan.mei"));
    let ours = keyring(1);
    let other = |act: &str| {
        let mut statement = statement(act);
        statement.cluster = ClusterId([8; 16]);
        approved(&li, statement)
    };
    let late = |at: u64| {
        let mut statement = statement("session.open");
        statement.expires_at = UnixMs(at);
        approved(&li, statement)
    };
    type Change<'a> = Box<dyn Fn(&mut Row) + 'a>;
    let changed = |change: fn(&mut Approval)| -> Change<'_> {
        Box::new(move |row| change(row.approval.as_mut().unwrap()))
    };
    let tampered: [(&str, Change<'_>); 13] = [
        ("without a signature", Box::new(|row| row.approval = None)),
        (
            "signature is invalid",
            changed(|approval| approval.signature[9] ^= 1),
        ),
        (
            "signature is invalid",
            changed(|approval| approval.statement.index += 1),
        ),
        (
            "signature is invalid",
            changed(|approval| approval.statement.arguments = domain::Digest([4; 32])),
        ),
        (
            "signature is invalid",
            changed(|approval| approval.statement.act = "session.abandon".to_owned()),
        ),
        (
            "has a different key",
            changed(|approval| approval.key = KeyPin([1; 32])),
        ),
        (
            "cannot be read",
            changed(|approval| approval.certificate.truncate(40)),
        ),
        (
            "a different operator",
            Box::new(|row| row.approval = approved(&chan, statement("session.open"))),
        ),
        (
            "not signed with the operator's key",
            Box::new(|row| {
                row.approval = approved(&operator("li.wei"), statement("session.open"));
            }),
        ),
        (
            "for a different operation",
            Box::new(|row| row.approval = approved(&li, statement("script.grant"))),
        ),
        (
            "different cluster",
            Box::new(|row| row.approval = other("session.open")),
        ),
        (
            "not valid at that time",
            Box::new(|row| row.approval = late(3)),
        ),
        (
            "not valid at that time",
            Box::new(|row| row.approval = late(TTL_MS_MAX + 4)),
        ),
    ];
    for (words, change) in tampered {
        let mut rows = with_approvals(&li, &chan);
        // Row 1 has a valid approval by the same operator, so that operator's key is known.
        rows[3].kind = Kind::ActApproved;
        rows[3].actor = "operator/li.wei".to_owned();
        rows[3].approval = approved(&li, statement("session.open"));
        assert_eq!(resign_and_verify(&ours, rows.clone()).unwrap().approvals, 3);
        change(&mut rows[3]);
        let found = resign_and_verify(&ours, rows).unwrap_err();
        assert!(matches!(found, Fault::Row { sequence: 3, .. }), "{found}");
        assert!(found.to_string().contains(words), "{words}: {found}");
    }
}

#[test]
fn s34_reregistered_operator_must_sign_with_the_new_key() {
    let (li, chan) = (operator("li.wei"), operator("chan.mei"));
    let again = operator("li.wei");
    let mut rows = with_approvals(&li, &chan);
    mark_approval(&mut rows[0], &li, "registration.register");
    mark_approval(&mut rows[1], &chan, "registration.register");
    mark_executed(&mut rows[2], Kind::CallerRegistered);
    rows[2].detail = Some(format!("operator/li.wei, key {}: a new card", again.key));
    rows[3].kind = Kind::ActApproved;
    rows[3].actor = "operator/li.wei".to_owned();
    rows[3].approval = approved(&again, statement("session.open"));
    assert_eq!(
        resign_and_verify(&keyring(1), rows.clone())
            .unwrap()
            .approvals,
        4
    );
    rows[3].approval = approved(&li, statement("session.open"));
    let found = resign_and_verify(&keyring(1), rows).unwrap_err();
    assert!(
        found
            .to_string()
            .contains("not signed with the operator's key"),
        "{found}"
    );
}

#[test]
fn approval_for_a_different_cluster_is_detected() {
    let stranger = Authority::create("test operator CA", VALID).unwrap();
    let identity = Identity {
        cluster: ClusterId([8; 16]),
        holder: Holder::Operator("li.wei".parse().unwrap()),
    };
    let li = stranger.issue_client(&identity, VALID).unwrap();
    let mut rows = rows(Head::default(), 6);
    rows[1].kind = Kind::ActApproved;
    rows[1].actor = "operator/li.wei".to_owned();
    let statement = Statement {
        cluster: ClusterId([8; 16]),
        ..statement("session.open")
    };
    rows[1].approval = approved(&li, statement);
    let found = resign_and_verify(&keyring(1), rows).unwrap_err();
    assert!(matches!(found, Fault::Checkpoint { .. }), "{found}");
}

mod acts;
mod epochs;
mod joined;
mod newer;
mod witnessed;

fn signed(by: &Keyring, trail: &LineId, rows: &[Row], claim: Claim) -> Vec<u8> {
    let body = CheckpointBody {
        trail: Trail::Line(LineRef {
            cluster: ClusterId([7; 16]),
            line: trail.clone(),
            epoch: 1,
        }),
        head: rows.last().map(Row::head).unwrap_or_default(),
        at: AT,
        claim,
    };
    checkpoint(&by.sign_checkpoint(body).unwrap())
}

const ALL: Claim = Claim::Export { first: 0 };

/// The records of an export of six rows, with a checkpoint after the third.
fn exported(by: &Keyring, rows: &[Row]) -> Vec<Vec<u8>> {
    let mut records: Vec<_> = rows.iter().map(row).collect();
    records.insert(3, signed(by, &LineId::Main, &rows[..3], Claim::End));
    records.push(signed(by, &LineId::Main, rows, ALL));
    records
}

fn read(records: &[Vec<u8>], key: PublicKey) -> Result<ExportSummary, Fault> {
    let mut chain = ExportVerifier::trusting(&[key]);
    chain.take(BEGINNING)?;
    // Feed small chunks, as a stream might.
    for part in records.concat().chunks(7) {
        chain.take(part)?;
    }
    chain.end()
}

#[test]
fn unmodified_export_verifies() {
    let ours = keyring(1);
    let rows = rows(Head::default(), 6);
    let whole = read(&exported(&ours, &rows), key(&ours)).unwrap();
    assert_eq!((whole.rows, whole.first), (6, 0));
    assert_eq!(whole.head, Some(rows[5].head()));
    assert_eq!(whole.checkpoints, Some(2));
    assert_eq!(whole.ended_at, Some(AT));
    assert_eq!(whole.trail.unwrap().name(), "main");
}

#[test]
fn altered_removed_reordered_or_added_record_is_detected() {
    let ours = keyring(1);
    let rows = rows(Head::default(), 6);
    let original = exported(&ours, &rows);
    for at in 0..original.len() {
        let mut removed = original.clone();
        removed.remove(at);
        // Record 3 is the intermediate checkpoint. Removing it leaves all rows intact.
        assert_eq!(read(&removed, key(&ours)).is_ok(), at == 3, "{at} removed");
        let mut doubled = original.clone();
        doubled.insert(at, original[at].clone());
        assert_eq!(read(&doubled, key(&ours)).is_ok(), at == 3, "{at} added");
        if at > 0 {
            let mut swapped = original.clone();
            swapped.swap(at - 1, at);
            assert!(read(&swapped, key(&ours)).is_err(), "{at} in another place");
        }
    }
    let all = original.concat();
    for at in 0..all.len() {
        let mut altered = all.clone();
        altered[at] ^= 1;
        assert!(read(&[altered], key(&ours)).is_err(), "byte {at} altered");
    }
}

#[test]
fn export_truncated_at_any_byte_is_rejected() {
    let ours = keyring(1);
    let rows = rows(Head::default(), 6);
    let all = exported(&ours, &rows).concat();
    for length in 0..all.len() {
        // One of these lengths ends exactly after the intermediate checkpoint.
        assert!(read(&[all[..length].to_vec()], key(&ours)).is_err());
    }
    assert!(read(&exported(&ours, &rows)[1..], key(&ours)).is_err());
}

#[test]
fn rehashed_chain_fails_checkpoint_verification() {
    let (ours, theirs) = (keyring(1), keyring(2));
    let mut forged = rows(Head::default(), 3);
    forged[1].by = "C2".to_owned();
    let mut head = Head::default();
    for row in &mut forged {
        row.previous = head.hash;
        head = row.head();
    }
    let rows = rows(Head::default(), 3);
    let mut records: Vec<_> = forged.iter().map(row).collect();
    records.push(signed(&ours, &LineId::Main, &rows, ALL));
    let found = read(&records, key(&ours)).unwrap_err();
    assert!(matches!(found, Fault::Checkpoint { .. }), "{found}");
    records.pop();
    records.push(signed(&theirs, &LineId::Main, &forged, ALL));
    let found = read(&records, key(&ours)).unwrap_err();
    assert!(
        found.to_string().contains("not signed by a trusted key"),
        "{found}"
    );
}

#[test]
fn branch_export_must_start_at_the_signed_first_row() {
    let ours = keyring(1);
    let all = rows(Head::default(), 6);
    let line = LineId::Branch {
        session: "S2-2023-06-10".parse().unwrap(),
        genesis: domain::Digest([1; 32]),
    };
    let own = &all[2..];
    let mut records: Vec<_> = own.iter().map(row).collect();
    records.push(signed(&ours, &line, own, Claim::Export { first: 2 }));
    let whole = read(&records, key(&ours)).unwrap();
    assert_eq!((whole.rows, whole.first), (4, 2));
    assert_eq!(whole.trail.unwrap().name(), "S2-2023-06-10");
    assert!(read(&records[1..], key(&ours)).is_err());
}
