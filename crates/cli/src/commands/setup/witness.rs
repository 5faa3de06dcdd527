//! `witness serve`, `witness init` and the witness's flags of `init` and `backup restore`. None
//! of them calls a node.

use std::path::{Path, PathBuf};
use std::pin::pin;

use clap::{Args, Subcommand, ValueEnum};
use domain::ClusterId;
use domain::topology::protection::Mode;
use domain::topology::witness::{Appointment, Settings, WitnessKey, WitnessMode};
use server::config::address::HostPort;
use server::node::witness::{WitnessConfig, WitnessProcess};
use tokio::signal::unix::{Signal, SignalKind};

use super::notify::{ServiceState, notify};
use super::serve::{listen_for, stopped};
use crate::bootstrap::certificates::{read_bundle, shell_word, unusable};
use crate::bootstrap::kubernetes::{self, NamespacePrefix, WITNESS};
use crate::bootstrap::placement::Placement;
use crate::bootstrap::witness::{FOLDER, NewWitness, config_path, read_founding};
use crate::bootstrap::{self, Plan, PlannedNode, PlannedWitness};
use crate::exit::Failure;
use crate::logging;
use crate::profile::Profile;
use crate::render::Output;

/// The default witness takes the last two of the first node's ten ports.
const DEFAULT_PORT_OFFSET: u16 = 8;

/// The `witness` commands that run on the witness's machine.
#[derive(Debug, Clone, Subcommand)]
pub enum ProcessCommand {
    /// Run a witness, at a third site. SIGHUP reloads the nodes' CAs.
    #[command(after_help = "Example:\n  tidemark witness serve --config witness/witness.toml")]
    Serve(ServeWitness),
    /// Create the folder of a new witness for an existing cluster (offline; needs no secret).
    #[command(
        after_help = "Example:\n  tidemark witness init --dir witness --address witness.example.net:7446"
    )]
    Init(InitWitness),
}

/// Flags of `witness serve`.
#[derive(Debug, Clone, Args)]
pub struct ServeWitness {
    /// The witness's configuration file, `witness.toml`.
    #[arg(long, value_name = "FILE")]
    pub config: PathBuf,
    /// Validate the configuration and its files, then exit. Safe while the witness is running.
    #[arg(long)]
    pub check: bool,
}

/// Flags of `witness init`.
#[derive(Debug, Clone, Args)]
pub struct InitWitness {
    /// The folder to create. It must be new or empty.
    #[arg(long, value_name = "DIR")]
    pub dir: PathBuf,
    /// The address at which the nodes of both centres reach the witness.
    #[arg(long, value_name = "HOST:PORT")]
    pub address: HostPort,
    /// Serve health checks on the next port, in plain HTTP without authentication.
    #[arg(long)]
    pub health: bool,
    /// Any profile of the cluster. Only its cluster id and its CA file are used.
    #[arg(
        long,
        env = "TIDEMARK_PROFILE",
        value_name = "FILE",
        required_unless_present = "founding"
    )]
    pub profile: Option<PathBuf>,
    /// A node's `founding.json`, instead of a profile.
    #[arg(long, value_name = "FILE", requires = "ca")]
    pub founding: Option<PathBuf>,
    /// The certificates of the nodes' CA, such as a node's `anchors/peer.pem`. Default: the
    /// profile's.
    #[arg(long, value_name = "FILE")]
    pub ca: Option<PathBuf>,
}

/// The witness's flags of `init` and `backup restore`.
#[derive(Debug, Clone, Default, Args)]
pub struct FirstWitness {
    /// Create a witness too, in this mode. It runs at a third site, and allows a failover without
    /// loss.
    #[arg(long, value_name = "MODE")]
    pub witness: Option<ModeArg>,
    /// The address at which the nodes reach the witness. If all nodes are on loopback, the default
    /// is eight ports above --port; within one Kubernetes cluster, it is the witness's Service.
    /// With --health, it uses the next port too.
    #[arg(long, value_name = "HOST:PORT", requires = "witness")]
    pub witness_address: Option<HostPort>,
}

/// Who promotes the secondary.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum ModeArg {
    /// Two operators promote.
    Manual,
    /// As manual, and the secondary records when it would have promoted itself.
    Observe,
    /// The secondary promotes itself, under a standing order from two operators.
    Automatic,
}

impl From<ModeArg> for WitnessMode {
    fn from(mode: ModeArg) -> Self {
        match mode {
            ModeArg::Manual => Self::Manual,
            ModeArg::Observe => Self::Observe,
            ModeArg::Automatic => Self::Automatic,
        }
    }
}

