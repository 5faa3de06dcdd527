//! Checks the facts that nodes report about their machines: clocks, disks, keys, certificates,
//! versions and fence hooks. Every node checks these for all nodes.

use std::collections::BTreeMap;
use std::time::Duration;

use consensus::cluster::monitor::facts::FenceHook;
use domain::{NodeId, UnixMs};
use proto::health::Code;
use proto::operator::v1::{FindingImpact as Impact, Verdict};

use super::finding::{Finding, Findings, Step};
use super::survey::Survey;
use crate::config::certificates;
use crate::edge::monitor::views::{NodeView, listed};
use crate::health::rules;

/// This leaves room for jitter above the supported 300 ms; switchovers stall from about 390 ms.
const ROUND_TRIP_MAX: Duration = Duration::from_millis(350);

pub(super) fn check(survey: &Survey<'_>, findings: &mut Findings) {
    let nodes: Vec<&NodeView> = survey
        .views
        .iter()
        .filter(|node| node.is_reachable())
        .collect();
    clocks(survey.own_id(), &nodes, findings);
    disks(survey.views, findings);
    for node in &nodes {
        keys(node, findings);
        // TLS checks expiry against the machine's time, even if the cluster's clock is simulated.
        expired_certificates(node, survey.edge.node().base_time(), findings);
    }
    findings.otherwise(Code::KeyFileInvalid, "readable on every reachable node");
    let awaits_raise = survey.state.founding().is_some()
        && survey.state.header().rules_version < survey.edge.node().versions().rules;
    versions(survey.views, awaits_raise, findings);
    fence_hooks(&nodes, findings);
    let remote = nodes.iter().filter(|node| !survey.is_here(&node.centre));
    round_trip(
        remote.filter_map(|node| node.round_trip).collect(),
        findings,
    );
}

fn clocks(own: NodeId, nodes: &[&NodeView], findings: &mut Findings) {
    let mut ahead: BTreeMap<String, u64> = BTreeMap::new();
    let mut furthest = 0;
    for node in nodes {
        let id = node.id;
        // A shadow branch does not serve production, and a stopped line serves nobody.
        for line in node
            .lines
            .iter()
            .filter(|line| line.running && !line.is_shadow)
        {
            if let Some(ms) = line.clock_ahead_ms {
                let most = ahead.entry(line.reference.line.to_string()).or_default();
                *most = ms.max(*most);
            }
        }
        if let Some(ms) = node.clock_step_held_ms {
            let observed = format!(
                "the machine clock of node {id} stepped {} s ahead, and the node ignores the step \
                 for up to five minutes",
                ms.div_ceil(1_000)
            );
            let step = Step::physical("if the new time is wrong, correct it now");
            let finding = Finding::new(Code::ClockStepHeld, Impact::Attention, observed);
            findings.add(finding.step(step).about(&[id]));
        }
        let ms = node.ahead_ms.map_or(0, i64::unsigned_abs);
        furthest = furthest.max(ms);
        let measured = format!("the clock of node {id} is {ms} ms off");
        let finding = if node.clock_is_off && id == own {
            let observed = "this node's clock differs from its peers' or has not been compared \
                            yet, so it does not lead or serve";
            Finding::new(Code::ClockOffset, Impact::Service, observed)
        } else if node.clock_is_off {
            let observed =
                format!("node {id}: its clock differs from its peers', so it does not serve");
            Finding::new(Code::ClockOffset, Impact::Redundancy, observed)
        } else if rules::clock_offset(ms) == Verdict::Error {
            Finding::upkeep(Code::ClockOffset, Impact::Redundancy, measured)
        } else if rules::clock_offset(ms) == Verdict::Warning {
            Finding::upkeep(Code::ClockOffset, Impact::Attention, measured)
        } else {
            continue;
        };
        let step = Step::physical(format!("check time synchronisation at node {id}"));
        findings.add(finding.step(step).about(&[id]));
    }
    for (line, ms) in ahead {
        let observed = format!(
            "the clock of {line} is {} s ahead of the machines' clocks, so logins fail",
            ms.div_ceil(1_000)
        );
        let step = Step::command("set the line's clock back", "clock repair")
            .check_first("the machines' time is right");
        findings.add(Finding::new(Code::ClockAhead, Impact::Service, observed).step(step));
    }
    findings.otherwise(Code::ClockOffset, format!("at most {furthest} ms apart"));
}

