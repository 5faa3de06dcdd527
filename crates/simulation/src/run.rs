//! One run: everybody starts, things go wrong, everything is whole again, and what must hold is
//! checked.

use std::process::ExitCode;
use std::sync::Arc;
use std::thread;

use consensus::simulated::dice;
use futures::FutureExt as _;
use mad_turmoil::time::SimClocksGuard;
use rand::SeedableRng as _;
use rand::rngs::StdRng;

use crate::chaos::{Chaos, one_of};
use crate::checks::{self, Seen};
use crate::client::registers::KEYS;
use crate::operator::{ClockIncident, Kept, Mood};
use crate::people;
use crate::planted::{self, Planted};
use crate::world::trace::Trace;
use crate::world::{World, all};

/// How long things go wrong at least and at most.
const CHAOS_MS: (u64, u64) = (15_000, 60_000);
/// Of how many runs with a backup one goes on with its restore, and how long things go wrong then.
const RESTORES_ONCE_IN: u64 = 6;
const CHAOS_RESTORED_MS: (u64, u64) = (5_000, 25_000);
/// One seed in this many ends with all clocks ahead, unless it ends with a restore.
const CLOCK_INCIDENT_ONCE_IN: u64 = 4;
const EIGHT_HOURS_MS: i64 = 8 * 3_600_000;
/// How long after its first start a node of a restored cluster loses its power at most.
const FIRST_CUT_MS_MAX: u64 = 1_500;
/// How long a cluster takes to be founded at most.
const FOUNDED_MS_MAX: u64 = 60_000;
/// How long after the last fault operators take to end what they had begun at most.
const RESTS_MS_MAX: u64 = 120_000;
/// How long after that everybody is served at most.
const SERVED_MS_MAX: u64 = 60_000;
/// How long after the last question all nodes take to have the same.
const SETTLED_MS_MAX: u64 = 60_000;
/// How often nodes are compared.
const LOOK_EVERY_MS: u64 = 20;
/// How often all that clients read and wrote so far is put in order.
const ORDER_EVERY_MS: u64 = 10_000;

struct Asked {
    seed: u64,
    planted: Option<&'static Planted>,
    trace: bool,
}

fn asked() -> Option<Asked> {
    let mut seed = None;
    let mut planted = None;
    let mut trace = false;
    let mut arguments = std::env::args().skip(1);
    while let Some(argument) = arguments.next() {
        match argument.as_str() {
            "--trace" => trace = true,
            "--plant" => planted = Some(Planted::named(&arguments.next()?)?),
            number => seed = Some(number.parse().ok()?),
        }
    }
    Some(Asked {
        seed: seed?,
        planted,
        trace,
    })
}

/// Writes what the nodes log to standard error. Called in a thread of its own: the order of a thread's
/// hash maps is drawn with its first, and the seed draws that of the run, with and without a log.
fn log() {
    tracing_subscriber::fmt()
        .with_env_filter(tracing_subscriber::EnvFilter::from_default_env())
        .with_writer(std::io::stderr)
        .without_time()
        .init();
}

/// Runs the seed that is asked for; the last line says what came of it. Or names the faults that
/// can be planted.
pub(crate) fn main() -> ExitCode {
    if std::env::args().any(|argument| argument == "--faults") {
        for planted in &planted::ALL {
            println!("{}", planted.name);
        }
        return ExitCode::SUCCESS;
    }
    let Some(asked) = asked() else {
        eprintln!("simulation SEED [--trace] [--plant FAULT], or --faults");
        return ExitCode::from(2);
    };
    if std::env::var_os("RUST_LOG").is_some() && thread::spawn(log).join().is_err() {
        return ExitCode::from(2);
    }
    let (seed, planted) = (asked.seed, asked.planted);
    // A panic is a bug, whoever has it: the run ends with it.
    let usual = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        usual(panic);
        report(seed, planted, &panic.to_string());
        println!("seed {seed}: violated; by a panic");
        // The runtime would go on without the task that had it.
        std::process::exit(1);
    }));
    // HTTP/2 forgets a stream that was reset once a second has passed, by the system's clock, and
    // hash maps are in an order that the system draws.
    mad_turmoil::rand::set_rng(StdRng::seed_from_u64(seed));
    let _clocks = SimClocksGuard::init();
    domain::apply::planted::plant(planted.map(|planted| planted.fault));
    crate::client::overload::set_limits(seed);
    let mut run = match World::new(seed, Trace::new(asked.trace)) {
        Some(world) => Run {
            world,
            seen: Seen::default(),
            chaos: Chaos::default(),
        },
        None => {
            eprintln!("the world cannot be made");
            return ExitCode::from(2);
        }
    };
    let result = run.whole(seed);
    let told = run.told();
    match result {
        Ok(()) => {
            println!("seed {seed}: holds; {told}");
            ExitCode::SUCCESS
        }
        Err(why) => {
            report(seed, planted, &why);
            println!("seed {seed}: violated; {told}");
            ExitCode::FAILURE
        }
    }
}

