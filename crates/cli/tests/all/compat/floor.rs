//! Opens clusters whose rules are below the floor, in the middle of a drill.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use domain::apply::rules;
use server::node::Node;
use tests::cluster::until;

use super::runner::Runner;
use super::stored::{reopen, unpack};
use super::{fixtures, last_release, read, releases_with};
use crate::audit::history::history;
use crate::cluster::until_ok;

/// The time between the recorded stop and the start, in the test of the outage.
const DOWN_MS: u64 = 80_000;

/// Whether a later release than this one is recorded. The floor is the last release's rules version.
pub(super) fn is_below(release: &Path) -> bool {
    last_release() != release
}

pub(super) fn scenario(name: &str) -> PathBuf {
    fixtures().join(format!("scenarios/floor-{name}.txt"))
}

/// Runs `test` on the drill of each release below the floor, with only these nodes started.
fn with_drills(started: &[u64], test: impl Fn(&mut Runner, &BTreeMap<u64, Node>)) {
    let mut releases = releases_with("drill.tar.xz");
    releases.retain(|release| is_below(release));
    assert!(!releases.is_empty());
    for release in releases {
        eprintln!("{}", release.display());
        let (mut runner, mut manifest) = unpack(&release, "drill");
        manifest.lines.retain(|line| started.contains(&line.node));
        let nodes = reopen(&runner, &manifest);
        test(&mut runner, &nodes);
        for node in nodes.into_values() {
            assert!(!rules::is_below_floor(&node.lines().main().state()));
            runner.people.runtime.block_on(node.stop());
        }
    }
}

#[test]
fn floor_is_the_rules_version_of_the_last_release() {
    let (runner, _) = unpack(&last_release(), "drill");
    let founding = read(&runner.cluster.path("nodes/1/founding.json"));
    let founding: serde_json::Value = serde_json::from_str(&founding).unwrap();
    assert_eq!(founding["rules_version"], rules::FLOOR);
}

#[test]
fn old_branch_is_closed_and_rolled_over_with_its_removals_on_hold_i13() {
    with_drills(&[1, 2], |runner, _| {
        runner.run(&scenario("both"));
        runner.run(&scenario("logins"));
    });
}

#[test]
fn primary_alone_raises_the_rules_takes_a_backup_and_abandons_the_old_branch() {
    with_drills(&[1], |runner, _| {
        runner.run(&scenario("primary"));
    });
}

#[test]
fn secondary_alone_closes_the_old_branch_and_serves_only_once_it_is_promoted_i13() {
    with_drills(&[2], |runner, nodes| {
        let lines = nodes[&2].lines();
        let closed = until("the branch closes", async || {
            lines.branch()?.state().header().ended.then_some(())
        });
        runner.people.runtime.block_on(closed);
        assert!(rules::is_below_floor(&lines.main().state()));
        runner.run(&scenario("secondary"));
        runner.run(&scenario("logins"));
    });
}

/// The nodes of `drill` were killed in a session at the secondary, and those of `killed` at the primary.
#[test]
fn history_bounds_the_outage_of_an_upgrade_with_all_nodes_stopped() {
    for (archive, kind) in [("drill", "drill"), ("killed", "outage")] {
        let mut releases = releases_with(&format!("{archive}.tar.xz"));
        releases.retain(|release| is_below(release));
        assert!(!releases.is_empty());
        for release in releases {
            let (runner, mut manifest) = unpack(&release, archive);
            manifest.stopped_at = manifest.stopped_at.plus(DOWN_MS);
            let nodes = reopen(&runner, &manifest);
            until_ok(&format!("{archive} of {}", release.display()), || {
                let history = history(&runner.cluster, &[]);
                let event = &history["events"][0];
                let ms = event["outage_ms"].as_u64().unwrap_or_default();
                let is_recorded = event["sequence"] != 0 && event["ongoing"] == false;
                let is_bound = event["outage"] == "at-most" && (DOWN_MS..2 * DOWN_MS).contains(&ms);
                (event["kind"] == kind && is_recorded && is_bound)
                    .then_some(())
                    .ok_or(history.to_string())
            });
            let unseen = history(&runner.cluster, &[])["cannot_see"].to_string();
            assert!(unseen.contains("before 0.6.0"), "{unseen}");
            for node in nodes.into_values() {
                runner.people.runtime.block_on(node.stop());
            }
        }
    }
}
