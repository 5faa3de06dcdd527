//! `demo --disaster`: loses each centre of a witnessed cluster in turn, while clients use it.
//!
//! The nodes are child processes, so that SIGKILL ends the primary without any handover.

mod clients;

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use domain::topology::witness::{WitnessMode, reinstatement};
use drill::report::{self, BUNDLE_FILE, Subject};
use drill::scenario::Drill;
use evidence::run::RunRecord;
use evidence::{Assessment, Proof, Verdict};
use tokio::process::{Child, Command};
use tokio::time::{Instant, sleep};

use self::clients::{Clients, TIMEOUT, retry};
use super::cluster::{PRIMARY, SECONDARY};
use super::{Demo, EvidenceFolder, cluster, connection_help};
use crate::args::Connection;
use crate::bootstrap::{self, PlannedWitness};
use crate::commands::interrupt::Interrupts;
use crate::exit::{Failure, file_failure};
use crate::render::Output;

/// The longest acceptable time from the kill to the first login.
const GOAL: Duration = Duration::from_secs(10);
/// How long the clients work before the kill, and again after the first login.
const TRAFFIC: Duration = Duration::from_secs(2);

/// The time for which the returned nodes must run before the leader reinstates them.
const PROBATION: Duration = Duration::from_millis(reinstatement::STEADY_MS);

/// Runs the demo. The people come from the drill in `file`.
pub(super) async fn run(
    file: &Path,
    folder: &Path,
    flags: &Demo,
    output: Output,
) -> Result<(), Failure> {
    // No signal may end this process before it has stopped its children.
    let mut interrupts = Interrupts::catch()?;
    let mut drill = Drill::read(file)?;
    let mut plan = cluster::plan(&drill, file)?;
    let (mode, address) = (WitnessMode::Automatic, cluster::spare_address(&plan)?);
    plan.witness = Some(PlannedWitness { mode, address });
    plan.simulated = None;
    plan.calendar.always_open = true;
    let temporary = EvidenceFolder::temporary(bootstrap::found(&plan, folder)?);
    let bundle_folder = flags
        .report_folder()
        .unwrap_or(&temporary.0)
        .join("evidence");
    report::make_room(&bundle_folder)?;

    output.note(&format!("six nodes and a witness in {}", folder.display()));
    let witness = spawn(&["witness", "serve"], &folder.join("witness/witness.toml"))?;
    let mut sites = [PRIMARY, SECONDARY].map(|name| {
        let nodes = plan
            .nodes
            .iter()
            .filter(|node| node.centre.as_str() == name);
        let homes = nodes.map(|node| folder.join(format!("nodes/{}", node.id)));
        Site {
            name,
            homes: homes.collect(),
            processes: Vec::new(),
        }
    });
    sites.iter_mut().try_for_each(Site::start)?;
    let demo = async {
        let clients = Box::pin(Clients::log_in(&plan, folder, &drill, file)).await?;
        output.note("people are logged in; clients are writing and checking tokens");
        let proofs = Box::pin(play(&clients, &mut sites, output)).await?;
        let assessment = Box::pin(publish(folder, &proofs, &bundle_folder)).await?;
        Ok::<_, Failure>((proofs, assessment))
    };
    let played = tokio::select! {
        biased;
        () = interrupts.recv() => Err(Failure::internal("the demo was interrupted")),
        played = Box::pin(demo) => played,
    };
    let has_report = played.is_ok();
    let result = played.and_then(|(proofs, signed)| show(proofs, &signed, &bundle_folder, output));
    if flags.keep && has_report {
        plan.nodes.retain(|node| node.centre == plan.primary);
        // The drill's passwords were never set.
        drill.person.clear();
        output.note(&connection_help(&plan, &drill, folder, &["audit verify"]));
        interrupts.recv().await;
    }
    let nodes = sites.into_iter().flat_map(|site| site.processes);
    kill(&mut nodes.chain([witness]).collect::<Vec<_>>()).await;
    result
}

/// One centre's nodes.
struct Site {
    name: &'static str,
    homes: Vec<PathBuf>,
    processes: Vec<Child>,
}

impl Site {
    fn start(&mut self) -> Result<(), Failure> {
        let start = |home: &PathBuf| spawn(&["serve"], &home.join("node.toml"));
        self.processes = self.homes.iter().map(start).collect::<Result<_, _>>()?;
        Ok(())
    }
}

/// Starts a server. Its log is beside its configuration file.
fn spawn(command: &[&str], config: &Path) -> Result<Child, Failure> {
    let start = || -> io::Result<Child> {
        let log = File::options()
            .create(true)
            .append(true)
            .open(config.with_extension("log"))?;
        let mut child = Command::new(std::env::current_exe()?);
        child.args(command).arg("--config").arg(config);
        child.stdout(Stdio::null()).stderr(log);
        child.kill_on_drop(true).spawn()
    };
    start().map_err(|error| file_failure("start a server from", config, &error))
}

