//! Flags of `backup`.

use std::path::PathBuf;

use clap::builder::ArgPredicate;
use clap::{ArgGroup, Args, Subcommand};

use crate::args::{Change, Connection, MaybeConnection};
use crate::commands::cluster::key::args::UnwrapWith;

/// Backup commands.
#[derive(Debug, Clone, Subcommand)]
pub enum Backup {
    /// Write an encrypted backup of the main line while the cluster keeps serving.
    #[command(after_help = "Example:\n  tidemark backup take --out monday.backup --reason weekly")]
    Take(Take),
    /// Verify a backup: its checksum and, with --keys or --online, its contents.
    #[command(
        after_help = "Example:\n  tidemark backup verify monday.backup --keys cluster/nodes/1/keys.toml"
    )]
    Verify(Verify),
    /// Print a backup's header without verifying it.
    #[command(after_help = "Example:\n  tidemark backup show monday.backup")]
    Show(Show),
    /// List what has changed since a backup, without secrets.
    #[command(after_help = "Example:\n  tidemark backup diff monday.backup --participant B01234")]
    Diff(Diff),
    /// Bring a deleted participant or account back from a backup, on the running cluster. Two operators
    /// run the same command. Other access that was removed since the backup stays removed.
    #[command(
        after_help = "Example:\n  tidemark backup recover monday.backup --participant B01234 --reason \"deleted by mistake\""
    )]
    Recover(Recover),
    /// Create a new cluster from a backup. The old cluster's nodes cannot join it, and all recovery
    /// codes are void in it.
    #[command(
        after_help = "Example:\n  tidemark backup restore monday.backup --keys keys.toml --init restored \
             --by alice --reason \"both centres lost\""
    )]
    Restore(Box<Restore>),
    /// Write a backup's people and their credentials for Keycloak: one encrypted realm for each firm.
    /// It needs no cluster.
    #[command(
        after_help = "Example:\n  tidemark backup export monday.backup --keys keys.toml --audit monday.audit \
             --recipient \"$(cat exit.pub)\" --out realms"
    )]
    Export(Export),
}

/// Flags of `backup take`.
#[derive(Debug, Clone, Args)]
pub struct Take {
    /// The file to create. It must not exist.
    #[arg(long, value_name = "FILE")]
    pub out: PathBuf,
    #[command(flatten)]
    pub connection: Connection,
    #[command(flatten)]
    pub change: Change,
}

/// Flags of `backup verify`.
#[derive(Debug, Clone, Args)]
pub struct Verify {
    /// The backup file.
    pub file: PathBuf,
    /// The cluster's key file, to decrypt the backup. Without it, only the checksum is verified.
    #[arg(long, value_name = "FILE")]
    pub keys: Option<PathBuf>,
    #[command(flatten)]
    pub key_source: UnwrapWith,
    /// Have a node, of the secondary if possible, verify the contents and record that. Needs no key file.
    #[arg(long, conflicts_with = "keys")]
    pub online: bool,
    #[command(flatten)]
    pub connection: MaybeConnection,
}

/// Flags of `backup diff`.
#[derive(Debug, Clone, Args)]
pub struct Diff {
    /// The backup file.
    pub file: PathBuf,
    /// Only this participant and its accounts.
    #[arg(long, value_name = "ID", value_parser = crate::value::participant, conflicts_with = "account")]
    pub participant: Option<String>,
    /// Only this account, by its user id or a login name.
    #[arg(long, value_name = "ID", value_parser = crate::value::user)]
    pub account: Option<String>,
    #[command(flatten)]
    pub connection: Connection,
}

/// Flags of `backup recover`.
#[derive(Debug, Clone, Args)]
pub struct Recover {
    #[command(flatten)]
    pub source: Diff,
    /// The folder of archives, or an archive or export, if records after the backup are archived.
    /// Repeatable, in any order.
    #[arg(long, value_name = "PATH")]
    pub audit: Vec<PathBuf>,
    #[command(flatten)]
    pub change: Change,
}

/// Flags of `backup export`.
#[derive(Debug, Clone, Args)]
#[command(group(ArgGroup::new("trail").required(true).args(["audit", "without_audit"])))]
pub struct Export {
    /// The backup file.
    pub file: PathBuf,
    /// The cluster's key file.
    #[arg(long, value_name = "FILE")]
    pub keys: PathBuf,
    #[command(flatten)]
    pub key_source: UnwrapWith,
    /// The cluster's folder of archives, or an archive, audit export or audit feed file. Access that
    /// was removed after the backup is left out. Repeatable, in any order.
    #[arg(long, value_name = "PATH")]
    pub audit: Vec<PathBuf>,
    /// Accept that access which was removed after the backup works again in Keycloak.
    #[arg(long)]
    pub without_audit: bool,
    /// The public key to encrypt to, as age-keygen prints it.
    #[arg(long, value_name = "KEY")]
    pub recipient: String,
    /// The directory to create, with a file FIRM-realm.json.age for each firm. It must not exist.
    #[arg(long, value_name = "DIR")]
    pub out: PathBuf,
}

