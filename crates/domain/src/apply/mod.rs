//! Applies a log entry to the state: validate, change, audit. It is deterministic and cannot fail.

pub(crate) mod descriptor;
pub mod early_requests;
pub mod envelope;
pub mod outcome;
pub mod planted;
pub mod request;
pub mod rules;

use std::sync::Arc;

use crate::access::approval::{Act, Approval};
use crate::access::update::CompletedUpdate;
use crate::access::{keys, registration, script};
use crate::apply::descriptor::Descriptor;
use crate::apply::envelope::{Actor, Command, Envelope};
use crate::apply::outcome::{Answer, Outcome, Rejection};
use crate::apply::request::{ExecutedRequest, RequestLookup, RequestStatus};
use crate::audit::access::recorder::AccessBefore;
use crate::audit::disruption::{self, ServiceBefore};
use crate::audit::help_desk::{Attempt, Reference, diagnose, later_causes};
use crate::audit::{self, Event, Kind, Verdict};
use crate::auth::token::TokenId;
use crate::auth::{change, initiation, login, token};
use crate::auth::{migration, revocation};
use crate::directory::participant;
use crate::directory::{access_review, account, change_request, notice};
use crate::drill::keeping_missed;
use crate::line::{LineId, LogId};
use crate::primitives::digest::Digest;
use crate::primitives::text::format_name;
use crate::primitives::time::UnixMs;
use crate::removal::{self, declare};
use crate::schedule::calendar;
use crate::schedule::session;
use crate::sso::{self, client_login::EndingsCursor};
use crate::state::State;
use crate::topology::{centre, cluster};
use crate::topology::{promotion, protection, witness};

/// Maximum number of expired records that one entry removes from each table.
const REMOVALS_PER_ENTRY: usize = 64;

/// The result of applying a log entry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Applied {
    /// The outcome that is returned to the caller.
    pub outcome: Outcome,
    /// The audit records. Empty if the line could not accept the entry, for example because it is a
    /// closed branch.
    pub audit: Vec<audit::Row>,
    /// The same records, as they were encoded for the hash chain.
    pub encoded: Vec<audit::EncodedRow>,
}

/// The inputs of a command handler, apart from the state and the command.
pub(crate) struct Context<'a> {
    /// The current time: the later of the line's clock and this entry's timestamp.
    pub(crate) now: UnixMs,
    /// The line's clock before this entry.
    pub(crate) previous: UnixMs,
    /// The id of the entry being applied.
    pub(crate) at: LogId,
    /// The sender of the command.
    pub(crate) actor: &'a Actor,
    /// The sender's name, as written in request deduplication records and audit records.
    caller: Arc<str>,
    /// The operator's signed approval, if the command has one.
    pub(crate) approval: Option<&'a Approval>,
    /// For a partial update, the operation as it was signed, without the fields that it keeps.
    pub(crate) signed: Option<&'a Act>,
    /// The digest of the whole state before this entry. Set only if the entry starts a branch,
    /// restores a backup or promotes a centre.
    pub(crate) genesis: Option<Digest>,
}

/// The result of a command handler, with its audit events.
pub(crate) struct Effect {
    pub(crate) result: outcome::Result,
    pub(crate) events: Vec<Event>,
    /// The token that the command issued, if any.
    pub(crate) token: Option<TokenId>,
    /// Whether the server's response contains a secret. Secrets are never stored for deduplication,
    /// so such a response cannot be repeated for a retry.
    pub(crate) holds_secret: bool,
}

impl Effect {
    pub(crate) fn done(response: Answer, event: Event) -> Self {
        Self {
            result: outcome::Result::Done(response),
            events: vec![event],
            token: None,
            holds_secret: false,
        }
    }

    pub(crate) fn failed(response: Answer, event: Event) -> Self {
        Self {
            result: outcome::Result::FailedAttempt(response),
            events: vec![event],
            token: None,
            holds_secret: false,
        }
    }

    pub(crate) fn rejected(rejection: Rejection, event: Event) -> Self {
        Self {
            result: outcome::Result::Rejected(rejection),
            events: vec![event],
            token: None,
            holds_secret: false,
        }
    }

