//! States meet faults of each site, on real processes (I12 to I14). After the fault, no operator
//! helps. The simulation runs the whole matrix; `TIDEMARK_SEED` chooses the sample here.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use domain::topology::protection::Mode;
use proto::operator::v1::LostPart;
use server::health::prediction::{self, DrillState, LossFacts, SecondaryState, WitnessState};
use tests::Recorder;
use tests::cast::CHAN;
use tests::record::{AttemptOutcome, ClientAttempt};
use tests::relay::Relay;
use tokio::runtime::Runtime;

use super::harness::{
    DRILL, EAST, SWITCH_TO_WEST, WEST, Witness, advance, as_bob, create, is_serving,
    pass_minutes_until, schedule_drill, set_clock, set_timetable, spawn, start_with, succeed,
    until_done, wait_for, wait_for_epoch, wait_for_firm, wait_for_text, wait_until_ready,
};
use crate::cluster::{Cluster, RunningCommand, TIDEMARK, tidemark, until, until_ok, with};
use crate::drill_runs::evidence::centre_report;
use crate::drill_runs::live_drills::shadow;
use crate::drill_runs::scripts::register_script;
use crate::exit::DONE;
use crate::grpc_clients::GrpcClients;

#[derive(Debug, Clone, Copy, PartialEq)]
enum State {
    Normal,
    Closed,
    Degraded,
    /// The fault comes an hour before the drill, and lasts into its window.
    BeforeDrill,
    InDrill,
    /// The drill has closed early, and awaits its rollover.
    AfterDrill,
    InAnnouncedDrill,
    InShadowDrill,
    Switchover,
    KeyRotation,
    /// The secondary's node has just been replaced.
    NodeChange,
    JustPromoted,
    /// The primary still runs the previous release.
    Upgrade,
}

impl State {
    fn has_branch(self) -> bool {
        matches!(
            self,
            Self::InDrill | Self::AfterDrill | Self::InAnnouncedDrill
        )
    }
}

#[derive(Debug, Clone, Copy, PartialEq)]
enum Site {
    Node(u64),
    Witness,
}

#[derive(Debug, Clone, Copy, PartialEq)]
enum Fault {
    Killed,
    Frozen,
    /// A node's disk hangs, and the witness's refuses writes.
    Disk,
    /// The link between the centres is cut. `scripts/netns disaster` also cuts the witness's.
    CutOff,
    /// East cannot call west.
    Unreachable,
}

const FAULTS: [(Site, Fault); 11] = [
    (Site::Node(EAST), Fault::Frozen),
    (Site::Node(EAST), Fault::Killed),
    (Site::Witness, Fault::Killed),
    (Site::Node(WEST), Fault::Unreachable),
    (Site::Node(WEST), Fault::CutOff),
    (Site::Node(WEST), Fault::Frozen),
    (Site::Node(EAST), Fault::Disk),
    (Site::Node(WEST), Fault::Disk),
    (Site::Node(WEST), Fault::Killed),
    (Site::Witness, Fault::Disk),
    (Site::Witness, Fault::Frozen),
];

struct Cell {
    /// A shadow drill's runner.
    runner: Option<RunningCommand>,
    cluster: Cluster,
    witness: Option<Witness>,
    grpc: GrpcClients,
    /// The calls of east, and of west.
    links: [Relay; 2],
    state: State,
    site: Site,
    fault: Fault,
    is_faulty: bool,
}

fn centre(node: u64) -> &'static str {
    if node == EAST { "east" } else { "west" }
}

impl Cell {
    fn start(state: State, (site, fault): (Site, Fault)) -> Self {
        let binary = match state == State::Upgrade {
            true => std::env::var("TIDEMARK_PREVIOUS_BIN").unwrap().into(),
            false => PathBuf::from(TIDEMARK),
        };
        let (runtime, links) = (Runtime::new().unwrap(), <[Relay; 2]>::default());
        let (cluster, witness) = start_with(&binary, "automatic", |cluster| {
            runtime.block_on(links[0].route(&cluster.path(""), EAST, [WEST]));
            runtime.block_on(links[1].route(&cluster.path(""), WEST, [EAST]));
        });
        let people = runtime.block_on(Box::pin(tests::Cluster::external(&cluster.path(""))));
        let grpc = GrpcClients {
            runtime,
            cluster: people,
        };
        Self {
            runner: None,
            cluster,
            witness: Some(witness),
            grpc,
            links,
            state,
            site,
            fault,
            is_faulty: false,
        }
    }

