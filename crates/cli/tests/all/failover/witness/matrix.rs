//! Each state around a pausing drill meets each fault of each site (I12 to I14). After the fault,
//! no operator helps: the tests only write, read and advance the simulated clock.

use std::fs;
use std::process::Command;

use super::harness::{
    DRILL, EAST, WEST, Witness, advance, as_bob, create, is_serving, pass_minutes_until,
    schedule_drill, set_clock, start, succeed, until_done, wait_for, wait_for_epoch, wait_for_firm,
    wait_for_text, wait_until_ready,
};
use crate::cluster::{Cluster, until, until_ok, with};
use crate::exit::DONE;

#[derive(Clone, Copy, PartialEq, PartialOrd)]
enum State {
    Normal,
    /// The fault comes an hour before the drill, and lasts into its window.
    BeforeDrill,
    InDrill,
    /// The drill has closed early, and awaits its rollover.
    AfterDrill,
}

#[derive(Clone, Copy, PartialEq)]
enum Site {
    Node(u64),
    Witness,
}

#[derive(Clone, Copy, PartialEq)]
enum Fault {
    Killed,
    Frozen,
    /// A node's disk hangs, and the witness's refuses writes.
    Disk,
}

struct Cell {
    cluster: Cluster,
    witness: Option<Witness>,
    site: Site,
    fault: Fault,
}

impl Cell {
    fn set_fault(&mut self, is_on: bool) {
        let cluster = &mut self.cluster;
        match (self.fault, self.site) {
            (Fault::Killed, Site::Node(node)) if is_on => cluster.kill(&[node]),
            (Fault::Killed, Site::Node(node)) => cluster.spawn(&[node]),
            (Fault::Killed, Site::Witness) => {
                self.witness = (!is_on).then(|| Witness::start(&cluster.path("witness")));
            }
            (Fault::Frozen, site) => {
                let process = match site {
                    Site::Node(node) => cluster.process(node),
                    Site::Witness => self.witness.as_ref().unwrap().process(),
                };
                let signal = if is_on { "-STOP" } else { "-CONT" };
                assert!(
                    Command::new("kill")
                        .args([signal, &process.to_string()])
                        .status()
                        .unwrap()
                        .success()
                );
            }
            (Fault::Disk, site) => {
                let path = cluster.path(&match site {
                    Site::Node(node) => format!("nodes/{node}/data/hang"),
                    Site::Witness => "witness/data/record.new".to_owned(),
                });
                let change = if is_on {
                    fs::create_dir
                } else {
                    fs::remove_dir
                };
                until("the disk has changed", || change(&path).is_ok());
                // Only a write shows that a disk hangs.
                let _any_outcome = set_clock(cluster, EAST, |now| now.plus(2_000));
            }
        }
    }

    fn enter(&self, state: State) {
        let cluster = &self.cluster;
        cluster.expect(&create("C00080"), DONE, &[]);
        cluster.expect(&create("C00081"), DONE, &[]);
        if state >= State::BeforeDrill {
            schedule_drill(cluster);
        }
        if state >= State::InDrill {
            advance(cluster, EAST, "18:55");
            let approve = ["session", "approve", DRILL];
            succeed(cluster, &approve);
            succeed(cluster, &as_bob(&approve));
            advance(cluster, EAST, "19:00");
            until_done(
                cluster,
                EAST,
                &["session", "open", DRILL, "--confirm", DRILL],
            );
            until("the branch serves", || is_serving(cluster, WEST));
            until_done(
                cluster,
                WEST,
                &["participant", "suspend", "C00080", "--reason", "fraud"],
            );
        }
        if state == State::AfterDrill {
            succeed(cluster, &["session", "close", DRILL, "--confirm", DRILL]);
        }
    }

    /// Waits until business is served, and returns the node that serves it.
    fn expect_service(&self, state: State) -> u64 {
        let cluster = &self.cluster;
        let primary = if self.site == Site::Node(EAST) {
            WEST
        } else {
            EAST
        };
        match self.site {
            Site::Node(EAST) => wait_for_epoch(cluster, WEST, 2),
            Site::Node(_) => wait_for_text(cluster, EAST, "degraded since"),
            Site::Witness => drop(wait_for(cluster, EAST, "the fault is reported", |it| {
                it["problem"].is_string()
            })),
        }
        if state == State::BeforeDrill && self.site != Site::Witness {
            wait_for_text(cluster, primary, "will be skipped");
            advance(cluster, primary, "18:59");
            expect_output(cluster, primary, &["drill", "list"], "skipped");
            advance(cluster, primary, "19:01");
            assert!(is_serving(cluster, primary));
        } else if state >= State::InDrill && primary == EAST {
            assert!(!is_serving(cluster, EAST), "the branch may still serve");
            advance(cluster, EAST, "20:01");
        }
        until("business is served", || is_serving(cluster, primary));

        until_done(cluster, primary, &create("C00082"));
        if let (Fault::Disk, Site::Node(node)) = (self.fault, self.site) {
            assert!(!is_serving(cluster, node));
        }
        primary
    }
}

fn expect_output(cluster: &Cluster, node: u64, args: &[&str], wanted: &str) {
    until_ok(wanted, || {
        let (_, text) = cluster.operator(&with(args, &["--node", &node.to_string()]));
        text.contains(wanted).then_some(()).ok_or(text)
    });
}

fn run(state: State, site: Site, fault: Fault) {
    let (cluster, witness) = start("automatic", |_| ());
    let mut cell = Cell {
        cluster,
        witness: Some(witness),
        site,
        fault,
    };
    cell.enter(state);
    cell.set_fault(true);
    let primary = cell.expect_service(state);
    cell.set_fault(false);

    let (cluster, secondary) = (&cell.cluster, EAST + WEST - primary);
    pass_minutes_until(cluster, primary, |text| !text.contains("degraded since"));
    wait_until_ready(cluster, secondary);
    wait_for_epoch(cluster, secondary, 1 + u64::from(primary == WEST));
    for firm in ["C00081", "C00082"] {
        wait_for_firm(cluster, primary, firm);
    }
    assert!(!is_serving(cluster, secondary));
    if state >= State::InDrill {
        expect_output(
            cluster,
            primary,
            &["session", "answer-holds", DRILL, "--list"],
            "C00080",
        );
    }
    until_ok("the audit trail verifies", || {
        let (code, text) = cluster.operator(&["audit", "verify", "--all-nodes"]);
        (code == DONE).then_some(()).ok_or(text)
    });
}

/// Generates a test `state::site::fault` for every cell.
macro_rules! cells {
    ($($name:ident: $state:ident),*) => {$(
        mod $name {
            use super::*;
            cells!(@ $state, primary: Site::Node(EAST), secondary: Site::Node(WEST), witness: Site::Witness);
        }
    )*};
    (@ $state:ident, $($name:ident: $site:expr),*) => {$(
        mod $name {
            use super::*;
            cells!(@@ $state, $site, killed: Killed, frozen: Frozen, disk_fails: Disk);
        }
    )*};
    (@@ $state:ident, $site:expr, $($name:ident: $fault:ident),*) => {$(
        #[test]
        fn $name() {
            run(State::$state, $site, Fault::$fault);
        }
    )*};
}

cells!(normal: Normal, before_drill: BeforeDrill, in_drill: InDrill, after_drill: AfterDrill);
