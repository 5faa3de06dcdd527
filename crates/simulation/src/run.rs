//! One simulation run: start the cluster, inject faults, repair them, and check the invariants.

use std::process::ExitCode;
use std::sync::Arc;
use std::thread;

use consensus::simulated::dice;
use futures::FutureExt as _;
use mad_turmoil::time::SimClocksGuard;
use rand::SeedableRng as _;
use rand::rngs::StdRng;

use crate::chaos::{Chaos, one_of};
use crate::checks::{self, Observations};
use crate::client::registers::KEYS;
use crate::matrix::CellRun;
use crate::operator::{ClockIncident, OperatorMode, StoredBackup};
use crate::people;
use crate::planted::{self, PlantedBug};
use crate::world::trace::Trace;
use crate::world::{World, all};

/// The shortest and longest time for which a run injects faults.
const CHAOS_MS: (u64, u64) = (15_000, 60_000);
/// The shortest and longest time for which a `Scenario` run injects faults. It is long enough for
/// two or three drills or promotions.
const CHAOS_SCENARIO_MS: (u64, u64) = (50_000, 70_000);
/// The same for a witness seed. An episode that is in progress then still runs to its end.
const CHAOS_WITNESS_MS: (u64, u64) = (22_000, 30_000);
/// One in this many runs that took a backup goes on to restore it. The restored cluster then gets
/// faults for a time within `CHAOS_RESTORED_MS`.
const RESTORES_ONCE_IN: u64 = 6;
const CHAOS_RESTORED_MS: (u64, u64) = (5_000, 25_000);
/// One run in this many ends by setting all clocks ahead, unless it ends by restoring a backup.
const CLOCK_INCIDENT_ONCE_IN: u64 = 4;
const EIGHT_HOURS_MS: i64 = 8 * 3_600_000;
/// After a restore, some nodes lose power within this time.
const FIRST_CUT_MS_MAX: u64 = 1_500;
/// The deadline for initialising the cluster.
const INITIALISED_MS_MAX: u64 = 60_000;
/// The deadline for operators to finish their work after the last fault.
const IDLE_MS_MAX: u64 = 120_000;
/// The deadline for serving every client after the operators have finished.
const SERVED_MS_MAX: u64 = 60_000;
/// The time that all nodes have, after the last request, to apply the same log entry.
const SETTLED_MS_MAX: u64 = 60_000;
/// The interval at which the invariants are checked on all running nodes.
const CHECK_EVERY_MS: u64 = 20;
/// The interval between linearizability checks.
const LINEARIZE_EVERY_MS: u64 = 10_000;
/// The interval at which leavers try to log in.
const REMOVALS_EVERY_MS: u64 = 2_000;

struct RunOptions {
    seed: u64,
    planted: Option<&'static PlantedBug>,
    trace: bool,
}

fn options() -> Option<RunOptions> {
    let mut seed = None;
    let mut planted = None;
    let mut trace = false;
    let mut arguments = std::env::args().skip(1);
    while let Some(argument) = arguments.next() {
        match argument.as_str() {
            "--trace" => trace = true,
            "--plant" => planted = Some(PlantedBug::named(&arguments.next()?)?),
            number => seed = Some(number.parse().ok()?),
        }
    }
    Some(RunOptions {
        seed: seed?,
        planted,
        trace,
    })
}

/// Sends the nodes' logs to stderr. Call this on a separate thread. Setting up logging creates hash
/// maps, which would change the main thread's hash seeds, and so the course of the run.
fn log() {
    tracing_subscriber::fmt()
        .with_env_filter(tracing_subscriber::EnvFilter::from_default_env())
        .with_writer(std::io::stderr)
        .without_time()
        .init();
}

