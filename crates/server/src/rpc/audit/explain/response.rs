//! Builds the parts of an `ExplainLoginResponse`.

use domain::audit::help_desk::discards::Discard;
use domain::audit::help_desk::history::AttemptSummary;
use domain::audit::help_desk::{Advice, Cause, Helper, Reader, Reference, obstacles, remedy};
use domain::audit::{Kind, sentence};
use domain::directory::account::{Account, Class};
use domain::{AccountId, State, UnixMs};
use proto::account::v1::HeldAccess;
use proto::audit::v1 as wire;

use super::changes::DroppedTrail;
use crate::convert;
use crate::convert::account_hold::drop_cause;
use crate::rpc::audit::detail;

pub(super) fn finding(cause: Cause, class: Class) -> wire::Finding {
    advised(cause, cause.helper(class), &[])
}

/// Like `finding`, with the remedy that the account needs now.
fn fitted(state: &State, account: Option<&Account>, cause: Cause, class: Class) -> wire::Finding {
    let Some(account) = account else {
        return finding(cause, class);
    };
    let (advice, helper) = remedy::fit(state, account, cause);
    advised(cause, helper, &advice)
}

fn request(cause: Cause, class: Class, change: Kind) -> wire::Finding {
    advised(
        cause,
        cause.helper(class),
        remedy::request_advice(change).as_slice(),
    )
}

fn advised(cause: Cause, helper: Helper, advice: &[Advice]) -> wire::Finding {
    let names = Vec::from_iter(advice.iter().map(|one| format!("{one:?}")));
    let helper = match helper {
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
        detail: names.join(" "),
        ..Default::default()
    }
}

fn missing_change(
    state: &State,
    account: Option<&Account>,
    discard: &Discard<'_>,
) -> wire::Finding {
    let (change, row) = (discard.change, &discard.change.row);
    let (cause, class) = (discard.cause(), row.class.unwrap_or(Class::User));
    let mut described = match remedy::requested_change(row) {
        Some(kind) => request(cause, class, kind),
        None => fitted(state, account, cause, class),
    };
    if cause == Cause::SuspensionRepeated {
        described.detail = format!("first suspended by {}", row.by);
    }
    wire::Finding {
        change: Some(wire::MissingChange {
            cause: drop_cause(change.cause).into(),
            history: change.history.to_string(),
            time: Some(convert::time(row.at)),
            drop_time: Some(convert::time(change.since)),
            role: convert::text_or_empty(row.role()),
        }),
        ..described
    }
}

/// Describes a history that may have dropped changes, although no record shows one.
pub(super) fn unread(state: &State, trail: &DroppedTrail, class: Class) -> wire::Finding {
    let cause = if domain::removal::lost::is_complete(state, &trail.history) {
        Cause::LastChangesLost
    } else {
        Cause::ChangesLost
    };
    wire::Finding {
        change: Some(wire::MissingChange {
            cause: drop_cause(trail.cause).into(),
            history: trail.history.to_string(),
            drop_time: trail.dropped_at.map(convert::time),
            ..Default::default()
        }),
        ..finding(cause, class)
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
        let mut described = attempt(state, account, summary);
        let discard = explaining(summary).and_then(|position| discards.get(position));
        if let (Some(result), Some(discard)) = (&mut described.result, discard) {
            let wire::Finding {
                cause,
                helper,
                change,
                detail,
                ..
            } = missing_change(state, account, discard);
            result.detail = detail;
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
        .extend(others.map(|(_, one)| missing_change(state, account, one)));
}

/// Adds the waiting requests that would help with the latest attempt or an obstacle.
pub(super) fn add_waiting_requests(
    response: &mut wire::ExplainLoginResponse,
    state: &State,
    account: &Account,
    latest: Option<Cause>,
    now: UnixMs,
) {
    let obstacles = obstacles::list(state, account, now).into_iter();
    let rules = obstacles::applications(state, account).map(|(_, cause)| cause);
    let causes: Vec<_> = obstacles
        .map(|one| one.cause)
        .chain(rules)
        .chain(latest)
        .collect();
    let all = state
        .change_requests()
        .of_participant(&account.participant, now);
    for waiting in all.filter(|one| one.account == account.id && one.open(now)) {
        let kind = waiting.act.kind();
        let found = request(Cause::RequestWaiting, account.class, kind);
        if causes.iter().any(|cause| remedy::helps(kind, *cause))
            && !response.missing_changes.contains(&found)
        {
            response.missing_changes.push(found);
        }
    }
}

/// Describes an account whose creation waits for approval, if the reader may see that request.
pub(super) fn for_requested_account(
    state: &State,
    reader: &Reader,
    id: &AccountId,
    now: UnixMs,
) -> Option<wire::ExplainLoginResponse> {
    let waiting = state.change_requests().iter().find(|one| {
        reader.sees(&one.participant)
            && one.account == *id
            && one.open(now)
            && one.act.kind() == Kind::AccountCreated
    })?;
    let firm = state.participant(&waiting.participant);
    Some(wire::ExplainLoginResponse {
        account: convert::account_name(&waiting.participant, waiting.class, id),
        participant_title: convert::text_or_empty(firm.map(|one| &one.title)),
        missing_changes: vec![request(
            Cause::RequestWaiting,
            waiting.class,
            Kind::AccountCreated,
        )],
        ..Default::default()
    })
}

/// The obstacle for a person who was found by an address that is none of their login names.
pub(super) fn address_is_no_name() -> wire::Finding {
    finding(Cause::AddressIsNoLoginName, Class::User)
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

fn attempt(
    state: &State,
    account: Option<&Account>,
    summary: &AttemptSummary<'_>,
) -> wire::LoginAttempt {
    let AttemptSummary {
        row, facts, cause, ..
    } = *summary;
    let class = row.class.unwrap_or(Class::User);
    let application = facts
        .application
        .as_ref()
        .and_then(|id| state.sso().application(id));
    let card = (cause == Cause::CardInvalid && row.detail.is_some())
        .then(|| sentence::quote(row).to_string());
    let code = detail::refusal(row).filter(|_| cause == Cause::Other);
    let described = fitted(state, account, cause, class);
    wire::LoginAttempt {
        time: Some(convert::time(row.at)),
        reference: convert::text_or_empty(facts.reference.as_ref()),
        client_address: convert::text_or_empty(row.address.as_ref()),
        result: Some(wire::Finding {
            method: row.method.map(convert::method).unwrap_or_default().into(),
            application: convert::text_or_empty(application.map(|one| &one.settings.label)),
            detail: card.or(code).unwrap_or_else(|| described.detail.clone()),
            ..described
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
            ..fitted(state, Some(account), one.cause, account.class)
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
