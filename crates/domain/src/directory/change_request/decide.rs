//! Authorises and applies the creation, approval, rejection and withdrawal of change requests.

use super::{
    Act, ChangeRequest, Command, Decision, REASON_BYTES_MAX, basis, batch, carry_out, confirm,
    limit,
};
use crate::access::approval;
use crate::access::registration::CallerId;
use crate::apply::envelope::Actor;
use crate::apply::outcome::{Answer, Rejection};
use crate::apply::{Context, Effect};
use crate::audit::Event;
use crate::audit::help_desk;
use crate::auth::token::{self, TokenId};
use crate::auth::{change, login};
use crate::directory::account::{By, Class, leaving};
use crate::directory::{notice, participant};
use crate::machine::key;
use crate::primitives::digest::Digest;
use crate::primitives::id::{AccountId, ChangeRequestId, ParticipantId};
use crate::primitives::time::UnixMs;
use crate::state::State;
use crate::topology::cluster;

/// The delegated administrator or operator who sent the command.
pub(super) struct Person {
    pub(super) by: By,
    /// A delegated administrator's participant, or `None` for an operator.
    pub(super) firm: Option<ParticipantId>,
}

impl Person {
    /// Checks that this person manages accounts of this participant and class (R9). A delegated
    /// administrator gets the same rejection for any other account as for a missing one.
    fn check_manages(
        &self,
        participant: &ParticipantId,
        class: Class,
        act: &Act,
    ) -> Result<(), Rejection> {
        match (&self.firm, class) {
            (Some(firm), Class::User | Class::Machine) if firm == participant => Ok(()),
            (Some(_), _) => Err(Rejection::OtherParticipant),
            (None, Class::DelegatedAdmin) => Ok(()),
            (None, Class::User) if act.is_card() => Ok(()),
            // The firm could not make an unfitting change either.
            (None, Class::Machine) => {
                crate::machine::check_fits(act, class).and(Err(Rejection::LookedAfterByAdmins))
            }
            (None, Class::User) => Err(Rejection::LookedAfterByAdmins),
        }
    }
}

pub(crate) fn apply(state: &mut State, context: &Context<'_>, command: &Command) -> Effect {
    let event = Event::new(command.descriptor().kind);
    let person = match person(state, context, command.token()) {
        Ok(person) => person,
        Err(rejection) => return Effect::rejected(rejection, event),
    };
    let event = event.by(&person.by);
    match command {
        // Only `confirm::make` checks what the maker saw, and chooses the removals.
        Command::Make {
            act: Act::ConfirmAccess(_),
            ..
        } => Effect::rejected(Rejection::NotAllowed, event),
        Command::Make {
            id,
            account,
            act,
            verifier,
            reason,
            change_reason,
            seen,
            ..
        } => {
            let new_request = NewRequest {
                id: *id,
                account,
                act,
                verifier: *verifier,
                reason,
                change_reason: *change_reason,
                seen: *seen,
            };
            make(state, context.now, &person, &new_request, event)
        }
        Command::Approve { id, token } => {
            let confirm = |state: &mut State, request: &ChangeRequest| {
                verify_proof(state, context, token.as_ref(), request)
            };
            approve(state, context.now, &person, id, event, confirm)
        }
        Command::Reject { id, reason, .. } => {
            reject(state, context.now, &person, (id, reason), event)
        }
        Command::Withdraw { id, .. } => withdraw(state, context.now, &person, id, event),
        Command::MakeAddresses {
            addresses, reason, ..
        } => {
            let changes: Vec<_> = addresses.iter().map(batch::NewAddress::change).collect();
            batch::make(state, context.now, &person, (&changes, reason), event)
        }
        Command::MakeGrants { grants, reason, .. } => {
            let changes: Vec<_> = grants.iter().map(batch::NewGrant::change).collect();
            batch::make(state, context.now, &person, (&changes, reason), event)
        }
        Command::MakeStaffChanges {
            changes, reason, ..
        } => {
            let changes: Vec<_> = changes.iter().map(batch::StaffChange::change).collect();
            batch::make(state, context.now, &person, (&changes, reason), event)
        }
        Command::MakeConfirmations {
            accounts, reason, ..
        } => confirm::make(state, context.now, &person, (accounts, reason), event),
        Command::DecideMany {
            ids,
            decision,
            token,
        } => batch::decide(state, context, (&person, token), (ids, decision), event),
    }
}

