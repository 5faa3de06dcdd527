//! `doctor`: runs read-only health checks and prints a next step for each problem.
//!
//! The nodes assess the cluster. This command adds the checks that need the operator's machine or a
//! further call.
//!
//! Every node is queried directly, to find one that its peers can reach but operators cannot. Audit
//! trails are not read in full, because that is slow: use `audit verify --all-nodes`.

use std::time::{Duration, Instant};

use futures::future::join_all;
use proto::ErrorReason;
use proto::health::views::staleness;
use proto::operator::v1::{GetStatusResponse, HealthFinding, NodeStatus, Verdict};
use serde::Serialize;
use tonic::Status;

use self::args::Doctor;
use super::format::counted;
use super::status::source::{joined, report_request};
use crate::args::Connection;
use crate::exit::{Exit, Failure};
use crate::operator::{Operator, read_response};
use crate::profile::Profile;
use crate::render::Output;

mod addresses;
mod archive;
pub mod args;
mod audit_heads;
mod audit_trails;
mod certificates;
mod findings;
mod report;
mod unwrapping;

/// The timeout for one node's response.
const ANSWER_MAX: Duration = Duration::from_secs(5);

/// The severity of a result, in ascending order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "UPPERCASE")]
enum Level {
    /// No problem.
    Ok,
    /// Needs attention soon.
    Warning,
    /// Planned operations should not start.
    Error,
    /// Replicas have diverged.
    Mismatch,
}

impl Level {
    fn word(self) -> &'static str {
        match self {
            Self::Ok => "OK",
            Self::Warning => "WARNING",
            Self::Error | Self::Mismatch => "ERROR",
        }
    }
}

impl From<Verdict> for Level {
    fn from(verdict: Verdict) -> Self {
        match verdict {
            Verdict::Ok => Self::Ok,
            Verdict::Warning => Self::Warning,
            Verdict::Error | Verdict::Unspecified => Self::Error,
        }
    }
}

/// The result of one check.
#[derive(Debug, PartialEq)]
struct Check {
    level: Level,
    name: String,
    found: String,
    next: Option<String>,
    /// The node's finding, if the check is one.
    finding: Option<HealthFinding>,
}

impl Check {
    fn ok(name: &str, found: impl Into<String>) -> Self {
        Self {
            level: Level::Ok,
            name: name.to_owned(),
            found: found.into(),
            next: None,
            finding: None,
        }
    }

    fn problem(
        level: Level,
        name: &str,
        found: impl Into<String>,
        next: impl Into<String>,
    ) -> Self {
        Self {
            level,
            next: Some(next.into()),
            ..Self::ok(name, found)
        }
    }

    /// Whether the check passed, but has advice or news for the operator.
    fn is_note(&self) -> bool {
        self.level == Level::Ok && (self.next.is_some() || self.finding.is_some())
    }

    fn code(&self) -> Option<&str> {
        self.finding.as_ref().map(|finding| finding.code.as_str())
    }

    /// Whether the node refused a check because the caller is a limited script. A warning would only
    /// invite the operators to widen its rights.
    fn is_beyond_grants(failure: &Failure) -> bool {
        matches!(
            failure.known_reason(),
            Some(ErrorReason::ScriptMayNot | ErrorReason::NotGranted)
        )
    }

    /// A check that could not run counts as a warning, unless this script may not run it.
    fn not_run(name: &'static str, failure: &Failure) -> Self {
        if Self::is_beyond_grants(failure) {
            return Self::ok(name, "skipped: this script's grants do not cover the check");
        }
        let found = format!("check did not run: {}", failure.what);
        let next = "resolve that cause and the other problems, then run tidemark doctor again";
        Self::problem(Level::Warning, name, found, next)
    }
}

/// A node's response to a direct status request.
struct NodeProbe<'p> {
    node: &'p crate::profile::Node,
    client: Operator,
    answer: Result<GetStatusResponse, Failure>,
    took: Duration,
}

impl NodeProbe<'_> {
    /// The node's own entry in its status.
    fn itself(&self) -> Option<&NodeStatus> {
        let status = self.answer.as_ref().ok()?;
        let mut nodes = status.nodes.iter();
        nodes.find(|node| node.node_id == status.node_id)
    }

    /// Whether operators reach the node.
    fn reached(&self) -> Check {
        const NAME: &str = "reached";
        let id = self.itself().map_or(self.node.id, |node| node.node_id);
        let who = format!("node {id} of {}", self.node.centre);
        let Err(failure) = &self.answer else {
            let took = self.took.as_millis();
            return Check::ok(NAME, format!("{who} responded in {took} ms"));
        };
        let (address, what) = (&self.node.operator, &failure.what);
        let next = crate::operator::tls::next_step(what).unwrap_or(
            "start the node, or check the network path to its operator port; if it runs, look for \
             \"a TLS handshake failed\" or a lost data folder in its log. If it was removed, delete \
             it from the profile instead",
        );
        let found = format!("{who} is unreachable at {address}: {what}");
        Check::problem(Level::Error, NAME, found, next)
    }
}

