//! Starts a witnessed cluster, and reads the witness's state from `status`.

use std::fs::File;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::path::Path;
use std::process::{Child, Command, Stdio};

use domain::UnixMs;
use domain::schedule::calendar::Zone;
use proto::operator::v1::AdvanceClockRequest;
use serde_json::Value;
use testkit::ports::free_address;
use toolkit::args::{Change, Connection};
use toolkit::operator::Operator;
use toolkit::render::wire;

use crate::cluster::{Cluster, TIDEMARK, repository, tidemark, until_ok, with};
use crate::exit::{ALREADY, DONE, LOSS};

/// The only node of east, which is the first primary.
pub(crate) const EAST: u64 = 1;
/// The only node of west.
pub(crate) const WEST: u64 = 2;
const TIMETABLE: &str = "deploy/london/timetable.toml";

/// A `witness serve` process. Dropping it sends SIGKILL.
pub(crate) struct Witness(Child);

impl Witness {
    /// Starts the witness whose `witness.toml` is in `folder`.
    pub(crate) fn start(folder: &Path) -> Self {
        let log = File::options()
            .create(true)
            .append(true)
            .open(folder.with_extension("log"));
        let child = Command::new(TIDEMARK)
            .args(["witness", "serve", "--config"])
            .arg(folder.join("witness.toml"))
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(log.unwrap())
            .spawn();
        Self(child.unwrap())
    }

    pub(crate) fn process(&self) -> u32 {
        self.0.id()
    }
}

impl Drop for Witness {
    fn drop(&mut self) {
        let _gone_already = self.0.kill();
        let _status = self.0.wait();
    }
}

/// Initialises an always-open service with one node per centre. Its timetable has no drill for
/// years, so nothing blocks an automatic promotion.
pub(crate) fn initialise(flags: &[&str]) -> Cluster {
    let timetable = repository(TIMETABLE);
    Cluster::initialise_with(&timetable, &with(&["--nodes", "1"], flags))
}

/// Starts a cluster from `init --witness MODE`, and waits until it is ready for a disaster.
/// `configure` runs before any process starts. A node's disk hangs while it has `data/hang`.
pub(crate) fn start(mode: &str, configure: impl Fn(&Cluster)) -> (Cluster, Witness) {
    start_with(Path::new(TIDEMARK), mode, configure)
}

/// Like `start`, with the nodes of another release.
pub(crate) fn start_with(
    binary: &Path,
    mode: &str,
    configure: impl Fn(&Cluster),
) -> (Cluster, Witness) {
    // Retry, because another test may bind a free port first.
    for _ in 0..5 {
        let address = free_address().to_string();
        let flags = [
            "--nodes",
            "1",
            "--witness",
            mode,
            "--witness-address",
            &address,
        ];
        let mut cluster = Cluster::initialise_with_binary(binary, &repository(TIMETABLE), &flags);
        configure(&cluster);
        for node in [EAST, WEST] {
            let file = cluster.path(&format!("nodes/{node}/node.toml"));
            let (text, probe) = (
                std::fs::read_to_string(&file).unwrap(),
                format!("[listen]\nhealth = \"{}\"\n", free_address()),
            );
            std::fs::write(&file, text.replace("[listen]\n", &probe)).unwrap();
        }
        let witness = Witness::start(&cluster.path("witness"));
        spawn(&mut cluster, &[EAST, WEST]);
        if cluster.ready() {
            wait_until_ready(&cluster, WEST);
            return (cluster, witness);
        }
    }
    panic!("no cluster came up on any ports");
}

/// The `witness` object of a node's status, or `None` if the node does not respond.
pub(crate) fn status(cluster: &Cluster, node: u64) -> Option<Value> {
    let output = cluster.status(node, &["--output", "json"]);
    let document: Value = serde_json::from_slice(&output.stdout).ok()?;
    let has_responded = document["verdict"].is_string();
    has_responded.then(|| document["witness"].clone())
}

/// Waits until a node's `witness` object meets the condition, and returns it.
pub(crate) fn wait_for(
    cluster: &Cluster,
    node: u64,
    awaited: &str,
    holds: impl Fn(&Value) -> bool,
) -> Value {
    let mut last = None;
    until_ok(awaited, || {
        last = status(cluster, node);
        let is_met = last.as_ref().is_some_and(&holds);
        is_met.then_some(()).ok_or_else(|| format!("{last:?}"))
    });
    last.unwrap()
}

/// Waits until the witness would let this node of the secondary be promoted.
pub(crate) fn wait_until_ready(cluster: &Cluster, node: u64) -> Value {
    wait_for(cluster, node, "the witness is ready", |witness| {
        witness["grant"] == "none"
            && witness["problem"].is_null()
            && witness["overridden"] == false
            && (witness["mode"] == "manual" || witness["automatic_blocker"].is_null())
    })
}

/// Runs a command that must succeed, whether or not the secondary confirms it.
pub(crate) fn succeed(cluster: &Cluster, args: &[&str]) {
    let (code, text) = cluster.operator(args);
    assert!([DONE, LOSS].contains(&code), "{args:?}: {code}\n{text}");
}

/// Returns the same command for the second operator.
pub(crate) fn as_bob<'a>(args: &[&'a str]) -> Vec<&'a str> {
    with(args, &["--as", "bob"])
}

/// The command that creates a participant.
pub(crate) fn create(firm: &str) -> [&str; 4] {
    ["participant", "create", firm, "A firm"]
}

/// Waits until a node shows the participant.
pub(crate) fn wait_for_firm(cluster: &Cluster, node: u64, firm: &str) {
    let node = node.to_string();
    until_ok("the node has the participant", || {
        let (code, text) = cluster.operator(&["participant", "show", firm, "--node", &node]);
        (code == DONE).then_some(()).ok_or(text)
    });
}