pub(super) fn reject(
    state: &mut State,
    now: UnixMs,
    person: &Person,
    (id, reason): (&ChangeRequestId, &str),
    event: Event,
) -> Effect {
    let found = find_request(state, now, person, id).and_then(|request| {
        check_reason_length(reason)?;
        may_check(state, person, &request)?;
        Ok(request)
    });
    let reason = reason.to_owned();
    let decision = Decision::Rejected { reason };
    decide(state, now, found, decision, person, event)
}

pub(super) fn withdraw(
    state: &mut State,
    now: UnixMs,
    person: &Person,
    id: &ChangeRequestId,
    event: Event,
) -> Effect {
    let found = find_request(state, now, person, id).and_then(|request| {
        let own = request.maker == person.by;
        own.then_some(request).ok_or(Rejection::NotAllowed)
    });
    decide(state, now, found, Decision::Withdrawn, person, event)
}

/// Authenticates the sender. Operators work on the main line only, and delegated administrators on
/// the line that serves logins.
fn person(
    state: &State,
    context: &Context<'_>,
    token: Option<&TokenId>,
) -> Result<Person, Rejection> {
    match (context.actor, token) {
        (Actor::Operator(operator), None) => {
            cluster::may_set(state, context)?;
            Ok(Person {
                by: By::Operator(operator.clone()),
                firm: None,
            })
        }
        (Actor::FrontEnd(_), Some(token)) => {
            state.open_session(context.now)?;
            let token = token::presented(state, context, token)?;
            if !help_desk::administers(state, token) {
                return Err(Rejection::NotAllowed);
            }
            Ok(Person {
                by: By::Account(token.account.clone()),
                firm: Some(token.participant.clone()),
            })
        }
        (
            Actor::Operator(_)
            | Actor::FrontEnd(_)
            | Actor::BackEnd(_)
            | Actor::Node(_)
            | Actor::Script(_),
            Some(_) | None,
        ) => Err(Rejection::NotAllowed),
    }
}

/// The arguments of `Command::Make`.
pub(super) struct NewRequest<'a> {
    pub(super) id: ChangeRequestId,
    pub(super) account: &'a AccountId,
    pub(super) act: &'a Act,
    pub(super) verifier: Option<Digest>,
    pub(super) reason: &'a str,
    pub(super) change_reason: change::Reason,
    pub(super) seen: Option<Digest>,
}

/// Builds the request, if the person manages its account.
pub(super) fn draft(
    state: &State,
    now: UnixMs,
    person: &Person,
    new_request: &NewRequest<'_>,
) -> Result<ChangeRequest, Rejection> {
    let (participant, class) = match new_request.act.new_account() {
        Some(account) => (account.participant.clone(), account.class),
        None => match state.account(new_request.account) {
            Some(account) => (account.participant.clone(), account.class),
            None if person.firm.is_some() => return Err(Rejection::OtherParticipant),
            None => return Err(Rejection::NoSuchAccount),
        },
    };
    person.check_manages(&participant, class, new_request.act)?;
    Ok(ChangeRequest {
        id: new_request.id,
        account: new_request.account.clone(),
        participant,
        class,
        act: new_request.act.clone(),
        verifier: new_request.verifier,
        basis: basis::current_digest(state, new_request.account, new_request.act),
        reason: new_request.reason.to_owned(),
        change_reason: new_request.change_reason,
        maker: person.by.clone(),
        made_at: now,
        expires_at: now.plus(state.policy.change_request_life_ms),
        decided: None,
    })
}