    pub(crate) fn with_secret(mut self) -> Self {
        self.holds_secret = true;
        self
    }
}

/// Applies the log entry with id `at` to the state.
///
/// `line` identifies the Raft group. The entry must be addressed to that line, and `state` must be
/// that line's state, or its genesis if this is a branch's first entry.
pub fn apply(state: &mut State, line: &LineId, at: LogId, envelope: &Envelope) -> Applied {
    let unapplied = |state: &State, rejection| Applied {
        outcome: Outcome {
            at,
            clock: state.header.clock,
            result: outcome::Result::Rejected(rejection),
        },
        audit: Vec::new(),
        encoded: Vec::new(),
    };
    // A closed branch's state is recorded as evidence, so nothing may change, not even the clock.
    if state.header.ended {
        return unapplied(state, Rejection::LineEnded);
    }
    if state.founding.is_none() && !matches!(envelope.command, Command::Cluster(_)) {
        return unapplied(state, Rejection::NotFounded);
    }
    if !is_for_line(state, line, envelope) && !planted::is(planted::Fault::LeakFromBranch) {
        return unapplied(state, Rejection::LineChanged);
    }
    let clock = state.header.clock;
    // Hash the starting state now, before this entry changes it by advancing the clock (I1).
    let begins = starts_branch(envelope) || restores(envelope) || promotes(envelope);
    let genesis = begins.then(|| state.digests().full);
    // Timestamps come from different nodes' clocks, so take the maximum: the line's clock must
    // never run backwards.
    let now = clock.max(envelope.at);
    let (command, approval) = if let Command::Signed(signed) = &envelope.command {
        (&signed.command, Some(&signed.approval))
    } else {
        (&envelope.command, None)
    };
    let descriptor = command.descriptor();
    let update = CompletedUpdate::from_command(state, command);
    let command = update.as_ref().map_or(command, |update| &update.command);
    let context = Context {
        now,
        previous: clock,
        at,
        actor: &envelope.actor,
        caller: state.requests.shared_name(&format_name(&envelope.actor)),
        approval,
        signed: update.as_ref().and_then(|update| update.signed.as_ref()),
        genesis,
    };
    let jumps = now.since(clock) > state.policy.clock_jump_ms && !may_jump(state, envelope);
    let effect = if jumps {
        Effect::rejected(Rejection::ClockJump, Event::new(descriptor.kind))
    } else {
        audit::retention::note_clock(state, now);
        state.header.clock = now;
        // Request ids up to `requests_from` are refused, because their deduplication records may be
        // gone. Never lower it, even if `request_life_ms` grows, or a retry could run twice.
        let expired_before = now.minus(state.policy.request_life_ms);
        state.header.requests_from = state.header.requests_from.max(expired_before);
        let access = AccessBefore::capture(state, line);
        let endings = EndingsCursor::new(state);
        remove_ended(state, now);
        let before = ServiceBefore::capture(state, command);
        let windows = state.header.withdrawn.clone();
        let mut effect = declare::recording(state, descriptor.removes, |state| {
            let mut effect = execute(state, line, &context, envelope, command, &descriptor);
            if let Some(update) = &update {
                update.annotate(&mut effect);
            }
            effect
        });
        if let Some(before) = before {
            before.compare(state, &mut effect.events);
        }
        let withdrawals = session::withdrawn::events(windows.as_ref(), state);
        effect.events.extend(withdrawals);
        session::shadow::cancel_for_real_work(state, &context, &mut effect);
        state.erase_some();
        access_review::follow_policy(state);
        endings.end_client_logins(state);
        if let Some(before) = access {
            before.compare(state, &context, command, &mut effect);
        }
        effect
    };
    crate::machine::notice::address_to_administrators(state);
    // In a shadow drill the main line keeps serving and sends the mail, so the branch must send
    // none.
    if session::shadow::is_branch(state) {
        state.outbox = notice::Outbox::default();
    }
    state
        .outbox
        .enqueue_staged(at, state.header.clock, &state.calendar.zone);
    state.header.applied = at;
    let (audit, encoded) = record(state, &context, envelope, &effect.result, effect.events);
    let outcome = Outcome {
        at,
        clock: state.header.clock,
        result: effect.result,
    };
    if !jumps {
        record_request(
            state,
            line,
            envelope,
            context.caller,
            &outcome,
            effect.token,
            effect.holds_secret,
        );
    }
    Applied {
        outcome,
        audit,
        encoded,
    }
}

