//! Pre-checks for a switchover. All of them run, so the operator sees every problem at once.

use std::cmp::Reverse;

use domain::{CentreName, LineId, Rejection, State, UnixMs};
use proto::health::LAG_MAX;
use proto::operator::v1::{Check, Verdict};

use crate::edge::Edge;
use crate::edge::monitor::views::{self, NodeView, digest_mismatches};
use crate::health::rules;

fn check(name: &str, verdict: Verdict, text: impl Into<String>) -> Check {
    Check {
        check: name.to_owned(),
        verdict: verdict.into(),
        text: text.into(),
    }
}

/// Runs the checks for a switchover to `to`, and returns them worst first. Polls every node first,
/// so that a very recent failure is detected.
pub(in crate::rpc) async fn before_switchover(
    edge: &Edge,
    state: &State,
    to: &CentreName,
) -> Vec<Check> {
    if state.nodes_of(to).next().is_none() {
        return vec![plan(state, to)];
    }
    let views = poll_nodes(edge).await;
    let targets: Vec<&NodeView> = views.iter().filter(|node| node.centre == *to).collect();
    let mut checks = vec![
        plan(state, to),
        nodes(&targets, to),
        lag(state.header().applied.index, &targets),
        digests(&digest_mismatches(edge, &views)),
        clocks(&views),
        versions(&views),
        keys(&targets),
        certificates(edge.node().base_time(), &targets),
        disks(&targets),
    ];
    checks.extend(state.witness().map(|_| witness(&views)));
    for check in &mut checks {
        check.text = state.calendar().zone.localise(&check.text);
    }
    checks.sort_by_key(|check| std::cmp::Reverse(check.verdict));
    checks
}

/// Polls all nodes and returns their status. A node that does not respond is marked unreachable.
async fn poll_nodes(edge: &Edge) -> Vec<NodeView> {
    let responded = edge.node().monitor().poll_peers().await;
    let mut views = views::nodes(edge);
    let silent =
        |node: &&mut NodeView| node.id != edge.node().id() && !responded.contains(&node.id);
    for node in views.iter_mut().filter(silent) {
        node.last_contact_ms = None;
    }
    views
}

/// Polls the nodes, and checks that a majority of `centre` responds, so that it can hold a session.
pub(in crate::rpc) async fn check_quorum(edge: &Edge, centre: &CentreName) -> Check {
    let views = poll_nodes(edge).await;
    let targets: Vec<&NodeView> = views.iter().filter(|node| node.centre == *centre).collect();
    nodes(&targets, centre)
}

fn plan(state: &State, to: &CentreName) -> Check {
    let text = match domain::topology::centre::may_switch(state, to) {
        Ok(()) => return check("PLAN", Verdict::Ok, format!("{to} can become the primary")),
        Err(Rejection::AlreadySo) => {
            format!("{to} is already the primary, or is becoming the primary")
        }
        Err(Rejection::BranchOpen { session }) => {
            format!(
                "session {session} is not rolled over: run tidemark session rollover {session} \
                 first"
            )
        }
        Err(Rejection::CentreSwitching { to }) => format!("a switchover to {to} is in progress"),
        Err(Rejection::NoSuchCentre) => format!("there is no centre {to} with nodes"),
        Err(Rejection::Degraded { since }) => {
            let since = state.calendar().zone.format(since);
            format!("replication is degraded since {since}: {to} lacks the writes since then")
        }
        Err(Rejection::TooMany) => {
            "the last change of nodes is not complete: wait for the secondary to catch up"
                .to_owned()
        }
        Err(other) => format!("{to} cannot become the primary: {}", other.code()),
    };
    check("PLAN", Verdict::Error, text)
}

fn nodes(targets: &[&NodeView], to: &CentreName) -> Check {
    let unreachable: Vec<String> = targets
        .iter()
        .filter(|node| !node.is_reachable())
        .map(|node| node.id.to_string())
        .collect();
    let reached = targets.len().saturating_sub(unreachable.len());
    let unreachable = unreachable.join(", ");
    if reached <= targets.len() / 2 {
        let text = format!(
            "node {unreachable} of {to} cannot be reached, so {to} has no quorum: restart or replace it"
        );
        return check("NODES", Verdict::Error, text);
    }
    if unreachable.is_empty() {
        let text = format!("all {reached} nodes of {to} are reachable");
        return check("NODES", Verdict::Ok, text);
    }
    let text = format!("node {unreachable} of {to} cannot be reached: restart or replace it soon");
    check("NODES", Verdict::Warning, text)
}

/// Checks how far the target nodes are behind `last`, the last entry applied on this node.
fn lag(last: u64, targets: &[&NodeView]) -> Check {
    let mut furthest = 0;
    for node in targets.iter().filter(|node| node.is_reachable()) {
        let main = node
            .lines
            .iter()
            .find(|line| line.reference.line == LineId::Main && line.running);
        let Some(applied) = main.and_then(|line| line.applied) else {
            let text = format!(
                "node {} is not replicating the main line: see tidemark status",
                node.id
            );
            return check("LAG", Verdict::Error, text);
        };
        if !node.stalls.is_empty() {
            let text = format!("node {} is stalled: see tidemark status", node.id);
            return check("LAG", Verdict::Error, text);
        }
        furthest = furthest.max(last.saturating_sub(applied.index));
    }
    if furthest > LAG_MAX {
        let text =
            format!("a target node is {furthest} entries behind: wait until it has caught up");
        return check("LAG", Verdict::Error, text);
    }
    check(
        "LAG",
        Verdict::Ok,
        format!("at most {furthest} entries behind"),
    )
}