impl FirstWitness {
    /// Converts the flags to the witness of a cluster with these nodes.
    pub(super) fn plan(
        &self,
        nodes: &[PlannedNode],
        prefix: Option<&NamespacePrefix>,
    ) -> Result<Option<PlannedWitness>, Failure> {
        let Some(mode) = self.witness.map(WitnessMode::from) else {
            return Ok(None);
        };
        let service = prefix.map(|prefix| prefix.service_host(WITNESS, WITNESS));
        let service = service.transpose()?;
        let default = || {
            let peer = &nodes.first()?.listen[3];
            if let Some(host) = service.filter(|_| kubernetes::is_service(&peer.host())) {
                return Some(host.with_port(peer.port()));
            }
            let is_local = nodes.iter().all(|node| node.listen[0].host().is_loopback());
            let first = &nodes.first().filter(|_| is_local)?.listen[0];
            let port = first.port().checked_add(DEFAULT_PORT_OFFSET)?;
            Some(first.host().with_port(port))
        };
        let address = self.witness_address.clone().or_else(default);
        let address = address.ok_or_else(|| {
            Failure::usage("--witness needs the address of the third site")
                .next("add --witness-address HOST:PORT")
        })?;
        let has_health = nodes.iter().any(|node| node.health.is_some());
        let ports = address.port()..=address.port().saturating_add(u16::from(has_health));
        for node in nodes {
            let mut taken = node.listen.iter().chain(&node.health).chain(&node.metrics);
            let clashes =
                |at: &&HostPort| at.host() == address.host() && ports.contains(&at.port());
            if let Some(at) = taken.find(clashes) {
                let problem = format!("--witness-address: node {} also uses {at}", node.id);
                return Err(Failure::usage(problem).next("choose another host or port"));
            }
        }
        require_dialable(&address)?;
        Ok(Some(PlannedWitness { mode, address }))
    }
}

/// Applies the cluster's own rule for a witness's address.
fn require_dialable(address: &HostPort) -> Result<(), Failure> {
    let settings = Settings {
        key: WitnessKey([0; 32]),
        address: address.to_string(),
        mode: WitnessMode::Manual,
        unattended: false,
        protects_drills: false,
    };
    let problem = settings.problem(true, Mode::Sync);
    problem.map_or(Ok(()), |problem| Err(Failure::usage(problem)))
}

/// Reads the witness of the new cluster in `dir`, if the plan has one.
pub(crate) fn read_first(plan: &Plan, dir: &Path) -> Result<Option<Box<Appointment>>, Failure> {
    match plan.witness {
        Some(_) => Ok(read_founding(&dir.join("nodes/1/founding.json"))?.witness),
        None => Ok(None),
    }
}

/// Describes the witness of the new cluster in `dir`, for JSON output.
pub(crate) fn document(witness: &Appointment, dir: &Path) -> serde_json::Value {
    serde_json::json!({
        "key": witness.settings.key.to_string(),
        "address": witness.settings.address,
        "mode": witness.settings.mode.name(),
        "standing_order_signers": witness.by.keys().collect::<Vec<_>>(),
        "config": config_path(&dir.join(FOLDER)),
    })
}

/// Returns the lines that a witness adds to the next steps of the new cluster in `dir`. A set-up
/// file includes the standing order.
pub(crate) fn next_steps(
    witness: &Appointment,
    plan: &Plan,
    dir: &Path,
    has_set_up: bool,
) -> String {
    let (folder, Settings { address, mode, .. }) = (dir.join(FOLDER), &witness.settings);
    let mut text = String::new();
    if plan.kubernetes.is_none() {
        text = format!(
            "\nCopy {} to the third site, {address}, and start the witness there:\n  \
         tidemark witness serve --config {}",
            folder.display(),
            shell_word(&config_path(&folder))
        );
    }
    if *mode == WitnessMode::Automatic && witness.by.is_empty() && !has_set_up {
        text.push_str(
            "\nAutomatic promotion is off until two operators sign the standing order. Once the \
             nodes and the witness run, each runs:\n  \
             tidemark witness mode automatic --reason \"standing order\"",
        );
    }
    text
}

/// Runs one of the commands.
///
/// # Errors
/// The failure, with its exit code.
pub async fn run(command: ProcessCommand, output: Output) -> Result<(), Failure> {
    match command {
        ProcessCommand::Serve(flags) if flags.check => check(&flags.config, output).await,
        ProcessCommand::Serve(flags) => Box::pin(serve(&flags.config, output)).await,
        ProcessCommand::Init(flags) => init(&flags, output),
    }
}

fn read(path: &Path) -> Result<WitnessConfig, Failure> {
    WitnessConfig::read(path).map_err(|error| Failure::pre_check(error.to_string()))
}