/// Whether the node's last report showed a disk that is full, or nearly so.
pub(super) fn is_disk_full(node: &NodeView) -> bool {
    let disk = node.facts.disk;
    disk.is_some_and(|disk| rules::disk(disk.free_bytes, disk.total_bytes) == Verdict::Error)
}

fn size(bytes: u64) -> String {
    match bytes >> 20 {
        mebibytes @ ..10_240 => format!("{mebibytes} MiB"),
        mebibytes => format!("{} GiB", mebibytes >> 10),
    }
}

fn disks(views: &[NodeView], findings: &mut Findings) {
    let (mut least, mut soonest) = (u64::MAX, None::<(u64, String)>);
    // A node exits when its disk is full, so its last report may explain why it is unreachable.
    for node in views
        .iter()
        .filter(|node| node.is_reachable() || is_disk_full(node))
    {
        let id = node.id;
        let mut add = |finding: Finding| {
            let step = format!(
                "enlarge the data disk of node {id}, or remove files that are not tidemark's"
            );
            findings.add(finding.step(Step::physical(step)).about(&[id]));
        };
        let Some(disk) = node.facts.disk else {
            let observed = format!("node {id}: free space unknown");
            let step = Step::physical(format!("check that node {id} can read its data folder"));
            findings.add(Finding::upkeep(Code::DiskLow, Impact::Attention, observed).step(step));
            continue;
        };
        let (free, total) = (disk.free_bytes, disk.total_bytes);
        least = least.min(free);
        let observed = format!("node {id}: {} of {} free", size(free), size(total));
        if is_disk_full(node) {
            let observed = format!("{observed}, but it needs 512 MiB and 2 %");
            let finding = Finding::new(Code::DiskFull, Impact::Redundancy, observed);
            add(finding.effect("a node stops when its disk is full"));
        } else if rules::disk(free, total) == Verdict::Warning {
            add(Finding::upkeep(Code::DiskLow, Impact::Attention, observed));
        }
        let growth = disk.growth_bytes_per_day.unwrap_or(0);
        if let Some(days) = free.checked_div(growth) {
            let within = evidence::counted(days.saturating_add(1), "day");
            let forecast = format!(
                "node {id} will be full within {within}, at {} a day",
                size(growth)
            );
            if rules::disk_days_left(days) != Verdict::Ok {
                add(Finding::upkeep(
                    Code::DiskLow,
                    Impact::Attention,
                    forecast.clone(),
                ));
            }
            soonest = soonest.into_iter().chain([(days, forecast)]).min();
        }
    }
    let forecast = soonest
        .map(|(_, text)| format!("; {text}"))
        .unwrap_or_default();
    findings.otherwise(
        Code::DiskLow,
        format!("at least {} free on each node{forecast}", size(least)),
    );
}

fn keys(node: &NodeView, findings: &mut Findings) {
    let (id, centre) = (node.id, &node.centre);
    let mut add = |code, impact, observed: String, step: &str| {
        let finding = Finding::new(code, impact, observed).effect("that node may not restart");
        findings.add(finding.step(Step::physical(step)).about(&[id]));
    };
    if let Some(problem) = &node.facts.key_problem {
        let step = format!(
            "copy keys.toml from another node to node {id}, whose node.toml has the path under `keys`"
        );
        add(
            Code::KeyFileInvalid,
            Impact::Redundancy,
            format!("node {id}: {problem}"),
            &step,
        );
    }
    let Some(wrapping) = &node.facts.key_wrapping else {
        return;
    };
    if !wrapping.problem.is_empty() {
        let observed = format!(
            "node {id} of {centre} cannot unwrap its key file ({}); logins continue, but this node \
             cannot restart or take a new key",
            wrapping.problem
        );
        let step = "keep it running, and repair its key source";
        add(Code::KeyUnwrapFailing, Impact::Redundancy, observed, step);
    } else if wrapping.uses_recovery_key {
        let observed = format!("node {id} of {centre} runs on a recovery key");
        let step = "return it to its centre's key source";
        add(Code::RecoveryKeyInUse, Impact::Attention, observed, step);
    }
}

