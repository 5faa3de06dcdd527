//! `canary`: enables or disables the accounts with which drill scripts test logins.

use clap::{Args, Subcommand};
use domain::access::approval::Act;
use proto::operator::v1::{DisableCanariesRequest, EnableCanariesRequest, GetCanariesRequest};

use crate::args::{Change, Connection};
use crate::commands::both_lines::{self, LineFlags};
use crate::commands::{already, approved, would};
use crate::exit::Failure;
use crate::operator::{Operator, read_response};
use crate::render::Output;

/// Commands for canary accounts.
#[derive(Debug, Clone, Subcommand)]
pub enum Canary {
    /// Show whether canary accounts are enabled.
    #[command(after_help = "Example:\n  tidemark canary status")]
    Status(Connection),
    /// Enable canary accounts. A second operator must run the same command.
    #[command(after_help = "Example:\n  tidemark canary enable --reason \"weekly drills\"")]
    Enable(Switch),
    /// Disable canary accounts immediately, and end their tokens.
    #[command(after_help = "Example:\n  tidemark canary disable --reason \"drills paused\"")]
    Disable(Disable),
}

/// Flags of `canary enable` and `canary disable`.
#[derive(Debug, Clone, Args)]
pub struct Switch {
    #[command(flatten)]
    pub connection: Connection,
    #[command(flatten)]
    pub change: Change,
}

/// Flags of `canary disable`.
#[derive(Debug, Clone, Args)]
pub struct Disable {
    #[command(flatten)]
    pub switch: Switch,
    #[command(flatten)]
    pub lines: LineFlags,
}

/// Runs a `canary` command.
///
/// # Errors
/// The failure, with its exit code.
pub async fn run(flags: &Canary, output: Output) -> Result<(), Failure> {
    match flags {
        Canary::Status(flags) => status(flags, output).await,
        Canary::Enable(flags) => already(&flags.change, enable(flags, output).await, output),
        Canary::Disable(flags) => {
            already(&flags.switch.change, disable(flags, output).await, output)
        }
    }
}

async fn status(flags: &Connection, output: Output) -> Result<(), Failure> {
    let node = Operator::serving(flags).await?;
    let request = node.request(GetCanariesRequest {}, None);
    let status = read_response(node.canary().get_canaries(request).await)?;
    let count = status.accounts.len();
    let document = serde_json::json!({ "enabled": status.enabled, "accounts": count });
    let state = if status.enabled {
        "enabled"
    } else {
        "disabled"
    };
    output.data(&document, || {
        format!("canary accounts are {state}; {count} exist")
    })
}

async fn enable(Switch { connection, change }: &Switch, output: Output) -> Result<(), Failure> {
    let reason = change.required_reason()?;
    let node = Operator::connect(connection).await?;
    let act = Act::Participant(domain::access::canary::enabling());
    let seen = node.seen().await?;
    let message = EnableCanariesRequest {
        reason,
        ..Default::default()
    };
    let counts = node.approve(message, (&act, &seen), change, output).await?;
    if change.dry_run {
        return would(output, "approve: enable canary accounts");
    }
    let what = "enable canary accounts";
    let count = (counts.approval_count, counts.needed_count);
    approved(output, what, &act, count)
}

async fn disable(flags: &Disable, output: Output) -> Result<(), Failure> {
    let Switch { connection, change } = &flags.switch;
    let message = DisableCanariesRequest {
        reason: change.required_reason()?,
        ..Default::default()
    };
    if flags.lines.both_lines {
        let message = &message;
        let remove =
            |node: Operator| async move { node.submit(message.clone(), change).await.map(drop) };
        let act = "disable canary accounts";
        return both_lines::run((connection, change), act, output, remove).await;
    }
    let node = Operator::connect(connection).await?;
    node.submit(message, change).await?;
    if change.dry_run {
        return would(output, "disable canary accounts");
    }
    let document = serde_json::json!({ "enabled": false });
    output.data(&document, || "canary accounts are disabled".to_owned())
}
