//! Flags of `certificate`.

use std::path::PathBuf;

use clap::{Args, Subcommand};

/// Certificate commands. They work offline.
#[derive(Debug, Clone, Subcommand)]
pub enum Certificate {
    /// Issue a client certificate, and a profile for an operator or script.
    #[command(after_help = "Example:\n  tidemark certificate issue operator/carol --dir cluster")]
    Issue(Issue),
    /// Print a smartcard's card number for each value of the `card_identity` setting.
    #[command(after_help = "Example:\n  tidemark certificate card-identity card.pem")]
    CardIdentity {
        /// The card's certificate, PEM or DER, of at most 1 MiB. It is not validated.
        file: PathBuf,
    },
}

/// Flags of `certificate issue`.
#[derive(Debug, Clone, Args)]
pub struct Issue {
    /// Role and id: `operator/carol`, `front-end/web-3`, `back-end/core-2` or `script/saturday`.
    pub caller: String,
    /// The folder that `tidemark init` created. It must contain `ca/`.
    #[arg(long, value_name = "DIR")]
    pub dir: PathBuf,
    /// How many days the certificate is valid.
    #[arg(long, value_name = "NUMBER", default_value_t = 365)]
    pub days: u16,
    /// Validate the request, but write no files.
    #[arg(long)]
    pub dry_run: bool,
}