/// Checks everything.
///
/// # Errors
/// Exit code 6 for warnings, 3 for errors, 7 if replicas have diverged.
pub async fn run(flags: &Doctor, output: Output) -> Result<(), Failure> {
    let began = Instant::now();
    let connection = &flags.connection;
    if let Some(path) = &flags.support_archive {
        archive::check_unused(path)?;
    }
    let profile = Profile::read(&connection.profile)?;
    let mut found = probe_nodes(connection, &profile).await?;
    let (wraps, is_outdated) = Box::pin(unwrapping::check(&found)).await;
    if is_outdated {
        found = probe_nodes(connection, &profile).await?;
    }
    let mut checks: Vec<Check> = found.iter().map(NodeProbe::reached).collect();
    checks.extend(wraps);
    checks.extend(certificates::of_profile(&profile));
    let answers = || {
        let answers = found.iter();
        answers.filter_map(|found| Some((&found.client, found.answer.as_ref().ok()?)))
    };
    let current = answers().min_by_key(|(_, status)| staleness(status));
    if let Some((node, status)) = current {
        crate::render::local_time::set_zone(&status.time_zone);
        let statuses: Vec<_> = answers().map(|(_, status)| status).collect();
        let both_views = Box::pin(joined(node, status, &statuses)).await;
        checks.extend(findings::checks(&both_views, &statuses));
        checks.extend(addresses::checks(&profile, status).await);
        checks.extend(certificates::shared_profile(&profile, status));
        checks.push(audit_heads::check(&found).await);
        checks.push(audit_trails::check(&found).await);
    }
    let zone = crate::render::local_time::zone();
    for check in &mut checks {
        check.found = zone.localise(&check.found);
    }
    // Worst first. The sort is stable, so that two runs are easy to compare.
    checks.sort_by_key(|check| std::cmp::Reverse(check.level));
    report::print(&checks, began.elapsed(), flags, output)?;
    if let Some(path) = &flags.support_archive {
        archive::write(path, &found, &checks)?;
        output.note(&format!("wrote the support archive {}", path.display()));
    }
    exit_status(&checks)
}

async fn probe_nodes<'p>(
    connection: &Connection,
    profile: &'p Profile,
) -> Result<Vec<NodeProbe<'p>>, Failure> {
    let limited = Connection {
        timeout: connection.timeout.min(ANSWER_MAX),
        ..connection.clone()
    };
    let calls = Operator::each(&limited, profile)?
        .into_iter()
        .filter_map(|operator| {
            let node = profile
                .nodes()
                .iter()
                .find(|node| node.id == operator.node())?;
            Some(async move {
                let request = operator.request(report_request(), None);
                let began = Instant::now();
                let mut client = operator.cluster();
                let answer = tokio::time::timeout(ANSWER_MAX, client.get_status(request)).await;
                let silent = |_| Err(Status::deadline_exceeded("timed out"));
                let answer = read_response(answer.unwrap_or_else(silent));
                NodeProbe {
                    node,
                    client: operator,
                    answer,
                    took: began.elapsed(),
                }
            })
        });
    Ok(join_all(calls).await)
}

fn count(checks: &[Check], level: impl Fn(Level) -> bool) -> usize {
    checks.iter().filter(|check| level(check.level)).count()
}

fn summary(checks: &[Check]) -> String {
    let errors = count(checks, |level| level >= Level::Error);
    let warnings = count(checks, |level| level == Level::Warning);
    match (errors, warnings) {
        (0, 0) => format!("all {} checks passed", checks.len()),
        (errors, warnings) => format!(
            "{}, {} in {} checks",
            counted(errors, "error"),
            counted(warnings, "warning"),
            checks.len()
        ),
    }
}

fn exit_status(checks: &[Check]) -> Result<(), Failure> {
    let exit = match checks.iter().map(|check| check.level).max() {
        Some(Level::Ok) => return Ok(()),
        Some(Level::Warning) => Exit::Loss,
        Some(Level::Error) | None => Exit::PreCheck,
        Some(Level::Mismatch) => {
            let next = "change nothing, preserve the data directories, and escalate";
            return Err(Failure::mismatch("replicas have diverged").next(next));
        }
    };
    Err(Failure::new(exit, summary(checks))
        .next("follow the next step of each error and warning, then run tidemark doctor again"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn checks(levels: &[Level]) -> Vec<Check> {
        let check = |level| Check {
            level,
            ..Check::ok("test", "")
        };
        levels.iter().copied().map(check).collect()
    }

    #[test]
    fn the_worst_check_is_the_exit_code() {
        let exit = |levels: &[Level]| {
            exit_status(&checks(levels))
                .err()
                .map(|failure| failure.exit)
        };
        assert_eq!(exit(&[Level::Ok, Level::Ok]), None);
        assert_eq!(exit(&[Level::Ok, Level::Warning]), Some(Exit::Loss));
        assert_eq!(exit(&[Level::Error, Level::Warning]), Some(Exit::PreCheck));
        assert_eq!(exit(&[Level::Mismatch, Level::Error]), Some(Exit::Mismatch));
        assert_eq!(exit(&[]), Some(Exit::PreCheck), "no checks is not a pass");
    }

    #[test]
    fn the_summary_counts_what_is_wrong() {
        assert_eq!(summary(&checks(&[Level::Ok; 3])), "all 3 checks passed");
        let wrong = checks(&[Level::Ok, Level::Mismatch, Level::Warning]);
        assert_eq!(summary(&wrong), "1 error, 1 warning in 3 checks");
    }
}
