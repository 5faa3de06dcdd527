//! Flags of `audit`.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use credential::keys::checkpoint::PublicKey;

use crate::args::{Change, Connection, MaybeConnection};

/// Audit trail commands.
#[derive(Debug, Clone, Subcommand)]
pub enum Audit {
    /// Verify the hash chain of a node's trail, or the chain and signatures of an export.
    #[command(after_help = "Example:\n  tidemark audit verify --all-nodes")]
    Verify(Verify),
    /// Write a trail to a file that anyone with the public key can verify.
    #[command(after_help = "Example:\n  tidemark audit export main.audit")]
    Export(Export),
    /// Write a signed CSV file of who had which access on a date. Exits with 6 if it is incomplete.
    #[command(after_help = "Example:\n  tidemark audit access access.csv --on 2023-06-30")]
    Access(Access),
    /// List events of all epochs, oldest first. Exits with 6 if some are missing, other than
    /// those that are archived or precede a restore.
    #[command(
        after_help = "Example:\n  tidemark audit list --account C00001U1 --from \"2023-06-10 \
         18:00\""
    )]
    List(List),
    /// Print events as they happen, until interrupted.
    #[command(
        after_help = "Examples:\n  tidemark audit watch --kind PasswordChanged\n  tidemark audit \
         watch --output json --position-file audit.position"
    )]
    Watch(Watch),
    /// Show or set how long the main line's records are kept, or place or lift legal holds.
    #[command(
        after_help = "Example:\n  tidemark audit retention --days 400 --reason \"records policy\""
    )]
    Retention(Retention),
    /// Move expired records to a folder. The nodes delete them once one has verified the stored
    /// files. Only a script with a grant for `archive` can run this.
    #[command(after_help = "Example:\n  tidemark audit archive /mnt/archive")]
    Archive(Archive),
}

/// Flags of `audit retention`.
#[derive(Debug, Clone, Args)]
pub struct Retention {
    /// Keep records for this many days, at least 30. Needs two operators.
    #[arg(long, value_name = "DAYS", group = "action")]
    pub days: Option<u32>,
    /// Keep records for ever, which is the default. Needs two operators.
    #[arg(long, group = "action")]
    pub unlimited: bool,
    /// Keep all records since this many of the newest backups; 168 at first. Needs two operators.
    #[arg(long, value_name = "COUNT", conflicts_with_all = ["hold", "lift_hold"])]
    pub backups: Option<u32>,
    /// Place a legal hold, which stops all deletion, for the matter that `--reason` names. One
    /// operator is enough.
    #[arg(long, group = "action")]
    pub hold: bool,
    /// Lift one legal hold. Needs two operators.
    #[arg(long, group = "action")]
    pub lift_hold: bool,
    /// The hold to lift if there are several, by the number that `audit retention` shows.
    #[arg(
        long,
        value_name = "NUMBER",
        requires = "lift_hold",
        conflicts_with_all = ["days", "unlimited", "backups", "hold"]
    )]
    pub matter: Option<u64>,
    #[command(flatten)]
    pub change: Change,
    #[command(flatten)]
    pub connection: Connection,
}

/// Flags of `audit archive`.
#[derive(Debug, Clone, Args)]
pub struct Archive {
    /// The folder of this cluster's archives. It must exist. With `--store`, that program's location.
    pub folder: PathBuf,
    /// Store the files with one of the backup job's store programs, such as `store-rclone`.
    #[arg(long, value_name = "PROGRAM")]
    pub store: Option<PathBuf>,
    #[command(flatten)]
    pub connection: Connection,
}

/// Flags of `audit verify`.
#[derive(Debug, Clone, Args)]
pub struct Verify {
    /// An exported trail or an access report to verify offline. No profile is needed.
    pub file: Option<PathBuf>,
    /// A trusted public key, as `tidemark key list` prints it.
    #[arg(long = "key", value_name = "HEX")]
    pub keys: Vec<PublicKey>,
    /// `main`, a session id for that session's branch, or `reads` for the node's record of reads.
    #[arg(long, default_value = "main", value_parser = crate::value::line)]
    pub line: String,
    /// Verify and compare the trails of all nodes.
    #[arg(long, conflicts_with = "file")]
    pub all_nodes: bool,
    /// Verify the archives in this folder and the main line as one chain. A missing archive fails.
    #[arg(long, value_name = "FOLDER", conflicts_with = "line")]
    pub archives: Option<PathBuf>,
    /// The expected hash of the last record, from a session report or another node.
    #[arg(long, value_name = "HASH")]
    pub head: Option<domain::Digest>,
    #[command(flatten)]
    pub connection: MaybeConnection,
}

