//! `institution`: shows and sets the policy's name, languages and applications as one TOML file.

use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};
use domain::access::approval::Act;
use domain::access::policy::Policy;
use domain::auth::factor::Method;
use domain::auth::institution::{Audience, Institution};
use input::file::InputFile;
use proto::operator::v1::{GetPolicyRequest, SetPolicyRequest};

use super::policy::differences;
use crate::args::{Change, Connection, read_input};
use crate::commands::{already, approved, would};
use crate::exit::{Exit, Failure};
use crate::operator::{Operator, read_response};
use crate::render::Output;

/// Commands for the institution's name, languages and applications.
#[derive(Debug, Clone, Subcommand)]
pub enum InstitutionCommand {
    /// Print the name, languages, applications, scopes and login options as TOML, ready to edit.
    #[command(after_help = "Example:\n  tidemark institution show > institution.toml")]
    Show(Connection),
    /// Replace them with a file. Two operators must run this. Logins through an option that is
    /// removed or changed end at once.
    #[command(after_help = "Example:\n  tidemark institution set institution.toml --as alice")]
    Set(Set),
}

/// Flags of `institution set`.
#[derive(Debug, Clone, Args)]
pub struct Set {
    /// The complete settings, as TOML.
    pub file: PathBuf,
    #[command(flatten)]
    pub connection: Connection,
    #[command(flatten)]
    pub change: Change,
}

/// Shows or sets.
///
/// # Errors
/// The failure, with its exit code.
pub async fn run(flags: &InstitutionCommand, output: Output) -> Result<(), Failure> {
    match flags {
        InstitutionCommand::Show(flags) => show(flags, output).await,
        InstitutionCommand::Set(flags) => already(&flags.change, set(flags, output).await, output),
    }
}

/// Reads and validates an institution's file.
pub(crate) fn read(path: &Path) -> Result<Box<Institution>, Failure> {
    let text = read_input(InputFile::Policy, path)?;
    let invalid = |problems: &str| {
        Failure::pre_check(format!("{}:\n  {}", path.display(), problems.trim_end()))
            .next("correct the file and run the command again")
    };
    let institution: Institution =
        input::file::parse_toml(&text).map_err(|error| invalid(&error.to_string()))?;
    match institution.problems().as_slice() {
        [] => Ok(Box::new(institution)),
        problems => Err(invalid(&problems.join("\n  "))),
    }
}

async fn current_policy(node: &Operator) -> Result<Policy, Failure> {
    let request = node.request(GetPolicyRequest {}, None);
    let text = read_response(node.policy().get_policy(request).await)?.policy_toml;
    toml::from_str(&text).map_err(|error| {
        let what = "the cluster's policy has settings that this version does not know";
        Failure::pre_check(format!("{what}: {}", error.message()))
            .next("use the tidemark version that the nodes run")
    })
}

fn to_toml(value: &impl serde::Serialize) -> Result<String, Failure> {
    toml::to_string(value).map_err(|error| Failure::internal(error.to_string()))
}

async fn show(connection: &Connection, output: Output) -> Result<(), Failure> {
    let node = Operator::connect(connection).await?;
    let policy = current_policy(&node).await?;
    let text = to_toml(policy.institution())?;
    let document = serde_json::json!({
        "institution": policy.institution(), "preset": policy.institution.is_none(),
    });
    output.data(&document, || text.trim_end().to_owned())
}

async fn set(flags: &Set, output: Output) -> Result<(), Failure> {
    let new = read(&flags.file)?;
    let node = Operator::connect(&flags.connection).await?;
    let seen = node.seen().await?;
    let mut policy = current_policy(&node).await?;
    let old = policy.institution();
    if *old == *new {
        let what = "the cluster already has these settings";
        return Err(Failure::new(Exit::Already, what));
    }
    let mut changes = differences(&summary(old), &summary(&new));
    if changes.is_empty() {
        changes.push("only the order changes".to_owned());
    }
    for tag in new.added_languages() {
        changes.push(format!(
            "{tag} is offered only where the `texts` folder of a node or portal has {tag}.ftl"
        ));
    }
    for option in old.options_changed_by(&new) {
        changes.push(format!(
            "warning: all logins through {} will end",
            option.id()
        ));
    }
    output.note(&changes.join("\n"));

    // The etag keeps this from undoing a concurrent change to the rest of the policy.
    let etag = policy.digest();
    policy.institution = Some(new);
    let policy_toml = to_toml(&policy)?;
    let act = Act::Policy(Box::new(policy), Some(etag));
    let dry_run = flags.change.dry_run;
    let message = SetPolicyRequest {
        policy_toml,
        etag: etag.to_string(),
        ..Default::default()
    };
    let response = node
        .approve(message, (&act, &seen), &flags.change, output)
        .await?;
    let what = "set the institution";
    if dry_run {
        return would(output, what);
    }
    let count = (response.approval_count, response.needed_count);
    approved(output, what, &act, count)
}

/// One self-contained line for each setting, so that comparing lines misses no change.
fn summary(institution: &Institution) -> String {
    let quoted = |english: &str, chinese: &str| match chinese {
        "" => format!("\"{english}\""),
        _ => format!("\"{english}\" / \"{chinese}\""),
    };
    let languages = &institution.languages;
    let mut lines = vec![
        format!(
            "name {}",
            quoted(&institution.name, &institution.name_zh_hant)
        ),
        format!("languages {}", languages.join(", ")),
    ];
    for application in &institution.applications {
        let id = &application.id;
        lines.push(match application.audience {
            Audience::Users => format!("application {id} for users"),
            Audience::Administrators => format!("application {id} for administrators"),
        });
        for scope in &application.scopes {
            let label = quoted(&scope.label, &scope.label_zh_hant);
            lines.push(format!("scope {} of {id}: {label}", scope.id));
        }
        for option in &application.options {
            let method = match option.method {
                Method::Otp => "otp",
                Method::Smartcard => "smartcard",
            };
            lines.push(format!(
                "option {} of {id}: {}, {method}, grants {}",
                option.id.as_str(),
                quoted(&option.label, &option.label_zh_hant),
                option.scopes.join(" "),
            ));
        }
    }
    lines.join("\n")
}