    fn set_fault(&mut self, is_on: bool) {
        if std::mem::replace(&mut self.is_faulty, is_on) == is_on {
            return;
        }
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
            (Fault::CutOff, _) => self.links.iter().for_each(|link| link.set_cut(is_on)),
            (Fault::Unreachable, _) => self.links[0].set_cut(is_on),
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

    fn enter(&mut self) {
        let cluster = &mut self.cluster;
        succeed(cluster, &create("C00080"));
        match self.state {
            State::Normal | State::Switchover => {}
            State::Closed => {
                succeed(cluster, &["session", "close", "open", "--confirm", "open"]);
                set_timetable(
                    cluster,
                    "zone = 'Europe/London'\n[[day]]\ndate = 2023-06-10\n[[day.session]]\nid = 'B'\nrole = 'primary'\npurpose = 'business'\nopens = '20:00'\ncloses = '23:00'\n",
                );
                until("business has closed", || !is_serving(cluster, EAST));
            }
            State::Degraded => {
                self.links[0].set_cut(true);
                wait_for_text(cluster, EAST, "degraded since");
            }
            State::BeforeDrill => schedule_drill(cluster),
            State::InDrill | State::AfterDrill | State::InAnnouncedDrill => self.open_drill(),
            State::InShadowDrill => {
                register_script(cluster);
                shadow::grant(cluster);
                self.runner = Some(shadow::begin(cluster, &[]));
                wait_for_text(cluster, WEST, "shadow-2023");
            }
            State::KeyRotation => {
                let keys =
                    [EAST, WEST].map(|node| cluster.path(&format!("nodes/{node}/keys.toml")));
                assert!(
                    tidemark(&["key", "add", keys[0].to_str().unwrap()])
                        .status
                        .success()
                );
                fs::copy(&keys[0], &keys[1]).unwrap();
                until_done(cluster, EAST, &["key", "announce", "3"]);
                until_done(cluster, EAST, &["key", "use", "3"]);
            }
            State::NodeChange => {
                let replace = [
                    "node",
                    "replace",
                    "2",
                    "--confirm",
                    "2",
                    "--reason",
                    "a test",
                ];
                succeed(cluster, &replace);
                succeed(cluster, &as_bob(&replace));
                wait_until_ready(cluster, WEST);
            }
            State::JustPromoted => {
                cluster.kill(&[EAST]);
                until("west serves", || is_serving(cluster, WEST));
                spawn(cluster, &[EAST]);
                wait_for_text(cluster, EAST, "west was promoted");
            }
            State::Upgrade => {
                cluster.use_binary(Path::new(TIDEMARK));
                cluster.kill_and_start(&[WEST]);
                assert!(cluster.ready());
                wait_until_ready(cluster, WEST);
            }
        }
    }

    fn open_drill(&self) {
        let cluster = &self.cluster;
        schedule_drill(cluster);
        advance(cluster, EAST, "18:55");
        let mut approve = vec!["session", "approve", DRILL];
        approve.extend((self.state == State::InAnnouncedDrill).then_some("--primary-off"));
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
        if self.state == State::AfterDrill {
            succeed(cluster, &["session", "close", DRILL, "--confirm", DRILL]);
        }
        if self.state == State::InAnnouncedDrill {
            // Without the primary, nobody can advance the clock to the window's end.
            advance(cluster, EAST, "19:59");
            set_clock(cluster, EAST, |now| now.plus(45_000)).unwrap();
        }
    }

    /// Starts clients that log in and write at both centres, with the time of the `primary` node.
    fn clients(&self, primary: u64) -> Recorder {
        let people = &self.grpc.cluster;
        self.grpc.runtime.block_on(async {
            let mut clients = Recorder::with_clock_of(people, people.operators_at(centre(primary)))
                .await
                .pausing(Duration::from_millis(300));
            for node in [EAST, WEST] {
                clients.logs_in(&CHAN, people.front_at(centre(node)));
            }
            clients.creates_firms('K', people.operators(1).to_vec());
            clients
        })
    }

    fn primary_before_fault(&self) -> u64 {
        if self.state == State::JustPromoted {
            WEST
        } else {
            EAST
        }
    }

    /// Waits until the fault has had its effect, and returns the node that must then be the primary.
    fn await_reaction(&mut self) -> u64 {
        let first = self.primary_before_fault();
        if matches!(self.state, State::Degraded | State::JustPromoted) {
            // I14's exception: if this primary is lost, people wait for its return.
            std::thread::sleep(Duration::from_secs(6));
            if self.site == Site::Node(first) {
                assert!(!is_serving(&self.cluster, EAST + WEST - first));
                self.set_fault(false);
            }
            return first;
        }
        let cluster = &self.cluster;
        match self.site {
            Site::Node(EAST) => {
                wait_for_epoch(cluster, WEST, 2);
                return WEST;
            }
            Site::Node(_) => wait_for_text(cluster, EAST, "degraded since"),
            Site::Witness => drop(wait_for(cluster, EAST, "the fault is reported", |it| {
                it["problem"].is_string()
            })),
        }
        if (self.state, self.site) == (State::Switchover, Site::Witness) {
            WEST
        } else {
            EAST
        }
    }

    /// The primary resumes inside the window, unless the branch can renew its lease.
    fn expect_leased_drill(&self) {
        let cluster = &self.cluster;
        if self.site == Site::Witness || matches!(self.fault, Fault::CutOff | Fault::Unreachable) {
            std::thread::sleep(Duration::from_secs(10));
            until("the branch serves on", || is_serving(cluster, WEST));
            assert!(!is_serving(cluster, EAST));
            advance(cluster, EAST, "20:01");
        } else {
            until("the primary resumes", || is_serving(cluster, EAST));
            let list = ["audit", "list", "--kind", "LeaseEnded", "--node", "1"];
            cluster.expect(&list, DONE, &[" LeaseEnded  "]);
        }
    }

    fn expect_service(&self, primary: u64) {
        let cluster = &self.cluster;
        if self.state == State::BeforeDrill && self.site != Site::Witness {
            wait_for_text(cluster, primary, "will be skipped");
            advance(cluster, primary, "18:59");
            expect_output(cluster, primary, &["drill", "list"], "skipped");
            advance(cluster, primary, "19:01");
            assert!(is_serving(cluster, primary));
        } else if self.state == State::InDrill && primary == EAST {
            self.expect_leased_drill();
        } else if self.state == State::Closed || self.state.has_branch() && primary == EAST {
            advance(cluster, primary, "20:01");
        }
        wait_for_text(cluster, primary, " is open");
        until("business is served", || is_serving(cluster, primary));
        until_done(cluster, primary, &create("C00082"));
        if let (Fault::Disk, Site::Node(node), true) = (self.fault, self.site, self.is_faulty) {
            until("the hung node fails its probe", || {
                !is_serving(cluster, node)
            });
        }
    }
}

/// Checks that the status predicts the centre that runs the main line after the fault.
fn assert_predicted(state: State, (site, fault): (Site, Fault), primary: u64) {
    if matches!(
        state,
        State::Degraded | State::JustPromoted | State::Switchover
    ) {
        return;
    }
    let part = match site {
        Site::Node(EAST) => LostPart::Primary,
        Site::Node(_) if matches!(fault, Fault::CutOff | Fault::Unreachable) => LostPart::Link,
        Site::Node(_) => LostPart::Secondary,
        Site::Witness => LostPart::Witness,
    };
    let predictions = prediction::predict(&LossFacts {
        primary: "east",
        secondary: "west",
        secondary_state: SecondaryState::InSync,
        mode: Mode::Sync,
        witness: WitnessState::PromotesSecondary,
        drill: DrillState::None,
        ends_lost_drills: true,
        reach: prediction::WitnessReach::Both,
        code_pause_seconds: 37,
        operators: 2,
    });
    let found = predictions.iter().find(|one| one.part() == part).unwrap();
    assert_eq!(
        (found.serving_centre.as_str(), found.operator_count),
        (centre(primary), 0)
    );
}

fn expect_output(cluster: &Cluster, node: u64, args: &[&str], wanted: &str) {
    until_ok(wanted, || {
        let (_, text) = cluster.operator(&with(args, &["--node", &node.to_string()]));
        text.contains(wanted).then_some(()).ok_or(text)
    });
}

fn run(state: State, fault: (Site, Fault)) {
    eprintln!("{state:?} meets {fault:?}");
    let mut cell = Cell::start(state, fault);
    cell.enter();
    let before = cell.clients(cell.primary_before_fault());
    std::thread::sleep(Duration::from_secs(1));
    cell.set_fault(true);
    if state == State::Switchover {
        // Nobody has noticed the fault yet, so the switchover begins.
        let _any_outcome = cell
            .cluster
            .operator(&crate::cluster::with(&SWITCH_TO_WEST, &["--node", "1"]));
    }
    let primary = cell.await_reaction();
    assert_predicted(state, fault, primary);
    cell.expect_service(primary);
    let after = cell.clients(primary);
    cell.grpc.wait_for_logins(&after, centre(primary));
    cell.set_fault(false);
    cell.links[0].set_cut(false);

    let (cluster, grpc, secondary) = (&cell.cluster, &cell.grpc, EAST + WEST - primary);
    let [before, after] = [before, after].map(|clients| grpc.runtime.block_on(clients.end()));
    let is_stray = |one: &&ClientAttempt| one.is_login() && one.is_at(centre(secondary));
    assert_eq!(after.acknowledged().filter(is_stray).count(), 0, "I12");
    let is_promoted = state == State::JustPromoted || primary == WEST && cell.site != Site::Witness;
    if state == State::Upgrade && is_promoted {
        wait_for_text(cluster, WEST, "tidemark centre reinstate");
        let back = [
            "centre",
            "reinstate",
            "--centre",
            "east",
            "--confirm",
            "east",
            "--reason",
            "repaired",
        ];
        until_done(cluster, WEST, &back);
        until_done(cluster, WEST, &as_bob(&back));
    }
    let rejoining = (is_promoted && state.has_branch()).then(|| {
        wait_for_text(cluster, EAST, "west was promoted");
        cell.clients(primary)
    });
    pass_minutes_until(cluster, primary, |text| !text.contains("degraded since"));
    for attempt in rejoining
        .into_iter()
        .flat_map(|clients| grpc.runtime.block_on(clients.end()).0)
    {
        assert_ne!(
            attempt.outcome,
            AttemptOutcome::Refused("SESSION_CLOSED".into()),
            "{attempt}"
        );
    }
    wait_until_ready(cluster, secondary);
    wait_for_epoch(cluster, secondary, 1 + u64::from(is_promoted));
    for firm in ["C00080", "C00082"] {
        wait_for_firm(cluster, primary, firm);
    }
    for record in [before, after] {
        grpc.assert_writes_kept(centre(primary), &record, |_| true);
    }
    assert!(!is_serving(cluster, secondary));
    if state.has_branch() {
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
    if is_promoted {
        let report = centre_report(cluster, &["--rpo", "0s", "--node", "2"], DONE);
        assert_eq!(report["loss_list"], "nothing-lost", "{report}");
        let denies_logouts =
            report.to_string().contains("ended no token") || report["impact"]["tokens_ended"] == 0;
        // The leader may roll a closed drill over before the fault stops it.
        let kinds = ["--kind", "RolledOver", "--kind", "Promoted"];
        let (_, trail) = cluster.operator(&with(&["audit", "list", "--node", "2"], &kinds));
        let (earlier, _) = trail.split_once(" Promoted ").expect(&trail);
        let is_rolled_over = state == State::AfterDrill && earlier.contains(" RolledOver  ");
        assert_eq!(
            denies_logouts,
            !state.has_branch() || is_rolled_over,
            "{report}"
        );
    }
}

/// Each state gets another fault, so one seed covers every state and every fault.
fn sampled(state: State) -> (Site, Fault) {
    let seed = std::env::var("TIDEMARK_SEED").map_or(0, |seed| seed.parse::<usize>().unwrap());
    FAULTS[(seed + state as usize) % FAULTS.len()]
}

macro_rules! cells {
    ($($name:ident: $state:ident $(/ $site:expr => $fault:ident)?,)*) => {$(
        #[test]
        fn $name() {
            run(State::$state, [$(($site, Fault::$fault),)? sampled(State::$state)][0]);
        }
    )*};
}

cells! {
    normal: Normal,
    closed: Closed,
    degraded: Degraded,
    before_drill: BeforeDrill,
    in_drill: InDrill,
    after_drill: AfterDrill,
    in_announced_drill: InAnnouncedDrill,
    in_shadow_drill: InShadowDrill,
    switchover: Switchover,
    key_rotation: KeyRotation,
    node_change: NodeChange,
    just_promoted: JustPromoted,
    primary_dies_before_a_drill: BeforeDrill / Site::Node(EAST) => Killed,
    secondary_dies_before_a_drill: BeforeDrill / Site::Node(WEST) => Killed,
    primary_dies_in_a_drill: InDrill / Site::Node(EAST) => Killed,
    secondary_dies_in_a_drill: InDrill / Site::Node(WEST) => Killed,
    primary_dies_in_a_key_rotation: KeyRotation / Site::Node(EAST) => Killed,
    disk_of_the_primary_hangs: Normal / Site::Node(EAST) => Disk,
}

#[test]
#[ignore = "needs the previous release's binary: scripts/upgrade"]
fn half_upgraded_cluster_loses_either_centre() {
    for node in [EAST, WEST] {
        run(State::Upgrade, (Site::Node(node), Fault::Killed));
    }
}
