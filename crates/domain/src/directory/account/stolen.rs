//! Shuts a thief out of an account in one log entry.
//!
//! The account keeps its address, which the thief may control. That is safe because no second proof
//! is left: a set-up needs a new spoken code from an administrator. The account is also suspended,
//! so that the way back takes two people, as a reset does (S34).

use super::lost::{self, Resettable};
use super::suspension::{self, Suspension, SuspensionCause};
use super::{Account, By, Class, Status, review};
use crate::apply::outcome::Answer;
use crate::apply::{Context, Effect};
use crate::audit::{Event, Facts, Kind, RepeatReason};
use crate::auth::initiation::Activation;
use crate::directory::change_request::{ChangeRequest, Decision};
use crate::directory::notice;
use crate::primitives::time::UnixMs;
use crate::state::State;

/// Succeeds whatever the account's state, so that no earlier removal can stand in its way.
pub(super) fn report(
    state: &mut State,
    context: &Context<'_>,
    (mut account, by): (Account, By),
    reason: &str,
) -> Effect {
    let (at, carry) = (context.now, state.header.line.carry());
    if account.active() {
        account.status = Status::Suspended { at, by: by.clone() };
    }
    let theft = Suspension::new(SuspensionCause::Theft, at, &by, reason);
    suspension::record(state, &mut account, theft);
    account.card = None;
    account.keys = None;
    // Unfinished logins and set-ups end with the passwords. Step-ups and OpenID Connect logins end
    // with the tokens.
    account.revoke_otp();
    lost::note(state, &mut account, &Resettable::TWO_FACTOR, true);
    state.short_lived.tokens.end_for_account(&account.id);
    // These name the thief's IP addresses as known ones.
    account.attempts.clear();
    account.taken_at = Some(at);
    state.put_account(account.clone());
    state
        .outbox
        .note_only(&account, notice::Kind::ReportedStolen);
    end_activations(state, &account);

    let event = Event::for_account(Kind::AccountReportedStolen, &account)
        .by(&by)
        .because(reason)
        .repeat(RepeatReason::Theft);
    let mut effect = Effect::done(Answer::Changed { carry }, event);
    effect
        .events
        .extend(reject_requests(state, at, &account, &by));
    review::add_for_review(state, context, &by, effect)
}

/// Ends the account's activation codes. For an administrator, it also ends the spoken codes of the
/// firm's users, because the state does not record who issued them.
fn end_activations(state: &mut State, account: &Account) {
    state.short_lived.activations.remove(&account.id);
    if account.class != Class::DelegatedAdmin {
        return;
    }
    let is_managed =
        |user: &Account| user.class == Class::User && user.participant == account.participant;
    let all = state.short_lived.activations.iter();
    let issued = all
        .filter(|one| one.issued.is_some() && state.account(&one.account).is_some_and(is_managed));
    for activation in issued.cloned().collect::<Vec<_>>() {
        state.short_lived.activations.set(Activation {
            issued: None,
            ..activation
        });
    }
}

/// Rejects the open requests about the account, and those that it made. Returns their audit events.
pub(crate) fn reject_requests(
    state: &mut State,
    now: UnixMs,
    account: &Account,
    by: &By,
) -> Vec<Event> {
    let maker = By::Account(account.id.clone());
    let open: Vec<_> = state
        .change_requests
        .of_participant(&account.participant, now)
        .filter(|it| it.open(now) && (it.account == account.id || it.maker == maker))
        .cloned()
        .collect();
    let mut events = Vec::new();
    for request in open {
        let reason = format!("{} was reported stolen", account.id);
        let id = request.id.to_string();
        let detail = format!("{} ({id}): {reason}", request.act.kind());
        let mut event = Event::for_account(Kind::ChangeRejected, account);
        event.account = Some(request.account.clone());
        event.class = Some(request.class);
        events.push(
            event
                .by(by)
                .detail(detail)
                .reason(&reason)
                .facts(Facts::ChangeRequest {
                    id,
                    change: Some(request.act.kind()),
                    role: None,
                }),
        );
        state.change_requests.set(ChangeRequest {
            decided: Some((Decision::Rejected { reason }, by.clone(), now)),
            ..request
        });
    }
    events
}