fn expired_certificates(node: &NodeView, now: UnixMs, findings: &mut Findings) {
    let (id, all) = (node.id, &node.facts.certificates);
    let mut add = |impact, observed: String, step: &str| {
        let finding = Finding::new(Code::CertificateExpired, impact, observed);
        findings.add(finding.step(Step::physical(step)).about(&[id]));
    };
    if let Some(at) = certificates::chain_expired_at(all, now) {
        let observed = format!(
            "a certificate in the chain of node {id} expired at {at}, so new TLS connections fail"
        );
        add(
            Impact::Service,
            observed,
            "replace the node's certificate file, and send the node SIGHUP",
        );
    }
    for (name, at) in certificates::expired_anchors(all, now) {
        let observed = format!("{name} of node {id} expired at {at}");
        add(
            Impact::Attention,
            observed,
            "add a valid trust anchor to that file, and send the node SIGHUP",
        );
    }
}

/// `awaits_raise` is whether this node knows newer rules than the main line has.
fn versions(views: &[NodeView], awaits_raise: bool, findings: &mut Findings) {
    let (nodes, silent): (Vec<&NodeView>, Vec<&NodeView>) =
        views.iter().partition(|node| node.is_reachable());
    let too_old = nodes.iter().filter(|node| node.is_too_old);
    let too_old: Vec<NodeId> = too_old.map(|node| node.id).collect();
    let mut versions: BTreeMap<&str, Vec<NodeId>> = BTreeMap::new();
    for node in nodes {
        versions.entry(&node.version).or_default().push(node.id);
    }
    let groups = versions
        .iter()
        .map(|(version, ids)| format!("{version} at node {}", listed(ids)));
    let observed = groups.collect::<Vec<_>>().join("; ");
    if !too_old.is_empty() {
        let ids = listed(&too_old);
        let observed = format!("node {ids} is too old to replicate the main line ({observed})");
        let step = format!("install this release on node {ids}, and restart it");
        let finding = Finding::new(Code::VersionsDiffer, Impact::Redundancy, observed);
        findings.add(finding.step(Step::physical(step)).about(&too_old));
    } else if awaits_raise && versions.len() == 1 && !silent.is_empty() {
        let ids = listed(&Vec::from_iter(silent.iter().map(|node| node.id)));
        let observed = format!(
            "the new rules and their repairs wait for node {ids}, whose version is unknown ({observed})"
        );
        let step = format!("start node {ids} with this release; if it will not return, remove it");
        let finding = Finding::upkeep(Code::VersionsDiffer, Impact::Attention, observed);
        findings.add(finding.step(Step::physical(step)));
    } else if versions.len() > 1 {
        let finding = Finding::upkeep(Code::VersionsDiffer, Impact::Attention, observed.clone());
        findings.add(finding.step(Step::physical("finish the rolling upgrade")));
    }
    findings.otherwise(Code::VersionsDiffer, observed);
}

