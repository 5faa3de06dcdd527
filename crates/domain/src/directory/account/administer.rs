//! Account administration.
//!
//! A delegated administrator manages the participant's users. An operator manages delegated
//! administrators, and can remove anyone's access.

use super::lost::{self, Resettable};
use super::suspension::{self, Suspension, SuspensionCause};
use super::{
    Account, By, Command, Status, import, leaving, review, roles, spoken_codes, stolen, unused,
};
use crate::apply::envelope::Actor;
use crate::apply::outcome::{Answer, Rejection};
use crate::apply::{Context, Effect};
use crate::audit::{Event, Kind, RepeatReason};
use crate::audit::{Facts, help_desk};
use crate::auth::authenticator::{self, AuthenticatorId};
use crate::auth::factor::Method;
use crate::auth::migration::Switch;
use crate::auth::token::{self, TokenId};
use crate::directory::access_review;
use crate::directory::participant::Participant;
use crate::line::LineId;
use crate::machine;
use crate::primitives::digest::Digest;
use crate::primitives::id::AccountId;
use crate::state::State;
use crate::topology::cluster;

pub(crate) fn apply(state: &mut State, context: &Context<'_>, command: &Command) -> Effect {
    match command {
        Command::ApproveImport { terms } => import::approve(state, context, terms),
        Command::Import {
            participants,
            accounts,
            part,
        } => import::import_part(state, context, participants, accounts, part.as_ref()),
        Command::ImportRoles {
            grants,
            import: id,
            index,
        } => import::import_roles(state, context, grants, (id, *index)),
        Command::RemoveRole {
            account,
            token,
            role,
            reason,
        } => match authorise_target(state, context, account, token.as_ref()) {
            Ok((account, by)) => {
                let effect = roles::remove(state, context.now, (account, &by), role, reason);
                review::add_for_review(state, context, &by, effect)
            }
            Err(rejection) => reject_for_account(rejection, Event::new(Kind::RoleRemoved), account),
        },
        Command::Suspend {
            account,
            token,
            reason,
        } => {
            let event = Event::new(Kind::AccountSuspended);
            match authorise_target(state, context, account, token.as_ref()) {
                Ok((account, by)) => {
                    let effect = suspend(state, context, account, by.clone(), reason);
                    review::add_for_review(state, context, &by, effect)
                }
                Err(rejection) => reject_for_account(rejection, event, account),
            }
        }
        Command::SuspendLeavers => leaving::suspend_due(state, context),
        Command::WarnUnused { accounts, total } => unused::warn(state, context, accounts, *total),
        Command::SuspendUnused(accounts) => unused::suspend(state, context, accounts),
        Command::WarnOfKeyExpiry => machine::expiry::warn_due(state, context),
        Command::RemoveKey {
            account,
            token,
            key,
            reason,
        } => match authorise_target(state, context, account, token.as_ref()) {
            Ok((account, by)) => {
                let effect = machine::key::remove(state, account, &by, *key, reason);
                review::add_for_review(state, context, &by, effect)
            }
            Err(rejection) => {
                reject_for_account(rejection, Event::new(Kind::MachineKeyRemoved), account)
            }
        },
        Command::ReportStolen {
            account,
            token,
            reason,
        } => match authorise_target(state, context, account, token.as_ref()) {
            Ok(found) => stolen::report(state, context, found, reason),
            Err(rejection) => {
                reject_for_account(rejection, Event::new(command.descriptor().kind), account)
            }
        },
        Command::RevokeOtp { account, reason } => revoke_otp(state, context, account, reason),
        Command::RevokeAuthenticator {
            account,
            token,
            authenticator,
            reason,
        } => authorise_target(state, context, account, token.as_ref())
            .and_then(|found| revoke_authenticator(state, context, found, *authenticator, reason))
            .unwrap_or_else(|rejection| {
                reject_for_account(rejection, Event::new(command.descriptor().kind), account)
            }),
        Command::RevokeCard {
            account,
            token,
            reason,
        } => match authorise_target(state, context, account, token.as_ref()) {
            Ok((account, by)) => {
                let effect = revoke_card(state, context, account, &by, reason);
                review::add_for_review(state, context, &by, effect)
            }
            Err(rejection) => reject_for_account(rejection, Event::new(Kind::CardRevoked), account),
        },
        Command::DisableMethod {
            account,
            token,
            method,
            from,
            reason,
        } => match authorise_target(state, context, account, token.as_ref()) {
            Ok((account, by)) => {
                let switch = from.map_or(Switch::Off, Switch::OffFrom);
                let effect =
                    disable_method(state, context, account, &by, (*method, switch), reason);
                review::add_for_review(state, context, &by, effect)
            }
            Err(rejection) => reject_for_account(rejection, Event::new(Kind::MethodsSet), account),
        },
        Command::SetTitle {
            account,
            token,
            title,
            seen,
        } => {
            let target = authorise_target(state, context, account, token.as_ref())
                .and_then(|found| check_operator_scope(state, found, &[]))
                .and_then(|found| check_may_grant_access(state, context).map(|()| found))
                .and_then(|found| match seen {
                    Some(seen) if *seen != found.0.shown_etag(state) => {
                        Err(Rejection::ChangedSince)
                    }
                    Some(_) | None => Ok(found),
                });
            match target {
                Ok((account, by)) => set_title(state, account, &by, title),
                Err(rejection) => {
                    reject_for_account(rejection, Event::new(Kind::AccountRenamed), account)
                }
            }
        }
        Command::SetParticipant {
            participant,
            new,
            seen,
        } => set_participant(state, context, participant, *new, *seen),
        Command::IssueActivationCode {
            account,
            token,
            code,
        } => spoken_codes::issue_one(state, context, token.as_ref(), account, code),
        Command::IssueActivationCodes { codes, token } => {
            spoken_codes::issue_many(state, context, token, codes)
        }
        Command::EndTokens {
            account,
            one,
            token,
            reason,
        } => match authorise_target(state, context, account, token.as_ref()) {
            Ok((account, by)) => end_tokens(state, context, &account, &by, (one.as_ref(), reason)),
            Err(rejection) => reject_for_account(rejection, Event::new(Kind::TokensEnded), account),
        },
        Command::Review { act, token } => review::review(state, context, *act, token.as_ref()),
        Command::RemindOfAccessReviews => access_review::remind::remind_due(state, context),
    }
}

