//! Flags of `method`.

use clap::{Args, Subcommand, ValueEnum};

use crate::args::{Change, Connection};
use crate::commands::both_lines::LineFlags;

/// Commands for login methods and go-live, the day from which smartcards are refused.
#[derive(Debug, Clone, Subcommand)]
pub enum Method {
    /// Show the login methods, the go-live date, and changes that await approval.
    #[command(after_help = "Example:\n  tidemark method show")]
    Show(Connection),
    /// Turn a login method on or off. Two operators must run this. For one account, off is
    /// immediate and on creates a change request.
    #[command(
        after_help = "Example:\n  tidemark method set smartcard off --participant C00001 --from \
         \"2023-06-12 00:00\""
    )]
    Set(Set),
    /// Manage go-live, the day from which smartcards are refused. Two operators must run each
    /// command.
    #[command(subcommand)]
    GoLive(GoLive),
}

/// A login method.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Which {
    /// Smartcard and the card's password.
    Smartcard,
    /// Two-factor login: a password and a code, or a passkey.
    Otp,
}

/// On or off.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum State {
    /// On, immediately or at --from. With --from, it is off until then.
    On,
    /// Off, immediately or at --from.
    Off,
}

/// The scope of the change.
#[derive(Debug, Clone, Args)]
#[group(required = true, multiple = false)]
pub struct Whose {
    /// For everyone. Only go-live turns smartcards off for everyone.
    #[arg(long)]
    pub service: bool,
    /// For this participant's accounts.
    #[arg(long, value_name = "ID", value_parser = crate::value::participant)]
    pub participant: Option<String>,
    /// For one account: its user id, a login name, or its resource name.
    #[arg(long, value_name = "NAME")]
    pub account: Option<String>,
}

/// Flags of `method set`.
#[derive(Debug, Clone, Args)]
pub struct Set {
    /// The login method. `otp` is two-factor login.
    pub method: Which,
    /// Its new state.
    pub state: State,
    #[command(flatten)]
    pub whose: Whose,
    /// When the change takes effect, in the cluster's time zone: "2023-06-12 00:00". Default: now.
    #[arg(long, value_name = "TIME")]
    pub from: Option<String>,
    /// Apply only if the account still has this etag, from `account show --output json`.
    #[arg(long, requires = "account")]
    pub etag: Option<String>,
    #[command(flatten)]
    pub connection: Connection,
    #[command(flatten)]
    pub change: Change,
    #[command(flatten)]
    pub lines: LineFlags,
}

/// Go-live commands.
#[derive(Debug, Clone, Subcommand)]
pub enum GoLive {
    /// Schedule go-live. It takes effect only with the regulator's approval.
    #[command(after_help = "Example:\n  tidemark method go-live schedule 2023-06-12")]
    Schedule(OnDay),
    /// Record the regulator's approval, before the scheduled day.
    #[command(
        after_help = "Example:\n  tidemark method go-live approve 2023-06-12 --reference \
         REG-2023-041"
    )]
    Approve(Approve),
    /// Move go-live to another day, which needs a new approval.
    #[command(after_help = "Example:\n  tidemark method go-live postpone 2023-06-19")]
    Postpone(OnDay),
    /// Cancel go-live. Smartcards are accepted.
    #[command(after_help = "Example:\n  tidemark method go-live withdraw")]
    Withdraw(Withdraw),
}

/// Flags of `method go-live schedule` and `postpone`.
#[derive(Debug, Clone, Args)]
pub struct OnDay {
    /// The date in the cluster's time zone, such as 2023-06-12.
    pub day: String,
    #[command(flatten)]
    pub connection: Connection,
    #[command(flatten)]
    pub change: Change,
}

/// Flags of `method go-live approve`.
#[derive(Debug, Clone, Args)]
pub struct Approve {
    /// The scheduled date, such as 2023-06-12.
    pub day: String,
    /// The reference of the regulator's approval.
    #[arg(long, value_name = "TEXT")]
    pub reference: String,
    #[command(flatten)]
    pub connection: Connection,
    #[command(flatten)]
    pub change: Change,
}

/// Flags of `method go-live withdraw`.
#[derive(Debug, Clone, Args)]
pub struct Withdraw {
    #[command(flatten)]
    pub connection: Connection,
    #[command(flatten)]
    pub change: Change,
}