fn digests(differing: &[String]) -> Check {
    if differing.is_empty() {
        return check("DIGESTS", Verdict::Ok, "state digests match");
    }
    let text = format!(
        "digests differ on {}: the replicas have diverged; change nothing and escalate",
        differing.join(", ")
    );
    check("DIGESTS", Verdict::Error, text)
}

/// Checks each node's opinion of its own clock, and also its measured offset from this node. Both
/// are needed, because after a partition each side may consider its own clock correct.
fn clocks(views: &[NodeView]) -> Check {
    let differs = |node: &NodeView| {
        let ahead = node.ahead_ms.map(i64::unsigned_abs);
        node.clock_is_off || ahead.map(rules::clock_offset) == Some(Verdict::Error)
    };
    let off: Vec<String> = views
        .iter()
        .filter(|node| node.is_reachable() && differs(node))
        .map(|node| node.id.to_string())
        .collect();
    if off.is_empty() {
        return check("CLOCKS", Verdict::Ok, "the clocks agree");
    }
    let text = format!(
        "the clock of node {} differs from its peers': check time synchronisation",
        off.join(", ")
    );
    check("CLOCKS", Verdict::Error, text)
}

fn versions(views: &[NodeView]) -> Check {
    let reporting = views.iter().filter(|node| !node.version.is_empty());
    let mut versions: Vec<&str> = reporting.map(|node| node.version.as_str()).collect();
    versions.sort_unstable();
    versions.dedup();
    match versions.as_slice() {
        [] | [_] => check("VERSIONS", Verdict::Ok, "all nodes run the same version"),
        several => {
            let text = format!(
                "nodes run {}: finish the upgrade soon",
                several.join(" and ")
            );
            check("VERSIONS", Verdict::Warning, text)
        }
    }
}

/// A switchover works without the witness, but the new primary has no grant until it is back.
fn witness(views: &[NodeView]) -> Check {
    match super::assessment::witness_problem(views) {
        None => check(
            "WITNESS",
            Verdict::Ok,
            "every reachable node can use the witness",
        ),
        Some(text) => check("WITNESS", Verdict::Warning, text),
    }
}

fn keys(targets: &[&NodeView]) -> Check {
    let problem = targets.iter().find_map(|node| {
        let problem = node.facts.key_problem.as_ref()?;
        Some(format!("node {}: {problem}", node.id))
    });
    let cannot_restart = targets.iter().find_map(|node| {
        let problem = &node.facts.key_wrapping.as_ref()?.problem;
        let id = node.id;
        (!problem.is_empty()).then(|| format!("node {id} can serve, but not restart: {problem}"))
    });
    match (problem, cannot_restart) {
        (Some(problem), _) => check("KEYS", Verdict::Error, problem),
        (None, Some(problem)) => check("KEYS", Verdict::Warning, problem),
        (None, None) => check("KEYS", Verdict::Ok, "the target nodes hold all active keys"),
    }
}

/// Checks the most urgent certificate on the target nodes. `now` is the machine's real time,
/// which TLS uses even if the cluster's clock is simulated.
fn certificates(now: UnixMs, targets: &[&NodeView]) -> Check {
    let all = targets.iter().flat_map(|node| {
        let certificates = node.facts.certificates.iter();
        // Ignore client certificates, which the clients themselves must renew.
        let own = certificates.filter(|one| one.name == "node" || one.name.starts_with("anchor/"));
        own.map(|one| {
            let deadlines = rules::CertificateDeadlines::new(one.not_before, one.not_after);
            let verdict = match one.not_after.since(now) {
                0 => Verdict::Error,
                // A certificate that is still valid does not block a switchover.
                _ => deadlines.verdict(now).min(Verdict::Warning),
            };
            (Reverse(verdict), one.not_after, node.id, &one.name)
        })
    });
    let Some((Reverse(verdict), ends, node, name)) = all.min() else {
        return check(
            "CERTIFICATES",
            Verdict::Warning,
            "no target node reports its certificate expiry",
        );
    };
    let text = format!("next to renew: {name} of node {node}, which expires at {ends}");
    check("CERTIFICATES", verdict, text)
}

fn disks(targets: &[&NodeView]) -> Check {
    let rooms = targets.iter().filter_map(|node| {
        let room = node.facts.disk?;
        let percent = room.free_bytes.saturating_mul(100) / room.total_bytes.max(1);
        Some((percent, node.id))
    });
    let Some((percent, node)) = rooms.min() else {
        return check(
            "DISK",
            Verdict::Warning,
            "no target node reports its free disk space",
        );
    };
    let text = format!("at least {percent} % free (lowest: node {node})");
    check("DISK", rules::disk_share(percent), text)
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a test may fail loudly")]
mod tests;
