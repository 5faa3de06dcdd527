//! `account explain`: why a person cannot log in.

use proto::account::v1::{AccountHold, DropCause, HeldAccess, Method};
use proto::audit::v1::{
    ExplainLoginRequest, ExplainLoginResponse, Finding, Helper, LoginAttempt, MissingChange,
};
use serde_json::{Value, json};
use texts::{DeskTexts, HoldTexts, Language};

use crate::commands::directory::account::args::Explain;
use crate::exit::Failure;
use crate::operator::{Operator, read_response};
use crate::render::{Output, wire};

/// The key and the words for whoever can apply the remedy.
fn helper(finding: &Finding) -> Option<(&'static str, &'static str)> {
    let d = DeskTexts::get(Language::english());
    Some(match finding.helper() {
        Helper::Unspecified => return None,
        Helper::Person => ("person", d.who_person),
        Helper::PersonOrAdministrators => {
            ("person-or-administrators", d.who_person_or_administrators)
        }
        Helper::PersonOrOperators => ("person-or-operators", d.who_person_or_operators),
        Helper::Administrators => ("administrators", d.who_administrators),
        Helper::Operators => ("operators", d.who_operators),
    })
}

fn method(finding: &Finding) -> &'static str {
    match finding.method() {
        Method::Otp => "otp",
        Method::Smartcard => "smartcard",
        Method::Unspecified => "",
    }
}

fn until(finding: &Finding) -> Option<String> {
    finding.end_time.map(|end| wire::local(Some(&end)))
}

/// Where and when a missing change was made, as a sentence.
fn origin(change: &MissingChange) -> String {
    let d = DeskTexts::get(Language::english());
    let time = wire::local(change.time.or(change.drop_time).as_ref());
    match (change.cause(), change.time) {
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
    }
}

/// The access that a hold blocks, and the change behind it.
fn held(hold: &AccountHold) -> String {
    let (d, h) = (
        DeskTexts::get(Language::english()),
        HoldTexts::get(Language::english()),
    );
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
    let time = wire::local(hold.change_time.as_ref());
    format!("{access}, removed at {time} ({})", hold.history)
}

/// The description, the remedy and the technical details.
fn words(finding: &Finding) -> (String, String, &str) {
    let english = Language::english();
    let (why, fix, detail) = english.explain_finding(&finding.cause, &finding.detail);
    let mut sentences = vec![why];
    sentences.extend(finding.change.as_ref().map(origin));
    (english.sentences(&sentences), fix, detail)
}

fn finding_document(finding: &Finding) -> Value {
    let (why, fix, detail) = words(finding);
    let change = finding.change.as_ref().map(|change| {
        json!({
            "history": change.history, "role": change.role,
            "time": change.time.map(|time| wire::local(Some(&time))),
        })
    });
    json!({
        "cause": finding.cause, "description": why, "remedy": fix,
        "who": helper(finding).map(|(key, _)| key), "method": method(finding),
        "application": finding.application, "until": until(finding), "detail": detail,
        "change": change,
    })
}

fn document(found: &ExplainLoginResponse) -> Value {
    let all = |findings: &[Finding]| Value::from_iter(findings.iter().map(finding_document));
    let attempts = found.attempts.iter().map(|attempt| {
        json!({
            "time": wire::local(attempt.time.as_ref()), "reference": attempt.reference,
            "address": attempt.client_address,
            "result": attempt.result.as_ref().map(finding_document),
            "mail": attempt.mail.as_ref().map(finding_document),
        })
    });
    json!({
        "account": found.account, "name": found.title, "email": found.email,
        "attempts": Value::from_iter(attempts), "obstacles": all(&found.obstacles),
        "application_rules": all(&found.application_rules),
        "missing_changes": all(&found.missing_changes),
        "owner_notified": found.owner_notified, "partial": found.partial,
    })
}

fn finding_lines(finding: &Finding) -> Vec<String> {
    let (why, fix, detail) = words(finding);
    let until = until(finding).unwrap_or_default();
    let login = match finding.method() {
        Method::Otp => "two-factor login",
        Method::Smartcard => "smartcard login",
        Method::Unspecified => "",
    };
    // A hold's own description has ids, which mean nothing to a caller.
    let (label, detail) = match &finding.hold {
        Some(hold) => ("on hold", held(hold)),
        None => ("detail", detail.to_owned()),
    };
    let facts = [
        ("method", login),
        (
            "role",
            finding.change.as_ref().map_or("", |change| &change.role),
        ),
        ("application", &finding.application),
        ("until", &until),
        (label, &detail),
        ("remedy", &fix),
        ("who", helper(finding).unwrap_or_default().1),
    ];
    let facts = facts.iter().filter(|(_, value)| !value.is_empty());
    let mut lines = vec![format!("  {why}")];
    lines.extend(facts.map(|(name, value)| format!("    {name}: {value}")));
    lines
}

