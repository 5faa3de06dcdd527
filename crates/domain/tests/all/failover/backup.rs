//! Restoring a cluster from a backup. Accounts survive; tokens, single-use codes and the old
//! cluster's identity do not.

use crate::world::*;
use domain::access::keys::{Purpose, Stage};
use domain::access::registration::CallerId;
use domain::apply::outcome::Result as ApplyResult;
use domain::audit::Kind;
use domain::auth::portal::LandingOption;
use domain::auth::totp;
use domain::schedule::calendar::{Calendar, Timetable};
use domain::schedule::session::Phase;
use domain::topology::backup::{self, Backup, BackupId, BackupOrigin, Restored};
use domain::topology::cluster::{self, Founding, KeyPin, KeyProof, Operator};
use domain::{
    ClusterId, Command, Digest, Envelope, LineId, LogId, NodeId, Rejection, State, UnixMs, apply,
};

const SIX_DAYS: u64 = 6 * 24 * HOUR;

pub(crate) fn take_backup(world: &mut World) -> Backup {
    let id = BackupId(world.next_id());
    let command = Command::Cluster(cluster::Command::BackUp {
        id,
        reason: "nightly".into(),
    });
    world.done(&operator("ann"), command);
    let taken = BackupOrigin {
        id,
        at: world.now,
        node: NodeId(2),
        by: "ann".to_owned(),
    };
    Backup::from_state(&world.state, taken, 1).unwrap()
}

/// The bootstrap record of a cluster that is restored from the backup.
pub(super) fn restore_record(backup: &Backup, state: &State) -> Founding {
    let mut founding = founding();
    founding.cluster = ClusterId([1; 16]);
    founding.operators = ["ann", "cat"]
        .map(|name| Operator {
            id: domain::OperatorId::parse(name).unwrap(),
            key: KeyPin([name.as_bytes()[1]; 32]),
        })
        .to_vec();
    founding.restored = Some(Box::new(Restored {
        backup: backup.clone(),
        base: backup::base(state).digests().full,
        roles: backup::BackupRoles::from_state(state),
        at: UnixMs(0),
        by: domain::OperatorId::parse("cat").unwrap(),
        reason: "the old one burnt".into(),
    }));
    founding
}

/// Applies the first log entry of the new cluster.
fn bootstrap(founding: Founding, base: State, at: UnixMs) -> (State, domain::Applied) {
    let mut state = base;
    let envelope = Envelope {
        at,
        actor: node(),
        line: LineId::Main,
        request: None,
        command: Command::Cluster(cluster::Command::Found(Box::new(founding))),
        address: None,
    };
    let log = LogId {
        term: 1,
        node: 1,
        index: 1,
    };
    let applied = apply(&mut state, &LineId::Main, log, &envelope);
    (state, applied)
}

pub(crate) fn restored(world: &mut World, at: UnixMs) -> (State, domain::Applied) {
    let backup = take_backup(world);
    let founding = restore_record(&backup, &world.state);
    let (state, applied) = bootstrap(founding, backup::base(&world.state), at);
    assert!(
        matches!(applied.outcome.result, ApplyResult::Done(_)),
        "{applied:?}"
    );
    (state, applied)
}

#[test]
fn restore_keeps_accounts_and_invalidates_tokens_and_codes() {
    let mut world = World::in_session_1();
    world.initiate("AU1", "first", false);
    world.initiate("AU2", "first", true);
    world.at(world.now.plus(MINUTE));
    world.login("AU1", LandingOption::OtpOnline, "first");
    world.begin_login("AU1", LandingOption::OtpOnline, "first");
    let token = *world.tokens.last().unwrap();
    assert!(world.state.tokens().get(&token, world.now).is_some());
    let generation = world.state.header().generation;

    let later = world.now.plus(SIX_DAYS);
    let (state, applied) = restored(&mut world, later);
    let old = &world.state;
    assert_eq!(state.digests().account, old.digests().account);
    assert_eq!(state.accounts_count(), old.accounts_count());
    assert!(state.tokens().get(&token, later).is_none());
    assert_eq!(state.header().generation, generation + 1);
    // The floor rejects every TOTP step that any node could have accepted so far.
    let greatest = totp::step(later.plus(old.policy().clock_skew_ms));
    assert!(state.header().totp_floor >= greatest);
    assert_eq!(state.header().line_since, later);
    assert_eq!(state.header().clock, later);
    assert_eq!(state.header().epoch, 1);

    // The audit chain continues, and its first new record names the backup.
    let first = &applied.audit[0];
    assert!(first.follows(&old.header().audit));
    assert_eq!(first.kind, Kind::Restored);
    assert_eq!(first.by, "operator/cat");
    let detail = first.detail.clone().unwrap();
    assert!(detail.contains("the old one burnt"), "{detail}");
    assert!(detail.contains(&old.digests().full.to_string()), "{detail}");
    // Saturday's session is over.
    assert_eq!(state.header().current, None);
    assert_eq!(state.plan(&session("S1")).unwrap().phase, Phase::Closed);
    assert!(
        applied
            .audit
            .iter()
            .any(|row| row.kind == Kind::SessionClosed)
    );
}

