//! `script approve --set-up`: signs each operation that `init` prepared.
//!
//! The nodes get the same statements as from the single commands, and count each one's approvals.

use std::path::Path;

use domain::Digest;
use domain::access::approval::Act;
use domain::access::canary;
use domain::access::registration::{CallerId, RegistrationTerms};
use domain::topology::cluster::KeyPin;
use domain::topology::witness::WitnessMode;
use proto::operator::v1::{
    ApproveGrantRequest, ChangeWitnessRequest, EnableCanariesRequest, GetStatusResponse,
    GrantState, GrantTerms, ListRegistrationsRequest, RegisterScriptRequest, ScriptAct,
    WitnessAction,
};
use serde_json::json;

use super::args::Approve;
use crate::args::Change;
use crate::bootstrap::certificates::unusable;
use crate::bootstrap::scripts::{ScriptRole, SetUp};
use crate::commands::access::caller;
use crate::commands::would;
use crate::exit::{Exit, Failure};
use crate::operator::Operator;
use crate::operator::approval::{self, LinePosition};
use crate::render::{Output, wire};

/// One operation to sign.
struct Step {
    title: String,
    act: Act,
    request: StepRequest,
}

enum StepRequest {
    Register(RegisterScriptRequest),
    Canaries(EnableCanariesRequest),
    Grant(ApproveGrantRequest),
    Witness(ChangeWitnessRequest),
}

impl Step {
    /// Signs and sends the request. Returns the number of approvals that are still missing.
    async fn submit(
        self,
        node: &Operator,
        seen: &LinePosition,
        change: &Change,
        output: Output,
    ) -> Result<u32, Failure> {
        macro_rules! send {
            ($message:ident) => {{
                $message.reason = change.required_reason()?;
                let counts = node
                    .approve($message, (&self.act, seen), change, output)
                    .await?;
                Ok(counts.needed_count.saturating_sub(counts.approval_count))
            }};
        }
        match self.request {
            StepRequest::Register(mut message) => send!(message),
            StepRequest::Canaries(mut message) => send!(message),
            StepRequest::Grant(mut message) => send!(message),
            StepRequest::Witness(mut message) => send!(message),
        }
    }
}

pub(super) async fn approve(path: &Path, flags: &Approve, output: Output) -> Result<(), Failure> {
    let (set_up, change) = (SetUp::read(path)?, &flags.change);
    change.required_reason()?;
    let node = Operator::connect(&flags.connection).await?;
    let status = node.status().await?;
    let seen = LinePosition::from_status(&status)?;
    if set_up.cluster != seen.cluster.to_string() {
        return Err(unusable(path, "it belongs to another cluster").next("check --profile"));
    }
    if set_up.until_ms <= seen.now {
        return Err(outdated(path, "its grants have ended"));
    }
    let mut steps = script_steps(&set_up, path, &node).await?;
    if let Some(key) = &set_up.witness {
        let step = standing_order(key, &status);
        steps.push(step.ok_or_else(|| outdated(path, "the witness or its mode has changed"))?);
    }
    // A node cannot validate a grant before its script's registration is signed.
    if change.dry_run {
        output.note("dry run: nothing is signed; the statements would be:");
        steps
            .iter()
            .for_each(|step| approval::show(&step.act, &seen, output));
        let titles: Vec<&str> = steps.iter().map(|step| step.title.as_str()).collect();
        return would(output, &format!("approve: {}", titles.join("; ")));
    }
    let mut results = Vec::new();
    for step in steps {
        let title = step.title.clone();
        match Box::pin(step.submit(&node, &seen, change, output)).await {
            Ok(missing) => results.push((title, missing)),
            Err(failure) if failure.exit == Exit::Already => {
                output.note(&format!("{title}: already done"))
            }
            Err(mut failure) => {
                failure.what = format!("{title}: {}", failure.what);
                // The other exit codes promise that nothing was changed.
                if !results.is_empty() && failure.exit != Exit::PinRejected {
                    failure.exit = Exit::Unknown;
                }
                return Err(failure.next("correct the cause, and repeat the command unchanged; it skips finished operations"));
            }
        }
    }
    report(&results, output)
}

