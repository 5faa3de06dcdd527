//! Operators' signed approvals and caller registration, with the helpers for scripts' grants.

use std::collections::BTreeSet;

use crate::world::*;
use domain::access::approval::{Act, Approval, Signed};
use domain::access::registration::{self, CallerId, RegistrationTerms};
use domain::access::script::{self, ScriptOperation, Terms};
use domain::apply::outcome::Result as ApplyResult;
use domain::auth::portal::{LandingOption, Portal};
use domain::schedule::session::{self, Plan};
use domain::topology::cluster::KeyPin;
use domain::{Actor, Answer, Command, Digest, Rejection, ScriptId, State};

pub(crate) fn plan_digest(world: &World) -> Digest {
    let primary = domain::CentreName::parse("east").unwrap();
    let session = world.state.calendar().session(&session("S2"), &primary);
    Plan::digest_of(&session.unwrap())
}

pub(crate) fn approve_opening(world: &World) -> Command {
    Command::Session(session::Command::Approve {
        act: session::Act::Open(session("S2")),
        plan: plan_digest(world),
    })
}

pub(crate) fn open() -> Command {
    Command::Session(session::Command::Open {
        session: session("S2"),
    })
}

/// Submits the command as operator `who`, with the given approval attached.
fn submit_signed(
    world: &mut World,
    who: &str,
    command: Command,
    approval: Approval,
) -> ApplyResult {
    let signed = Command::Signed(Box::new(Signed { approval, command }));
    world.submit(&operator(who), signed).result
}

/// A world in which session 1 has closed.
pub(crate) fn evening() -> World {
    let mut world = World::in_session_1();
    world.close("S1", SATURDAY_2000);
    world
}

fn opening(world: &World) -> Act {
    Act::Session(session::Act::Open(session("S2")), plan_digest(world))
}

#[test]
fn rsa_sized_approval_signature_is_rejected_only_by_a_cluster_still_on_rules_version_1() {
    let rejection = |mut world: World| {
        let mut approval = world.approval("ann", &opening(&world));
        approval.signature = vec![1; 512];
        let command = approve_opening(&world);
        let ApplyResult::Rejected(rejection) = submit_signed(&mut world, "ann", command, approval)
        else {
            return None;
        };
        Some(rejection)
    };
    assert_eq!(rejection(evening()), None);
    let older = rejection(evening().under_rules_1());
    assert_eq!(older, Some(Rejection::ApprovalDiffers));
}

#[test]
fn s34_invalid_approval_is_rejected_and_not_counted() {
    let mut world = evening();
    let act = opening(&world);
    let right = world.approval("ann", &act);
    type Change = fn(&mut Approval);
    let changes: [(Change, Rejection); 9] = [
        (
            |a| a.statement.cluster = domain::ClusterId([8; 16]),
            Rejection::ApprovalDiffers,
        ),
        (|a| a.statement.epoch = 2, Rejection::ApprovalDiffers),
        (
            |a| a.statement.act = "session.abandon".to_owned(),
            Rejection::ApprovalDiffers,
        ),
        (
            |a| a.statement.arguments = Digest::ZERO,
            Rejection::ApprovalDiffers,
        ),
        (|a| a.statement.index += 1_000, Rejection::ApprovalDiffers),
        (
            |a| a.certificate = vec![0; domain::access::approval::CERTIFICATE_BYTES_MAX + 1],
            Rejection::ApprovalDiffers,
        ),
        (|a| a.key = KeyPin([99; 32]), Rejection::ApprovalOtherKey),
        (
            |a| a.statement.expires_at = SATURDAY_1800,
            Rejection::ApprovalExpired,
        ),
        (
            |a| a.statement.expires_at = SATURDAY_2200.plus(HOUR),
            Rejection::ApprovalTooLong,
        ),
    ];
    for (change, rejection) in changes {
        let mut wrong = right.clone();
        change(&mut wrong);
        let command = approve_opening(&world);
        let result = submit_signed(&mut world, "ann", command, wrong);
        assert_eq!(result, ApplyResult::Rejected(rejection));
    }
    // Ann's approval is invalid for Ben, who has a different key.
    let command = approve_opening(&world);
    let result = submit_signed(&mut world, "ben", command, right);
    assert_eq!(result, ApplyResult::Rejected(Rejection::ApprovalOtherKey));
    assert!(
        world
            .state
            .approvals(&session::Act::Open(session("S2")))
            .is_none()
    );
    let none = Rejection::NotApproved { have: 0, need: 2 };
    assert_eq!(world.rejected(&operator("ann"), open()), none);
}

