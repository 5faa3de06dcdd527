//! Flags of `drill start`.

#![allow(
    missing_docs,
    reason = "clap prints the doc comment of a flattened field as help"
)]

use std::ffi::OsString;
use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use clap::builder::{PossibleValuesParser, TypedValueParser as _};
use domain::drill::DrillKind;
use toolkit::args::{Connection, duration};
use toolkit::value::duration_or_zero;
use url::Url;

use crate::canary::DrillPortal;

/// Flags of `drill start`.
#[derive(Debug, Clone, Args)]
pub struct Start {
    /// The session at the secondary. Default: the granted one that is running or comes next. A
    /// shadow drill makes its own. For a failover-and-return, it only names the work folder.
    pub session: Option<String>,
    /// The kind of drill.
    #[arg(long, default_value = "planned", value_parser = kinds())]
    pub kind: DrillKind,
    /// The work folder, for progress and evidence. Use a new one for each drill. Default: ./SESSION.
    /// Restore drills all use the same one, by default ./restore-drills.
    #[arg(long, value_name = "DIR")]
    pub dir: Option<PathBuf>,
    /// Also write the result to this file, as JUnit XML.
    #[arg(long, value_name = "FILE")]
    pub junit: Option<PathBuf>,
    /// Run your own test before, during and after the drill. If it fails, so does the drill. It
    /// gets the stage, the session and the addresses in the variables `TIDEMARK_DRILL_*`.
    #[arg(long, value_name = "PROGRAM")]
    pub check: Option<PathBuf>,
    /// How long each run of `--check` may take. It is stopped earlier if its stage ends.
    #[arg(long, value_name = "TIME", default_value = "2m", value_parser = duration, requires = "check")]
    pub check_timeout: Duration,
    /// Print every claim and measurement, also if the drill passed.
    #[arg(long)]
    pub verbose: bool,
    /// Fail instead of running without a canary and a prober.
    #[arg(long)]
    pub require_canary: bool,
    /// The longest acceptable outage, if stricter than the policy's `drill_rto_ms`. For a restore:
    /// the longest time until the login, by default 2h.
    #[arg(long, value_name = "TIME", value_parser = duration)]
    pub rto: Option<Duration>,
    /// The longest acceptable span of lost writes, if stricter than the policy's `drill_rpo_ms`. For
    /// a restore: the greatest age of the backup, by default 25h.
    #[arg(long, value_name = "TIME", value_parser = duration_or_zero)]
    pub rpo: Option<Duration>,
    /// Close the session once it has served this long and the canary is done. Needs a grant for
    /// `close`. Default: the timetable closes it, and a shadow drill closes at once.
    #[arg(long, value_name = "TIME", value_parser = duration_or_zero)]
    pub close_after: Option<Duration>,
    /// shadow: also log a canary in through the drill's portal at this address.
    #[arg(long, value_name = "URL", value_parser = DrillPortal::parse_url)]
    pub via: Option<Url>,
    /// shadow: the authorities to trust at `--via`, in PEM. Default: the public ones.
    #[arg(long, value_name = "FILE", requires = "via")]
    pub via_ca: Option<PathBuf>,
    /// shadow: let the participants that the grant names log in on the branch, until
    /// `--close-after`.
    #[arg(long, requires = "close_after")]
    pub with_participants: bool,
    /// primary-off: start while the primary is on, so that the canary can take part, and wait this
    /// long for it to be switched off.
    #[arg(long, value_name = "TIME", value_parser = duration)]
    pub wait_for_off: Option<Duration>,
    /// primary-off: how long to wait for the primary after the session closes.
    #[arg(long, value_name = "TIME", default_value = "1h", value_parser = duration_or_zero)]
    pub away: Duration,
    /// failover-and-return: the centre that takes over.
    #[arg(
        long,
        value_name = "CENTRE",
        required_if_eq("kind", "failover-and-return")
    )]
    pub to: Option<String>,
    /// failover-and-return: how long that centre stays the primary.
    #[arg(long, value_name = "TIME", default_value = "0s", value_parser = duration_or_zero)]
    pub stay: Duration,
    #[command(flatten)]
    pub restore: RestoreSources,
    /// How long each step may take.
    #[arg(long, value_name = "TIME", default_value = "2m", value_parser = duration_or_zero)]
    pub settle: Duration,
    /// The pause between two checks while waiting.
    #[arg(long, value_name = "TIME", default_value = "1s", value_parser = duration_or_zero)]
    pub poll: Duration,
    /// Exit with 0 instead of 8 if an earlier run finished the drill.
    #[arg(long)]
    pub ok_if_done: bool,
    /// Exit with 8 also if only the evidence was left to write, as the scripts in scripts/dr do.
    #[arg(long, conflicts_with = "ok_if_done")]
    pub already_if_done: bool,
    #[command(flatten)]
    pub connection: Connection,
}

// A key source is parsed later, because clap would quote an invalid one, and it may hold a PIN.
// The store is no `PathBuf`, because clap would then refuse an empty variable in every kind of drill.
#[derive(Debug, Clone, Args)]
pub struct RestoreSources {
    /// restore: the backup job's folder or remote, or one backup file.
    #[arg(long, value_name = "PLACE", env = "TIDEMARK_BACKUP_TO")]
    pub store: Option<OsString>,
    /// restore: the backup job's store program, if the store is not a folder.
    #[arg(long, value_name = "PROGRAM", env = "TIDEMARK_BACKUP_STORE")]
    pub store_program: Option<OsString>,
    /// restore: the cluster's key file.
    #[arg(long, value_name = "FILE", required_if_eq("kind", "restore"))]
    pub keys: Option<PathBuf>,
    /// restore: this centre's key source for a wrapped key file, a `pkcs11:` URI or `hook:PROGRAM`.
    #[arg(
        long,
        value_name = "SOURCE",
        env = "TIDEMARK_UNWRAP_WITH",
        hide_env_values = true
    )]
    pub unwrap_with: Option<String>,
    /// restore: the feed's file or folder, or an audit export, as for `backup restore`. Repeatable.
    #[arg(long, value_name = "PATH")]
    pub audit: Vec<PathBuf>,
}

fn kinds() -> impl clap::builder::TypedValueParser<Value = DrillKind> {
    let names = PossibleValuesParser::new(DrillKind::ALL.map(DrillKind::name));
    names.try_map(|name| DrillKind::from_name(&name).ok_or("unknown kind of drill"))
}