fn reject_for_account(rejection: Rejection, mut event: Event, account: &AccountId) -> Effect {
    event.account = Some(account.clone());
    Effect::rejected(rejection, event)
}

/// Returns the target account and the authorised actor. An operator may remove anyone's access. A
/// delegated administrator may manage only its own participant's users (R9, R47). It gets the same
/// rejection for any other account as for a missing one.
pub(super) fn authorise_target(
    state: &State,
    context: &Context<'_>,
    account: &AccountId,
    token: Option<&TokenId>,
) -> Result<(Account, By), Rejection> {
    match (context.actor, token) {
        (Actor::Operator(operator), None) => {
            let account = state
                .account(account)
                .filter(|account| !state.is_deleted(account))
                .ok_or(Rejection::NoSuchAccount)?;
            Ok((account.clone(), By::Operator(operator.clone())))
        }
        (Actor::FrontEnd(_), Some(token)) => {
            let token = token::presented(state, context, token)?;
            if !help_desk::administers(state, token) {
                return Err(Rejection::NotAllowed);
            }
            let account = state
                .account(account)
                .filter(|account| account.class.is_managed_by_firm() && !state.is_deleted(account))
                .filter(|account| account.participant == token.participant)
                .ok_or(Rejection::OtherParticipant)?;
            Ok((account.clone(), By::Account(token.account.clone())))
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

/// An operator may rename a user or grant a user access only if the user's participant has no
/// active delegated administrator (R9). Administrators in `excluded` do not count.
pub(super) fn check_operator_scope(
    state: &State,
    found: (Account, By),
    excluded: &[By],
) -> Result<(Account, By), Rejection> {
    let (account, by) = found;
    if matches!(by, By::Operator(_))
        && account.class.is_managed_by_firm()
        && state.has_admin(&account.participant, excluded)
    {
        return Err(Rejection::LookedAfterByAdmins);
    }
    Ok((account, by))
}

/// Checks that access may be granted now. An operator on the main line may do so unless the line is
/// paused. In every other case, a session must be open.
pub(super) fn check_may_grant_access(
    state: &State,
    context: &Context<'_>,
) -> Result<(), Rejection> {
    match context.actor {
        Actor::Operator(_) if state.header.line == LineId::Main => match &state.header.paused_for {
            Some(session) => Err(Rejection::BranchOpen {
                session: session.clone(),
            }),
            None => Ok(()),
        },
        Actor::Operator(_)
        | Actor::FrontEnd(_)
        | Actor::BackEnd(_)
        | Actor::Node(_)
        | Actor::Script(_) => state.open_session(context.now).map(|_| ()),
    }
}

/// Suspends the account at once, even on a paused main line.
fn suspend(
    state: &mut State,
    context: &Context<'_>,
    mut account: Account,
    by: By,
    reason: &str,
) -> Effect {
    let event = Event::for_account(Kind::AccountSuspended, &account)
        .by(&by)
        .because(reason);
    if !account.active() {
        return Effect::rejected(Rejection::AlreadySo, event);
    }
    let why = Suspension::new(SuspensionCause::Decision, context.now, &by, reason);
    suspension::record(state, &mut account, why);
    account.status = Status::Suspended {
        at: context.now,
        by,
    };
    account.taken_at = Some(context.now);
    state.short_lived.tokens.end_for_account(&account.id);
    state.put_account(account);
    let carry = state.header.line.carry();
    Effect::done(
        Answer::Changed { carry },
        event.repeat(RepeatReason::Suspension),
    )
}

fn revoke_otp(
    state: &mut State,
    context: &Context<'_>,
    account: &AccountId,
    reason: &str,
) -> Effect {
    let event = Event::new(Kind::OtpRevoked);
    let (mut account, by) = match authorise_target(state, context, account, None) {
        Ok(found) => found,
        Err(rejection) => return reject_for_account(rejection, event, account),
    };
    let event = Event::for_account(Kind::OtpRevoked, &account)
        .facts(Facts::Revocation { is_repeat: false })
        .because(reason);
    if let Err(rejection) = machine::check_is_person(account.class) {
        return Effect::rejected(rejection, event);
    }
    if account.otp.is_none() && !lost::is_unreported(state, &account, &Resettable::TWO_FACTOR) {
        return Effect::rejected(Rejection::AlreadySo, event);
    }
    account.revoke_otp();
    lost::note(state, &mut account, &Resettable::TWO_FACTOR, true);
    account.taken_at = Some(context.now);
    state.short_lived.tokens.end_for_account(&account.id);
    state.put_account(account);
    let carry = state.header.line.carry();
    let effect = Effect::done(
        Answer::Changed { carry },
        event.repeat(RepeatReason::OtpRevocation),
    );
    review::add_for_review(state, context, &by, effect)
}

/// Ends one or all of the account's tokens. If any token was ended, a second person must review
/// that afterwards.
fn end_tokens(
    state: &mut State,
    context: &Context<'_>,
    account: &Account,
    by: &By,
    (one, reason): (Option<&TokenId>, &str),
) -> Effect {
    let tokens = &mut state.short_lived.tokens;
    let count = match one {
        None => tokens.end_for_account(&account.id),
        Some(one) => {
            let own = tokens.get(one, context.now);
            let own = own.is_some_and(|own| own.account == account.id);
            u32::from(own && tokens.end(one))
        }
    };
    let mut event = Event::for_account(Kind::TokensEnded, account)
        .by(by)
        .reason(reason);
    event.detail = (!reason.is_empty()).then(|| reason.to_owned());
    let effect = Effect::done(Answer::TokensEnded { count }, event);
    match count {
        0 => effect,
        _ => review::add_for_review(state, context, by, effect),
    }
}

/// Revoking the last authenticator does not reset the channel, which takes two people.
fn revoke_authenticator(
    state: &mut State,
    context: &Context<'_>,
    (mut account, by): (Account, By),
    id: AuthenticatorId,
    reason: &str,
) -> Result<Effect, Rejection> {
    let event = authenticator::remove(&mut account, id)?;
    account.taken_at = Some(context.now);
    account.invalidate_procedures();
    state.short_lived.tokens.end_for_account(&account.id);
    state.put_account(account);
    let carry = state.header.line.carry();
    let effect = Effect::done(Answer::Changed { carry }, event.by(&by).because(reason));
    Ok(review::add_for_review(state, context, &by, effect))
}

fn revoke_card(
    state: &mut State,
    context: &Context<'_>,
    mut account: Account,
    by: &By,
    reason: &str,
) -> Effect {
    let event = Event::for_account(Kind::CardRevoked, &account)
        .by(by)
        .because(reason);
    if let Err(rejection) = machine::check_is_person(account.class) {
        return Effect::rejected(rejection, event);
    }
    if account.card.take().is_none() {
        return Effect::rejected(Rejection::AlreadySo, event);
    }
    account.taken_at = Some(context.now);
    account.attempts.remove(&Method::Smartcard);
    account.invalidate_procedures();
    state.short_lived.tokens.end_for_account(&account.id);
    state.put_account(account);
    let carry = state.header.line.carry();
    Effect::done(
        Answer::Changed { carry },
        event.repeat(RepeatReason::CardRevocation),
    )
}

/// Disables a login method. If that takes effect now, it also ends the logins of that method.
fn disable_method(
    state: &mut State,
    context: &Context<'_>,
    mut account: Account,
    by: &By,
    (method, switch): (Method, Switch),
    reason: &str,
) -> Effect {
    let mut event = Event::for_account(Kind::MethodsSet, &account).by(by);
    event.method = Some(method);
    let when = match switch {
        Switch::OffFrom(at) => format!(" from {}", state.calendar.zone.format(at)),
        Switch::Off | Switch::On | Switch::OnFrom(_) => String::new(),
    };
    let event = event
        .detail(format!("{method:?} off{when}: {reason}"))
        .reason(reason);
    // Whoever did this would believe that the machine had been stopped.
    if let Err(rejection) = machine::check_is_person(account.class) {
        return Effect::rejected(rejection, event);
    }
    if account
        .methods
        .get(method)
        .already_equals(switch, context.now)
    {
        return Effect::rejected(Rejection::AlreadySo, event);
    }
    // The method is already off. Storing "off from a later time" would enable it in the meantime.
    let off = account.methods.get(method).off(method, context.now);
    if let (Some(_), Switch::OffFrom(from)) = (off, switch)
        && context.now < from
    {
        return Effect::rejected(Rejection::AlreadySo, event);
    }
    // One person can only bring the time forward. A later one would grant the time in between (I15).
    let (current, stored) = (account.methods.get(method), switch.to_stored(context.now));
    if state.rules().judges_switches_by_effect()
        && crate::removal::stricter(current, stored, context.now) == current
    {
        return Effect::rejected(Rejection::AlreadySo, event);
    }
    account.methods.set(method, stored);
    if state.rules().ends_logins_of_disabled_methods() && switch.off(method, context.now).is_some()
    {
        state.short_lived.tokens.end_for_method(&account.id, method);
    }
    account.taken_at = Some(context.now);
    state.put_account(account);
    let carry = state.header.line.carry();
    Effect::done(
        Answer::Changed { carry },
        event.repeat(RepeatReason::MethodDisabled),
    )
}

fn set_title(state: &mut State, mut account: Account, by: &By, title: &str) -> Effect {
    let event = Event::for_account(Kind::AccountRenamed, &account).by(by);
    if account.title == title {
        return Effect::rejected(Rejection::AlreadySo, event);
    }
    title.clone_into(&mut account.title);
    state.put_account(account);
    let carry = state.header.line.carry();
    Effect::done(Answer::Changed { carry }, event)
}

fn set_participant(
    state: &mut State,
    context: &Context<'_>,
    participant: &Participant,
    new: bool,
    seen: Option<Digest>,
) -> Effect {
    let mut event = Event::new(Kind::ParticipantSet);
    event.participant = Some(participant.id.clone());
    if let Err(rejection) = cluster::may_set(state, context) {
        return Effect::rejected(rejection, event);
    }
    let rejection = match (state.participants.get(&participant.id), new) {
        (Some(existing), true) if existing.deleted() => Some(Rejection::ParticipantIdUsed),
        (Some(_), true) => Some(Rejection::AlreadySo),
        (None, false) => Some(Rejection::OtherParticipant),
        (Some(existing), false) if existing.deleted() => Some(Rejection::OtherParticipant),
        (Some(existing), false) if seen.is_some_and(|seen| seen != existing.etag()) => {
            Some(Rejection::ChangedSince)
        }
        (Some(existing), false) if existing.title == participant.title => {
            Some(Rejection::AlreadySo)
        }
        (Some(_), false) | (None, true) => None,
    };
    if let Some(rejection) = rejection {
        return Effect::rejected(rejection, event);
    }
    let title = participant.title.clone();
    let firm = match state.participants.get(&participant.id) {
        Some(existing) => Participant {
            title,
            ..existing.clone()
        },
        None => Participant::new(participant.id.clone(), title),
    };
    state.put_participant(firm);
    let carry = state.header.line.carry();
    Effect::done(Answer::Changed { carry }, event)
}
