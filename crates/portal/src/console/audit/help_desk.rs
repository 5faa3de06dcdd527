//! The page that explains why a person cannot log in.

use askama::Template;
use proto::account::v1::{AccountHold, DropCause, HeldAccess, Method};
use proto::audit::v1::{
    ExplainLoginRequest, ExplainLoginResponse, Finding, Helper, LoginAttempt, MissingChange,
};
use proto::{ErrorReason, RequestField};
use texts::DeskTexts;

use crate::console::accounts::account_url;
use crate::console::lists::FilterErrors;
use crate::i18n::{ConsoleTexts, HoldTexts, holds};
use crate::web::{Reply, Visit, Width, format};

#[derive(Template)]
#[template(path = "console/help_desk.html")]
struct HelpDeskPage<'a> {
    v: &'a Visit,
    t: &'a ConsoleTexts,
    d: &'a DeskTexts,
    errors: FilterErrors,
    is_unknown: bool,
    found: &'a ExplainLoginResponse,
    user_id: &'a str,
    /// The user's page, if the reader can apply remedies there.
    user_url: Option<String>,
    /// Newest first.
    attempts: Vec<AttemptView<'a>>,
    obstacles: Vec<FindingView<'a>>,
    missing_changes: Vec<FindingView<'a>>,
    /// The rule of the application that was tried or chosen.
    rules: Vec<FindingView<'a>>,
    /// After a login, the applications that may have refused the person without a record.
    restricting: Vec<&'a str>,
}

struct FindingView<'a> {
    finding: &'a Finding,
    why: String,
    fix: String,
    who: &'static str,
    /// The technical details. A hold's have ids, which mean nothing to a caller.
    detail: &'a str,
    /// The method, application and end, as far as they apply.
    context: String,
    /// The missing change or the hold, in sentences.
    background: String,
}

impl<'a> FindingView<'a> {
    fn new(v: &Visit, finding: &'a Finding) -> Self {
        let (language, d) = (v.language(), DeskTexts::get(v.language()));
        let (why, fix, detail) = language.explain_finding(&finding.cause, &finding.detail);
        let mut context = Vec::from_iter(match finding.method() {
            Method::Otp => Some(d.by_two_factors.to_owned()),
            Method::Smartcard => Some(d.by_card.to_owned()),
            Method::Unspecified => None,
        });
        if !finding.application.is_empty() {
            context.push(d.application(&finding.application));
        }
        context.extend(
            finding
                .end_time
                .map(|end| d.until(&to_the_second(v, Some(end)))),
        );
        let who = match finding.helper() {
            Helper::Unspecified => "",
            Helper::Person => d.who_person,
            Helper::PersonOrAdministrators => d.who_person_or_administrators,
            Helper::PersonOrOperators => d.who_person_or_operators,
            Helper::Administrators => d.who_administrators,
            Helper::Operators => d.who_operators,
        };
        Self {
            finding,
            why,
            fix,
            who,
            detail: if finding.hold.is_some() { "" } else { detail },
            context: language.sentences(&context),
            background: match (&finding.change, &finding.hold) {
                (Some(change), _) => origin(v, change),
                (None, Some(hold)) => held(v, hold),
                (None, None) => String::new(),
            },
        }
    }

