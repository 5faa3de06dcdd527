//! Flags of `account`.

use std::path::PathBuf;

use clap::{Args, Subcommand};

use crate::args::{Change, Connection};

/// Acts on accounts.
#[derive(Debug, Clone, Subcommand)]
pub enum Account {
    /// Import participants and accounts from CSV or Excel files, with two operators' approval.
    Import(Import),
    /// Show who is ready for 2FA, and which accounts cannot initiate.
    Readiness(Readiness),
    /// Remind those by mail who could set up 2FA and have not, each once a day at most.
    Remind(Remind),
    /// List what one person took away at once and nobody else has looked at.
    Reviews(Reviews),
    /// Say that a second person has looked at such an act. It undoes nothing.
    Review(Review),
    /// What is done to one account.
    #[command(flatten)]
    Person(super::person_args::Act),
}

/// Flags of `account import`.
#[derive(Debug, Clone, Args)]
pub struct Import {
    /// The accounts, as CSV or .xlsx of at most 512 MiB. Columns: participant,id,class,name and
    /// optionally email,card,card_password_phc.
    pub accounts: PathBuf,
    /// The participants, in the same formats. Columns: participant,name.
    #[arg(long, value_name = "FILE")]
    pub participants: Option<PathBuf>,
    /// The encoding of text files that are not UTF-8 or UTF-16: big5, gb18030, windows-1252 and
    /// others.
    #[arg(long, value_name = "NAME", value_parser = crate::import::spreadsheet::parse_encoding)]
    pub encoding: Option<&'static encoding_rs::Encoding>,
    /// The sheet with the accounts, if several sheets of the workbook could be meant.
    #[arg(long, value_name = "NAME")]
    pub sheet: Option<String>,
    /// The sheet with the participants, if several sheets of the workbook could be meant.
    #[arg(long, value_name = "NAME", requires = "participants")]
    pub participants_sheet: Option<String>,
    /// Leaves out the rows whose accounts are there already, just as the row says: the rest of an
    /// import that was cut off.
    #[arg(long)]
    pub skip_imported: bool,
    #[command(flatten)]
    pub connection: Connection,
    #[command(flatten)]
    pub change: Change,
}

/// Flags of `account remind`.
#[derive(Debug, Clone, Args)]
pub struct Remind {
    /// People of this participant alone.
    #[arg(long, value_name = "ID")]
    pub participant: Option<String>,
    #[command(flatten)]
    pub connection: Connection,
    #[command(flatten)]
    pub change: Change,
}

/// Flags of `account reviews`.
#[derive(Debug, Clone, Args)]
pub struct Reviews {
    /// About this participant and its accounts alone.
    #[arg(long, value_name = "ID")]
    pub participant: Option<String>,
    /// Those that were reviewed in the last 30 days too.
    #[arg(long)]
    pub all: bool,
    #[command(flatten)]
    pub connection: Connection,
}

/// Flags of `account review`.
#[derive(Debug, Clone, Args)]
pub struct Review {
    /// The act, by its number in the list.
    #[arg(value_parser = act)]
    pub act: u64,
    #[command(flatten)]
    pub connection: Connection,
    #[command(flatten)]
    pub change: Change,
}

/// The number of an act; its resource name will do too.
fn act(text: &str) -> Result<u64, String> {
    text.trim_start_matches("actReviews/")
        .parse()
        .map_err(|_| "a number, as `account reviews` lists it".to_owned())
}

/// Flags of `account readiness`.
#[derive(Debug, Clone, Args)]
pub struct Readiness {
    /// This participant alone.
    #[arg(long, value_name = "ID")]
    pub participant: Option<String>,
    /// Each account with its stage, in place of counts.
    #[arg(long)]
    pub accounts: bool,
    #[command(flatten)]
    pub connection: Connection,
}