fn make(
    state: &mut State,
    now: UnixMs,
    person: &Person,
    new_request: &NewRequest<'_>,
    event: Event,
) -> Effect {
    let request = match draft(state, now, person, new_request) {
        Ok(request) => request,
        Err(rejection) => return Effect::rejected(rejection, event),
    };
    let event = describe_request(event, &request);
    let checked = check_reason_length(new_request.reason)
        .and_then(|()| check_verifier_digest(&request))
        .and_then(|()| check_preconditions(state, now, &request, new_request.seen))
        .and_then(|()| carry_out::validate(state, now, &request, &person.by))
        .and_then(|()| check_not_duplicate(state, now, &request));
    match checked {
        Ok(()) => {
            limit::evict_finished(state, now, &request.participant);
            state.change_requests.set(request);
            notify_checkers(state, person);
            let carry = state.header.line.carry();
            Effect::done(Answer::Changed { carry }, event)
        }
        Err(rejection) => Effect::rejected(rejection, event),
    }
}

/// Whether the request is open and has not been overtaken, so that a checker could approve it.
pub(super) fn is_waiting(state: &State, now: UnixMs, request: &ChangeRequest) -> bool {
    request.open(now) && maker_still_authorised(state, request) && !basis::outdated(state, request)
}

fn check_not_duplicate(state: &State, now: UnixMs, new: &ChangeRequest) -> Result<(), Rejection> {
    let mut of_firm = state.change_requests.of_participant(&new.participant, now);
    let is_same = |other: &ChangeRequest| {
        other.account == new.account && other.act == new.act && is_waiting(state, now, other)
    };
    match state.rules().refuses_duplicate_change_requests() && of_firm.any(is_same) {
        true => Err(Rejection::DuplicateRequest),
        false => Ok(()),
    }
}

/// Mails the maker's fellow administrators that requests are waiting.
pub(super) fn notify_checkers(state: &mut State, maker: &Person) {
    let Some(firm) = maker
        .firm
        .as_ref()
        .filter(|_| state.rules().notifies_checkers())
    else {
        return;
    };
    let excluded = std::slice::from_ref(&maker.by);
    let checkers: Vec<_> = state.active_admins(firm, excluded).cloned().collect();
    for checker in checkers {
        state.outbox.note(&checker, notice::Kind::RequestsWaiting);
    }
}

pub(super) fn check_reason_length(reason: &str) -> Result<(), Rejection> {
    if (1..=REASON_BYTES_MAX).contains(&reason.len()) {
        return Ok(());
    }
    let problem = format!("a reason has 1 to {REASON_BYTES_MAX} bytes");
    Err(Rejection::BadValues(vec![problem]))
}

/// A request must carry the digest of a card's password hash (verifier) exactly if it includes a
/// card. The checker approves that digest too, or the maker alone could choose the card's password
/// (S25).
fn check_verifier_digest(request: &ChangeRequest) -> Result<(), Rejection> {
    if request.act.brings_card() == request.verifier.is_some() {
        return Ok(());
    }
    let problem = "a card, and nothing else, comes with the digest of its password's verifier";
    Err(Rejection::BadValues(vec![problem.to_owned()]))
}

/// Checks that the participant is below its request limit, that the request's id is unused, and
/// that the account still has the etag that the maker saw.
fn check_preconditions(
    state: &State,
    now: UnixMs,
    request: &ChangeRequest,
    seen: Option<Digest>,
) -> Result<(), Rejection> {
    limit::check(state, now, request)?;
    if state.change_requests.get(&request.id, now).is_some() {
        return Err(Rejection::AlreadySo);
    }
    let current_etag = state
        .account(&request.account)
        .map(|account| account.shown_etag(state));
    if seen.is_some() && seen != current_etag {
        return Err(Rejection::ChangedSince);
    }
    Ok(())
}

/// Returns the request, if it exists and the person may see it.
fn find_request(
    state: &State,
    now: UnixMs,
    person: &Person,
    id: &ChangeRequestId,
) -> Result<ChangeRequest, Rejection> {
    state
        .change_requests
        .get(id, now)
        .filter(|request| {
            let firm = person.firm.as_ref();
            firm.is_none_or(|firm| {
                *firm == request.participant && request.class.is_managed_by_firm()
            })
        })
        .cloned()
        .ok_or(Rejection::NoSuchChangeRequest)
}

