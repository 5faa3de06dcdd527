//! `PolicyService`: reads and sets the cluster's policy as TOML.

use credential::webauthn;
use domain::access::policy::Policy;
use domain::auth::authenticator::allow_list::AllowList;
use domain::directory::account::unused::UnusedRule;
use domain::{ClusterId, State};
use proto::ErrorReason;
use proto::operator::v1 as operator;

use crate::convert;
use crate::convert::status::Refusal;
use crate::edge::Edge;
use crate::edge::approvals::{self, approval_request};
use crate::edge::request::{RpcCall, check_display_text};
use crate::rpc::service;

/// Maximum number of passkeys that a dry run lists.
const UNLISTED_MAX: usize = 10_000;

service! {
    unary: [get, set],
}

fn text(policy: &Policy) -> Result<String, Refusal> {
    toml::to_string(policy).map_err(Refusal::internal)
}

/// Describes a TOML error on one line: the cause, its place, a hint, and last the valid keys, whose
/// list may be cut.
fn parse_problem(source: &str, error: &toml::de::Error) -> String {
    const QUOTED_CHARS_MAX: usize = 60;
    let lookalike = typed_text::lookalike(source, error.span());
    let message = lookalike.as_deref().unwrap_or(error.message());
    let keys_at = message.find(", expected one of").unwrap_or(message.len());
    let (cause, keys) = message.split_at(keys_at);
    let is_missing = cause.starts_with("missing field");
    // A missing top-level key has no place.
    let span = error.span().filter(|span| !is_missing || span.start > 0);
    let before = span.and_then(|span| source.get(..span.start));
    let place = before.map_or_else(String::new, |before| {
        let index = before.matches('\n').count();
        let line = source.lines().nth(index).unwrap_or_default();
        let line: String = line.trim().chars().take(QUOTED_CHARS_MAX).collect();
        format!(" at line {} ({line})", index + 1)
    });
    let hint = if is_missing {
        "; start from the output of `tidemark policy show`"
    } else if cause.starts_with("unknown field") {
        "; a top-level key must stand above the first [table]"
    } else {
        ""
    };
    format!("{cause}{place}{hint}{}", keys.replacen(',', ";", 1))
}

/// Describes each attestation anchor that is not a certificate.
fn anchor_problems(policy: &Policy) -> Vec<String> {
    let passkeys = policy.passkeys.iter();
    let anchors = passkeys.flat_map(|settings| &settings.attestation_anchors);
    let problem = |(pem, number): (&String, usize)| {
        let error = webauthn::check_anchor(pem).err()?;
        Some(format!(
            "entry {number} of passkeys.attestation_anchors must be a certificate in PEM: {error}"
        ))
    };
    anchors.zip(1..).filter_map(problem).collect()
}

/// Describes a number of approvals that nobody could ever gather, not even to lower it again.
fn approvals_problem(state: &State, policy: &Policy) -> Option<String> {
    let (approvals, operators) = (policy.approvals, state.operators().count());
    let is_raised = approvals > state.policy().approvals;
    (is_raised && usize::try_from(approvals).is_ok_and(|needed| needed > operators)).then(|| {
        format!(
            "approvals = {approvals} needs as many operators, and there are {operators}; register \
             more first with `tidemark caller register`"
        )
    })
}

/// Reports the enrolled passkeys that the policy's allow-list does not permit. Scans all accounts.
fn unlisted(state: &State, policy: &Policy, list: &AllowList) -> operator::SetPolicyResponse {
    let (mut report, mut others) = (operator::SetPolicyResponse::default(), Vec::new());
    for account in state.accounts() {
        let passkeys = account.otp.iter().flat_map(|otp| otp.passkeys());
        let mut passkeys = passkeys.filter(|(_, one)| !list.admits(one)).peekable();
        let locked_out = passkeys.peek().is_some() && list.locks_out(policy, account);
        report.locked_out_count += u32::from(locked_out);
        let rows = match locked_out {
            true => &mut report.unlisted_passkeys,
            false => &mut others,
        };
        for (id, passkey) in passkeys {
            report.unlisted_passkey_count += 1;
            if rows.len() < UNLISTED_MAX {
                rows.push(operator::UnlistedPasskey {
                    user_id: account.id.to_string(),
                    authenticator_id: id.to_string(),
                    // Both are written as UUIDs.
                    model: ClusterId(passkey.model).to_string(),
                    attested: passkey.is_attested,
                    locked_out,
                });
            }
        }
    }
    report.unlisted_passkeys.append(&mut others);
    report.unlisted_passkeys.truncate(UNLISTED_MAX);
    report
}