fn report(results: &[(String, u32)], output: Output) -> Result<(), Failure> {
    if results.is_empty() {
        return Err(Failure::new(
            Exit::Already,
            "the set-up is already approved",
        ));
    }
    let done = results.iter().all(|(_, missing)| *missing == 0);
    let operations = results
        .iter()
        .map(|(title, missing)| json!({ "approved": title, "done": *missing == 0 }));
    let document = json!({ "done": done, "operations": operations.collect::<Vec<_>>() });
    output.data(&document, || {
        let mut text = String::from(match done {
            true => "the set-up is approved",
            false => "another operator must run the same command within 25 minutes",
        });
        for (title, missing) in results {
            let state = if *missing == 0 { "done " } else { "waits" };
            text.push_str(&format!("\n  {state}  {title}"));
        }
        text
    })
}

/// An old file must not undo a later decision about a script or the witness.
fn outdated(path: &Path, cause: &str) -> Failure {
    unusable(path, format!("{cause}; nothing was signed"))
        .next("use `tidemark caller register`, `script grant` or `witness mode` instead")
}

async fn script_steps(set_up: &SetUp, path: &Path, node: &Operator) -> Result<Vec<Step>, Failure> {
    let (callers, _) = caller::all(node, ListRegistrationsRequest::default()).await?;
    let grants = super::all(node, None).await?;
    let mut steps = Vec::new();
    for (role, key) in &set_up.scripts {
        let (script, holder) = (role.id()?.to_string(), CallerId::Script(role.id()?));
        let key = key.parse().map(|Digest(bytes)| KeyPin(bytes));
        let key = key.map_err(|_| unusable(path, format!("the key of {holder} is damaged")))?;
        let known = callers
            .iter()
            .find(|known| known.caller == holder.to_string());
        if known.is_some_and(|known| known.retire_time.is_some() || known.key != key.to_string()) {
            return Err(outdated(
                path,
                &format!("{holder} is retired, or has another key"),
            ));
        }
        let mut withdrawn = grants
            .iter()
            .filter(|it| it.state() == GrantState::Withdrawn);
        if withdrawn.any(|grant| grant.terms.as_ref().is_some_and(|it| it.script == script)) {
            return Err(outdated(
                path,
                &format!("a grant of {holder} was withdrawn"),
            ));
        }
        // A new script is limited to its grants. A registered one stays as operators last signed it.
        let limited = known.is_none_or(|known| known.limited);
        steps.push(Step {
            title: format!("register {holder}"),
            act: Act::Register(RegistrationTerms {
                holder: holder.clone(),
                key,
                portals: Vec::new(),
                drill: false,
                limited,
                lifts: [].into(),
            }),
            request: StepRequest::Register(RegisterScriptRequest {
                script: script.clone(),
                key: key.to_string(),
                limited,
                ..Default::default()
            }),
        });
        let acts = match role {
            ScriptRole::Drill => vec![ScriptAct::Canary.into(), ScriptAct::Shadow.into()],
            ScriptRole::Backup => vec![ScriptAct::Backup.into()],
            ScriptRole::Archive => vec![ScriptAct::Archive.into()],
            ScriptRole::Restore => vec![ScriptAct::Canary.into()],
            ScriptRole::Status => continue,
        };
        let terms = GrantTerms {
            script,
            acts,
            start_time: Some(wire::timestamp(set_up.from_ms)),
            end_time: Some(wire::timestamp(set_up.until_ms)),
            run_count: 1,
            ..GrantTerms::default()
        };
        steps.push(Step {
            title: format!("grant {} to {holder}", super::acts(&terms)),
            act: Act::Grant(Box::new(super::signed(&terms)?)),
            request: StepRequest::Grant(ApproveGrantRequest {
                terms: Some(terms),
                ..Default::default()
            }),
        });
    }
    let with_canaries = [ScriptRole::Drill, ScriptRole::Restore];
    if with_canaries
        .iter()
        .any(|role| set_up.scripts.contains_key(role))
    {
        steps.push(Step {
            title: "enable canary accounts".to_owned(),
            act: Act::Participant(canary::enabling()),
            request: StepRequest::Canaries(EnableCanariesRequest::default()),
        });
    }
    Ok(steps)
}

/// The standing order for the cluster's witness, if that has this key and is in automatic mode.
fn standing_order(key: &str, status: &GetStatusResponse) -> Option<Step> {
    let message = status.witness.as_ref()?.settings.as_ref()?;
    let settings = server::convert::witness::read_settings(message).ok()?;
    (message.key == key && settings.mode == WitnessMode::Automatic).then(|| Step {
        title: "standing order for automatic promotion".to_owned(),
        act: settings.act(),
        request: StepRequest::Witness(ChangeWitnessRequest {
            action: WitnessAction::Set.into(),
            settings: Some(message.clone()),
            ..Default::default()
        }),
    })
}