fn promotes(envelope: &Envelope) -> bool {
    matches!(envelope.command, Command::Promote(_))
}

fn starts_branch(envelope: &Envelope) -> bool {
    matches!(
        envelope.command,
        Command::Session(
            session::Command::BranchStart { .. } | session::Command::BeginUnplanned { .. }
        )
    )
}

/// Whether the envelope bootstraps a cluster from a backup.
fn restores(envelope: &Envelope) -> bool {
    matches!(
        &envelope.command,
        Command::Cluster(cluster::Command::Found(founding)) if founding.restored.is_some()
    )
}

/// Whether both the envelope and the state belong to `line`.
fn is_for_line(state: &State, line: &LineId, envelope: &Envelope) -> bool {
    let is_genesis = state.header.line == LineId::Main && *line != LineId::Main;
    envelope.line == *line
        && (state.header.line == *line || (is_genesis && starts_branch(envelope)))
}

/// Whether the entry may move the clock further than `clock_jump_ms`. This holds for bootstrap, a
/// promotion, a valid `AdvanceClock`, and a branch's first entry (which no `AdvanceClock` can
/// precede).
fn may_jump(state: &State, envelope: &Envelope) -> bool {
    state.founding.is_none()
        || starts_branch(envelope)
        || promotes(envelope)
        || matches!(
            &envelope.command,
            Command::Cluster(cluster::Command::AdvanceClock { offset_ms, .. })
                if cluster::may_advance(state, &envelope.actor, *offset_ms).is_ok()
        )
}

/// Returns the stored result for a retried request. Otherwise checks and dispatches the command.
fn execute(
    state: &mut State,
    line: &LineId,
    context: &Context<'_>,
    envelope: &Envelope,
    command: &Command,
    descriptor: &Descriptor<'_>,
) -> Effect {
    if let Some(key) = envelope.request {
        let lookup = RequestLookup {
            caller: &context.caller,
            method: descriptor.method,
            key,
            line,
        };
        let known = state.requests.look_up(&state.header, &lookup);
        let kind = descriptor.kind;
        match known {
            RequestStatus::New => {}
            RequestStatus::Refused(rejection) => {
                return Effect::rejected(rejection, Event::new(kind));
            }
            RequestStatus::ExecutedRequest(record) => {
                let mut event = Event::new(Kind::Repeated).detail(&*record.method.0);
                let (request, first) = ((context.actor, Some(key)), &record.outcome);
                event.attempt.retry_of =
                    Reference::for_refusal(request, &first.result, first.clock);
                let unseen = record.token;
                let result = record.outcome.result.clone();
                let secret = record.held_secret;
                if secret && matches!(result, outcome::Result::Done(_)) {
                    // A retry means that the caller never received the token, so end it.
                    if let Some(unseen) = unseen {
                        state.short_lived.tokens.end(&unseen);
                    }
                    return Effect::rejected(Rejection::AlreadyDone, event);
                }
                return Effect {
                    result,
                    events: vec![event],
                    token: None,
                    holds_secret: false,
                };
            }
        }
    }
    if let Some(key) = keys::retired_key_in(state, descriptor) {
        let event = Event::new(descriptor.kind);
        return Effect::rejected(Rejection::KeyRetired { key }, event);
    }
    if let Err(rejection) = registration::check_caller_allowed(state, context.actor, command) {
        return Effect::rejected(rejection, Event::new(descriptor.kind));
    }
    match command {
        Command::Cluster(command) => cluster::apply(state, context, command),
        Command::Session(command) => session::apply(state, line, context, command),
        Command::SetCalendar(calendar) => keeping_missed(state, context, |state| {
            calendar::set(state, context, calendar)
        }),
        Command::SetPolicy { policy, seen } => {
            cluster::set_policy(state, context, policy, seen.as_ref())
        }
        Command::Account(command) => account::apply(state, context, command),
        Command::Participant(command) => participant::apply(state, context, command),
        Command::ChangeRequest(command) => change_request::apply(state, context, command),
        Command::Migration(command) => migration::apply(state, context, command),
        Command::SetRevocationList(list) => revocation::set(state, context, list),
        Command::Login(command) => login::apply(state, context, command),
        Command::Token(command) => token::apply(state, context, command),
        Command::Initiation(command) => initiation::apply(state, context, command),
        Command::Change(command) => change::apply(state, context, command),
        Command::Notice(command) => notice::apply(state, context, command),
        Command::Registration(command) => registration::apply(state, context, command),
        Command::Script(command) => script::apply(state, context, command),
        Command::WithdrawApproval(withdrawal) => withdrawal.apply(state, context),
        Command::RecordOutage(outage) => outage.apply(state, context),
        // An approval covers one operation, so these cannot be nested.
        Command::Signed(_) | Command::Partial(_) => {
            Effect::rejected(Rejection::NotAllowed, Event::new(descriptor.kind))
        }
        Command::Keys(command) => keys::apply(state, context, command),
        Command::Protection(command) => protection::apply(state, context, *command),
        Command::Centre(command) => keeping_missed(state, context, |state| {
            centre::apply(state, context, command)
        }),
        Command::Sso(command) => sso::apply(state, context, command),
        Command::Witness(command) => witness::apply(state, context, command),
        Command::Removal(command) => removal::apply(state, context, command),
        Command::Promote(begin) => keeping_missed(state, context, |state| {
            promotion::begin(state, context, begin)
        }),
    }
}

