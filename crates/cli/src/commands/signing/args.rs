//! Flags of `approval sign`.

use std::path::PathBuf;

use clap::Args;
use domain::access::approval::ID_DIGITS;
use domain::topology::promotion::Loss;

use crate::args::{Change, Confirm, Connection};
use crate::commands::cluster::centre::args::accepted_loss;

/// Flags of `approval sign`.
#[derive(Debug, Clone, Args)]
pub struct Sign {
    /// The operation's id, from `approval list` or from the first operator.
    #[arg(value_parser = parse_id)]
    pub id: String,
    /// A file whose digest is signed: a certificate, a card's password hash, an import's accounts
    /// and then its participants, or a backup and then its audit archives. Repeatable.
    #[arg(long, value_name = "FILE")]
    pub file: Vec<PathBuf>,
    /// Stop the secondary with the fence hook, to abandon a session or override the witness.
    #[arg(long, conflicts_with = "accept_split_brain")]
    pub fence: bool,
    /// Accept that both centres may serve at once, as the first operator did.
    #[arg(long)]
    pub accept_split_brain: bool,
    /// Accept a promotion's data loss, as the first operator did.
    #[arg(long, value_name = "0|NUMBER|unknown", value_parser = accepted_loss)]
    pub accept_loss: Option<Loss>,
    /// Declare these nodes dead, for a promotion or a reinstatement.
    #[arg(long, value_name = "NUMBER,…", value_delimiter = ',', value_parser = crate::value::node)]
    pub name_dead: Vec<u64>,
    /// Waive this held item. Repeatable.
    #[arg(long, value_name = "ITEM")]
    pub waive: Vec<String>,
    /// Waive every held item that --actor, --from and --until select.
    #[arg(long, conflicts_with = "waive")]
    pub waive_all: bool,
    /// Select only the removals that this person made.
    #[arg(long, value_name = "NAME")]
    pub actor: Option<String>,
    /// Select only the removals from this time on.
    #[arg(long, value_name = "TIME")]
    pub from: Option<String>,
    /// Select only the removals before this time.
    #[arg(long, value_name = "TIME")]
    pub until: Option<String>,
    /// Accept that the removals of a waiver's period may be missing.
    #[arg(long)]
    pub accept_gap: bool,
    #[command(flatten)]
    pub connection: Connection,
    #[command(flatten)]
    pub change: Change,
    #[command(flatten)]
    pub confirm: Confirm,
}

/// Accepts no prefix: a node could find other arguments that have a short one.
pub(crate) fn parse_id(text: &str) -> Result<String, String> {
    if text.len() != ID_DIGITS || !text.bytes().all(|digit| digit.is_ascii_hexdigit()) {
        return Err(format!(
            "an id has {ID_DIGITS} hexadecimal digits; see tidemark approval list"
        ));
    }
    Ok(text.to_ascii_lowercase())
}