/// Says what does not hold, whether that is what a planted fault does, and how to see it again.
fn report(seed: u64, planted: Option<&Planted>, why: &str) {
    println!("seed {seed}: DOES NOT HOLD: {why}");
    let mut plant = String::new();
    if let Some(planted) = planted {
        let seen = match planted.explains(why) {
            true => "seen",
            false => "not seen by this",
        };
        println!("{}: {seen}", planted.name);
        plant = format!(" --plant {}", planted.name);
    }
    println!("replay: scripts/sim {seed}{plant} --trace");
}

struct Run {
    world: World,
    seen: Seen,
    chaos: Chaos,
}

impl Run {
    fn told(&self) -> String {
        let shared = &self.world.shared;
        let (hash, lines) = shared.trace().end();
        let (ms, summary) = (shared.now_ms(), shared.summary());
        format!("trace {hash} of {lines} lines; simulated-ms={ms}{summary}")
    }

    fn step(&mut self) -> Result<(), String> {
        self.world.step()?;
        let now = self.world.shared.now_ms();
        if now.is_multiple_of(LOOK_EVERY_MS) {
            self.world.bring_back();
            checks::look(&self.world, &mut self.seen)?;
        }
        if now.is_multiple_of(ORDER_EVERY_MS) {
            let claims = self.seen.begun.claims(&self.world)?;
            checks::linear(&self.world.shared.record().history, &claims)?;
        }
        Ok(())
    }