#[test]
fn session_at_the_primary_is_still_open_after_a_restore_within_its_scheduled_hours() {
    let mut world = World::in_session_1();
    let soon = world.now.plus(MINUTE);
    let (state, _) = restored(&mut world, soon);
    assert_eq!(state.header().current, Some(session("S1")));
    assert!(state.open_session(soon).is_ok());
}

#[test]
fn restored_cluster_trusts_only_the_callers_named_at_restore_and_not_those_in_the_backup() {
    let mut world = World::in_session_1();
    let at = world.now;
    let (state, _) = restored(&mut world, at);
    let holders: Vec<String> = state
        .registrations()
        .map(|known| known.holder.to_string())
        .collect();
    let ann = CallerId::Operator(domain::OperatorId::parse("ann").unwrap());
    assert_eq!(holders.len(), 3, "{holders:?}");
    // Same operator name, different key.
    assert_ne!(
        state.registered(&ann).unwrap().key,
        world.state.registered(&ann).unwrap().key
    );
    assert_eq!(state.cluster(), Some(ClusterId([1; 16])));
    assert_eq!(state.reference().unwrap().epoch, 1);
}

#[test]
fn deleted_operator_stays_deleted_after_restore() {
    let mut world = World::in_session_1();
    let holder = |name| CallerId::Operator(domain::OperatorId::parse(name).unwrap());
    world.done(
        &operator("ann"),
        crate::operators::approval::retire(holder("dan")),
    );
    for who in ["ann", "ben"] {
        world.done(
            &operator(who),
            crate::operators::approval::delete(holder("dan")),
        );
    }
    let at = world.now;
    let (state, _) = restored(&mut world, at);
    let mut all = state.registrations();
    let dan = all.find(|known| known.holder == holder("dan")).unwrap();
    assert!(dan.deleted.is_some() && state.registered(&dan.holder).is_none());
    // The new cluster's bootstrap record cannot reuse the deleted id either.
    let backup = take_backup(&mut world);
    let mut founding = restore_record(&backup, &world.state);
    founding.operators[1].id = domain::OperatorId::parse("dan").unwrap();
    let (_, applied) = bootstrap(founding, backup::base(&world.state), at);
    let refused = applied.outcome.result;
    assert!(
        matches!(refused, ApplyResult::Rejected(Rejection::BadValues(_))),
        "{refused:?}"
    );
}

#[test]
fn restoring_a_backup_taken_during_a_drill_abandons_the_drill_and_resumes_the_main_line() {
    let mut world = World::in_session_1();
    world.close("S1", SATURDAY_2000);
    world.open_session_2(SATURDAY_2000.plus(MINUTE));
    let _branch = world.branch();
    let (state, applied) = restored(&mut world, SATURDAY_2300);
    assert_eq!(state.header().paused_for, None);
    assert_eq!(state.header().current, None);
    let plan = state.plan(&session("S2")).unwrap();
    assert_eq!(plan.phase, Phase::Abandoned);
    let why = plan
        .final_record
        .as_ref()
        .unwrap()
        .gap_accepted
        .clone()
        .unwrap();
    assert!(why.contains("backup"), "{why}");
    let row = applied
        .audit
        .iter()
        .find(|row| row.kind == Kind::SessionAbandoned);
    assert!(row.unwrap().detail.as_ref().unwrap().starts_with("S2"));
}

#[test]
fn restore_keeps_unsent_notification_emails_and_gives_them_new_ids() {
    let mut world = World::in_session_1();
    world.initiate("AU1", "first", false);
    world.initiate("AU2", "first", true);
    let waiting: Vec<_> = world.state.outbox().iter().cloned().collect();
    assert!(waiting.len() > 1);
    let at = world.now;
    let (state, _) = restored(&mut world, at);
    let renamed: Vec<_> = state.outbox().iter().cloned().collect();
    assert_eq!(renamed.len(), waiting.len());
    for (part, (before, after)) in (0..).zip(waiting.iter().zip(&renamed)) {
        assert_eq!((after.id.entry.index, after.id.part), (1, part));
        assert_eq!(after.account, before.account);
        assert_eq!(after.kind, before.kind);
    }
}