fn remove_ended(state: &mut State, now: UnixMs) {
    let tokens_until = disruption::tokens_removable_until(state, now);
    let short = &mut state.short_lived;
    short.tokens.remove_ended(tokens_until, REMOVALS_PER_ENTRY);
    short.logins.remove_ended(now, REMOVALS_PER_ENTRY);
    short.activations.remove_ended(now, REMOVALS_PER_ENTRY);
    short.procedures.remove_ended(now, REMOVALS_PER_ENTRY);
    short.challenges.remove_ended(now, REMOVALS_PER_ENTRY);
    state.change_requests.remove_ended(now, REMOVALS_PER_ENTRY);
    state.reviews.remove_ended(now, REMOVALS_PER_ENTRY);
    state.proposals.remove_ended(now, REMOVALS_PER_ENTRY);
    state.pending.remove_ended(now, REMOVALS_PER_ENTRY);
    state.grants.remove_ended(now, REMOVALS_PER_ENTRY);
    state.outbox.remove_ended(now, REMOVALS_PER_ENTRY);
    state.sso.remove_ended(now, REMOVALS_PER_ENTRY);
    state.unknown.remove_ended(now, REMOVALS_PER_ENTRY);
    state.lost.remove_ended(now, REMOVALS_PER_ENTRY);
    state.used_steps.remove_ended(now, REMOVALS_PER_ENTRY);
    state
        .requests
        .remove_ended(&state.header, REMOVALS_PER_ENTRY);
}

