//! The stored encoding is stable, and every stored field of an account affects the digest.

use crate::world::*;
use domain::auth::change::Reason;
use domain::auth::portal::LandingOption;
use domain::directory::account::{Account, By, Status};
use domain::directory::participant::Participant;
use domain::primitives::encoding;
use domain::primitives::table::Table;
use domain::{Command, Envelope, Row, State};
use serde_json::Value;

/// A world whose state has rows of many different kinds.
fn busy() -> World {
    let mut world = World::in_session_1();
    world.initiate("AU1", "first", false);
    world.initiate("AU2", "first", true);
    world.at(world.now.plus(MINUTE));
    world.login("AU1", LandingOption::OtpOnline, "first");
    world.begin_login("AU1", LandingOption::OtpOnline, "guess");
    let address = Some("192.0.2.1".parse().unwrap());
    let login = domain::LoginId(world.next_id());
    let verdict = world.verdict("AU2", domain::auth::factor::Method::Otp, "first");
    let subject = world.subject("AU2");
    world.submit(
        &front(),
        Command::Login(domain::auth::login::Command::Begin {
            login,
            subject,
            option: LandingOption::OtpOnline,
            address,
            verdict,
            code: Some(encrypted("code")),
            nonce: [1; 16],
        }),
    );
    let code = domain::auth::factor::CodeProof::Mailed { matched: true };
    let token = domain::Digest::of("token", &[b"mail"]);
    world.submit(
        &front(),
        Command::Login(domain::auth::login::Command::Verify {
            login,
            proof: domain::auth::login::Proof::Code(code),
            codes: 1,
            token,
            browser: None,
        }),
    );
    world.suspend(&operator("ann"), None, "AU2");
    let card = LandingOption::SmartcardOnlineAndReports;
    world.login("BU1", card, "friday");
    world.suspend_firm("ann", "B");
    world
}

fn mutate(value: &Value) -> Option<Value> {
    match value {
        Value::Number(number) => Some(Value::from(number.as_u64()? ^ 1)),
        Value::String(text) => {
            let mut changed = text.clone();
            let last = changed.pop();
            changed.push(if last == Some('1') { '2' } else { '1' });
            Some(Value::from(changed))
        }
        Value::Bool(flag) => Some(Value::from(!flag)),
        Value::Null | Value::Array(_) | Value::Object(_) => None,
    }
}

/// Collects the JSON pointer of every scalar in `value`.
fn leaves(value: &Value, path: &str, found: &mut Vec<String>) {
    match value {
        Value::Array(items) => {
            for (index, item) in items.iter().enumerate() {
                leaves(item, &format!("{path}/{index}"), found);
            }
        }
        Value::Object(fields) => {
            for (name, field) in fields {
                leaves(field, &format!("{path}/{name}"), found);
            }
        }
        Value::Null => {}
        Value::Number(_) | Value::String(_) | Value::Bool(_) => found.push(path.to_owned()),
    }
}

fn check_firm_fields_affect_digest(firm: &Participant) {
    let whole = serde_json::to_value(firm).unwrap();
    let table = |firm: Participant| std::iter::once(firm).collect::<Table<Participant>>();
    let before = table(firm.clone()).hash().digest();
    let mut paths = Vec::new();
    leaves(&whole, "", &mut paths);
    let suspended = matches!(firm.status, Status::Suspended { .. });
    assert_eq!(paths.len(), if suspended { 5 } else { 3 }, "{paths:?}");
    for path in paths {
        let mut changed = whole.clone();
        let leaf = changed.pointer_mut(&path).unwrap();
        *leaf = mutate(leaf).unwrap();
        let changed: Participant = serde_json::from_value(changed).unwrap();
        assert_ne!(
            changed.etag(),
            firm.etag(),
            "{path} does not change the etag"
        );
        let after = table(changed).hash().digest();
        assert_ne!(after, before, "{path} does not change the digest");
    }
    let active = Participant {
        status: Status::Active,
        endings: 0,
        ..firm.clone()
    };
    assert_ne!(table(active).hash().digest(), before);
}