/// Flags of `audit export`.
#[derive(Debug, Clone, Args)]
pub struct Export {
    /// `main`, a session id for that session's branch, or `reads` for the node's record of reads.
    #[arg(long, default_value = "main", value_parser = crate::value::line)]
    pub line: String,
    /// The file to write.
    pub file: PathBuf,
    #[command(flatten)]
    pub connection: Connection,
}

/// Files that add to the live trail, or replace it.
#[derive(Debug, Clone, Args)]
pub struct TrailParts {
    /// Also read this folder of archives, or this archive or export. Repeatable, in any order.
    /// Without a profile, only these files are read.
    #[arg(long, value_name = "PATH")]
    pub archives: Vec<PathBuf>,
    /// A trusted public key for the files' signatures, as `tidemark key list` prints it.
    #[arg(long = "key", value_name = "HEX", requires = "archives")]
    pub keys: Vec<PublicKey>,
    /// Without a profile: the cluster's time zone, such as Europe/London. Default: UTC.
    #[arg(long, value_name = "ZONE", requires = "archives")]
    pub time_zone: Option<domain::schedule::calendar::Zone>,
}

/// Flags of `audit access`.
#[derive(Debug, Clone, Args)]
pub struct Access {
    /// The file to write.
    pub file: PathBuf,
    /// Report the end of this day. Default: now, or offline the end of the files.
    #[arg(long, value_name = "DATE")]
    pub on: Option<domain::schedule::calendar::Day>,
    /// Report this local time, such as `2023-06-30 12:00`.
    #[arg(long, value_name = "TIME", conflicts_with = "on")]
    pub at: Option<crate::render::local_time::LocalTime>,
    /// Only this participant's accounts.
    #[arg(long, value_name = "ID", value_parser = crate::value::participant)]
    pub participant: Option<String>,
    #[command(flatten)]
    pub parts: TrailParts,
    #[command(flatten)]
    pub connection: MaybeConnection,
}

/// Selects events.
#[derive(Debug, Clone, Args)]
pub struct Filter {
    /// Only events about this user id or login name.
    #[arg(long, value_name = "ID", value_parser = crate::value::user)]
    pub account: Option<String>,
    /// Only events about this participant's accounts.
    #[arg(long, value_name = "ID", value_parser = crate::value::participant)]
    pub participant: Option<String>,
    /// Only these kinds of event, such as `PasswordChanged`.
    #[arg(long = "kind", value_name = "KIND", value_delimiter = ',', value_parser = crate::value::event_kind)]
    pub kinds: Vec<String>,
    /// Only events in this online session, or about it. `--line` selects its branch.
    #[arg(long, value_name = "ID")]
    pub session: Option<String>,
}

/// Flags of `audit list`.
#[derive(Debug, Clone, Args)]
pub struct List {
    /// `main`, a session id, `reads`, or the name of a trail dropped from an old primary.
    #[arg(long, default_value = "main", value_parser = crate::value::line)]
    pub line: String,
    #[command(flatten)]
    pub filter: Filter,
    /// Only events at or after this local time, such as `2023-06-10 18:00`.
    #[arg(long, value_name = "TIME")]
    pub from: Option<crate::render::local_time::LocalTime>,
    /// Only events before this time.
    #[arg(long, value_name = "TIME")]
    pub until: Option<crate::render::local_time::LocalTime>,
    /// The maximum number of events.
    #[arg(long, default_value_t = 1_000)]
    pub limit: usize,
    #[command(flatten)]
    pub parts: TrailParts,
    #[command(flatten)]
    pub connection: MaybeConnection,
}

/// Flags of `audit watch`.
#[derive(Debug, Clone, Args)]
pub struct Watch {
    /// `main`, a session id or `reads`. Default: the main line and any running branch.
    #[arg(long, value_parser = crate::value::line)]
    pub line: Option<String>,
    #[command(flatten)]
    pub filter: Filter,
    /// Resume at a position that an earlier watch printed.
    #[arg(long, value_name = "POSITION")]
    pub position: Option<String>,
    /// Start with the oldest event instead of the next new one.
    #[arg(long, conflicts_with = "position")]
    pub from_start: bool,
    /// Exit after this many events.
    #[arg(long, value_name = "COUNT")]
    pub count: Option<usize>,
    /// Print every event at least once, and keep the position in this file. A new file starts with
    /// the oldest event. Reconnects until no node has responded for `--timeout`.
    #[arg(
        long,
        value_name = "FILE",
        conflicts_with_all = ["position", "from_start", "count", "Filter"]
    )]
    pub position_file: Option<PathBuf>,
    /// With `--position-file`: report events that the node lacks as a gap, and continue.
    #[arg(long, requires = "position_file")]
    pub accept_gaps: bool,
    #[command(flatten)]
    pub connection: Connection,
}
