//! Flags of `script`.

use std::path::PathBuf;

use clap::{Args, Subcommand};

use crate::args::{Change, Connection};
use crate::commands::both_lines::LineFlags;

/// Commands for grants, which let a script run operations unattended.
#[derive(Debug, Clone, Subcommand)]
pub enum Script {
    /// List grants, including those that await approval.
    #[command(after_help = "Example:\n  tidemark script list")]
    List(List),
    /// Let a script run a session's plan, backups, shadow drills or switchovers. A second operator must
    /// approve the grant.
    #[command(
        after_help = "Examples:\n  tidemark script grant saturday S2-2023-06-10 --act open --from \
         \"2023-06-10 20:00\" --until \"2023-06-10 23:00\"\n  \
         tidemark script grant drill --shadow --until 2024-06-01 --reason \"daily drill\"\n  \
         tidemark script grant drill --act switchover --act canary --until 2023-06-30 --reason test"
    )]
    Grant(Grant),
    /// Approve a pending grant, or the scripts and the standing order that `init` prepared.
    #[command(
        after_help = "Examples:\n  tidemark script approve 9f3c51aa --as bob\n  \
        tidemark script approve --set-up operators/set-up.toml --reason \"new cluster\""
    )]
    Approve(Approve),
    /// Withdraw a grant immediately.
    #[command(
        after_help = "Example:\n  tidemark script withdraw 9f3c51aa --reason \"drill cancelled\""
    )]
    Withdraw(Withdraw),
}

/// Flags of `script list`.
#[derive(Debug, Clone, Args)]
pub struct List {
    /// Only this script's grants.
    #[arg(long, value_name = "SCRIPT", value_parser = crate::value::script)]
    pub script: Option<String>,
    #[command(flatten)]
    pub connection: Connection,
}

/// Flags of `script grant`.
#[derive(Debug, Clone, Args)]
pub struct Grant {
    /// The script's id.
    #[arg(value_parser = crate::value::script)]
    pub script: String,
    /// The session. The grant covers its current plan only. Omit it for backups, archives, shadow drills,
    /// restore drills and switchovers.
    pub session: Option<String>,
    /// An operation that the script may run. Repeatable.
    #[arg(
        long = "act",
        value_enum,
        value_delimiter = ',',
        required_unless_present = "shadow"
    )]
    pub acts: Vec<Act>,
    /// Allow any number of shadow drills with canaries, and nothing else.
    #[arg(long, conflicts_with_all = ["session", "acts", "runs"])]
    pub shadow: bool,
    /// With --shadow, let this participant's people log in on the drill's branch. Repeatable.
    #[arg(long = "participant", value_name = "ID", conflicts_with = "acts", value_parser = crate::value::participant)]
    pub participants: Vec<String>,
    /// The start of the grant in the cluster's time zone, such as `2023-06-10 20:00`. A date means
    /// the start of that day. Default: when the first operator approves.
    #[arg(long, value_name = "TIME")]
    pub from: Option<String>,
    /// The end of the grant: at most 31 days ahead, or a year for backups, archives, `--act canary`
    /// alone, and --shadow without participants.
    #[arg(long, value_name = "TIME")]
    pub until: String,
    /// The total number of operations allowed. Default: one for each --act except `canary`, or two
    /// switchovers if there is no session.
    #[arg(long, value_name = "NUMBER")]
    pub runs: Option<u32>,
    #[command(flatten)]
    pub connection: Connection,
    #[command(flatten)]
    pub change: Change,
}

/// An operation that a script can be granted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum Act {
    /// Open the session.
    Open,
    /// Close the session.
    Close,
    /// Roll the session over, if no item needs an operator's decision.
    Rollover,
    /// Open the session while the primary is unreachable.
    OpenUnplanned,
    /// Switch the primary role to the other centre, in either direction.
    Switchover,
    /// Log in as canary accounts, as often as needed. Alone and without a session, it allows restore
    /// drills.
    Canary,
    /// Run shadow drills. `canary,shadow` is the same as --shadow.
    Shadow,
    /// Take backups and have a node verify them, as often as needed. It goes with no other act.
    Backup,
    /// Archive expired audit records, which the nodes then delete. It goes with no other act.
    Archive,
}

/// Flags of `script approve`.
#[derive(Debug, Clone, Args)]
pub struct Approve {
    /// The grant's id from `script list`, or a unique prefix of it.
    #[arg(required_unless_present = "set_up")]
    pub grant: Option<String>,
    /// Sign each operation in the file that `init --scripts` wrote. Two operators must run this.
    #[arg(long, value_name = "FILE", conflicts_with_all = ["grant", "request_id"])]
    pub set_up: Option<PathBuf>,
    #[command(flatten)]
    pub connection: Connection,
    #[command(flatten)]
    pub change: Change,
}

/// A change to one grant.
#[derive(Debug, Clone, Args)]
pub struct Named {
    /// The grant's id from `script list`, or a unique prefix of it.
    pub grant: String,
    #[command(flatten)]
    pub connection: Connection,
    #[command(flatten)]
    pub change: Change,
}

/// Flags of `script withdraw`.
#[derive(Debug, Clone, Args)]
pub struct Withdraw {
    #[command(flatten)]
    pub of: Named,
    #[command(flatten)]
    pub lines: LineFlags,
}
