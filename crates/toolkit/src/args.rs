//! Flags that many commands share. A command's own flags are in its module.

use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use input::file::InputFile;

use crate::exit::{Exit, Failure, file_failure};
use crate::render::Output;
use crate::value;

/// Which cluster to connect to, and as whom.
#[derive(Debug, Clone, Args)]
pub struct Connection {
    /// The profile: the cluster's addresses and your credentials. `tidemark init` writes one.
    #[arg(long, env = "TIDEMARK_PROFILE", value_name = "FILE")]
    pub profile: PathBuf,
    /// The operator or script to act as. Default: the first one in the profile.
    #[arg(long = "as", value_name = "NAME", value_parser = value::caller)]
    pub operator: Option<String>,
    /// Use only this node: its id from `tidemark status`, or its number in the profile.
    #[arg(long, value_name = "NUMBER", value_parser = value::node)]
    pub node: Option<u64>,
    /// How long to wait for a response.
    #[arg(long, value_name = "TIME", default_value = "30s", value_parser = duration)]
    pub timeout: Duration,
}

/// Connection flags of a command that can also work offline.
#[derive(Debug, Clone, Args)]
pub struct MaybeConnection {
    /// The profile: the cluster's addresses and your credentials. `tidemark init` writes one.
    #[arg(long, env = "TIDEMARK_PROFILE", value_name = "FILE")]
    pub profile: Option<PathBuf>,
    /// The operator or script to act as. Default: the first one in the profile.
    #[arg(long = "as", value_name = "NAME", value_parser = value::caller)]
    pub operator: Option<String>,
    /// Use only this node: its id from `tidemark status`, or its number in the profile.
    #[arg(long, value_name = "NUMBER", value_parser = value::node)]
    pub node: Option<u64>,
    /// How long to wait for a response.
    #[arg(long, value_name = "TIME", default_value = "30s", value_parser = duration)]
    pub timeout: Duration,
}

impl MaybeConnection {
    /// Returns the connection flags, for when the command needs a node.
    ///
    /// # Errors
    /// Wrong usage if no profile was given. `instead` describes the offline alternative.
    pub fn get(&self, instead: &str) -> Result<Connection, Failure> {
        let profile = self.profile.clone().ok_or_else(|| {
            Failure::usage("no profile was given")
                .next(format!("pass --profile FILE, or {instead}"))
        })?;
        Ok(Connection {
            profile,
            operator: self.operator.clone(),
            node: self.node,
            timeout: self.timeout,
        })
    }
}

/// Flags of every command that changes the cluster's state.
#[derive(Debug, Clone, Args)]
pub struct Change {
    /// Validate the change and show it, but do not apply it.
    #[arg(long)]
    pub dry_run: bool,
    /// Retry an earlier request whose outcome is unknown. It is applied at most once.
    #[arg(long, value_name = "UUIDv7")]
    pub request_id: Option<uuid::Uuid>,
    /// The reason, for the audit trail.
    #[arg(long, value_name = "TEXT")]
    pub reason: Option<String>,
    /// Exit with 0 instead of 8 if there is nothing to change.
    #[arg(long)]
    pub ok_if_done: bool,
}

impl Change {
    /// Returns `--reason`, for a command that requires it.
    ///
    /// # Errors
    /// Wrong usage if the flag is missing.
    pub fn required_reason(&self) -> Result<String, Failure> {
        self.reason.clone().ok_or_else(|| {
            Failure::usage("this command needs a reason for the audit trail; add --reason TEXT")
        })
    }
}

/// Confirmation of an operation that cannot be undone.
#[derive(Debug, Clone, Args)]
pub struct Confirm {
    /// Confirm without a prompt, by repeating the id of the target.
    #[arg(long, value_name = "ID")]
    pub confirm: Option<String>,
}

/// Turns exit code 8 (nothing to change) into success if `ok_if_done` is set.
pub fn accept_if_done(
    ok_if_done: bool,
    done: Result<(), Failure>,
    output: Output,
) -> Result<(), Failure> {
    match done {
        Err(failure) if failure.exit == Exit::Already && ok_if_done => {
            output.note(&failure.what);
            crate::render::document::already_done();
            Ok(())
        }
        other => other,
    }
}

/// Reads a text file that the user named, within the size limit for its kind.
pub fn read_input(kind: InputFile, path: &Path) -> Result<String, Failure> {
    let text = kind.read_text(path);
    let text = text.map_err(|error| file_failure("read", path, &error))?;
    // A failed export or download leaves such a file, which must not mean "remove everything".
    if text.trim().is_empty() {
        let what = format!("{} is empty", path.display());
        return Err(Failure::pre_check(what).next("check the command that wrote it"));
    }
    Ok(text)
}

/// Reads a duration that is greater than zero, such as `30s` or `2h 30m`.
pub fn duration(text: &str) -> Result<Duration, String> {
    let time = value::duration_or_zero(text)?;
    if time.is_zero() {
        return Err("the time must be greater than 0".to_owned());
    }
    Ok(time)
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a test may fail loudly")]
mod tests {
    use super::*;

    #[test]
    fn times_are_read_with_their_unit() {
        assert_eq!(duration("30s").unwrap(), Duration::from_secs(30));
        assert_eq!(duration("500ms").unwrap(), Duration::from_millis(500));
        for bad in ["", "30", "-1s", "0s", "soon"] {
            assert!(duration(bad).is_err(), "{bad}");
        }
    }
}