/// Waits until a node runs the main line of this epoch.
pub(crate) fn wait_for_epoch(cluster: &Cluster, node: u64, epoch: u64) {
    let node = node.to_string();
    until_ok("the node runs the epoch", || {
        let (_, text) = cluster.operator(&["status", "--nodes", "--node", &node]);
        let is_running = text.contains(&format!("main, epoch {epoch}"));
        is_running.then_some(()).ok_or(text)
    });
}

/// The id of the drill that `schedule_drill` adds.
pub(crate) const DRILL: &str = "D";

/// Schedules a drill at west, from 19:00 to 20:00 on the cluster's first day.
pub(crate) fn schedule_drill(cluster: &Cluster) {
    let text = "zone = 'Europe/London'\nalways_open = true\n[[day]]\ndate = 2023-06-10\n\
        [[day.session]]\nid = 'D'\ncentre = 'west'\npurpose = 'drill'\nopens = '19:00'\ncloses = '20:00'\n";
    set_timetable(cluster, text);
}

pub(crate) fn set_timetable(cluster: &Cluster, text: &str) {
    let file = cluster.path("drill.toml");
    std::fs::write(&file, text).unwrap();
    succeed(cluster, &["calendar", "set", file.to_str().unwrap()]);
}

/// Repeats a command at a node until it succeeds.
pub(crate) fn until_done(cluster: &Cluster, node: u64, args: &[&str]) {
    let node = node.to_string();
    until_ok(&args.join(" "), || {
        let (code, text) = cluster.operator(&with(args, &["--node", &node]));
        [DONE, LOSS, ALREADY]
            .contains(&code)
            .then_some(())
            .ok_or(text)
    });
}

/// Adds key 3 to this node's key file only, and makes it the active key.
pub(crate) fn rotate_key(cluster: &Cluster, node: u64) {
    let keys = cluster.path(&format!("nodes/{node}/keys.toml"));
    let added = tidemark(&["key", "add", keys.to_str().unwrap()]);
    assert!(added.status.success(), "{added:?}");
    until_done(cluster, node, &["key", "announce", "3"]);
    until_done(cluster, node, &["key", "use", "3"]);
}

/// Advances the simulated clock to this time of the first day.
pub(crate) fn advance(cluster: &Cluster, node: u64, time: &str) {
    let zone: Zone = "Europe/London".parse().unwrap();
    let at = zone
        .at("2023-06-10".parse().unwrap(), time.parse().unwrap())
        .unwrap();
    until_ok("the clock advances", || {
        set_clock(cluster, node, |now| at.max(now.plus(1_000)))
    });
}

/// Makes one attempt to set the simulated clock, given its time.
pub(crate) fn set_clock(
    cluster: &Cluster,
    node: u64,
    to: impl Fn(UnixMs) -> UnixMs,
) -> Result<(), String> {
    #[derive(clap::Parser)]
    struct Flags {
        #[command(flatten)]
        connection: Connection,
        #[command(flatten)]
        change: Change,
    }
    let (profile, node) = (cluster.profile(), node.to_string());
    let flags: Flags = clap::Parser::parse_from([
        "",
        "--profile",
        &profile,
        "--node",
        &node,
        "--timeout",
        "2s",
    ]);
    let sent = tokio::runtime::Runtime::new().unwrap().block_on(async {
        let operator = Operator::connect(&flags.connection).await?;
        let message = AdvanceClockRequest {
            clock_time: Some(wire::timestamp(to(operator.now()))),
            ..Default::default()
        };
        operator.submit(message, &flags.change).await
    });
    sent.map(drop).map_err(|failure| failure.what)
}

/// Waits until a node's status contains the text.
pub(crate) fn wait_for_text(cluster: &Cluster, node: u64, wanted: &str) {
    until_ok(wanted, || {
        let (_, text) = cluster.operator(&["status", "--nodes", "--node", &node.to_string()]);
        text.contains(wanted).then_some(()).ok_or(text)
    });
}

/// Advances the simulated clock by a minute at a time, until the primary's status meets the condition.
pub(crate) fn pass_minutes_until(cluster: &Cluster, primary: u64, holds: impl Fn(&str) -> bool) {
    until_ok("minutes have passed", || {
        set_clock(cluster, primary, |now| now.plus(60_000))?;
        std::thread::sleep(std::time::Duration::from_secs(1));
        let (_, text) = cluster.operator(&["status", "--nodes", "--node", &primary.to_string()]);
        holds(&text).then_some(()).ok_or(text)
    });
}

/// Whether a node's `/serving` probe responds with 200.
pub(crate) fn is_serving(cluster: &Cluster, node: u64) -> bool {
    let config = server::Config::read(&cluster.path(&format!("nodes/{node}/node.toml"))).unwrap();
    let mut stream = TcpStream::connect(config.listen.health.unwrap().to_string()).unwrap();
    stream.write_all(b"GET /serving HTTP/1.0\r\n\r\n").unwrap();
    let mut head = [0; 12];
    stream.read_exact(&mut head).unwrap();
    head.ends_with(b"200")
}

/// Starts nodes whose disks can hang.
pub(crate) fn spawn(cluster: &mut Cluster, nodes: &[u64]) {
    cluster.spawn_in(nodes, &[("TIDEMARK_PLANTED_FAULT", Path::new("HungDisk"))]);
}

pub(crate) const SWITCH_TO_WEST: [&str; 8] = [
    "centre",
    "switchover",
    "--to",
    "west",
    "--confirm",
    "west",
    "--reason",
    "a test",
];
