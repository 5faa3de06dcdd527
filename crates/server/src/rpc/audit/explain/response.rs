//! Builds the parts of an `ExplainLoginResponse`.

use domain::audit::help_desk::discards::Discard;
use domain::audit::help_desk::history::AttemptSummary;
use domain::audit::help_desk::{Cause, Helper, Reader, Reference, obstacles};
use domain::directory::account::{Account, Class};
use domain::{State, UnixMs};
use proto::account::v1::HeldAccess;
use proto::audit::v1 as wire;

use super::changes::DroppedTrail;
use crate::convert;
use crate::convert::account_hold::drop_cause;
use crate::rpc::audit::detail;

fn finding(cause: Cause, class: Class) -> wire::Finding {
    let helper = match cause.helper(class) {
        Helper::Nobody => wire::Helper::Unspecified,
        Helper::Person => wire::Helper::Person,
        Helper::PersonOrAdministrators => wire::Helper::PersonOrAdministrators,
        Helper::PersonOrOperators => wire::Helper::PersonOrOperators,
        Helper::Administrators => wire::Helper::Administrators,
        Helper::Operators => wire::Helper::Operators,
    };
    wire::Finding {
        cause: cause.name().to_owned(),
        helper: helper.into(),
        ..Default::default()
    }
}

fn missing_change(discard: &Discard<'_>) -> wire::Finding {
    let (change, row) = (discard.change, &discard.change.row);
    wire::Finding {
        change: Some(wire::MissingChange {
            cause: drop_cause(change.cause).into(),
            history: change.history.to_string(),
            time: Some(convert::time(row.at)),
            drop_time: Some(convert::time(change.since)),
            role: convert::text_or_empty(row.role()),
        }),
        ..finding(discard.cause(), row.class.unwrap_or(Class::User))
    }
}

/// Describes a history that may have dropped changes, although no record shows one.
pub(super) fn unread(trail: &DroppedTrail, class: Class) -> wire::Finding {
    wire::Finding {
        change: Some(wire::MissingChange {
            cause: drop_cause(trail.cause).into(),
            history: trail.history.to_string(),
            drop_time: trail.dropped_at.map(convert::time),
            ..Default::default()
        }),
        ..finding(Cause::ChangesLost, class)
    }
}

/// Adds the attempts and the missing changes. A change that explains an attempt becomes its result.
pub(super) fn add_attempts(
    response: &mut wire::ExplainLoginResponse,
    state: &State,
    account: Option<&Account>,
    attempts: &[AttemptSummary<'_>],
    discards: &[Discard<'_>],
) {
    let explaining = |summary: &AttemptSummary<'_>| {
        discards
            .iter()
            .position(|one| one.explains(summary, account))
    };
    for summary in attempts {
        let mut described = attempt(state, summary);
        let discard = explaining(summary).and_then(|position| discards.get(position));
        if let (Some(result), Some(discard)) = (&mut described.result, discard) {
            let wire::Finding {
                cause,
                helper,
                change,
                ..
            } = missing_change(discard);
            (result.cause, result.helper, result.change) = (cause, helper, change);
        }
        response.attempts.push(described);
    }
    let shown = attempts.first().and_then(explaining);
    let others = discards
        .iter()
        .enumerate()
        .filter(|(position, _)| Some(*position) != shown);
    response
        .missing_changes
        .extend(others.map(|(_, one)| missing_change(one)));
}

/// Names the account whose creation the serving line lacks, if there is one.
pub(super) fn for_discarded_account(
    state: &State,
    creation: Option<&Discard<'_>>,
) -> wire::ExplainLoginResponse {
    let described = creation.and_then(|creation| {
        let row = &creation.change.row;
        let firm = row.participant.as_ref()?;
        Some(wire::ExplainLoginResponse {
            account: convert::account_name(firm, row.class?, row.account.as_ref()?),
            participant_title: convert::text_or_empty(
                state.participant(firm).map(|one| &one.title),
            ),
            ..Default::default()
        })
    });
    described.unwrap_or_default()
}

fn attempt(state: &State, summary: &AttemptSummary<'_>) -> wire::LoginAttempt {
    let AttemptSummary {
        row, facts, cause, ..
    } = *summary;
    let class = row.class.unwrap_or(Class::User);
    let application = facts
        .application
        .as_ref()
        .and_then(|id| state.sso().application(id));
    let card = row
        .detail
        .as_deref()
        .filter(|_| cause == Cause::CardInvalid);
    let code = detail::refusal(row).filter(|_| cause == Cause::Other);
    wire::LoginAttempt {
        time: Some(convert::time(row.at)),
        reference: convert::text_or_empty(facts.reference.as_ref()),
        client_address: convert::text_or_empty(row.address.as_ref()),
        result: Some(wire::Finding {
            method: row.method.map(convert::method).unwrap_or_default().into(),
            application: convert::text_or_empty(application.map(|one| &one.settings.label)),
            detail: card.or(code).unwrap_or_default().to_owned(),
            ..finding(cause, class)
        }),
        mail: summary.mail.map(|fate| finding(fate, class)),
    }
}

/// Describes a refusal that wrote no record, from its reference alone.
pub(super) fn unrecorded(reference: Reference, now: UnixMs) -> Option<wire::LoginAttempt> {
    Some(wire::LoginAttempt {
        result: Some(finding(reference.unrecorded_cause()?, Class::User)),
        time: Some(convert::time(reference.second(now).start)),
        reference: reference.to_string(),
        ..Default::default()
    })
}

/// Describes the account and the current obstacles to its logins.
pub(super) fn for_account(
    state: &State,
    reader: &Reader,
    account: &Account,
    now: UnixMs,
) -> wire::ExplainLoginResponse {
    let holds = convert::account_hold::holds(state, account).into_iter();
    let holds = holds
        .filter(|hold| hold.access() != HeldAccess::WaitingRequests)
        .map(|hold| wire::Finding {
            detail: hold.description.clone(),
            hold: Some(hold),
            ..finding(Cause::OnHold, account.class)
        });
    let others = obstacles::list(state, account, now)
        .into_iter()
        .map(|one| wire::Finding {
            method: one.method.map(convert::method).unwrap_or_default().into(),
            end_time: one.until.map(convert::time),
            ..finding(one.cause, account.class)
        });
    let public = &state.policy().institution().applications;
    let rules = obstacles::applications(state, account)
        // A firm cannot list the clients that are closed to it.
        .filter(|(settings, _)| {
            reader.firm.is_none()
                || settings.is_open_to(account)
                || public.iter().any(|one| one.id == settings.id.as_str())
        })
        .map(|(settings, cause)| wire::Finding {
            application: settings.label.clone(),
            ..finding(cause, account.class)
        });
    let firm = state.participant(&account.participant);
    let live = Some(account).filter(|account| !state.is_deleted(account));
    wire::ExplainLoginResponse {
        account: convert::account_name(&account.participant, account.class, &account.id),
        title: convert::text_or_empty(live.map(|one| &one.title)),
        participant_title: convert::text_or_empty(firm.map(|one| &one.title)),
        email: convert::text_or_empty(live.and_then(|one| Some(&one.email.as_ref()?.address))),
        obstacles: holds.chain(others).collect(),
        application_rules: rules.collect(),
        ..Default::default()
    }
}