    /// Goes on until it holds, and says what was missing if that does not come in time.
    fn until(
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
            self.pass(LOOK_EVERY_MS)?;
        }
        Ok(())
    }

    fn pass(&mut self, ms: u64) -> Result<(), String> {
        let end = self.world.shared.now_ms() + ms;
        while self.world.shared.now_ms() < end {
            self.step()?;
        }
        Ok(())
    }

    fn whole(&mut self, seed: u64) -> Result<(), String> {
        self.founded()?;
        self.live(CHAOS_MS)?;
        let kept = one_of(&self.world.shared.desk().backups);
        match kept.filter(|_| dice::once_in(RESTORES_ONCE_IN)) {
            Some(kept) => self.restore(&kept),
            None if seed % CLOCK_INCIDENT_ONCE_IN == 2 => self.clock_incident(!dice::once_in(3)),
            None => Ok(()),
        }
    }

    /// All clocks run eight hours ahead for a few seconds. Running nodes must ignore that. Nodes that
    /// start with it cannot, and an operator's repair must then restore the service.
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
        shared.desk().clock_incident = Some(ClockIncident::Unnoticed);
        self.world.set_mood(Mood::Ending);
        for id in shared.nodes().into_keys() {
            self.world.set_offset(id, EIGHT_HOURS_MS);
            if from_start {
                self.world.crash(id, false);
                self.world.boot(id);
            }
        }
        self.until("an entry is written", SERVED_MS_MAX, |world| {
            let is_written = world.shared.desk().clock_incident == Some(ClockIncident::Written);
            is_written.then_some(()).ok_or_else(|| "not yet".to_owned())
        })?;
        self.pass(dice::between(1_000, 5_000))?;
        if is_ahead(&self.world) != from_start {
            return Err(format!("I7: the line's clock is ahead: {}", !from_start));
        }
        all().for_each(|id| self.world.set_offset(id, 0));
        shared.desk().clock_incident = Some(ClockIncident::Corrected);
        self.until("the clock is repaired", SERVED_MS_MAX, |world| {
            (!is_ahead(world))
                .then_some(())
                .ok_or_else(|| "it is ahead".to_owned())
        })?;
        shared.desk().clock_incident = None;
        self.world.set_quiet(false);
        self.recover()?;
        self.judge()
    }

    /// All is lost but a backup; of the cluster that begins with it all must hold that held of the first.
    fn restore(&mut self, kept: &Kept) -> Result<(), String> {
        let claims = self.seen.begun.claims(&self.world)?;
        let stayed = |epoch| !checks::may_be_lost(&claims, epoch, kept.backup.epoch);
        self.world.shared.people().restored(kept, stayed);
        self.world.restore(kept)?;
        self.seen = Seen::default();
        self.pass(dice::below(FIRST_CUT_MS_MAX))?;
        for id in all().filter(|_| dice::once_in(2)) {
            self.world.crash(id, true);
            self.world.boot(id);
        }
        self.founded()?;
        checks::restored(&self.world)?;
        self.live(CHAOS_RESTORED_MS)
    }

    fn founded(&mut self) -> Result<(), String> {
        self.until("the cluster is founded", FOUNDED_MS_MAX, |world| {
            let nodes = world.shared.nodes().into_iter();
            let founded = nodes.filter(|(_, node)| node.main().state().founding().is_some());
            let founded: Vec<u64> = founded.map(|(id, _)| id).collect();
            match founded.len() == all().count() {
                true => Ok(()),
                false => Err(format!("nodes {founded:?} know it")),
            }
        })
    }

    /// Things go wrong for a while, are made whole, and are judged.
    fn live(&mut self, (least_ms, most_ms): (u64, u64)) -> Result<(), String> {
        self.world.set_mood(Mood::Ending);
        self.until("people are brought in", FOUNDED_MS_MAX, people::are_known)?;
        people::come(&self.world);
        self.world.set_quiet(false);
        self.world.set_mood(Mood::Busy);
        let end = self.world.shared.now_ms() + dice::between(least_ms, most_ms);
        while self.world.shared.now_ms() < end {
            self.chaos.step(&mut self.world);
            self.step()?;
        }
        self.chaos.heal(&mut self.world);
        self.recover()?;
        self.judge()
    }

    /// Liveness: all is served again in time.
    fn recover(&mut self) -> Result<(), String> {
        let shared = Arc::clone(&self.world.shared);
        let took = |what, since_ms| shared.summary().took(what, shared.now_ms() - since_ms);
        let healed = shared.now_ms();
        self.world.set_mood(Mood::Ending);
        self.until(
            "operators have ended what they began",
            RESTS_MS_MAX,
            checks::rests,
        )?;
        took("until-operators-have-ended", healed);
        people::come(&self.world);
        let rested = shared.now_ms();
        self.until(
            "clients of every primary node are served",
            SERVED_MS_MAX,
            |world| checks::serves_since(world, rested),
        )?;
        took("outage-after-heal", healed);
        let claims = self.seen.begun.claims(&self.world)?;
        self.until(
            "people are served at every primary node",
            SERVED_MS_MAX,
            |world| checks::people_since(world, rested, &claims),
        )?;
        took("until-everybody-has-logged-in", healed);
        Ok(())
    }

    /// What holds once nobody asks for anything any more.
    fn judge(&mut self) -> Result<(), String> {
        self.world.set_mood(Mood::Away);
        self.world.set_quiet(true);
        self.until("all nodes have the same", SETTLED_MS_MAX, checks::settled)?;
        // What clients asked for last is answered by then.
        self.pass(6_000)?;
        self.until("all nodes have the same", SETTLED_MS_MAX, checks::settled)?;
        // What a read sees at the end shows what was lost.
        let settled = self.world.shared.record().history.moment();
        self.until("every register is read", SETTLED_MS_MAX, move |world| {
            let is_read = world.shared.record().history.is_read_since(settled);
            is_read.then_some(()).ok_or_else(|| "not yet".to_owned())
        })?;
        checks::look(&self.world, &mut self.seen)?;
        let claims = self.seen.begun.claims(&self.world)?;
        let lost = checks::marks(&self.world, &claims)?;
        checks::people(&self.world, &claims)?;
        checks::backups(&self.world)?;
        self.seen.findings(&self.world)?;
        let operations = checks::linear(&self.world.shared.record().history, &claims)?;
        self.audits()?;
        let sealed = checks::branches(&self.world)?.len();
        let mut summary = self.world.shared.summary();
        summary.count("marks-on-main:lost-as-a-promotion-said", lost);
        summary.count("registers:histories", KEYS);
        summary.count("registers:operations", operations);
        summary.count("branches-sealed", sealed);
        summary.count("states-compared", self.seen.entries());
        Ok(())
    }

    /// Every node has the whole audit trail, within a time.
    fn audits(&mut self) -> Result<(), String> {
        let end = self.world.shared.now_ms() + SETTLED_MS_MAX;
        loop {
            let mut missing = Vec::new();
            for (id, node) in self.world.shared.nodes() {
                // Nothing here waits in a simulation, where files do not block.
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
