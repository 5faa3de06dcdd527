//! Flags of `participant`.

use clap::{Args, Subcommand};

use crate::args::{Change, Connection};

/// Commands for participants: the member firms.
#[derive(Debug, Clone, Subcommand)]
pub enum Participant {
    /// List participants and the sessions that they are enrolled for.
    #[command(after_help = "Example:\n  tidemark participant list --state active")]
    List(List),
    /// Enrol a participant for a session, or withdraw the enrolment.
    #[command(after_help = "Example:\n  tidemark participant enrol C00001 S2-2023-06-10")]
    Enrol(Enrol),
    /// Commands for one participant.
    #[command(flatten)]
    Firm(super::firm_args::Firm),
}

/// Flags of `participant list`.
#[derive(Debug, Clone, Args)]
pub struct List {
    /// Only participants in this state.
    #[arg(long, value_enum)]
    pub state: Option<State>,
    #[command(flatten)]
    pub connection: Connection,
}

/// A participant's state.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum State {
    /// Its people can log in.
    Active,
    /// Suspended by an operator.
    Suspended,
    /// Permanently deleted.
    Deleted,
}

/// Flags of `participant enrol`.
#[derive(Debug, Clone, Args)]
pub struct Enrol {
    /// The participant's id.
    #[arg(value_parser = crate::value::participant)]
    pub participant: String,
    /// The session's id.
    pub session: String,
    /// Withdraw the enrolment.
    #[arg(long)]
    pub withdraw: bool,
    #[command(flatten)]
    pub connection: Connection,
    #[command(flatten)]
    pub change: Change,
}
