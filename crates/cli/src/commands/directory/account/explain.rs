//! `account explain`: why a person cannot log in.

use proto::account::v1::Method;
use proto::audit::v1::{ExplainLoginRequest, ExplainLoginResponse, Finding, Helper, LoginAttempt};
use serde_json::{Value, json};
use texts::{DeskTexts, Language};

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

fn finding_document(finding: &Finding) -> Value {
    let (why, fix) = Language::english().explain_cause(&finding.cause);
    json!({
        "cause": finding.cause, "description": why, "remedy": fix,
        "who": helper(finding).map(|(key, _)| key), "method": method(finding),
        "application": finding.application, "until": until(finding), "detail": finding.detail,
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
        "owner_notified": found.owner_notified, "partial": found.partial,
    })
}

fn finding_lines(finding: &Finding) -> Vec<String> {
    let (why, fix) = Language::english().explain_cause(&finding.cause);
    let until = until(finding).unwrap_or_default();
    let facts = [
        ("method", method(finding)),
        ("application", &finding.application),
        ("until", &until),
        ("detail", &finding.detail),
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

fn text(found: &ExplainLoginResponse) -> String {
    let d = DeskTexts::get(Language::english());
    let has_account = !found.account.is_empty();
    let person = [
        wire::last(&found.account),
        &found.title,
        &found.participant_title,
        &found.email,
    ];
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
        Some(d.no_attempts),
    );
    section(
        d.obstacles,
        all(&found.obstacles),
        has_account.then_some(d.no_obstacles),
    );
    section(d.rules, all(&found.application_rules), None);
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
    let request = node.request(ExplainLoginRequest { query }, None);
    let found = read_response(node.audit().explain_login(request).await)?;
    let d = DeskTexts::get(Language::english());
    if found.partial {
        output.note(&format!("partial: {}", d.partial));
    }
    if found.account.is_empty() && found.attempts.is_empty() {
        return Err(Failure::pre_check(
            "no account has this id, and no record of the last 100 days has this reference",
        )
        .next("check each character, or pass the person's user id"));
    }
    if found.owner_notified {
        output.note(d.notified);
    }
    output.data(&document(&found), || text(&found))
}