/// Runs the given seed and prints the verdict on the last line. With `--faults`, lists the
/// deliberate bugs that `--plant` can enable instead.
pub(crate) fn main() -> ExitCode {
    if std::env::args().any(|argument| argument == "--faults") {
        for planted in &planted::ALL {
            println!("{}", planted.name);
        }
        return ExitCode::SUCCESS;
    }
    let Some(options) = options() else {
        eprintln!("simulation SEED [--trace] [--plant FAULT], or --faults");
        return ExitCode::from(2);
    };
    if std::env::var_os("RUST_LOG").is_some() && thread::spawn(log).join().is_err() {
        return ExitCode::from(2);
    }
    let (seed, planted) = (options.seed, options.planted);
    // Any panic is a bug, and ends the run.
    let default_hook = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        default_hook(panic);
        report(seed, planted, &panic.to_string());
        println!("seed {seed}: violated; by a panic");
        // Exit here, or the runtime would continue without the task that panicked.
        std::process::exit(1);
    }));
    // Replace the system's randomness and clock, to keep the run deterministic. They decide the
    // order of hash maps, and the time at which HTTP/2 forgets a reset stream.
    mad_turmoil::rand::set_rng(StdRng::seed_from_u64(seed));
    let _clocks = SimClocksGuard::init();
    domain::apply::planted::plant(planted.map(|planted| planted.fault));
    crate::client::overload::set_limits(seed);
    let mut run = match World::new(seed, Trace::new(options.trace)) {
        Some(world) => Run {
            world,
            observations: Observations::default(),
            chaos: Chaos::default(),
        },
        None => {
            eprintln!("cannot create the simulated cluster");
            return ExitCode::from(2);
        }
    };
    let result = run.execute(seed);
    let summary_line = run.summary_line();
    match result {
        Ok(()) => {
            println!("seed {seed}: holds; {summary_line}");
            ExitCode::SUCCESS
        }
        Err(why) => {
            if let Some(cell) = run.world.shared.cell() {
                println!("seed {seed}: {cell:?}");
            }
            report(seed, planted, &why);
            println!("seed {seed}: violated; {summary_line}");
            ExitCode::FAILURE
        }
    }
}

/// Prints the violation and the command to replay the run. If a deliberate bug is enabled, also
/// prints whether it explains the violation.
fn report(seed: u64, planted: Option<&PlantedBug>, why: &str) {
    println!("seed {seed}: DOES NOT HOLD: {why}");
    let mut plant = String::new();
    if let Some(planted) = planted {
        let verdict = match planted.explains(why) {
            true => "seen",
            false => "not seen by this",
        };
        println!("{}: {verdict}", planted.name);
        plant = format!(" --plant {}", planted.name);
    }
    println!("replay: scripts/sim {seed}{plant} --trace");
}

pub(crate) struct Run {
    pub(crate) world: World,
    observations: Observations,
    pub(crate) chaos: Chaos,
}

impl Run {
    fn summary_line(&self) -> String {
        let shared = &self.world.shared;
        let (hash, lines) = shared.trace().end();
        let (ms, summary) = (shared.now_ms(), shared.summary());
        format!("trace {hash} of {lines} lines; simulated-ms={ms}{summary}")
    }

    fn step(&mut self) -> Result<(), String> {
        self.world.step()?;
        let now = self.world.shared.now_ms();
        if now.is_multiple_of(CHECK_EVERY_MS) {
            self.world.restart_replaced_nodes();
            checks::check_nodes(&self.world, &mut self.observations)?;
        }
        if self.world.shared.has_leavers && now.is_multiple_of(REMOVALS_EVERY_MS) {
            checks::dropped_removals(&self.world)?;
        }
        if now.is_multiple_of(LINEARIZE_EVERY_MS) {
            let claims = self.observations.promotions.claims(&self.world)?;
            checks::linear(&self.world.shared.record().history, &claims)?;
            if self.world.shared.scenario().is_some() {
                checks::people(&self.world, &claims)?;
            }
        }
        Ok(())
    }

    /// Advances the simulation until `holds` succeeds. On timeout, reports the last error from
    /// `holds`.
    pub(crate) fn until(
        &mut self,
        what: &str,
        within_ms: u64,
        holds: impl Fn(&World) -> Result<(), String>,
    ) -> Result<(), String> {
        let end = self.world.shared.now_ms() + within_ms;
        while let Err(missing) = holds(&self.world) {
            if self.world.shared.now_ms() >= end {
                return Err(format!(
                    "liveness: not within {within_ms} ms: {what}: {missing}"
                ));
            }
            self.pass(CHECK_EVERY_MS)?;
        }
        Ok(())
    }

    pub(crate) fn pass(&mut self, ms: u64) -> Result<(), String> {
        let end = self.world.shared.now_ms() + ms;
        while self.world.shared.now_ms() < end {
            self.step()?;
        }
        Ok(())
    }