#[test]
fn s34_approval_signed_for_another_session_or_operation_is_rejected() {
    let mut world = evening();
    let other = Act::Session(session::Act::Open(session("S3")), plan_digest(&world));
    let approval = world.approval("ann", &other);
    let command = approve_opening(&world);
    let result = submit_signed(&mut world, "ann", command, approval);
    assert_eq!(result, ApplyResult::Rejected(Rejection::ApprovalDiffers));
    let abandon = Act::Session(session::Act::Abandon(session("S2")), plan_digest(&world));
    let approval = world.approval("ann", &abandon);
    let command = approve_opening(&world);
    let result = submit_signed(&mut world, "ann", command, approval);
    assert_eq!(result, ApplyResult::Rejected(Rejection::ApprovalDiffers));
}

#[test]
fn s34_approval_that_expired_before_the_operation_does_not_count() {
    let mut world = evening();
    let command = approve_opening(&world);
    let mut short = world.approval("ann", &opening(&world));
    short.statement.expires_at = world.now.plus(MINUTE);
    assert!(matches!(
        submit_signed(&mut world, "ann", command.clone(), short),
        ApplyResult::Done(_)
    ));
    world.done(&operator("ben"), command.clone());
    world.at(world.now.plus(MINUTE));
    let one = Rejection::NotApproved { have: 1, need: 2 };
    assert_eq!(world.rejected(&operator("ann"), open()), one);
    world.done(&operator("ann"), command);
    world.done(&operator("ann"), open());
    let plan = world.state.plan(&session("S2")).unwrap();
    let by: Vec<&str> = plan.approved_by.keys().map(|id| id.as_str()).collect();
    assert_eq!(by, ["ann", "ben"]);
}

#[test]
fn s34_unsigned_approval_is_rejected() {
    let mut world = evening();
    // Call `apply` directly, because `World` would sign the command.
    let unsigned = domain::Envelope {
        at: world.now,
        actor: operator("ann"),
        line: world.line.clone(),
        request: None,
        command: approve_opening(&world),
        address: None,
    };
    let at = world.next_log_id();
    let line = world.line.clone();
    let result = domain::apply(&mut world.state, &line, at, &unsigned).outcome;
    assert_eq!(
        result.result,
        ApplyResult::Rejected(Rejection::ApprovalUnsigned)
    );
}

#[test]
fn s34_audit_record_includes_the_signed_approval_statement() {
    let mut world = evening();
    let command = approve_opening(&world);
    world.done(&operator("ann"), command);
    let row = world.rows.last().unwrap();
    let kept = row.approval.as_ref().unwrap();
    assert_eq!(kept.statement.act, "session.open");
    assert_eq!(kept.statement.arguments, opening(&world).digest());
    let mut other = row.clone();
    other.approval = None;
    assert_ne!(other.hash(), row.hash());
}

#[test]
fn approvals_still_waiting_for_a_second_operator_survive_a_snapshot() {
    let mut world = evening();
    let command = approve_opening(&world);
    world.done(&operator("ann"), command);
    world.done(&operator("ann"), register(script_holder(), 50, &[]));
    let again = State::from_rows(world.state.rows()).unwrap();
    assert_eq!(again.digests(), world.state.digests());
    assert_eq!(again.pending(world.now).count(), 1);
}

pub(crate) fn script_id() -> ScriptId {
    ScriptId::parse("saturday").unwrap()
}

pub(crate) fn script_actor() -> Actor {
    Actor::Script(script_id())
}

pub(crate) fn script_holder() -> CallerId {
    CallerId::Script(script_id())
}