/// Every node needs the hook, because any of them may coordinate a promotion.
fn fence_hooks(nodes: &[&NodeView], findings: &mut Findings) {
    let promotion = if nodes.iter().any(|node| node.witness_problem.is_some()) {
        "a promotion without the witness's grant"
    } else {
        "a promotion"
    };
    let mut without = Vec::new();
    for node in nodes {
        match &node.facts.fence_hook {
            FenceHook::Ok => {}
            FenceHook::None => without.push(node.id),
            FenceHook::Problem(problem) => {
                let observed = format!("node {}: {problem}", node.id);
                let step =
                    format!("fix the hook on that node; {promotion} through it needs the hook");
                let finding =
                    Finding::upkeep(Code::FenceHookUnusable, Impact::Redundancy, observed);
                findings.add(finding.step(Step::physical(step)).about(&[node.id]));
            }
        }
    }
    if without.is_empty() {
        findings.otherwise(Code::FenceHookUnusable, "every node can run its fence hook");
    } else if without.len() == nodes.len() {
        let observed = format!(
            "no fence hook is set: before {promotion}, stop an unreachable primary by hand"
        );
        findings.otherwise(Code::FenceHookUnusable, observed);
    } else {
        let observed = format!(
            "node {}: no fence hook, but other nodes have one",
            listed(&without)
        );
        let step = Step::physical("set fence_hook in that node's node.toml, and restart it");
        let finding = Finding::upkeep(Code::FenceHookUnusable, Impact::Attention, observed);
        findings.add(finding.step(step).about(&without));
    }
}

/// A write waits for a majority of the other centre, so the median of its round trips counts.
fn round_trip(mut times: Vec<Duration>, findings: &mut Findings) {
    times.sort();
    let Some(median) = times.get(times.len() / 2) else {
        return;
    };
    let observed = format!(
        "{:.1} ms between the centres",
        median.as_secs_f64() * 1_000.0
    );
    if *median > ROUND_TRIP_MAX {
        let observed = format!("{observed}, but at most 300 ms is supported");
        let step = "check the link between the centres, and do not start a switchover until then";
        let finding = Finding::upkeep(Code::LinkSlow, Impact::Attention, observed);
        findings.add(finding.step(Step::physical(step)));
    }
    findings.otherwise(Code::LinkSlow, observed);
}

#[cfg(test)]
#[allow(clippy::indexing_slicing, reason = "a test may fail loudly")]
mod tests {
    use consensus::cluster::monitor::facts::{CertificateExpiry, DiskSpace};
    use domain::State;

    use super::*;

    const GIB: u64 = 1 << 30;
    const NOTE: (Verdict, Verdict) = (Verdict::Ok, Verdict::Warning);
    const BLOCKING_NOTE: (Verdict, Verdict) = (Verdict::Ok, Verdict::Error);

    /// The code of each finding, with its severities in `status` and `doctor`.
    fn run(check: impl FnOnce(&mut Findings)) -> Vec<(Code, (Verdict, Verdict))> {
        let mut findings = Findings::default();
        check(&mut findings);
        let describe = |finding: &Finding| {
            let message = finding.message(&State::default());
            (
                finding.code,
                (message.status_verdict(), message.doctor_verdict()),
            )
        };
        findings.all.iter().map(describe).collect()
    }

    #[test]
    fn node_that_holds_the_raise_up_or_cannot_follow_it_is_named() {
        let reasons = |change: fn(&mut NodeView), awaits_raise| {
            let mut nodes = [1, 2].map(|id| NodeView::example(id, 9));
            let [_, second] = &mut nodes;
            change(second);
            let mut findings = Findings::default();
            versions(&nodes, awaits_raise, &mut findings);
            String::from_iter(findings.all.iter().map(Finding::reason))
        };
        let silence = |node: &mut NodeView| node.last_contact_ms = None;
        assert_eq!(reasons(|_| {}, true), "");
        assert_eq!(reasons(silence, false), "");
        assert!(reasons(silence, true).contains("wait for node 2"));
        let too_old = reasons(|node| node.is_too_old = true, false);
        assert!(
            too_old.contains("install this release on node 2"),
            "{too_old}"
        );
    }