async fn get(
    edge: &Edge,
    call: RpcCall<operator::GetPolicyRequest>,
) -> Result<operator::GetPolicyResponse, Refusal> {
    let state = edge.router().view_main(&call).await.state;
    // A CLI parses the policy before it signs, and cannot parse a key that it does not know.
    let (policy, hidden) = match call.client_rules {
        Some(client) => client.visible_policy(state.policy()),
        None => (state.policy().clone(), Vec::new()),
    };
    let mut policy_toml = text(&policy)?;
    if !hidden.is_empty() {
        let hidden = hidden.join(", ");
        let note =
            format!("# Only a newer client shows these, and an update keeps them: {hidden}\n");
        policy_toml.insert_str(0, &note);
    }
    Ok(operator::GetPolicyResponse {
        etag: policy.digest().to_string(),
        policy_toml,
    })
}

async fn set(
    edge: &Edge,
    call: RpcCall<operator::SetPolicyRequest>,
) -> Result<operator::SetPolicyResponse, Refusal> {
    let body = &call.body;
    let approval_request = approval_request(edge, &call)?;
    let seen = convert::read_etag(&body.etag)?;
    let problems = |problems: Vec<String>| Refusal::Problems {
        reason: ErrorReason::BadPolicy,
        problems: problems
            .into_iter()
            .map(|what| ("policy".to_owned(), what))
            .collect(),
    };
    let policy: Policy = toml::from_str(&body.policy_toml)
        .map_err(|invalid| problems(vec![parse_problem(&body.policy_toml, &invalid)]))?;
    let invalid = policy.institution().problems();
    if !invalid.is_empty() {
        return Err(problems(invalid));
    }
    let invalid = policy.problems();
    if !invalid.is_empty() {
        return Err(problems(invalid.into_iter().map(str::to_owned).collect()));
    }
    let invalid = anchor_problems(&policy);
    if !invalid.is_empty() {
        return Err(problems(invalid));
    }
    if let Some(problem) = approvals_problem(&edge.node().main().state(), &policy) {
        return Err(problems(vec![problem]));
    }
    check_display_text("support_contact", &policy.support_contact)?;
    check_display_text("support_contact_zh_hant", &policy.support_contact_zh_hant)?;
    let policy_toml = text(&policy)?;
    let mut report = operator::SetPolicyResponse::default();
    if let Some(list) = AllowList::from_policy(&policy).filter(|_| body.dry_run) {
        let (_, state) = edge.router().read_latest(&call).await?;
        let (scanned, policy) = (state.clone(), policy.clone());
        let scan = tokio::task::spawn_blocking(move || unlisted(&scanned, &policy, &list));
        report = scan.await.map_err(Refusal::internal)?;
        let count = report.unlisted_passkeys.len();
        edge.reads()
            .record(&call, &state, "unlisted passkeys", count)?;
    }
    if let Some(days) = policy.suspend_unused_days.filter(|_| body.dry_run) {
        let (_, state) = edge.router().read_latest(&call).await?;
        let now = edge.now(&state);
        let scan = move || UnusedRule::new(&state, days, now).map(|rule| rule.count_to_warn());
        let count = tokio::task::spawn_blocking(scan).await;
        let count = count.map_err(Refusal::internal)?.unwrap_or_default();
        report.unused_warning_count = u32::try_from(count).unwrap_or(u32::MAX);
    }
    // Leave the etag check to the state machine, which first recognises a retry. Checked here, the
    // retry of a committed request would fail on its outdated etag.
    let command = domain::Command::SetPolicy { policy, seen };
    let (have, need) = approvals::approve(edge, &call, approval_request, command).await?;
    Ok(operator::SetPolicyResponse {
        policy_toml,
        approval_count: have,
        needed_count: need,
        ..report
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn toml_error_starts_with_its_cause_and_has_a_hint() {
        let misplaced = "[passkeys]\nphishing_resistant_administrators = true";
        let no_list = "[passkeys]\norigins = 'https://example.com'";
        for (source, cause, detail) in [
            (misplaced, "unknown field", "above the first [table]"),
            (no_list, "invalid type", "line 2 (origins ="),
            ("", "missing field", "tidemark policy show"),
        ] {
            let error = toml::from_str::<Policy>(source).err();
            let problem = error.map(|error| parse_problem(source, &error));
            let problem = problem.unwrap_or_default();
            assert!(problem.starts_with(cause), "{problem}");
            assert!(problem.contains(detail), "{problem}");
        }
    }
}
