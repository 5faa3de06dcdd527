//! `doctor`: runs read-only health checks and prints a next step for each problem.
//!
//! Every node is queried directly, to find one that its peers can reach but operators cannot. Audit
//! trails are not read in full, because that is slow: use `audit verify --all-nodes`.

use std::time::{Duration, Instant};

use futures::future::join_all;
use proto::health::Fault;
use proto::operator::v1::{GetStatusRequest, GetStatusResponse, NodeStatus, Verdict};
use serde::Serialize;
use tonic::Status;

use self::args::Doctor;
use super::format::{ESCALATE, counted};
use crate::args::Connection;
use crate::exit::{Exit, Failure};
use crate::operator::{Operator, is_outside, is_stalled, read_response};
use crate::profile::Profile;
use crate::render::{Output, Table};

pub mod args;
mod audit_trails;
mod certificates;
mod cluster;
mod drills;
mod faults;
mod grants;
mod mail;
mod nodes;
mod queries;
mod revocations;
mod unwrapping;
mod waivers;
mod witness;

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
#[derive(Debug, PartialEq, Eq)]
struct Check {
    level: Level,
    name: &'static str,
    found: String,
    next: Option<String>,
}

impl Check {
    fn ok(name: &'static str, found: impl Into<String>) -> Self {
        Self {
            level: Level::Ok,
            name,
            found: found.into(),
            next: None,
        }
    }

    fn problem(
        level: Level,
        name: &'static str,
        found: impl Into<String>,
        next: impl Into<String>,
    ) -> Self {
        Self {
            level,
            name,
            found: found.into(),
            next: Some(next.into()),
        }
    }

    fn from_fault(name: &'static str, fault: Fault) -> Self {
        let level = fault.impact.before_operation().into();
        Self::problem(level, name, fault.found, fault.next)
    }

    /// Whether the node refused a check because the caller is a limited script. A warning would only
    /// invite the operators to widen its rights.
    fn is_beyond_grants(failure: &Failure) -> bool {
        matches!(
            failure.reason.as_deref(),
            Some("SCRIPT_MAY_NOT" | "NOT_GRANTED")
        )
    }

    /// A check that could not run counts as a warning, unless this script may not run it.
    fn not_run(name: &'static str, failure: &Failure) -> Self {
        if Self::is_beyond_grants(failure) {
            return Self::ok(name, "skipped: this script's grants do not cover the check");
        }
        let next = failure
            .next
            .as_deref()
            .unwrap_or("run tidemark doctor again");
        Self::problem(
            Level::Warning,
            name,
            format!("check did not run: {}", failure.what),
            next,
        )
    }

    fn document(&self) -> serde_json::Value {
        serde_json::json!({
            "verdict": self.level.word(), "check": self.name,
            "found": self.found, "next": self.next,
        })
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
}

/// Checks everything.
///
/// # Errors
/// Exit code 6 for warnings, 3 for errors, 7 if replicas have diverged.
pub async fn run(flags: &Doctor, output: Output) -> Result<(), Failure> {
    let began = Instant::now();
    let connection = &flags.connection;
    let profile = Profile::read(&connection.profile)?;
    let mut found = probe_nodes(connection, &profile).await?;
    let (wraps, is_outdated) = Box::pin(unwrapping::check(&found)).await;
    if is_outdated {
        found = probe_nodes(connection, &profile).await?;
    }
    let mut checks = nodes::reached(&found);
    checks.extend(wraps);
    checks.extend(certificates::of_profile(&profile));
    let answers = || {
        let answers = found.iter();
        answers.filter_map(|found| Some((&found.client, found.answer.as_ref().ok()?)))
    };
    // A node that is stalled, removed or stopped by a promotion has an outdated view of the cluster.
    let current = answers().min_by_key(|(_, status)| (is_outside(status), is_stalled(status)));
    if let Some((node, status)) = current {
        crate::render::local_time::set_zone(&status.time_zone);
        checks.extend(nodes::facts(&found, status));
        checks.extend(certificates::shared_profile(&profile, status));
        checks.extend(cluster::of_status(status));
        mail::add_delivery_checks(&mut checks, answers().map(|(_, status)| status));
        checks.extend(queries::of(connection, node, status).await);
        let statuses: Vec<_> = answers().map(|(_, status)| status).collect();
        let now = crate::render::wire::unix_ms(status.clock_time.as_ref());
        checks.extend(revocations::check(node, &statuses, now).await);
        checks.push(queries::audit(&found).await);
        checks.push(audit_trails::check(&found).await);
    }
    let zone = crate::render::local_time::zone();
    for check in &mut checks {
        check.found = zone.localise(&check.found);
    }
    // Worst first. The sort is stable, so that two runs are easy to compare.
    checks.sort_by_key(|check| std::cmp::Reverse(check.level));
    print_report(&checks, began.elapsed(), output)?;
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
                let request = operator.request(GetStatusRequest {}, None);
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

fn print_report(checks: &[Check], took: Duration, output: Output) -> Result<(), Failure> {
    let worst = checks.iter().map(|check| check.level).max();
    let verdict = worst.unwrap_or(Level::Error).word();
    let all: Vec<_> = checks.iter().map(Check::document).collect();
    let document = serde_json::json!({
        "verdict": verdict, "summary": summary(checks), "checks": all,
        "took_ms": u64::try_from(took.as_millis()).unwrap_or(u64::MAX),
    });
    let mut table = Table::new(&["VERDICT", "CHECK", "FOUND"]);
    for check in checks {
        let next = check.next.as_ref();
        let next = next.map_or_else(String::new, |next| format!("; next: {next}"));
        table.row([
            check.level.word().to_owned(),
            check.name.to_owned(),
            format!("{}{next}", check.found),
        ]);
    }
    if output.csv() {
        return output.rows(&table);
    }
    output.data(&document, || {
        format!(
            "{verdict}  {}   (took {:.1} s)\n\n{}",
            summary(checks),
            took.as_secs_f32(),
            table.text()
        )
    })
}

fn exit_status(checks: &[Check]) -> Result<(), Failure> {
    let exit = match checks.iter().map(|check| check.level).max() {
        Some(Level::Ok) => return Ok(()),
        Some(Level::Warning) => Exit::Loss,
        Some(Level::Error) | None => Exit::PreCheck,
        Some(Level::Mismatch) => {
            return Err(Failure::mismatch("replicas have diverged").next(ESCALATE));
        }
    };
    Err(Failure::new(exit, summary(checks))
        .next("follow the next step of each failed check, then run tidemark doctor again"))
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