fn may_check(state: &State, person: &Person, request: &ChangeRequest) -> Result<(), Rejection> {
    if request.maker == person.by {
        return Err(Rejection::MakerIsChecker);
    }
    match (&person.firm, request.class) {
        (Some(_), Class::User | Class::Machine) | (None, Class::DelegatedAdmin) => Ok(()),
        (Some(_), Class::DelegatedAdmin) => Err(Rejection::OtherParticipant),
        (None, Class::User) if request.act.is_card() => Ok(()),
        (None, Class::User | Class::Machine)
            if state.has_admin(&request.participant, std::slice::from_ref(&request.maker)) =>
        {
            Err(Rejection::LookedAfterByAdmins)
        }
        (None, Class::User | Class::Machine) => Ok(()),
    }
}

/// Whether the maker still has the right to make the request. An operator who was registered again
/// after making it, even with the same key, must make a new request.
fn maker_still_authorised(state: &State, request: &ChangeRequest) -> bool {
    match &request.maker {
        By::Account(id) => state.account(id).is_some_and(|account| {
            account.active()
                && !leaving::has_left(state, account)
                && participant::allows_login(state, account)
                && help_desk::right::may_administer(state, account)
                && account.participant == request.participant
        }),
        By::Operator(id) => state
            .registered(&CallerId::Operator(id.clone()))
            .is_some_and(|known| known.since <= request.made_at),
        By::Policy => false,
    }
}

/// Checks everything that an approval needs, except the checker's step-up or signature.
fn may_approve(
    state: &State,
    now: UnixMs,
    person: &Person,
    request: &ChangeRequest,
) -> Result<(), Rejection> {
    still_open(request, now)?;
    may_check(state, person, request)?;
    if !maker_still_authorised(state, request) {
        return Err(Rejection::MakerNotActive);
    }
    carry_out::validate(state, now, request, &request.maker)?;
    carry_out::validate(state, now, request, &person.by)?;
    match basis::outdated(state, request) {
        true => Err(Rejection::ChangeRequestOutdated),
        false => Ok(()),
    }
}

/// Why `checker`, who may see the request, could not approve it now.
#[must_use]
pub fn approval_refusal(
    state: &State,
    now: UnixMs,
    request: &ChangeRequest,
    checker: &By,
) -> Option<Rejection> {
    let person = Person {
        by: checker.clone(),
        firm: matches!(checker, By::Account(_)).then(|| request.participant.clone()),
    };
    let refusal = may_approve(state, now, &person, request).err()?;
    // A maker needs to know of an outdated request too, to make a new one.
    match refusal == Rejection::MakerIsChecker && basis::outdated(state, request) {
        true => Some(Rejection::ChangeRequestOutdated),
        false => Some(refusal),
    }
}

/// Approves the request if `confirm` accepts the checker's proof.
pub(super) fn approve(
    state: &mut State,
    now: UnixMs,
    person: &Person,
    id: &ChangeRequestId,
    event: Event,
    confirm: impl FnOnce(&mut State, &ChangeRequest) -> Result<(), Rejection>,
) -> Effect {
    let request = match find_request(state, now, person, id) {
        Ok(request) => request,
        Err(rejection) => return Effect::rejected(rejection, event),
    };
    let event = describe_request(event, &request);
    if let Some((Decision::Approved, by, _)) = &request.decided
        && *by == person.by
    {
        let carry = state.header.line.carry();
        return Effect::done(Answer::Changed { carry }, event);
    }
    // The proof comes last: it uses up the checker's step-up, which a rejection would waste.
    let checked = may_approve(state, now, person, &request).and_then(|()| confirm(state, &request));
    if let Err(rejection) = checked {
        return Effect::rejected(rejection, event);
    }
    if let By::Account(checker) = &person.by
        && request.removes_access()
        && state.rules().exempts_removals_from_limits()
    {
        login::refund_step_up(state, checker);
    }
    let former_date = state
        .account(&request.account)
        .and_then(|one| one.leaving.clone());
    let done = carry_out::carry_out(state, now, &request, &person.by);
    state.change_requests.set(ChangeRequest {
        decided: Some((Decision::Approved, person.by.clone(), now)),
        ..request.clone()
    });
    if request.act == Act::Delete {
        super::erase_personal_data(state, &request.participant, Some(&request.account));
    }
    let carry = state.header.line.carry();
    let mut effect = Effect::done(Answer::Changed { carry }, event);
    effect.events.push(done.by(&person.by));
    let reviewed = confirm::review_removals(state, now, &request, &person.by);
    effect.events.extend(reviewed);
    if let Some(key) = request.act.new_account().and_then(|new| new.key.as_ref())
        && let Some(account) = state.account(&request.account)
    {
        let added = key::event(
            crate::audit::Kind::MachineKeyAdded,
            account,
            key.id,
            &request.reason,
        );
        effect.events.push(added.by(&person.by));
    }
    if matches!(request.act, Act::Create(_) | Act::Resume)
        && let Some(account) = state.account(&request.account)
        && account.leaving != former_date
    {
        effect.events.push(leaving::event(account).by(&person.by));
    }
    effect
}

