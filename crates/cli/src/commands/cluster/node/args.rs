//! Flags of `node`.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use domain::CentreName;
use server::config::address::{Host, HostPort};

use crate::args::{Change, Confirm, Connection};

/// Cluster membership commands.
#[derive(Debug, Clone, Subcommand)]
pub enum Node {
    /// List the current and removed nodes of both centres.
    #[command(after_help = "Example:\n  tidemark node list")]
    List(Connection),
    /// Create the configuration directory for a new node (offline; needs the CA keys).
    #[command(
        after_help = "Example:\n  tidemark node prepare --dir cluster --node 7 --centre west --host 10.0.2.7"
    )]
    Prepare(Prepare),
    /// Add a node to a centre. Needs two operators.
    #[command(
        after_help = "Example:\n  tidemark node add 7 --centre west --address 10.0.2.7:7446 --reason capacity"
    )]
    Add(Add),
    /// Register a node's new address. It keeps its id and its data. Needs two operators.
    #[command(
        after_help = "Example:\n  tidemark node move 5 --address west-5.example.net:7446 --reason \"new subnet\""
    )]
    Move(Move),
    /// Remove a node permanently. Needs two operators.
    #[command(after_help = "Example:\n  tidemark node remove 7 --reason decommissioned")]
    Remove(Remove),
    /// Replace a node that lost its data with an empty one in the same slot. Needs two operators.
    #[command(after_help = "Example:\n  tidemark node replace 5 --reason \"disk failed\"")]
    Replace(Replace),
}

/// Flags of `node prepare`.
#[derive(Debug, Clone, Args)]
pub struct Prepare {
    /// The directory that `tidemark init` created, including the keys in ca/.
    #[arg(long, value_name = "DIR")]
    pub dir: PathBuf,
    /// A node number that has never been used.
    #[arg(long, value_name = "N", value_parser = crate::value::node)]
    pub node: u64,
    /// The centre that the node joins.
    #[arg(long, value_name = "CENTRE")]
    pub centre: CentreName,
    /// The node's DNS name or IP address.
    #[arg(long, value_name = "HOST")]
    pub host: Host,
    /// The first of the node's four consecutive ports.
    #[arg(long, value_name = "PORT", default_value_t = 7443)]
    pub port: u16,
    /// Validity of the node's certificate.
    #[arg(long, value_name = "DAYS", default_value_t = 730)]
    pub days: u32,
    /// Write `node.csr` for your own CA. Save the signed certificate as `node.pem`.
    #[arg(long, conflicts_with = "days")]
    pub csr: bool,
}

/// Flags of `node add`.
#[derive(Debug, Clone, Args)]
pub struct Add {
    /// The node's number, as in its configuration.
    #[arg(value_name = "NODE", value_parser = crate::value::node)]
    pub number: u64,
    /// The centre that the node joins.
    #[arg(long, value_name = "CENTRE")]
    pub centre: String,
    /// Host and port of its peer listener.
    #[arg(long, value_name = "HOST:PORT")]
    pub address: String,
    #[command(flatten)]
    pub connection: Connection,
    #[command(flatten)]
    pub change: Change,
}

/// Flags of `node move`.
#[derive(Debug, Clone, Args)]
pub struct Move {
    /// The node's number, as shown by `node list`.
    #[arg(value_name = "NODE", value_parser = crate::value::node)]
    pub number: u64,
    /// Host and port of its peer listener. The node must already be running there.
    #[arg(long, value_name = "HOST:PORT")]
    pub address: HostPort,
    #[command(flatten)]
    pub connection: Connection,
    #[command(flatten)]
    pub change: Change,
}

/// Flags of `node remove`.
#[derive(Debug, Clone, Args)]
pub struct Remove {
    /// The node's number, as shown by `node list`.
    #[arg(value_name = "NODE", value_parser = crate::value::node)]
    pub number: u64,
    #[command(flatten)]
    pub connection: Connection,
    #[command(flatten)]
    pub change: Change,
    #[command(flatten)]
    pub confirm: Confirm,
}

/// Flags of `node replace`.
#[derive(Debug, Clone, Args)]
pub struct Replace {
    /// The node's number, as shown by `node list`.
    #[arg(value_name = "NODE", value_parser = crate::value::node)]
    pub number: u64,
    /// Host and port of the new node's peer listener. Default: unchanged.
    #[arg(long, value_name = "HOST:PORT")]
    pub address: Option<String>,
    #[command(flatten)]
    pub connection: Connection,
    #[command(flatten)]
    pub change: Change,
    #[command(flatten)]
    pub confirm: Confirm,
}
