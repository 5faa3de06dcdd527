//! Flags of `caller`.

use std::path::PathBuf;

use clap::{Args, Subcommand};

use crate::args::{Change, Confirm, Connection};
use crate::commands::both_lines::LineFlags;

/// Commands for callers: the clients that may use the API.
#[derive(Debug, Clone, Subcommand)]
pub enum Caller {
    /// List operators, front ends, back ends and scripts, including retired ones.
    #[command(after_help = "Example:\n  tidemark caller list --role operator")]
    List(List),
    /// Show one caller, even a retired or deleted one.
    #[command(after_help = "Example:\n  tidemark caller show operator/alice")]
    Show(Show),
    /// Register the holder of a certificate, or replace its key. Two operators must run this.
    ///
    /// A caller that is already known keeps its restrictions, unless you pass --lift.
    #[command(
        after_help = "Examples:\n  tidemark caller register cluster/operators/carol.pem --reason \
         \"new hire\" --as alice\n  \
         tidemark caller register cluster/operators/carol.pem --reason \"new hire\" --as bob"
    )]
    Register(Register),
    /// Revoke a caller's access immediately.
    #[command(
        after_help = "Example:\n  tidemark caller retire front-end/web-1 --reason \"server \
         replaced\""
    )]
    Retire(Retire),
    /// Delete a retired caller. Its id cannot be reused. Two operators must run this.
    #[command(
        after_help = "Example:\n  tidemark caller delete front-end/web-1 --reason \"server \
         replaced\""
    )]
    Delete(Delete),
}

/// Flags of `caller list`.
#[derive(Debug, Clone, Args)]
pub struct List {
    /// Only callers with this role.
    #[arg(long, value_enum)]
    pub role: Option<Role>,
    /// Omit retired callers.
    #[arg(long)]
    pub omit_retired: bool,
    #[command(flatten)]
    pub connection: Connection,
}

/// Flags of `caller show`.
#[derive(Debug, Clone, Args)]
pub struct Show {
    /// Role and id, as `caller list` shows them: `operator/alice`.
    #[arg(value_parser = crate::value::caller)]
    pub caller: String,
    #[command(flatten)]
    pub connection: Connection,
}

/// A caller's role.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum Role {
    /// Staff of the clearing house.
    Operator,
    /// A web server that logs people in.
    FrontEnd,
    /// A system that validates tokens.
    BackEnd,
    /// A program that runs approved operations unattended.
    Script,
}

/// Flags of `caller register`.
#[derive(Debug, Clone, Args)]
pub struct Register {
    /// The caller's certificate in PEM. It contains the role, the id and the key to pin.
    #[arg(value_name = "CERTIFICATE")]
    pub certificate: PathBuf,
    /// A portal that the front end may serve. Default: its current ones, or else both.
    #[arg(long, value_enum, value_delimiter = ',')]
    pub portal: Vec<Portal>,
    /// The front end or back end reaches only shadow drills, and never production.
    #[arg(long)]
    pub drill: bool,
    /// The script may call only what its grants need. Otherwise it reads every account, the audit
    /// trail and the log.
    #[arg(long)]
    pub limited: bool,
    /// End a restriction that the caller has.
    #[arg(long, value_enum, value_delimiter = ',', value_name = "RESTRICTION")]
    pub lift: Vec<Lifted>,
    #[command(flatten)]
    pub connection: Connection,
    #[command(flatten)]
    pub change: Change,
}

/// A restriction that `--lift` ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum Lifted {
    /// The front end or back end reaches production.
    Drill,
    /// The script reads all that an operator can.
    Limited,
    /// The front end serves both portals.
    Portals,
}

/// A portal.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, clap::ValueEnum)]
pub enum Portal {
    /// For users.
    #[value(alias = "users")]
    Ccms,
    /// For delegated administrators.
    #[value(alias = "administrators")]
    Dms,
}

/// A change to one caller.
#[derive(Debug, Clone, Args)]
pub struct CallerChange {
    /// Role and id, as `caller list` shows them: `front-end/web-1`.
    #[arg(value_parser = crate::value::caller)]
    pub caller: String,
    #[command(flatten)]
    pub connection: Connection,
    #[command(flatten)]
    pub change: Change,
}

/// Flags of `caller retire`.
#[derive(Debug, Clone, Args)]
pub struct Retire {
    #[command(flatten)]
    pub of: CallerChange,
    #[command(flatten)]
    pub lines: LineFlags,
}

/// Flags of `caller delete`.
#[derive(Debug, Clone, Args)]
pub struct Delete {
    #[command(flatten)]
    pub of: CallerChange,
    #[command(flatten)]
    pub confirm: Confirm,
}
