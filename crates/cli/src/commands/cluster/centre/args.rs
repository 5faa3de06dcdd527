//! Flags of `centre`.

use clap::{Args, Subcommand};
use domain::topology::promotion::Loss;

use crate::args::{Change, Confirm, Connection};

/// Commands that move the primary role between the centres.
#[derive(Debug, Clone, Subcommand)]
pub enum Centre {
    /// Make the other centre the primary without data loss. Both centres must be up.
    #[command(after_help = "Example:\n  tidemark centre switchover --to west --reason maintenance")]
    Switchover(Switchover),
    /// Fail over to the secondary after the primary is lost. Needs two operators.
    ///
    /// Freezes the secondary's nodes and shows the possible data loss before it prompts. Both
    /// operators run the same command against the same node. If a witness grants the promotion, no
    /// flag for loss or split brain is needed.
    #[command(
        after_help = "Examples:\n  tidemark centre promote --to west --reason \"east is down\" --dry-run\n  \
        tidemark centre promote --to west --reason \"east is down\" --accept-loss unknown --as alice"
    )]
    Promote(Promote),
    /// Unfreeze a centre's nodes after a promotion that was not completed.
    #[command(after_help = "Example:\n  tidemark centre release --centre west")]
    Release(Release),
    /// Wipe a former primary's nodes and add them back as the secondary. Needs two operators.
    #[command(
        after_help = "Example:\n  tidemark centre reinstate --centre east --out lost.json --reason repaired"
    )]
    Reinstate(Reinstate),
    /// Write the signed evidence and the report of the latest promotion or switchover.
    ///
    /// Exits with 6 if changes were lost, the loss is not known yet, or a target was missed. After a
    /// promotion, run it again once the old primary is reinstated, to get the itemised loss.
    #[command(after_help = "Example:\n  tidemark centre report --dir evidence --rto 2h --rpo 0s")]
    Report(Report),
}

/// Flags of `centre report`.
#[derive(Debug, Clone, Args)]
pub struct Report {
    /// Write evidence.tmk, report.html, report.json and junit.xml to this directory.
    #[arg(long, value_name = "DIR")]
    pub dir: std::path::PathBuf,
    /// Report an earlier role change: skip this many of the latest.
    #[arg(long, value_name = "NUMBER", default_value_t = 0)]
    pub skip: u32,
    /// The target for the outage.
    #[arg(long, value_name = "TIME", value_parser = target_ms)]
    pub rto: Option<u64>,
    /// The target for the data loss; 0s allows none.
    #[arg(long, value_name = "TIME", value_parser = target_ms)]
    pub rpo: Option<u64>,
    #[command(flatten)]
    pub connection: Connection,
}

fn target_ms(text: &str) -> Result<u64, String> {
    let time = crate::value::duration_or_zero(text)?;
    u64::try_from(time.as_millis()).map_err(|_| "the time is too long".to_owned())
}

/// Flags of `centre reinstate`.
#[derive(Debug, Clone, Args)]
pub struct Reinstate {
    /// The former primary.
    #[arg(long, value_name = "CENTRE")]
    pub centre: String,
    /// Nodes that are permanently lost; required unless a majority responds. They are not added
    /// back, and writes that only they held cannot be listed.
    #[arg(long, value_name = "NUMBER,…", value_delimiter = ',', value_parser = crate::value::node)]
    pub name_dead: Vec<u64>,
    /// Only stop the automatic reinstatement, to preserve the centre's disks. Needs one operator.
    #[arg(long, conflicts_with_all = ["name_dead", "out"])]
    pub pause: bool,
    /// Save the audit records of the lost writes to this JSON file.
    #[arg(long, value_name = "FILE")]
    pub out: Option<std::path::PathBuf>,
    #[command(flatten)]
    pub connection: Connection,
    #[command(flatten)]
    pub change: Change,
    #[command(flatten)]
    pub confirm: Confirm,
}

/// Flags of `centre promote`.
#[derive(Debug, Clone, Args)]
pub struct Promote {
    /// The centre that becomes the primary.
    #[arg(long, value_name = "CENTRE")]
    pub to: String,
    /// The data loss that you accept: 0, a maximum number of log entries, or unknown. Any value
    /// but 0 voids all recovery codes.
    #[arg(long, value_name = "0|NUMBER|unknown", value_parser = accepted_loss)]
    pub accept_loss: Option<Loss>,
    /// Continue even if the old primary cannot be fenced. Both centres may then serve at once.
    #[arg(long)]
    pub accept_split_brain: bool,
    /// Unreachable nodes to exclude; required unless a majority of the centre responds. They must
    /// be wiped before they rejoin.
    #[arg(long, value_name = "NUMBER,…", value_delimiter = ',', value_parser = crate::value::node)]
    pub name_dead: Vec<u64>,
    /// Freeze the nodes, show the possible data loss, and unfreeze them again.
    #[arg(long)]
    pub dry_run: bool,
    /// Exit with 0, not 8, if the centre is already the primary.
    #[arg(long)]
    pub ok_if_done: bool,
    /// The reason, recorded in the promotion order and the audit trail.
    #[arg(long, value_name = "TEXT")]
    pub reason: String,
    #[command(flatten)]
    pub connection: Connection,
    #[command(flatten)]
    pub confirm: Confirm,
}

pub(crate) fn accepted_loss(text: &str) -> Result<Loss, String> {
    match text {
        "0" => Ok(Loss::None),
        "unknown" => Ok(Loss::Unknown),
        entries => {
            let entries = entries.strip_prefix("at most ").unwrap_or(entries);
            crate::value::count(entries.strip_suffix(" entries").unwrap_or(entries))
                .map(Loss::AtMost)
                .map_err(|_| "expected 0, a number of entries, or unknown".to_owned())
        }
    }
}

/// Flags of `centre release`.
#[derive(Debug, Clone, Args)]
pub struct Release {
    /// The centre to unfreeze.
    #[arg(long, value_name = "CENTRE")]
    pub centre: String,
    /// List the frozen nodes, and change nothing.
    #[arg(long)]
    pub dry_run: bool,
    /// The reason, recorded in the nodes' logs.
    #[arg(long, value_name = "TEXT", default_value = "")]
    pub reason: String,
    #[command(flatten)]
    pub connection: Connection,
}

/// Flags of `centre switchover`.
#[derive(Debug, Clone, Args)]
pub struct Switchover {
    /// The centre that becomes the primary.
    #[arg(long, value_name = "CENTRE")]
    pub to: String,
    #[command(flatten)]
    pub connection: Connection,
    #[command(flatten)]
    pub change: Change,
    #[command(flatten)]
    pub confirm: Confirm,
}
