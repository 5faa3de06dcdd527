//! Flags of `session`.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand};

use crate::args::{Change, Confirm, Connection, duration};
use crate::render::local_time::LocalTime;

/// Session commands.
#[derive(Debug, Clone, Subcommand)]
pub enum Session {
    /// Approve opening or abandoning a session. Needs two operators.
    #[command(after_help = "Example:\n  tidemark session approve S2-2023-06-10 --as alice")]
    Approve(Approve),
    /// Open a session. At the secondary, this records the boundary and starts a branch.
    #[command(after_help = "Examples:\n  tidemark session open S2-2023-06-10\n  \
        tidemark session open S2-2023-06-10 --unplanned --reason \"east is down\"")]
    Open(Open),
    /// Close a session and log out its users.
    #[command(after_help = "Example:\n  tidemark session close S2-2023-06-10")]
    Close(Close),
    /// Discard a session's branch, finalise its evidence, and start the next business day.
    #[command(
        after_help = "Examples:\n  tidemark session rollover S2-2023-06-10 --dry-run\n  \
        tidemark session rollover S2-2023-06-10 --repeat 7 --waive 9 --reason \"test account\""
    )]
    Rollover(Rollover),
    /// Abandon a session whose branch is lost, so that the primary resumes. Cancels a shadow drill.
    #[command(
        after_help = "Examples:\n  tidemark session abandon S2-2023-06-10 --approve --reason \"west is lost\"\n  \
        tidemark session abandon S2-2023-06-10 --approve --fence --reason \"west is down\""
    )]
    Abandon(Abandon),
    /// List, repeat or waive the removals that are on hold after a rollover, promotion or restore.
    #[command(after_help = "Examples:\n  tidemark session answer-holds --list\n  \
        tidemark session answer-holds S2-2023-06-10 --repeat 7\n  \
        tidemark session answer-holds promotion-4711 --waive-all --actor DA1 --reason \"DA1 was stolen\"")]
    AnswerHolds(AnswerHolds),
    /// Show a session's evidence: its boundary, audit head and discarded changes.
    #[command(after_help = "Example:\n  tidemark session report S2-2023-06-10 --dir evidence")]
    Report(Report),
    /// List past, open and upcoming sessions.
    #[command(after_help = "Example:\n  tidemark session list --all")]
    List(List),
    /// Show a session's state, approvals and plan digest, or wait for a stage.
    #[command(after_help = "Examples:\n  tidemark session show S2-2023-06-10\n  \
        tidemark session show S2-2023-06-10 --wait-for serving --within 2m")]
    Show(Show),
}

/// Flags of `session approve`.
#[derive(Debug, Clone, Args)]
pub struct Approve {
    /// The session id, as shown by `session list`.
    pub session: String,
    /// The operation to approve.
    #[arg(long, value_enum, default_value_t)]
    pub act: ApprovedOperation,
    /// Announce that the primary will be switched off for this session. Until the session ends, it is
    /// not skipped, and the secondary does not promote itself.
    #[arg(long, conflicts_with = "act")]
    pub primary_off: bool,
    #[command(flatten)]
    pub connection: Connection,
    #[command(flatten)]
    pub change: Change,
}

/// The operation to approve.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, clap::ValueEnum)]
pub enum ApprovedOperation {
    /// Open the session.
    #[default]
    Open,
    /// Abandon the session, with or without --fence.
    Abandon,
    /// Abandon the session with --accept-split-brain.
    Resume,
}

/// Flags of `session open`.
#[derive(Debug, Clone, Args)]
pub struct Open {
    /// The session id, as shown by `session list`.
    pub session: String,
    /// Open at the secondary while the primary is unreachable. Requires --reason; confirm with the
    /// centre's name.
    #[arg(long)]
    pub unplanned: bool,
    #[command(flatten)]
    pub connection: Connection,
    #[command(flatten)]
    pub change: Change,
    #[command(flatten)]
    pub confirm: Confirm,
}

/// Flags of `session close`.
#[derive(Debug, Clone, Args)]
pub struct Close {
    /// The session id, as shown by `session list`.
    pub session: String,
    #[command(flatten)]
    pub connection: Connection,
    #[command(flatten)]
    pub change: Change,
    #[command(flatten)]
    pub confirm: Confirm,
}

/// Flags of `session rollover`.
#[derive(Debug, Clone, Args)]
pub struct Rollover {
    /// The session id, as shown by `session list`.
    pub session: String,
    /// Apply this must-repeat item to the main line. Repeatable. Repeating a revocation of
    /// two-factor login, or a lost password or authenticator, revokes the password for two-factor
    /// login and every authenticator and recovery code.
    #[arg(long, value_name = "ITEM")]
    pub repeat: Vec<String>,
    /// Discard this must-repeat item; requires --reason. Repeatable. If the policy requires two operators
    /// for that, the item is put on hold.
    #[arg(long, value_name = "ITEM")]
    pub waive: Vec<String>,
    /// Put the other items on hold, to be answered with `session answer-holds`.
    #[arg(long)]
    pub hold_rest: bool,
    /// Continue although the branch's audit records are not stored in both centres.
    #[arg(long, value_name = "REASON")]
    pub accept_gap: Option<String>,
    #[command(flatten)]
    pub connection: Connection,
    #[command(flatten)]
    pub change: Change,
    #[command(flatten)]
    pub confirm: Confirm,
}