/// Verifies that the checker confirmed this approval: a delegated administrator by a step-up, an
/// operator by a signature.
fn verify_proof(
    state: &mut State,
    context: &Context<'_>,
    token: Option<&TokenId>,
    request: &ChangeRequest,
) -> Result<(), Rejection> {
    match token {
        Some(token) => {
            let act = change::Act::ApproveChange(request.id);
            change::use_step_up(state, context, token, &act)
        }
        None => approval::current_approval(state, context, &request.approved_as()).map(|_| ()),
    }
}

fn still_open(request: &ChangeRequest, now: UnixMs) -> Result<(), Rejection> {
    match request.decided {
        Some(_) => Err(Rejection::ChangeRequestDecided),
        None if request.open(now) => Ok(()),
        None => Err(Rejection::ChangeRequestExpired),
    }
}

/// Rejects or withdraws a request, without applying the change.
fn decide(
    state: &mut State,
    now: UnixMs,
    found: Result<ChangeRequest, Rejection>,
    decision: Decision,
    person: &Person,
    event: Event,
) -> Effect {
    let request = match found {
        Ok(request) => request,
        Err(rejection) => return Effect::rejected(rejection, event),
    };
    let mut event = describe_request(event, &request);
    if let Decision::Rejected { reason } = &decision
        && state.rules().records_checkers_reasons()
    {
        // The maker's reason is in the record of the request.
        event = with_reason(event, &request, reason);
    }
    if let Err(rejection) = still_open(&request, now) {
        return Effect::rejected(rejection, event);
    }
    state.change_requests.set(ChangeRequest {
        decided: Some((decision, person.by.clone(), now)),
        ..request
    });
    let carry = state.header.line.carry();
    Effect::done(Answer::Changed { carry }, event)
}

pub(super) fn describe_request(mut event: Event, request: &ChangeRequest) -> Event {
    event.account = Some(request.account.clone());
    event.participant = Some(request.participant.clone());
    event.class = Some(request.class);
    let role = if let Act::GrantRole(role) = &request.act {
        Some(role.clone())
    } else {
        None
    };
    let event = event.facts(crate::audit::Facts::ChangeRequest {
        id: request.id.to_string(),
        change: Some(request.act.kind()),
        role,
    });
    with_reason(event, request, &request.reason)
}

fn with_reason(event: Event, request: &ChangeRequest, reason: &str) -> Event {
    let (kind, id) = (request.act.kind(), request.id);
    if let Act::GrantRole(role) = &request.act {
        return event
            .detail(format!("{kind} ({id}) {role}: {reason}"))
            .reason(reason);
    }
    // The record has the key or the date nowhere else.
    let reason = if let Act::AddKey(key) = &request.act {
        format!("key {}: {reason}", key.id)
    } else if let Act::SetLeavingDate(day) = request.act {
        format!("{}: {reason}", leaving::describe(day))
    } else {
        reason.to_owned()
    };
    event
        .detail(format!("{kind} ({id}): {reason}"))
        .reason(reason)
}