    #[test]
    fn disk_is_reported_before_it_is_full_and_after_its_node_has_exited() {
        let with = |free: u64, growth: u64, last_contact_ms| {
            let mut node = NodeView::example(2, 9);
            node.last_contact_ms = last_contact_ms;
            node.facts.disk = Some(DiskSpace {
                free_bytes: free * GIB,
                total_bytes: 100 * GIB,
                growth_bytes_per_day: Some(growth * GIB),
            });
            run(|findings| disks(&[node], findings))
        };
        let full = [(Code::DiskFull, (Verdict::Warning, Verdict::Error))];
        assert!(with(50, 1, Some(0)).is_empty());
        assert_eq!(with(50, 4, Some(0)), [(Code::DiskLow, NOTE)]);
        assert_eq!(with(9, 0, Some(0)), [(Code::DiskLow, NOTE)]);
        assert_eq!(with(1, 0, Some(0)), full);
        assert_eq!(with(1, 0, Some(60_000)), full);
        assert!(with(9, 0, Some(60_000)).is_empty());
    }

    #[test]
    fn clock_offset_is_reported_before_it_stops_the_node() {
        let with = |ahead_ms: i64| {
            let mut node = NodeView::example(2, 9);
            node.ahead_ms = Some(ahead_ms);
            run(|findings| clocks(NodeId(1), &[&node], findings))
        };
        assert!(with(-400).is_empty());
        assert_eq!(with(-600), [(Code::ClockOffset, NOTE)]);
        assert_eq!(with(2_100), [(Code::ClockOffset, BLOCKING_NOTE)]);
    }

    #[test]
    fn line_that_is_ahead_is_one_finding_unless_it_is_a_shadow() {
        for (is_shadow, expected) in [(false, 1), (true, 0)] {
            let mut nodes = [NodeView::example(2, 9), NodeView::example(3, 9)];
            for node in &mut nodes {
                node.lines[0].clock_ahead_ms = Some(28_800_000);
                node.lines[0].is_shadow = is_shadow;
            }
            let found = run(|findings| clocks(NodeId(1), &[&nodes[0], &nodes[1]], findings));
            assert_eq!(found.len(), expected, "{found:?}");
        }
    }

    #[test]
    fn expired_node_certificate_is_an_error_but_an_expired_trust_anchor_is_a_warning() {
        for (name, verdict) in [("node", Verdict::Error), ("anchor/front", Verdict::Warning)] {
            let mut node = NodeView::example(2, 9);
            node.facts.certificates.push(CertificateExpiry {
                name: name.to_owned(),
                not_before: UnixMs(0),
                not_after: UnixMs(1_000),
            });
            let found = run(|findings| expired_certificates(&node, UnixMs(5_000), findings));
            assert_eq!(found, [(Code::CertificateExpired, (verdict, verdict))]);
        }
    }

    #[test]
    fn broken_or_uneven_fence_hooks_are_reported_before_they_are_needed() {
        let with = |hooks: [FenceHook; 2]| {
            let [first, second] = hooks.map(|hook| {
                let mut node = NodeView::example(1, 9);
                node.facts.fence_hook = hook;
                node
            });
            run(|findings| fence_hooks(&[&first, &second], findings))
        };
        assert!(with([FenceHook::None, FenceHook::None]).is_empty());
        assert!(with([FenceHook::Ok, FenceHook::Ok]).is_empty());
        assert_eq!(
            with([FenceHook::Ok, FenceHook::None]),
            [(Code::FenceHookUnusable, NOTE)]
        );
        let broken = [FenceHook::Ok, FenceHook::Problem("missing".to_owned())];
        assert_eq!(with(broken), [(Code::FenceHookUnusable, BLOCKING_NOTE)]);
    }

    #[test]
    fn one_slow_node_does_not_make_the_link_slow() {
        let with = |ms: [u64; 3]| {
            run(|findings| round_trip(ms.map(Duration::from_millis).to_vec(), findings))
        };
        assert!(with([900, 302, 30]).is_empty());
        assert_eq!(with([900, 400, 30]), [(Code::LinkSlow, NOTE)]);
    }
}