    fn execute(&mut self, seed: u64) -> Result<(), String> {
        self.wait_until_initialised()?;
        if self.world.shared.witness_plan().is_some() {
            return self.run_with_faults(CHAOS_WITNESS_MS);
        }
        if self.world.shared.scenario().is_some() {
            return self.run_with_faults(CHAOS_SCENARIO_MS);
        }
        self.run_with_faults(CHAOS_MS)?;
        let stored = one_of(&self.world.shared.operators().backups);
        match stored.filter(|_| dice::once_in(RESTORES_ONCE_IN)) {
            Some(stored) => self.restore(&stored),
            None if seed % CLOCK_INCIDENT_ONCE_IN == 2 => self.clock_incident(!dice::once_in(3)),
            None => Ok(()),
        }
    }

    /// Sets all clocks eight hours ahead for a few seconds. A running node must ignore the jump.
    /// With `from_start`, the nodes restart with the wrong time and cannot detect it, so an
    /// operator must repair the main line's clock.
    fn clock_incident(&mut self, from_start: bool) -> Result<(), String> {
        let shared = Arc::clone(&self.world.shared);
        shared.count(&format!("fault:AllClocksAhead:from-start={from_start}"));
        let is_ahead = |world: &World| {
            let mut nodes = world.shared.nodes().into_values();
            nodes.any(|node| {
                node.main()
                    .state()
                    .clock_ahead_ms(world.shared.time())
                    .is_some()
            })
        };
        shared.operators().clock_incident = Some(ClockIncident::Unnoticed);
        self.world.set_operator_mode(OperatorMode::Ending);
        for id in shared.nodes().into_keys() {
            self.world.set_offset(id, EIGHT_HOURS_MS);
            if from_start {
                self.world.crash(id, false);
                self.world.boot(id);
            }
        }
        self.until("an entry is written", SERVED_MS_MAX, |world| {
            let is_written =
                world.shared.operators().clock_incident == Some(ClockIncident::Written);
            is_written.then_some(()).ok_or_else(|| "not yet".to_owned())
        })?;
        self.pass(dice::between(1_000, 5_000))?;
        if is_ahead(&self.world) != from_start {
            return Err(format!(
                "I7: unexpected line clock; it is ahead: {}",
                !from_start
            ));
        }
        all().for_each(|id| self.world.set_offset(id, 0));
        shared.operators().clock_incident = Some(ClockIncident::Corrected);
        self.until("the clock is repaired", SERVED_MS_MAX, |world| {
            (!is_ahead(world))
                .then_some(())
                .ok_or_else(|| "it is still ahead".to_owned())
        })?;
        shared.operators().clock_incident = None;
        self.world.set_quiet(false);
        self.recover()?;
        self.final_checks()
    }

    /// Destroys the cluster, restores it from a backup, and repeats the run's faults and checks.
    fn restore(&mut self, stored: &StoredBackup) -> Result<(), String> {
        let claims = self.observations.promotions.claims(&self.world)?;
        let survived = |epoch| !checks::may_be_lost(&claims, epoch, stored.backup.epoch);
        self.world.shared.people().restored(stored, survived);
        self.world.restore(stored)?;
        self.observations = Observations::default();
        self.pass(dice::below(FIRST_CUT_MS_MAX))?;
        for id in all().filter(|_| dice::once_in(2)) {
            self.world.crash(id, true);
            self.world.boot(id);
        }
        self.wait_until_initialised()?;
        checks::restored(&self.world)?;
        self.run_with_faults(CHAOS_RESTORED_MS)
    }

    fn wait_until_initialised(&mut self) -> Result<(), String> {
        self.until("the cluster is initialised", INITIALISED_MS_MAX, |world| {
            let nodes = world.shared.nodes().into_iter();
            let initialised = nodes.filter(|(_, node)| node.main().state().founding().is_some());
            let initialised: Vec<u64> = initialised.map(|(id, _)| id).collect();
            match initialised.len() == all().count() {
                true => Ok(()),
                false => Err(format!("only nodes {initialised:?} are initialised")),
            }
        })
    }

    /// Injects faults for a while, repairs them, and checks the invariants.
    fn run_with_faults(&mut self, (least_ms, most_ms): (u64, u64)) -> Result<(), String> {
        self.world.set_operator_mode(OperatorMode::Ending);
        self.until(
            "the people's accounts are imported",
            INITIALISED_MS_MAX,
            people::accounts_imported,
        )?;
        people::skip_to_login_window(&self.world);
        self.world.set_quiet(false);
        self.world.set_operator_mode(OperatorMode::Busy);
        if let Some(cell) = self.world.shared.cell() {
            CellRun::new(self, cell).play()?;
        } else {
            let end = self.world.shared.now_ms() + dice::between(least_ms, most_ms);
            while self.world.shared.now_ms() < end || self.chaos.is_in_episode() {
                self.chaos.step(&mut self.world);
                self.step()?;
            }
            self.chaos.heal(&mut self.world);
        }
        self.recover()?;
        self.final_checks()
    }

