//! Flags of `witness`.

use clap::{Args, Subcommand};
use domain::schedule::session::Fencing;
use domain::topology::witness::WitnessKey;
use server::config::address::HostPort;

use crate::args::{Change, Connection};
use crate::commands::setup::witness::{ModeArg, ProcessCommand};

/// Run, add, replace, remove or override the witness.
#[derive(Debug, Args)]
pub struct Witness {
    #[command(subcommand)]
    pub(super) command: WitnessCommand,
}

impl Witness {
    /// Whether the command runs the witness itself.
    #[must_use]
    pub fn is_serve(&self) -> bool {
        matches!(
            self.command,
            WitnessCommand::Process(ProcessCommand::Serve(..))
        )
    }
}

#[derive(Debug, Subcommand)]
pub(super) enum WitnessCommand {
    #[command(flatten)]
    Process(ProcessCommand),
    /// Add a running witness to the cluster. Needs two operators.
    #[command(
        after_help = "Example:\n  tidemark witness add --address witness.example.net:7446 --mode automatic \
        --key 9f3c00a15be2d47788c1e06a4d92b3f05c7e18a6d3b4092fe1a85c6d7b20e94f --reason \"third site\""
    )]
    Add(Add),
    /// Replace the witness, or move it if the key is the same. Needs two operators.
    #[command(
        after_help = "Example:\n  tidemark witness replace --address witness.example.net:7446 \
        --key 9f3c00a15be2d47788c1e06a4d92b3f05c7e18a6d3b4092fe1a85c6d7b20e94f --reason \"disk failed\""
    )]
    Replace(Replace),
    /// Change who promotes the secondary, or sign the standing order again. Needs two operators.
    #[command(
        after_help = "Example:\n  tidemark witness mode automatic --reason \"observed for a month\""
    )]
    Mode(SetMode),
    /// Remove the witness. Needs two operators.
    ///
    /// If the primary has lost both the witness and the secondary, add --fence or
    /// --accept-split-brain.
    #[command(after_help = "Example:\n  tidemark witness remove --reason \"site closed\"")]
    Remove(Forced),
    /// Resume a primary that has lost both the witness and the secondary. Needs two operators.
    ///
    /// Needs --fence or --accept-split-brain. Replication degrades without the witness's grant, so
    /// the secondary must stay off until it or the witness can reach the primary.
    #[command(
        after_help = "Example:\n  tidemark witness override --fence --reason \"west and the witness are down\""
    )]
    Override(Forced),
}

#[derive(Debug, Args)]
pub(super) struct Add {
    /// The host and port at which the nodes reach the witness.
    #[arg(long, value_name = "HOST:PORT")]
    pub(super) address: HostPort,
    /// The witness's public key, as printed by `witness init`.
    #[arg(long, value_name = "HEX")]
    pub(super) key: WitnessKey,
    /// Who promotes the secondary.
    #[arg(long, value_enum, value_name = "MODE")]
    pub(super) mode: ModeArg,
    #[command(flatten)]
    pub(super) connection: Connection,
    #[command(flatten)]
    pub(super) change: Change,
}

#[derive(Debug, Args)]
pub(super) struct Replace {
    /// The host and port at which the nodes reach the new witness.
    #[arg(long, value_name = "HOST:PORT")]
    pub(super) address: HostPort,
    /// The new witness's public key, as printed by `witness init`.
    #[arg(long, value_name = "HEX")]
    pub(super) key: WitnessKey,
    /// Who promotes the secondary. Default: unchanged.
    #[arg(long, value_enum, value_name = "MODE")]
    pub(super) mode: Option<ModeArg>,
    #[command(flatten)]
    pub(super) connection: Connection,
    #[command(flatten)]
    pub(super) change: Change,
}

#[derive(Debug, Args)]
pub(super) struct SetMode {
    /// Who promotes the secondary.
    #[arg(value_enum, value_name = "MODE")]
    pub(super) mode: ModeArg,
    #[command(flatten)]
    pub(super) connection: Connection,
    #[command(flatten)]
    pub(super) change: Change,
}

#[derive(Debug, Args)]
pub(super) struct Forced {
    /// Stop the secondary with the node's fence hook, at the last approval.
    #[arg(long, conflicts_with = "accept_split_brain")]
    fence: bool,
    /// Continue without fencing the secondary. If it is running, both centres may serve.
    #[arg(long)]
    accept_split_brain: bool,
    #[command(flatten)]
    pub(super) connection: Connection,
    #[command(flatten)]
    pub(super) change: Change,
}

impl Forced {
    pub(super) fn fencing(&self) -> Option<Fencing> {
        match (self.fence, self.accept_split_brain) {
            (true, _) => Some(Fencing::Hook),
            (false, true) => Some(Fencing::SplitBrainAccepted),
            (false, false) => None,
        }
    }
}
