//! The page that explains why a person cannot log in.

use askama::Template;
use proto::account::v1::Method;
use proto::audit::v1::{ExplainLoginRequest, ExplainLoginResponse, Finding, Helper, LoginAttempt};
use texts::DeskTexts;

use crate::console::accounts::user_url;
use crate::console::lists::FilterErrors;
use crate::i18n::ConsoleTexts;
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
    rules: Vec<FindingView<'a>>,
}

struct FindingView<'a> {
    finding: &'a Finding,
    why: String,
    fix: String,
    who: &'static str,
    /// The method, application and end, as far as they apply.
    context: String,
}

impl<'a> FindingView<'a> {
    fn new(v: &Visit, finding: &'a Finding) -> Self {
        let (language, d) = (v.language(), DeskTexts::get(v.language()));
        let (why, fix) = language.explain_cause(&finding.cause);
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
            context: language.sentences(&context),
        }
    }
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
        match v.call_as(&login.token, ExplainLoginRequest { query }).await {
            Ok(response) => found = Some(response),
            Err(failure) if failure.is("MALFORMED_QUERY") => errors.0.push(("q", d.bad_query)),
            Err(failure) if failure.is("RATE_LIMITED") => errors.0.push(("q", d.too_many)),
            Err(failure) if failure.needs_upgrade() => errors.0.push(("q", d.needs_upgrade)),
            Err(failure) => return Err(failure),
        }
    }
    let is_unknown = found
        .as_ref()
        .is_some_and(|it| it.account.is_empty() && it.attempts.is_empty());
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
    let is_managed = !found.all_participants && found.account.contains("/users/");
    let page = HelpDeskPage {
        v: &v,
        t: ConsoleTexts::get(v.language()),
        d,
        errors,
        is_unknown,
        found: &found,
        user_id,
        user_url: is_managed.then(|| user_url(user_id)),
        attempts: attempts.collect(),
        obstacles: found.obstacles.iter().map(view).collect(),
        rules: found.application_rules.iter().map(view).collect(),
    };
    v.page(v.common().nav_help, Width::Wide, &page).await
}