/// Converts the events to audit records and appends them to the hash chain.
fn record(
    state: &mut State,
    context: &Context<'_>,
    envelope: &Envelope,
    result: &outcome::Result,
    events: Vec<Event>,
) -> (Vec<audit::Row>, Vec<audit::EncodedRow>) {
    let verdict = match result {
        outcome::Result::Done(_) => Verdict::Done,
        outcome::Result::FailedAttempt(_) => Verdict::Failed,
        outcome::Result::Rejected(rejection) => Verdict::Rejected(rejection.code()),
    };
    // Store the approval in the first audit record, so that it can be verified later.
    let mut approval = context.approval.filter(|_| verdict == Verdict::Done);
    let done = verdict == Verdict::Done;
    let has_facts = state.rules().records_facts();
    let has_all_facts = state.rules().records_all_facts();
    let has_reasons = state.rules().records_reasons();
    // Only a front end sees the person. Any other caller could name an address of its choice.
    let address = envelope
        .address
        .filter(|_| has_facts && matches!(context.actor, Actor::FrontEnd(_)));
    let mut rows = Vec::with_capacity(events.len());
    let mut encoded = Vec::with_capacity(events.len());
    let request = (context.actor, envelope.request);
    let mut reference = Reference::for_refusal(request, result, state.header.clock);
    for event in events {
        let mut attempt = event.attempt;
        // A retry within the same second has no reference of its own.
        let own = reference
            .take()
            .filter(|own| attempt.retry_of != Some(*own));
        attempt.reference = attempt.reference.or(own);
        let has_attempt = state.rules().records_attempts() && attempt != Attempt::default();
        if attempt.retry_of.is_none() {
            diagnose::complete(&mut attempt, result);
        }
        let actor = String::from(&*context.caller);
        // An event that names nobody may be about another firm, which must not see the address.
        let address = address.filter(|_| event.by.is_some());
        // Even somebody's refused command erases accounts of a deleted participant.
        let (verdict, address) = match event.kind == Kind::AccessChanged {
            true => (&Verdict::Done, None),
            false => (&verdict, address),
        };
        let mut detail = event.detail;
        let mut facts = event.facts.filter(|_| has_facts);
        if !has_all_facts {
            facts = facts.and_then(audit::Facts::before_v8);
            if has_attempt {
                later_causes::store(&mut attempt, verdict, &mut detail);
            }
        }
        let row = audit::Row {
            sequence: state.header.audit.sequence,
            previous: state.header.audit.hash,
            log: context.at,
            at: state.header.clock,
            session: state.header.current.clone(),
            kind: event.kind,
            verdict: verdict.clone(),
            by: event.by.unwrap_or_else(|| actor.clone()),
            actor,
            account: event.account,
            participant: event.participant,
            class: event.class,
            portal: event.portal,
            method: event.method,
            repeat: event.repeat,
            detail,
            access: event.access.map(Box::new),
            approval: approval.take().cloned().map(Box::new),
            approved: event.approved.filter(|_| done).map(Box::new),
            facts: facts.map(Box::new),
            address,
            attempt: has_attempt.then(|| Box::new(attempt)),
            removed: event.removed.map(Box::new),
            rules: has_reasons.then_some(state.header.rules_version),
            reason: event.reason.filter(|_| has_reasons),
            ordered_by: if has_reasons {
                event.ordered_by
            } else {
                Vec::new()
            },
        };
        let stored = row.encode();
        state.header.audit = stored.head;
        encoded.push(stored);
        rows.push(row);
    }
    (rows, encoded)
}

fn record_request(
    state: &mut State,
    line: &LineId,
    envelope: &Envelope,
    caller: Arc<str>,
    outcome: &Outcome,
    token: Option<TokenId>,
    held_secret: bool,
) {
    let Some(key) = envelope.request else { return };
    // Store no deduplication record if the request id itself was rejected. The id may already have
    // a record for a different request body, or on another line.
    let refused = match &outcome.result {
        outcome::Result::Rejected(
            Rejection::LineChanged
            | Rejection::RequestIdMalformed
            | Rejection::RequestTooOld
            | Rejection::RequestFromTheFuture
            | Rejection::RequestBodyDiffers
            | Rejection::AlreadyDone
            | Rejection::TooMany
            | Rejection::CodesPaused { .. }
            // These two errors mean that the person is unauthenticated and nothing changed, so a
            // deduplication record would only use memory.
            | Rejection::ProcedureEnded
            | Rejection::TokenEnded,
        ) => true,
        // A record would refuse the retry too, long after the cause has gone.
        outcome::Result::Rejected(why) => {
            why.invites_retry() && state.rules().forgets_retryable_refusals()
        }
        outcome::Result::Done(_) | outcome::Result::FailedAttempt(_) => false,
    };
    let answered = ExecutedRequest {
        caller,
        id: key.id,
        method: envelope.command.method().into(),
        body: key.body,
        line: line.clone(),
        outcome: outcome.clone(),
        token,
        held_secret,
        ends_at: key
            .id
            .minted_at()
            .unwrap_or(state.header.clock)
            .max(state.header.clock)
            .plus(state.policy.request_life_ms),
    };
    if !refused {
        let limits = planted::request_limits();
        state.requests.insert(&state.header, answered, limits);
    }
}

/// Formats the keyed hash that stands in the audit trail for a user id that matches no account.
pub(crate) fn unknown_id_label(id: &Digest) -> String {
    format!("unknown user id {id}")
}
