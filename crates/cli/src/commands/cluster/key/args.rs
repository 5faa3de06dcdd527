//! Flags of `key`.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand, ValueEnum};

use crate::args::{Change, Confirm, Connection, MaybeConnection, duration};

/// Key rotation commands.
#[derive(Debug, Clone, Subcommand)]
pub enum Key {
    /// List the cluster's keys and their use, or the keys in a key file.
    #[command(after_help = "Examples:\n  tidemark key list\n  \
        tidemark key list --file keys.toml")]
    List(List),
    /// Generate a key and add it to a key file (offline). Step 1 of a rotation.
    #[command(after_help = "Example:\n  tidemark key add keys.toml --purpose seal")]
    Add(Add),
    /// Register a new key with the cluster; each node then proves that it has it. Step 2.
    #[command(after_help = "Example:\n  tidemark key announce 3 --reason rotation")]
    Announce(KeyChange),
    /// Activate a key once every node of both centres has it. Step 3.
    #[command(after_help = "Example:\n  tidemark key use 3 --reason rotation")]
    Use(KeyChange),
    /// Wait until all secrets are re-encrypted with the active key. Step 4.
    #[command(after_help = "Example:\n  tidemark key reseal --within 30m")]
    Reseal(Reseal),
    /// Permanently retire a key that is no longer used. Step 5.
    #[command(after_help = "Example:\n  tidemark key retire 1 --reason rotation")]
    Retire(Retire),
    /// Encrypt a key file under a PKCS#11 key, through a hook, or under a recovery key (offline).
    #[command(after_help = "Examples:\n  \
        tidemark key wrap --file keys.toml --name recovery --with file:recovery.key\n  \
        tidemark key wrap --file keys.toml --name east --with hook:/etc/tidemark/vault-transit \
        --unwrap-with file:recovery.key")]
    Wrap(Wrap),
}

// Sources are parsed later, because clap would quote an invalid one, and it may hold a PIN.
#[derive(Debug, Clone, Args)]
pub struct UnwrapWith {
    /// The key source that opens a wrapped key file: a `pkcs11:` URI, `hook:PROGRAM` or
    /// `file:RECOVERY_KEY`.
    #[arg(
        long,
        value_name = "SOURCE",
        env = "TIDEMARK_UNWRAP_WITH",
        hide_env_values = true
    )]
    pub unwrap_with: Option<String>,
}

/// Flags of `key wrap`.
#[derive(Debug, Clone, Args)]
pub struct Wrap {
    /// The key file, `keys.toml`. It is replaced.
    #[arg(long, value_name = "FILE")]
    pub file: PathBuf,
    /// The new wrap's name: the centre that will use it, or `recovery`.
    #[arg(long, value_name = "NAME")]
    pub name: String,
    /// The key source of the new wrap: a `pkcs11:` URI, `hook:PROGRAM` or `file:RECOVERY_KEY`. A
    /// recovery key is created if its file does not exist.
    #[arg(long, value_name = "SOURCE")]
    pub with: String,
    #[command(flatten)]
    pub source: UnwrapWith,
    /// Replace the wrap of this name.
    #[arg(long)]
    pub replace: bool,
    /// Encrypt under a new file key, and drop all other wraps, including the recovery wrap.
    #[arg(long, conflicts_with = "replace")]
    pub start_over: bool,
    /// Test the key sources, and change nothing.
    #[arg(long)]
    pub dry_run: bool,
}

/// Flags of `key list`.
#[derive(Debug, Clone, Args)]
pub struct List {
    /// List this key file instead of contacting the cluster.
    #[arg(long, value_name = "FILE")]
    pub file: Option<PathBuf>,
    #[command(flatten)]
    pub source: UnwrapWith,
    #[command(flatten)]
    pub connection: MaybeConnection,
}

/// What a key is for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Purpose {
    /// Encrypts password hashes, authenticator apps' secrets and codes.
    Seal,
    /// Hashes unknown user ids and signs audit checkpoints.
    Digest,
}

/// Flags of `key add`.
#[derive(Debug, Clone, Args)]
pub struct Add {
    /// The key file, `keys.toml`.
    pub file: PathBuf,
    /// What the key is for.
    #[arg(long, value_enum, default_value = "seal")]
    pub purpose: Purpose,
    /// The new key's id. Default: the highest id in the file plus one.
    #[arg(long, value_name = "ID")]
    pub id: Option<u32>,
    #[command(flatten)]
    pub source: UnwrapWith,
    /// Validate, and change nothing.
    #[arg(long)]
    pub dry_run: bool,
}

/// Flags of `key announce` and `key use`.
#[derive(Debug, Clone, Args)]
pub struct KeyChange {
    /// The key's id.
    pub key: u32,
    #[command(flatten)]
    pub connection: Connection,
    #[command(flatten)]
    pub change: Change,
}

/// Flags of `key reseal`.
#[derive(Debug, Clone, Args)]
pub struct Reseal {
    /// Print the progress and exit.
    #[arg(long)]
    pub no_wait: bool,
    /// Maximum time to wait.
    #[arg(long, value_name = "TIME", default_value = "10m", value_parser = duration)]
    pub within: Duration,
    #[command(flatten)]
    pub connection: Connection,
}

/// Flags of `key retire`.
#[derive(Debug, Clone, Args)]
pub struct Retire {
    /// The key's id.
    pub key: u32,
    #[command(flatten)]
    pub confirm: Confirm,
    #[command(flatten)]
    pub connection: Connection,
    #[command(flatten)]
    pub change: Change,
}