/// Flags of `backup show`.
#[derive(Debug, Clone, Args)]
pub struct Show {
    /// The backup file.
    pub file: PathBuf,
}

/// Flags of `backup restore`. Omitted settings are taken from the backup.
#[derive(Debug, Clone, Args)]
pub struct Restore {
    /// The backup file.
    pub file: PathBuf,
    /// The old cluster's key file. The new cluster uses the same keys, but replaces retired ones.
    #[arg(long, value_name = "FILE")]
    pub keys: PathBuf,
    #[command(flatten)]
    pub key_source: UnwrapWith,
    /// The old cluster's folder of archives, or an archive, audit export or audit feed file. Access
    /// that was removed after the backup is then on hold from the start. Without it, that access
    /// works again. Repeatable, in any order.
    #[arg(long, value_name = "PATH")]
    pub audit: Vec<PathBuf>,
    /// The directory to create, laid out as by `tidemark init`. It must not exist.
    #[arg(long, value_name = "DIR")]
    pub init: PathBuf,
    /// Your operator name, which must be an operator of the new cluster.
    #[arg(long, value_name = "NAME", value_parser = crate::value::operator)]
    pub by: String,
    /// The reason, recorded in the audit trail.
    #[arg(long, value_name = "TEXT")]
    pub reason: String,
    /// The cluster's display name.
    #[arg(long)]
    pub title: Option<String>,
    /// The initial primary; one of the backup's centres.
    #[arg(long, value_name = "CENTRE")]
    pub primary: Option<String>,
    /// Nodes in each centre. Default: one per --host address if there are several, else as many as
    /// the backup's primary had.
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..=7))]
    pub nodes: Option<u16>,
    /// One DNS name or IP address for all nodes, or one per node, starting with the primary's.
    #[arg(long, value_delimiter = ',', default_value = "127.0.0.1")]
    pub host: Vec<server::config::address::Host>,
    /// The first of each node's four consecutive ports, as for `tidemark init`.
    #[arg(
        long,
        default_value_t = 7010,
        default_value_if("kubernetes", ArgPredicate::IsPresent, "7443")
    )]
    pub port: u16,
    /// Switch the health listener on, even if the old cluster had none.
    #[arg(long)]
    pub health: bool,
    /// Switch the health listener off, even if the old cluster had one.
    #[arg(long, conflicts_with = "health")]
    pub no_health: bool,
    /// Switch the metrics listener on, even if the old cluster had none.
    #[arg(long)]
    pub metrics: bool,
    /// Switch the metrics listener off, even if the old cluster had one.
    #[arg(long, conflicts_with = "metrics")]
    pub no_metrics: bool,
    /// Also write each site's Helm values and Secrets, as `tidemark init` does. The namespaces,
    /// PREFIX-SITE, must not be the old cluster's.
    #[arg(long, value_name = "PREFIX", conflicts_with_all = ["no_health", "no_metrics"])]
    pub kubernetes: Option<crate::bootstrap::kubernetes::NamespacePrefix>,
    /// A new witness. The old cluster's cannot be used again.
    #[command(flatten)]
    pub first_witness: crate::commands::setup::witness::FirstWitness,
    /// The new cluster's key sources. Each replaces the key file's wrap of the same name.
    #[command(flatten)]
    pub wraps: crate::commands::setup::init::KeyWraps,
    /// The TLS server name of both centres. Default: the old cluster's.
    #[arg(long)]
    pub server_name: Option<String>,
    /// The operators, each of whom gets a new certificate.
    #[arg(long, value_delimiter = ',', value_parser = crate::value::operator)]
    pub operators: Vec<String>,
    /// Operators' keys and CAs that already exist.
    #[command(flatten)]
    pub sources: crate::bootstrap::certificates::KeySources,
    /// The front ends, each of which gets a new certificate.
    #[arg(long, value_delimiter = ',', value_parser = crate::value::front_end)]
    pub front_ends: Vec<String>,
    /// The back ends, each of which gets a new certificate.
    #[arg(long, value_delimiter = ',', value_parser = crate::value::back_end)]
    pub back_ends: Vec<String>,
    /// CA certificates (PEM) for smartcards. Without them, existing cards are rejected.
    #[arg(long, value_name = "FILE")]
    pub card_anchors: Option<PathBuf>,
    /// For a cluster with a simulated clock: the time to resume at, such as 2023-06-10T17:55.
    /// Default: the time of the backup.
    #[arg(long, value_name = "TIME")]
    pub simulated_clock: Option<crate::render::local_time::LocalTime>,
    /// The settings, portal and scripts, which a backup lacks.
    #[command(flatten)]
    pub production: crate::commands::setup::init::Production,
    /// Validate the backup and the flags, and write nothing.
    #[arg(long)]
    pub dry_run: bool,
}