#[test]
fn restore_is_rejected_unless_it_supplies_a_check_value_for_every_key_in_the_backup() {
    let key = |id, purpose, code| KeyProof {
        id,
        purpose,
        code: Digest([code; 32]),
        public: None,
    };
    let mut world = World::empty();
    let mut founding = founding();
    founding.keys = vec![key(1, Purpose::Seal, 1), key(2, Purpose::Digest, 2)];
    let found = Command::Cluster(cluster::Command::Found(Box::new(founding)));
    world.done(&node(), found);
    let backup = take_backup(&mut world);
    assert_eq!(backup.keys, [1, 2]);
    let base = backup::base(&world.state);
    let mut lacking = restore_record(&backup, &world.state);
    lacking.keys = vec![key(1, Purpose::Seal, 9)];
    let (_, applied) = bootstrap(lacking.clone(), base.clone(), world.now);
    let refused = matches!(
        &applied.outcome.result,
        ApplyResult::Rejected(Rejection::BadValues(problems)) if problems[0].contains("key 2")
    );
    assert!(refused, "{applied:?}");
    lacking.keys.push(key(2, Purpose::Digest, 8));
    let (state, applied) = bootstrap(lacking, base, world.now);
    assert!(
        matches!(applied.outcome.result, ApplyResult::Done(_)),
        "{applied:?}"
    );
    let codes: Vec<_> = state
        .keys()
        .map(|key| (key.id, key.code, key.stage))
        .collect();
    let expected = [
        (1, Digest([9; 32]), Stage::InUse),
        (2, Digest([8; 32]), Stage::InUse),
    ];
    assert_eq!(codes, expected);
}

#[test]
fn restore_is_rejected_unless_the_loaded_state_is_the_state_of_the_backup() {
    let mut world = World::in_session_1();
    let backup = take_backup(&mut world);
    let founding = restore_record(&backup, &world.state);
    let base = backup::base(&world.state);
    let evidence = ApplyResult::Rejected(Rejection::EvidenceDiffers);

    let (_, applied) = bootstrap(founding.clone(), State::unfounded(), world.now);
    assert_eq!(applied.outcome.result, evidence);
    let mut others = founding.clone();
    others.restored.as_mut().unwrap().base = Digest::ZERO;
    let (_, applied) = bootstrap(others, base.clone(), world.now);
    assert_eq!(applied.outcome.result, evidence);
    // The backup's state cannot be bootstrapped as a new, empty cluster.
    let mut plain = founding.clone();
    plain.restored = None;
    let (_, applied) = bootstrap(plain, base.clone(), world.now);
    assert_eq!(applied.outcome.result, evidence);

    let (state, _) = bootstrap(founding.clone(), base, world.now);
    let (_, applied) = bootstrap(founding, state, world.now);
    let again = ApplyResult::Rejected(Rejection::AlreadyFounded);
    assert_eq!(applied.outcome.result, again);
}

#[test]
fn backup_is_accepted_only_on_the_main_line_from_an_operator_who_gives_a_reason() {
    let mut world = World::in_session_1();
    let command = |reason: &str| {
        Command::Cluster(cluster::Command::BackUp {
            id: BackupId([5; 16]),
            reason: reason.into(),
        })
    };
    for actor in [front(), back(), node()] {
        assert_eq!(
            world.rejected(&actor, command("why")),
            Rejection::NotAllowed
        );
    }
    for reason in ["", &"x".repeat(257)] {
        let rejection = world.rejected(&operator("ann"), command(reason));
        assert!(
            matches!(rejection, Rejection::BadValues(_)),
            "{rejection:?}"
        );
    }
    world.close("S1", SATURDAY_2000);
    world.open_session_2(SATURDAY_2000.plus(MINUTE));
    let mut branch = world.branch();
    let rejection = branch.rejected(&operator("ann"), command("why"));
    assert_eq!(rejection, Rejection::MainLineOnly);
    // The paused main line still accepts the command.
    world.done(&operator("ann"), command("why"));
    let row = world.rows.last().unwrap();
    assert_eq!(
        (row.kind, row.by.as_str()),
        (Kind::BackupTaken, "operator/ann")
    );
    let id = BackupId([5; 16]).to_string();
    assert_eq!(row.detail, Some(format!("{id}: why")));
}

#[test]
fn drill_stays_with_the_secondary_whichever_centre_is_restored_as_the_primary() {
    let text = TIMETABLE.replace("centre = \"west\"", "role = \"secondary\"");
    let (east, west) = ("east".parse().unwrap(), "west".parse().unwrap());
    let calendar = Calendar::new(Timetable::parse(&text).unwrap(), [].into());
    let mut world = World::founded();
    world.done(
        &operator("ann"),
        Command::SetCalendar(Box::new(calendar.with_centres(&east, Some(&west)))),
    );
    let backup = take_backup(&mut world);
    for (is_swapped, secondary) in [(false, "west"), (true, "east")] {
        let mut founding = restore_record(&backup, &world.state);
        if is_swapped {
            std::mem::swap(&mut founding.primary, founding.secondary.as_mut().unwrap());
        }
        let (state, _) = bootstrap(founding, backup::base(&world.state), world.now);
        let drill = state.calendar().session(&session("S2"), &east).unwrap();
        assert_eq!(drill.centre.as_str(), secondary);
        assert_eq!(state.centres().unwrap().timetable_of.is_some(), is_swapped);
    }
}