pub(crate) fn register(holder: CallerId, key: u8, portals: &[Portal]) -> Command {
    Command::Registration(registration::Command::Register {
        registering: RegistrationTerms {
            holder,
            key: KeyPin([key; 32]),
            portals: portals.to_vec(),
            drill: false,
            limited: false,
            lifts: [].into(),
        },
        reason: "test".to_owned(),
    })
}

pub(crate) fn retire(holder: CallerId) -> Command {
    Command::Registration(registration::Command::Retire {
        holder,
        reason: "test".to_owned(),
    })
}

pub(crate) fn registered(world: &mut World, holder: CallerId, key: u8, portals: &[Portal]) {
    for who in ["ann", "ben"] {
        world.done(&operator(who), register(holder.clone(), key, portals));
    }
}

pub(crate) fn operator_holder(name: &str) -> CallerId {
    CallerId::Operator(domain::OperatorId::parse(name).unwrap())
}

#[test]
fn registering_a_caller_needs_two_operators_and_a_public_key_that_is_not_in_use_s34() {
    let mut world = World::founded();
    let cat = operator_holder("cat");
    let one = world.done(&operator("ann"), register(cat.clone(), 60, &[]));
    assert_eq!(one, Answer::Approved { have: 1, need: 2 });
    world.done(&operator("ann"), register(cat.clone(), 60, &[]));
    assert!(world.state.registered(&cat).is_none());
    // An approval for a different key starts a new count.
    let other = world.done(&operator("ben"), register(cat.clone(), 61, &[]));
    assert_eq!(other, Answer::Approved { have: 1, need: 2 });
    assert!(world.state.registered(&cat).is_none());
    registered(&mut world, cat.clone(), 60, &[]);
    let known = world.state.registered(&cat).unwrap();
    assert_eq!((known.key, known.approvals.len()), (KeyPin([60; 32]), 2));
    for taken in [60, 2] {
        let refused = world.rejected(&operator("ann"), register(script_holder(), taken, &[]));
        assert!(
            matches!(refused, Rejection::KeyPinned { .. }),
            "{refused:?}"
        );
    }
    let again = world.rejected(&operator("ann"), register(cat, 60, &[]));
    assert_eq!(again, Rejection::AlreadySo);
    let web = CallerId::FrontEnd(domain::FrontEndId::parse("web-9").unwrap());
    let none = world.rejected(&operator("ann"), register(web, 70, &[]));
    assert!(matches!(none, Rejection::BadValues(_)));
}

#[test]
fn operator_cannot_be_retired_if_fewer_than_two_operators_would_remain() {
    let mut world = evening();
    world.done(&operator("ann"), retire(operator_holder("dan")));
    let need = Rejection::LastOperators { need: 2 };
    let ben = operator_holder("ben");
    assert_eq!(world.rejected(&operator("ann"), retire(ben.clone())), need);
    registered(&mut world, operator_holder("cat"), 60, &[]);
    // Ben approves, but is retired before the session opens.
    let command = approve_opening(&world);
    world.done(&operator("ben"), command.clone());
    world.done(&operator("ann"), retire(ben.clone()));
    let gone = world.rejected(&operator("ben"), command.clone());
    assert_eq!(gone, Rejection::CallerRetired);
    world.done(&operator("ann"), command);
    let one = Rejection::NotApproved { have: 1, need: 2 };
    assert_eq!(world.rejected(&operator("cat"), open()), one);
    assert_eq!(
        world.rejected(&operator("ann"), retire(ben)),
        Rejection::AlreadySo
    );
}

pub(crate) fn delete(holder: CallerId) -> Command {
    Command::Registration(registration::Command::Delete {
        holder,
        reason: "has left".to_owned(),
    })
}