    /// Whether this obstacle would only repeat the description of the latest attempt.
    fn repeats(&self, attempts: &[AttemptView<'_>]) -> bool {
        let latest = attempts.first().and_then(|one| one.findings.first());
        latest.is_some_and(|shown| shown.finding.cause == self.finding.cause)
            && self.finding.end_time.is_none()
            && self.finding.hold.is_none()
    }
}

/// Says where and when a missing change was made.
fn origin(v: &Visit, change: &MissingChange) -> String {
    let d = DeskTexts::get(v.language());
    let time = to_the_second(v, change.time.or(change.drop_time));
    let mut sentences = vec![match (change.cause(), change.time) {
        (DropCause::Restore, _) => d.change_restore(&time),
        (DropCause::Promotion, None) => d.change_promotion_unread(&time),
        (DropCause::Promotion, Some(_)) => d.change_promotion(&time),
        (DropCause::MainLine, _) => d.change_main_line(&change.history, &time),
        (DropCause::Rollover | DropCause::Unspecified, None) => {
            d.change_session_unread(&change.history)
        }
        (DropCause::Rollover | DropCause::Unspecified, Some(_)) => {
            d.change_session(&change.history, &time)
        }
    }];
    sentences.extend((!change.role.is_empty()).then(|| d.change_role(&change.role)));
    v.language().sentences(&sentences)
}

/// Names the access that a hold blocks, and the change behind it.
fn held(v: &Visit, hold: &AccountHold) -> String {
    let (d, h) = (DeskTexts::get(v.language()), HoldTexts::get(v.language()));
    let access = match hold.access() {
        HeldAccess::AllLogins => h.all_logins,
        HeldAccess::OtpLogins => h.otp_logins,
        HeldAccess::CardLogins => h.card_logins,
        HeldAccess::Authenticator => d.held_authenticator,
        HeldAccess::RecoveryCodes => h.recovery_codes,
        HeldAccess::MailedCodes => h.mailed_codes,
        HeldAccess::MachineKey => &h.key(&hold.key_id),
        HeldAccess::Role => &h.role(&hold.role),
        HeldAccess::WaitingRequests | HeldAccess::Unspecified => h.some_access,
    };
    let time = to_the_second(v, hold.change_time);
    let origin = if hold.cause() == DropCause::MainLine {
        h.main_line(&time)
    } else {
        h.dropped(holds::cause(h, hold.cause()), &time)
    };
    let why = holds::why(h, &hold.change_kind);
    v.language()
        .sentences(&[h.held(access).as_str(), why, &origin])
}

struct AttemptView<'a> {
    attempt: &'a LoginAttempt,
    time: String,
    /// The result, and then the mail's fate.
    findings: Vec<FindingView<'a>>,
}

fn to_the_second(v: &Visit, at: Option<prost_types::Timestamp>) -> String {
    format::time_as("%Y-%m-%d %H:%M:%S", v.zone(), at)
}

pub(in crate::console) async fn show(v: Visit) -> Reply {
    let (login, d) = (v.login().await?, DeskTexts::get(v.language()));
    let (query, mut errors, mut found) = (
        v.query("q").trim().to_owned(),
        FilterErrors::default(),
        None,
    );
    if !query.is_empty() {
        match v
            .call_as(
                &login.token,
                ExplainLoginRequest {
                    query,
                    match_names: true,
                },
            )
            .await
        {
            Ok(response) => found = Some(response),
            Err(failure) if failure.is(ErrorReason::Malformed(RequestField::Query)) => {
                errors.0.push(("q", d.bad_query))
            }
            Err(failure) if failure.is(ErrorReason::RateLimited) => {
                errors.0.push(("q", d.too_many))
            }
            Err(failure) => return Err(failure),
        }
    }
    let is_unknown = found
        .as_ref()
        .is_some_and(|it| it.account.is_empty() && it.attempts.is_empty() && it.matches.is_empty());
    let found = found.unwrap_or_default();
    let view = |finding| FindingView::new(&v, finding);
    let attempts = found.attempts.iter().map(|attempt| AttemptView {
        attempt,
        time: to_the_second(&v, attempt.time),
        findings: attempt
            .result
            .iter()
            .chain(&attempt.mail)
            .map(view)
            .collect(),
    });
    let user_id = format::last_segment(&found.account);
    // A deleted or discarded account has no name, and no page.
    let is_managed = !found.all_participants
        && !found.account.contains("/delegatedAdmins/")
        && !found.title.is_empty();
    let latest = found.attempts.first().and_then(|one| one.result.as_ref());
    let tried = latest.map_or("", |result| &result.application);
    let is_shown =
        |rule: &&Finding| rule.application == tried || rule.application == v.query("application");
    let has_logged_in = latest.is_some_and(|result| result.cause == "LoggedIn");
    let restricting = found.application_rules.iter().filter(|_| has_logged_in);
    let page = HelpDeskPage {
        v: &v,
        t: ConsoleTexts::get(v.language()),
        d,
        errors,
        is_unknown,
        found: &found,
        user_id,
        user_url: is_managed.then(|| account_url(&found.account)),
        attempts: attempts.collect(),
        obstacles: found.obstacles.iter().map(view).collect(),
        missing_changes: found.missing_changes.iter().map(view).collect(),
        rules: found
            .application_rules
            .iter()
            .filter(is_shown)
            .map(view)
            .collect(),
        restricting: restricting.map(|rule| rule.application.as_str()).collect(),
    };
    v.page(v.common().nav_help, Width::Wide, &page).await
}