async fn check(path: &Path, output: Output) -> Result<(), Failure> {
    let config = read(path)?;
    let key = WitnessProcess::check(&config).await;
    let key = key.map_err(|error| Failure::pre_check(error.to_string()))?;
    let document = serde_json::json!({ "valid": true, "key": key.to_string() });
    output.data(&document, || {
        format!("{} is valid for witness {key}", path.display())
    })
}

async fn serve(path: &Path, output: Output) -> Result<(), Failure> {
    logging::enter_daemon_mode();
    let mut hangups = listen_for(SignalKind::hangup())?;
    let mut stop = pin!(stopped());
    let config = read(path)?;
    let witness = tokio::select! {
        // The first poll installs the signal handlers, before anything reports readiness.
        biased;
        signalled = &mut stop => return signalled,
        started = WitnessProcess::start(config) => started
            .map_err(|error| Failure::pre_check(format!("cannot start the witness: {error}")))?,
    };
    let health = witness.health_address().map(|at| format!(", health {at}"));
    output.note(&format!(
        "serving: peer {}{}; witness {}",
        witness.address(),
        health.unwrap_or_default(),
        witness.key()
    ));
    notify(ServiceState::Ready);
    let ended = tokio::select! {
        signalled = &mut stop => signalled,
        () = reload_on_hangup(&witness, &mut hangups, output) => Ok(()),
        failure = witness.failed() => {
            Err(Failure::internal(failure.to_string()).next("start the witness again"))
        }
    };
    notify(ServiceState::Stopping);
    output.note("stopping");
    witness.stop().await;
    ended
}

/// Reloads the nodes' CAs at each SIGHUP, for as long as the runtime delivers signals.
async fn reload_on_hangup(witness: &WitnessProcess, hangups: &mut Signal, output: Output) {
    while hangups.recv().await.is_some() {
        notify(ServiceState::Reloading);
        match witness.reload_anchors().await {
            Ok(()) => output.note("reloaded the trust anchors"),
            Err(error) => {
                tracing::error!("reload failed, the previous trust anchors stay in use: {error}");
            }
        }
        notify(ServiceState::Ready);
    }
}

/// Returns the cluster's id, and the file of its nodes' CAs.
fn read_cluster(flags: &InitWitness) -> Result<(ClusterId, PathBuf), Failure> {
    match (&flags.founding, &flags.ca, &flags.profile) {
        (Some(founding), Some(ca), _) => Ok((read_founding(founding)?.cluster, ca.clone())),
        (_, ca, Some(profile)) => {
            let profile = Profile::read(profile)?;
            let own = || profile.path(&profile.file().ca);
            Ok((profile.cluster(), ca.clone().unwrap_or_else(own)))
        }
        (_, _, None) => Err(Failure::usage("pass --profile, or --founding and --ca")),
    }
}

fn init(flags: &InitWitness, output: Output) -> Result<(), Failure> {
    require_dialable(&flags.address)?;
    let (cluster, ca) = read_cluster(flags)?;
    let anchors = read_bundle(&ca)?;
    if anchors.has_only_leaves() {
        return Err(unusable(&ca, "it holds no CA certificate")
            .next("pass --ca with the cluster's ca/peer.pem, or a node's anchors/peer.pem"));
    }
    // The folder does not record a mode. Operators choose it when they add the witness.
    let planned = PlannedWitness {
        mode: WitnessMode::Automatic,
        address: flags.address.clone(),
    };
    let witness = NewWitness::generate(&planned, flags.health)?;
    bootstrap::ensure_empty(&flags.dir)?;
    witness.write(&flags.dir, cluster, &anchors.to_pem(), Placement::Machine)?;
    let (config, Settings { key, address, .. }) = (config_path(&flags.dir), &witness.settings);
    let document = serde_json::json!({
        "cluster": cluster.to_string(),
        "key": key.to_string(),
        "address": address,
        "config": config,
    });
    output.data(&document, || {
        // An IPv6 address has brackets, which a shell would expand.
        let (config, address) = (shell_word(&config), shell_word(Path::new(address)));
        format!(
            "created witness {key} for cluster {cluster}\n\
             Start it at the third site:\n  \
             tidemark witness serve --config {config}\n\
             Then two operators add it, which turns automatic failover on:\n  \
             tidemark witness add --address {address} --key {key} --mode automatic --reason \"third site\"\n\
             With the mode observe or manual, a lost primary stays down until two operators promote.\n\
             If the cluster has a witness already, they replace that one instead:\n  \
             tidemark witness replace --address {address} --key {key} --reason \"new witness\""
        )
    })
}