#[test]
fn every_stored_field_of_an_account_affects_the_digest_i4() {
    let world = busy();
    let mut checked = 0;
    for account in world.state.accounts() {
        let whole = serde_json::to_value(account).unwrap();
        let table = |account: Account| std::iter::once(account).collect::<Table<Account>>();
        let before = table(account.clone()).hash().digest();
        let mut paths = Vec::new();
        leaves(&whole, "", &mut paths);
        for path in paths {
            let mut changed = whole.clone();
            let leaf = changed.pointer_mut(&path).unwrap();
            *leaf = mutate(leaf).unwrap();
            // A mutated enum variant name does not parse. Variants are compared separately below.
            let Ok(changed) = serde_json::from_value::<Account>(changed) else {
                assert!(
                    ["/class", "/status", "/otp/channel", "/suspensions/0/cause"]
                        .contains(&path.as_str()),
                    "{path} has no other valid value"
                );
                continue;
            };
            assert_ne!(
                table(changed).hash().digest(),
                before,
                "{path} does not change the digest"
            );
            checked += 1;
        }
    }
    assert!(checked > 200, "{checked} fields");
    for status in [
        Status::Active,
        Status::Suspended {
            at: world.now,
            by: By::Operator(domain::OperatorId::parse("ann").unwrap()),
        },
    ] {
        check_firm_fields_affect_digest(&Participant {
            status,
            endings: 3,
            ..Participant::new(domain::ParticipantId::parse("A").unwrap(), "A".into())
        });
    }
    let mut other = world.state.account(&id("AU1")).cloned().unwrap();
    let before = encoding::encode(&other);
    other.class = domain::directory::account::Class::DelegatedAdmin;
    assert_ne!(encoding::encode(&other), before);
    other.card = None;
    assert_ne!(encoding::encode(&other), before);
}

#[test]
fn state_is_unchanged_after_it_is_serialised_and_loaded_again() {
    let world = busy();
    let rows: Vec<Row> = world
        .state
        .rows()
        .map(|row| encoding::decode(&encoding::encode(&row)).unwrap())
        .collect();
    let kinds: std::collections::BTreeSet<String> = rows
        .iter()
        .map(|row| format!("{row:?}").split('(').next().unwrap().to_owned())
        .collect();
    assert!(kinds.len() >= 8, "{kinds:?}");
    let restored = State::from_rows(rows).unwrap();
    assert_eq!(restored.digests(), world.state.digests());
    // Derived state is restored too: the suspended firm's token is still invalid.
    let ended = world.tokens.last().unwrap();
    assert!(restored.tokens().get(ended, world.now).is_none());
}

#[test]
fn state_written_by_a_newer_software_version_is_rejected_on_load() {
    let rows: Vec<Row> = World::founded()
        .state
        .rows()
        .map(|row| match row {
            Row::Header(mut header) => {
                header.rules_version += 1;
                Row::Header(header)
            }
            other => other,
        })
        .collect();
    let refused = State::from_rows(rows).unwrap_err();
    assert!(refused.to_string().contains("rules"), "{refused}");
}

/// The history behind the golden file. It includes the commands of an ordinary session.
fn golden_history() -> Vec<Envelope> {
    // The file was written under rules version 1, and holds digests of that version's states.
    let founding = domain::topology::cluster::Founding {
        rules_version: None,
        ..founding()
    };
    let mut world = World::founded_from(founding, SATURDAY_1755);
    world.start("S1", SATURDAY_1800);
    world.initiate("AU1", "first", false);
    world.at(world.now.plus(MINUTE));
    world.login("AU1", LandingOption::OtpOnline, "first");
    let token = *world.tokens.last().unwrap();
    world.at(world.now.plus(MINUTE));
    world.change_password(token, "first", "second", Reason::Routine);
    world.replace_channel(token, "second", Reason::LostOrCompromised);
    world.end_token(token);
    let card = domain::auth::factor::Method::Smartcard;
    let right = world.verdict("AU1", card, "friday");
    world.rehash("AU1", card, right, "friday at today's cost");
    world.suspend(&operator("ann"), None, "AU2");
    world.revoke_otp("AU1");
    world.close("S1", SATURDAY_2000);
    world.open_session_2(SATURDAY_2000);
    let mut branch = world.branch();
    branch.close("S2", SATURDAY_2300);
    world.close("S2", SATURDAY_2300);
    let evidence = branch.evidence();
    world.roll_over(evidence, std::collections::BTreeMap::new());
    world
        .log
        .into_iter()
        .map(|(_, envelope)| envelope)
        .collect()
}

#[test]
fn log_encoding_matches_the_golden_file() {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/golden/envelopes.txt");
    let mut now = String::new();
    let mut seen = std::collections::BTreeSet::new();
    for envelope in golden_history() {
        let method = envelope.command.method();
        if !seen.insert(method) {
            continue;
        }
        let bytes = encoding::encode(&envelope);
        let hex: String = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
        now.push_str(&format!("{method} {hex}\n"));
        let decoded: Envelope = encoding::decode(&bytes).unwrap();
        assert_eq!(decoded, envelope);
    }
    if std::env::var_os("TIDEMARK_WRITE_GOLDEN").is_some() {
        std::fs::write(path, &now).unwrap();
    }
    let golden = std::fs::read_to_string(path).unwrap();
    for (was, is) in golden.lines().zip(now.lines()) {
        assert_eq!(was, is, "the stored form of an envelope has changed");
    }
    assert_eq!(golden.lines().count(), now.lines().count());
}