#[test]
fn retired_operator_can_register_again_only_with_the_same_key_and_if_not_deleted() {
    let mut world = World::founded();
    let ann = operator("ann");
    let dan = operator_holder("dan");
    let key = world.state.registered(&dan).unwrap().key.0[0];
    let email = domain::directory::change_request::Act::SetEmail("new@example.com".to_owned());
    let (request, made) = world.make(&operator("dan"), None, "AD1", email);
    assert!(matches!(made.result, ApplyResult::Done(_)), "{made:?}");
    let still_registered = world.rejected(&ann, delete(dan.clone()));
    assert_eq!(still_registered, Rejection::CallerNotRetired);

    world.done(&ann, retire(dan.clone()));
    let stranger = world.rejected(&ann, register(dan.clone(), 61, &[]));
    assert_eq!(stranger, Rejection::RetiredWithAnotherKey);
    world.at(world.now.plus(MINUTE));
    registered(&mut world, dan.clone(), key, &[]);
    assert!(world.state.registered(&dan).is_some());
    // A request that Dan made before he was retired stays invalid.
    let approved = world.approve_change(&operator("ben"), None, request);
    assert_eq!(
        approved.result,
        ApplyResult::Rejected(Rejection::MakerNotActive)
    );

    world.done(&ann, retire(dan.clone()));
    let one = world.done(&ann, delete(dan.clone()));
    assert_eq!(one, Answer::Approved { have: 1, need: 2 });
    let known = |world: &World| {
        let mut all = world.state.registrations();
        all.find(|known| known.holder == dan).cloned().unwrap()
    };
    assert_eq!(known(&world).deleted, None);
    world.done(&operator("ben"), delete(dan.clone()));
    assert_eq!(known(&world).deleted.unwrap().approvals.len(), 2);
    for key in [key, 61] {
        let used = world.rejected(&ann, register(dan.clone(), key, &[]));
        assert_eq!(used, Rejection::CallerIdUsed);
    }
    let again = world.rejected(&ann, delete(dan.clone()));
    assert_eq!(again, Rejection::AlreadySo);
    let pinned = world.rejected(&ann, register(operator_holder("eve"), key, &[]));
    assert!(matches!(pinned, Rejection::KeyPinned { .. }), "{pinned:?}");
    let nobody = world.rejected(&ann, delete(operator_holder("eve")));
    assert_eq!(nobody, Rejection::NoSuchCaller);
    // Unlike an operator, a front end may register again with a new key.
    let web = CallerId::FrontEnd(domain::FrontEndId::parse("web").unwrap());
    world.done(&ann, retire(web.clone()));
    registered(&mut world, web.clone(), 70, &[Portal::Ccms]);
    assert!(world.state.registered(&web).is_some());
}

#[test]
fn deregistering_a_front_end_revokes_its_tokens_and_rejects_its_logins_s32() {
    let mut world = World::in_session_1();
    world.login("AU1", LandingOption::SmartcardOnlineAndReports, "friday");
    let token = world.tokens[0];
    let web = CallerId::FrontEnd(domain::FrontEndId::parse("web").unwrap());
    let ended = world.done(&operator("ann"), retire(web));
    assert_eq!(ended, Answer::TokensEnded { count: 1 });
    assert!(world.state.tokens().get(&token, world.now).is_none());
    let refused = world.login("AU1", LandingOption::SmartcardOnlineAndReports, "friday");
    assert_eq!(
        refused.result,
        ApplyResult::Rejected(Rejection::CallerRetired)
    );
}

pub(crate) fn terms(world: &World) -> Terms {
    Terms {
        script: script_id(),
        session: session("S2"),
        plan: plan_digest(world),
        deeds: BTreeSet::from([
            ScriptOperation::Open,
            ScriptOperation::Close,
            ScriptOperation::RollOver,
        ]),
        from: SATURDAY_2000,
        until: SATURDAY_2300.plus(HOUR),
        runs: 3,
        participants: BTreeSet::new(),
    }
}

pub(crate) fn grant(terms: &Terms) -> Command {
    Command::Script(script::Command::Grant {
        terms: terms.clone(),
        reason: "test".to_owned(),
    })
}

pub(crate) fn granted(world: &mut World, terms: &Terms) {
    for who in ["ann", "ben"] {
        world.done(&operator(who), grant(terms));
    }
}

/// A world in which session 1 has closed and a script is registered.
pub(crate) fn scripted() -> World {
    let mut world = evening();
    registered(&mut world, script_holder(), 50, &[]);
    world
}

pub(crate) fn used(world: &World) -> u32 {
    world.state.grants().next().unwrap().used
}