fn attempt_lines(attempt: &LoginAttempt) -> Vec<String> {
    let time = wire::local(attempt.time.as_ref());
    let heading = format!(
        "  {time}  {}  {}",
        attempt.reference, attempt.client_address
    );
    let mut lines = vec![heading.trim_end().to_owned()];
    lines.extend(
        attempt
            .result
            .iter()
            .chain(&attempt.mail)
            .flat_map(finding_lines),
    );
    lines
}

/// The rules of the applications that the person tried last, or that `chosen` names.
fn rule_lines(found: &ExplainLoginResponse, chosen: Option<&str>) -> Vec<String> {
    let latest = found.attempts.first().and_then(|one| one.result.as_ref());
    let tried = latest.map(|result| result.application.as_str());
    let is_shown = |rule: &&Finding| {
        let mut labels = [tried, chosen].into_iter().flatten();
        labels.any(|label| rule.application.eq_ignore_ascii_case(label))
    };
    let rules = found.application_rules.iter().filter(is_shown);
    let lines: Vec<_> = rules.flat_map(finding_lines).collect();
    let has_logged_in = latest.is_some_and(|result| result.cause == "LoggedIn");
    let hint = match chosen {
        _ if !lines.is_empty() => return lines,
        Some(label) => format!("  No application with the label {label:?} restricts this person."),
        None if has_logged_in && !found.application_rules.is_empty() => {
            "  If an application refused the person after this login, pass its label with --application.".to_owned()
        }
        None => return lines,
    };
    vec![hint]
}

/// The obstacles, with one short line for the one that the latest attempt has described.
fn obstacle_lines(found: &ExplainLoginResponse) -> Vec<String> {
    let latest = found.attempts.first().and_then(|one| one.result.as_ref());
    let lines = |one: &Finding| {
        if latest.is_some_and(|shown| shown.cause == one.cause)
            && one.end_time.is_none()
            && one.hold.is_none()
        {
            vec![format!(
                "  {}",
                DeskTexts::get(Language::english()).still_applies
            )]
        } else {
            finding_lines(one)
        }
    };
    found.obstacles.iter().flat_map(lines).collect()
}

fn text(found: &ExplainLoginResponse, application: Option<&str>) -> String {
    let d = DeskTexts::get(Language::english());
    let has_account = !found.account.is_empty();
    let person = [
        wire::last(&found.account),
        &found.title,
        &found.participant_title,
        &found.email,
    ];
    let person: Vec<_> = person.into_iter().filter(|part| !part.is_empty()).collect();
    let mut parts = Vec::from_iter(has_account.then(|| person.join("  ")));
    let mut section = |title: &str, lines: Vec<String>, if_empty: Option<&str>| {
        let body = Some(lines.join("\n")).filter(|body| !body.is_empty());
        let body = body.or(if_empty.map(|text| format!("  {text}")));
        parts.extend(body.map(|body| format!("{title}\n{body}")));
    };
    let all = |findings: &[Finding]| findings.iter().flat_map(finding_lines).collect();
    let mut attempts = found.attempts.iter().map(attempt_lines);
    section(
        d.happened,
        attempts.next().unwrap_or_default(),
        // The attempts with a user id that no account has are not all found.
        (!found.title.is_empty() || found.missing_changes.is_empty()).then_some(d.no_attempts),
    );
    section(d.missing_changes, all(&found.missing_changes), None);
    section(
        d.obstacles,
        obstacle_lines(found),
        (!found.title.is_empty()).then_some(d.no_obstacles),
    );
    section(d.rules, rule_lines(found, application), None);
    section(d.earlier, attempts.flatten().collect(), None);
    parts.join("\n\n")
}

/// Looks up a reference or a user id.
///
/// # Errors
/// The failure, with its exit code.
pub(super) async fn run(flags: &Explain, output: Output) -> Result<(), Failure> {
    let node = Operator::serving(&flags.connection).await?;
    let query = flags.query.join(" ");
    let message = ExplainLoginRequest {
        query,
        match_names: false,
    };
    let request = node.request(message, None);
    let found = read_response(node.audit().explain_login(request).await)?;
    let d = DeskTexts::get(Language::english());
    if found.partial {
        output.note(&format!("partial: {}", d.partial));
    }
    if found.account.is_empty() && found.attempts.is_empty() {
        return Err(Failure::pre_check(
            "no account has this id, and no record of the last 100 days has this reference",
        )
        .next("check each character, or pass the person's user id; a mail's reference is not found here"));
    }
    if found.owner_notified {
        output.note(d.notified);
    }
    output.data(&document(&found), || {
        text(&found, flags.application.as_deref())
    })
}