/// Flags of `session answer-holds`.
#[derive(Debug, Clone, Args)]
pub struct AnswerHolds {
    /// The session id, or the id of a promotion or a restore, as shown by --list.
    #[arg(required_unless_present = "list")]
    pub session: Option<String>,
    /// Only list the held items. Without an id, list the rollovers, promotions and restores.
    #[arg(long, conflicts_with_all = ["repeat", "waive", "repeat_all", "waive_all", "accept_gap"])]
    pub list: bool,
    /// Apply this held item to the main line. Repeatable. Repeating a revocation of
    /// two-factor login, or a lost password or authenticator, revokes the password for two-factor
    /// login and every authenticator and recovery code.
    #[arg(long, value_name = "ITEM")]
    pub repeat: Vec<String>,
    /// Discard this held item; requires --reason. Repeatable. For a promotion or a restore, it takes two operators.
    /// With `two_operator_waivers`, so does a theft, or the retirement of a key or secret.
    #[arg(long, value_name = "ITEM")]
    pub waive: Vec<String>,
    /// Repeat every item that --actor, --from and --until select.
    #[arg(long, conflicts_with_all = ["repeat", "waive", "waive_all", "accept_gap"])]
    pub repeat_all: bool,
    /// Waive every item that --actor, --from and --until select. Two operators sign the list.
    #[arg(long, conflicts_with_all = ["repeat", "waive"])]
    pub waive_all: bool,
    /// Select only the removals that this person made, such as DA1 or operator/alice.
    #[arg(long, value_name = "NAME")]
    pub actor: Option<String>,
    /// Select only the removals from this time on.
    #[arg(long, value_name = "TIME")]
    pub from: Option<LocalTime>,
    /// Select only the removals before this time.
    #[arg(long, value_name = "TIME")]
    pub until: Option<LocalTime>,
    /// Accept that the removals of the period shown may be missing. It takes two operators.
    #[arg(long)]
    pub accept_gap: bool,
    /// Hold the removals in this folder of archives, or this archive, audit export or audit feed file,
    /// for a history with a gap. Repeatable, in any order.
    #[arg(long, value_name = "PATH", conflicts_with_all = [
        "list", "repeat", "waive", "repeat_all", "waive_all", "accept_gap", "actor", "from", "until",
    ])]
    pub audit: Vec<PathBuf>,
    #[command(flatten)]
    pub connection: Connection,
    #[command(flatten)]
    pub change: Change,
}

/// Flags of `session abandon`.
#[derive(Debug, Clone, Args)]
pub struct Abandon {
    /// The session id, as shown by `session list`.
    pub session: String,
    /// Give your own approval if approvals are missing. The last approval abandons the session.
    #[arg(long)]
    pub approve: bool,
    /// Stop the secondary with the fence hook, and resume the primary now.
    #[arg(long, conflicts_with = "accept_split_brain")]
    pub fence: bool,
    /// Resume the primary now, although the secondary may still be serving.
    #[arg(long)]
    pub accept_split_brain: bool,
    #[command(flatten)]
    pub connection: Connection,
    #[command(flatten)]
    pub change: Change,
    #[command(flatten)]
    pub confirm: Confirm,
}

/// Flags of `session report`.
#[derive(Debug, Clone, Args)]
pub struct Report {
    /// The session id, as shown by `session list`.
    pub session: String,
    /// Also write report.json and report.md into this folder.
    #[arg(long, value_name = "DIR")]
    pub dir: Option<PathBuf>,
    #[command(flatten)]
    pub connection: Connection,
}

/// Flags of `session show`.
#[derive(Debug, Clone, Args)]
pub struct Show {
    /// The session id, as shown by `session list`.
    pub session: String,
    /// First wait until the session reaches this stage. Exits with 4 once it no longer can.
    #[arg(long, value_enum, value_name = "STAGE")]
    pub wait_for: Option<AwaitedStage>,
    /// The time limit of --wait-for, after which the command exits with 3.
    #[arg(long, value_name = "TIME", default_value = "5m", value_parser = duration, requires = "wait_for")]
    pub within: Duration,
    #[command(flatten)]
    pub connection: Connection,
}

/// A stage that `session show` can wait for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum AwaitedStage {
    /// The session is open, although its hours may not have begun.
    Open,
    /// People can log in.
    Serving,
    /// The session is closed, or already rolled over.
    Closed,
    /// The rollover is done.
    #[value(alias = "rolled over")]
    RolledOver,
    /// The session was abandoned, missed or cancelled.
    Abandoned,
}

impl AwaitedStage {
    pub(super) fn word(self) -> &'static str {
        match self {
            Self::Open => "open",
            Self::Serving => "serving",
            Self::Closed => "closed",
            Self::RolledOver => "rolled over",
            Self::Abandoned => "abandoned",
        }
    }
}

/// Flags of `session list`.
#[derive(Debug, Clone, Args)]
pub struct List {
    /// Include sessions that are long past or far ahead.
    #[arg(long)]
    pub all: bool,
    #[command(flatten)]
    pub connection: Connection,
}