    /// Liveness: checks that full service returns in time.
    fn recover(&mut self) -> Result<(), String> {
        let shared = Arc::clone(&self.world.shared);
        let took = |what, since_ms| shared.summary().took(what, shared.now_ms() - since_ms);
        let healed = shared.now_ms();
        self.world.set_operator_mode(OperatorMode::Ending);
        self.until(
            "operators have finished their operations",
            IDLE_MS_MAX,
            checks::idle,
        )?;
        took("until-operators-have-ended", healed);
        people::skip_to_login_window(&self.world);
        let idle_since = shared.now_ms();
        self.until(
            "clients of every primary node are served",
            SERVED_MS_MAX,
            |world| checks::serves_since(world, idle_since),
        )?;
        took("outage-after-heal", healed);
        let claims = self.observations.promotions.claims(&self.world)?;
        self.until(
            "people are served at every primary node",
            SERVED_MS_MAX,
            |world| checks::people_since(world, idle_since, &claims),
        )?;
        took("until-everybody-has-logged-in", healed);
        Ok(())
    }

    /// Stops all new work and runs the final checks.
    fn final_checks(&mut self) -> Result<(), String> {
        self.world.set_operator_mode(OperatorMode::Away);
        self.world.set_quiet(true);
        self.until(
            "all nodes have applied the same entry",
            SETTLED_MS_MAX,
            checks::settled,
        )?;
        // Let the clients' last requests complete.
        self.pass(6_000)?;
        self.until(
            "all nodes have applied the same entry",
            SETTLED_MS_MAX,
            checks::settled,
        )?;
        // Read each test value of the linearizability check once more, to reveal any lost write.
        let settled = self.world.shared.record().history.moment();
        self.until("every register is read", SETTLED_MS_MAX, move |world| {
            let is_read = world.shared.record().history.is_read_since(settled);
            is_read.then_some(()).ok_or_else(|| "not yet".to_owned())
        })?;
        checks::check_nodes(&self.world, &mut self.observations)?;
        let claims = self.observations.promotions.claims(&self.world)?;
        let lost = checks::marks(&self.world, &claims)?;
        checks::people(&self.world, &claims)?;
        self.observations.floors.check_pauses(&self.world)?;
        if self.world.shared.has_leavers {
            checks::all_removals(&self.world)?;
        }
        checks::backups(&self.world)?;
        self.observations.check_boundary_outcomes(&self.world)?;
        let operations = checks::linear(&self.world.shared.record().history, &claims)?;
        self.audits()?;
        let finalised = checks::branches(&self.world)?.len();
        // This comes last, so that a run that reports a stale read has lost no write.
        checks::one_primary(&self.world.shared.record().history, &claims)?;
        let mut summary = self.world.shared.summary();
        summary.count("marks-on-main:lost-as-a-promotion-said", lost);
        summary.count("registers:histories", KEYS);
        summary.count("registers:operations", operations);
        summary.count("branches-sealed", finalised);
        summary.count("states-compared", self.observations.entries());
        Ok(())
    }

    /// Checks that every node has the complete audit trail within the deadline.
    fn audits(&mut self) -> Result<(), String> {
        let end = self.world.shared.now_ms() + SETTLED_MS_MAX;
        loop {
            let mut missing = Vec::new();
            for (id, node) in self.world.shared.nodes() {
                // Simulated file I/O never blocks, so the future is ready at once.
                match checks::audit(&node).now_or_never() {
                    Some(Ok(Some(_))) => {}
                    Some(Ok(None)) => missing.push(id),
                    Some(Err(why)) => return Err(format!("node {id}: {why}")),
                    None => return Err(format!("node {id}: its audit trail was not read at once")),
                }
            }
            if missing.is_empty() {
                return Ok(());
            }
            if self.world.shared.now_ms() >= end {
                return Err(format!("audit: rows are missing on nodes {missing:?}"));
            }
            self.pass(100)?;
        }
    }
}