async fn kill(processes: &mut [Child]) {
    let _already_ended = futures::future::join_all(processes.iter_mut().map(Child::kill)).await;
}

/// Kills the primary, and returns that time and the proof of a timely login at the other centre.
async fn lose(
    clients: &Clients,
    (lost, other): (&mut Site, &str),
    id: &'static str,
    output: Output,
) -> Result<(Instant, Proof), Failure> {
    clients.wait_until_ready(other).await?;
    output.note(&format!(
        "{} is the primary, and loses its nodes: kill -9",
        lost.name
    ));
    let killed = Instant::now();
    kill(&mut lost.processes).await;
    clients.log_in_at(other).await?;
    let outage = killed.elapsed();
    let (seconds, goal) = (outage.as_secs_f64(), GOAL.as_secs());
    let text = format!("first login at {other} {seconds:.2} s after the kill; goal {goal} s");
    sleep(TRAFFIC).await;
    Ok((killed, Proof::from_check(id, &text, outage <= GOAL)))
}

/// Loses both centres in turn under load, and checks the clients' record against the survivor.
async fn play(
    clients: &Clients,
    [first, second]: &mut [Site; 2],
    output: Output,
) -> Result<Vec<Proof>, Failure> {
    let (mut writes, mut checks) = (Vec::new(), Vec::new());
    let disasters = async {
        sleep(TRAFFIC).await;
        let (killed, there) = lose(clients, (first, second.name), "first-login", output).await?;
        output.note(&format!(
            "{PRIMARY} returns; it is reinstated after a minute"
        ));
        first.start()?;
        sleep(PROBATION).await;
        let (_, back) = lose(clients, (second, first.name), "second-loss", output).await?;
        for data in second.homes.iter().map(|home| home.join("data")) {
            fs::remove_dir_all(&data).map_err(|error| file_failure("remove", &data, &error))?;
        }
        Ok::<_, Failure>((killed, there, back))
    };
    let (killed, there, back) = tokio::select! {
        played = Box::pin(disasters) => played?,
        never = Box::pin(clients.keep_writing(&mut writes)) => match never {},
        never = Box::pin(clients.keep_checking(&mut checks)) => match never {},
    };
    Ok(vec![
        there,
        back,
        clients.verify_writes(&writes, killed).await?,
        clients.verify_tokens(&checks).await?,
    ])
}

/// Writes and verifies the bundle of `centre report --rpo 0s`, with the clients' results as notes.
async fn publish(cluster: &Path, proofs: &[Proof], folder: &Path) -> Result<Assessment, Failure> {
    let connection = Connection {
        profile: cluster.join("profile.toml"),
        operator: None,
        node: None,
        timeout: TIMEOUT,
    };
    let mut run = RunRecord::default();
    run.notes.extend(proofs.iter().map(|it| it.what.clone()));
    run.targets.rpo_ms = Some(0);
    let latest = Subject::RoleChange(0);
    let attempt = || report::publish(&connection, &latest, &run, folder);
    retry("the evidence", attempt).await
}

/// Prints every claim, and fails if one does not hold.
fn show(
    mut proofs: Vec<Proof>,
    evidence: &Assessment,
    folder: &Path,
    output: Output,
) -> Result<(), Failure> {
    let automatic = evidence.witness.as_ref().filter(|it| it.automatic);
    let signers = automatic.map_or("nobody".to_owned(), |it| it.signers.join(" and "));
    let text = format!("no person was involved; standing order signed by {signers}");
    proofs.push(Proof::from_check("unattended", &text, automatic.is_some()));

    let passed = proofs.iter().all(Proof::holds) && evidence.passed();
    let (result, bundle) = (Verdict::of(passed), folder.join(BUNDLE_FILE));
    let mut text = format!("\n{}  each centre was lost in turn\n", result.word());
    for proof in &proofs {
        text.push_str(&format!("  {}  {}\n", proof.result.word(), proof.what));
    }
    text.push_str("\nsigned evidence:\n");
    for claim in &evidence.claims {
        let (word, detail) = (claim.result.word(), &claim.detail);
        text.push_str(&format!("  {word}  {}: {detail}\n", claim.what));
    }
    let (html, path, key) = (folder.join("report.html"), bundle.display(), &evidence.key);
    text.push_str(&format!("  report  {}\n", html.display()));
    text.push_str(&format!(
        "  verify  tidemark drill verify {path} --key {key}"
    ));
    let document = serde_json::json!({
        "result": result, "proofs": proofs, "bundle": path.to_string(), "evidence": evidence,
    });
    output.data(&document, || text)?;
    let failure = Failure::mismatch("a claim of the demo does not hold");
    passed.then_some(()).ok_or(failure)
}
