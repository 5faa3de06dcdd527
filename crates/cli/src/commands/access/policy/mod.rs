//! `policy`: shows and sets the security policy as one TOML file.

pub mod args;
mod passkeys;

use std::io::{self, IsTerminal as _};

use domain::Digest;
use domain::access::approval::Act;
use domain::auth::authenticator::allow_list::AllowList;
use domain::directory::account::unused::WARNING_DAYS;
use input::file::InputFile;
use proto::operator::v1::{GetPolicyRequest, SetPolicyRequest, SetPolicyResponse};

use crate::args::{Change, Connection, read_input};
use crate::commands::access::policy::args::{Policy, Set};
use crate::commands::already;
use crate::commands::signing::progress;
use crate::exit::Failure;
use crate::operator::{Operator, read_response};
use crate::render::Output;

/// Shows or sets.
///
/// # Errors
/// The failure, with its exit code.
pub async fn run(flags: &Policy, output: Output) -> Result<(), Failure> {
    match flags {
        Policy::Show(flags) => show(flags, output).await,
        Policy::Set(flags) => already(&flags.change, set(flags, output).await, output),
    }
}

async fn show(connection: &Connection, output: Output) -> Result<(), Failure> {
    let node = Operator::connect(connection).await?;
    let request = node.request(GetPolicyRequest {}, None);
    let answer = read_response(node.policy().get_policy(request).await)?;
    let document = serde_json::json!({ "policy": answer.policy_toml, "etag": answer.etag });
    output.data(&document, || {
        let policy = passkeys::with_examples(&answer.policy_toml);
        format!("# etag {}\n{policy}", answer.etag)
    })
}

/// Lists the removed and added lines. Each setting is on its own line.
pub(super) fn differences(before: &str, after: &str) -> Vec<String> {
    let lines = |text: &str| -> Vec<String> {
        let all = text.lines().map(str::trim);
        all.filter(|line| !line.is_empty() && !line.starts_with('#'))
            .map(str::to_owned)
            .collect()
    };
    let (before, after) = (lines(before), lines(after));
    let gone = before.iter().filter(|line| !after.contains(line));
    let new = after.iter().filter(|line| !before.contains(line));
    gone.map(|line| format!("- {line}"))
        .chain(new.map(|line| format!("+ {line}")))
        .collect()
}

async fn set(flags: &Set, output: Output) -> Result<(), Failure> {
    let text = read_input(InputFile::Policy, &flags.file)?;
    let node = Operator::connect(&flags.connection).await?;
    let seen = node.seen().await?;
    let request = node.request(GetPolicyRequest {}, None);
    let before = read_response(node.policy().get_policy(request).await)?.policy_toml;
    let etag = flags.etag.as_deref().map(str::parse::<Digest>).transpose();
    let etag: Option<Digest> = etag.map_err(|error| {
        Failure::usage(format!(
            "--etag is not valid: {error}; copy it from `tidemark policy show`"
        ))
    })?;
    let parse = |text: &str| toml::from_str::<domain::access::policy::Policy>(text);
    if let (Ok(old), Ok(new)) = (parse(&before), parse(&text)) {
        for warning in passkeys::warnings(&old, &new) {
            output.note(&format!("warning: {warning}"));
        }
        for problem in server::health::policy::unusable_settings(&new) {
            output.note(&format!("warning: {problem}"));
        }
        // Show the effect on accounts before the operator signs.
        let affects_accounts =
            AllowList::from_policy(&new).is_some() || new.suspend_unused_days.is_some();
        if old != new && !flags.change.dry_run && affects_accounts {
            let preview = Change {
                dry_run: true,
                request_id: None,
                ..flags.change.clone()
            };
            let message = SetPolicyRequest {
                policy_toml: text.clone(),
                dry_run: true,
                ..Default::default()
            };
            // The signed request reports any refusal, and may be a retry that succeeds.
            match node.submit(message, &preview).await {
                Ok(report) => warn_of_effects(&report, output),
                Err(_) => output.note("warning: the effect on existing accounts was not checked"),
            }
        }
    }
    let before = passkeys::comparable(&before);
    // An invalid file is sent unsigned, so that the node reports all of its problems at once.
    let policy = parse(&text).ok().filter(|policy| {
        !flags.change.dry_run
            && policy.problems().is_empty()
            && policy.institution().problems().is_empty()
    });
    let act = policy.map(|policy| Act::Policy(Box::new(policy), etag));
    let approval = match &act {
        Some(act) => {
            output.note("settings before and after (the node's word)");
            output.note(&differences(&before, &passkeys::comparable(&text)).join("\n"));
            Some(node.sign(act, &seen, output)?)
        }
        None => None,
    };
    let message = SetPolicyRequest {
        policy_toml: text,
        etag: flags.etag.clone().unwrap_or_default(),
        approval,
        ..Default::default()
    };
    let answer = node.submit(message, &flags.change).await?;
    let changed = differences(&before, &passkeys::comparable(&answer.policy_toml));
    if flags.change.dry_run {
        warn_of_effects(&answer, output);
        output.note("dry run: nothing was changed");
    }
    let document = serde_json::json!({
        "dry_run": flags.change.dry_run, "changes": changed, "policy": answer.policy_toml,
        "approvals": answer.approval_count, "needed": answer.needed_count,
        "done": answer.approval_count >= answer.needed_count,
        "approval_id": act.as_ref().map(Act::id),
        "unlisted_passkeys": flags.change.dry_run.then(|| passkeys::unlisted_document(&answer)),
        "unused_accounts_to_warn": flags.change.dry_run.then_some(answer.unused_warning_count),
    });
    if let Some(act) = &act {
        let count = (answer.approval_count, answer.needed_count);
        output.note(&progress(act, count, &[]));
    }
    // The changes were already written to stderr, before signing.
    let is_on_screen =
        !flags.change.dry_run && io::stdout().is_terminal() && io::stderr().is_terminal();
    let is_set = !flags.change.dry_run && answer.approval_count >= answer.needed_count;
    if is_set && !is_on_screen {
        output.note("the policy is set");
    }
    output.data(&document, || {
        let changes = match changed.is_empty() {
            true => "no setting differs".to_owned(),
            false if is_on_screen => match answer.approval_count < answer.needed_count {
                true => "approval recorded".to_owned(),
                false => "the policy is set".to_owned(),
            },
            false => changed.join("\n"),
        };
        let unlisted = answer.unlisted_passkeys.iter().map(passkeys::unlisted_line);
        Vec::from_iter([changes].into_iter().chain(unlisted)).join("\n")
    })
}

/// Reports what a dry run found among the accounts.
fn warn_of_effects(report: &SetPolicyResponse, output: Output) {
    passkeys::warn_of_unlisted(report, output);
    let policy = toml::from_str::<domain::access::policy::Policy>(&report.policy_toml);
    if policy.is_ok_and(|policy| policy.suspend_unused_days.is_some()) {
        output.note(&format!(
            "unused accounts that this policy warns now: {}. Each has {WARNING_DAYS} days to log in \
             before it is suspended",
            report.unused_warning_count
        ));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn policy_changes_are_shown_line_by_line() {
        let found = differences("# etag 1\na = 1\nb = 2\n", "a = 1\nb = 3");
        assert_eq!(found, ["- b = 2", "+ b = 3"]);
    }
}
