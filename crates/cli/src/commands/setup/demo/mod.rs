//! `demo`: runs a drill against six nodes in this process, on real sockets and disks.

use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::path::{Path, PathBuf};

use clap::Args;
use domain::schedule::calendar::{Calendar, Timetable};
use domain::{CentreName, NodeId};
use server::node::Node;

use super::{init, serve};
use crate::bootstrap::{self, Plan, PlannedNode};
use crate::commands::sessions::drill as verb;
use crate::drill::{self, BuiltinDrill, Drill, Report};
use crate::exit::{Failure, file_failure};
use crate::profile::Profile;
use crate::render::Output;

/// Nodes in each centre.
const NODES: usize = 3;

/// Flags of `demo`.
#[derive(Debug, Clone, Args)]
pub struct Demo {
    /// The folder for the nodes' data. Default: a temporary folder.
    #[arg(long, value_name = "DIR")]
    pub data_dir: Option<PathBuf>,
    /// Write the evidence report to this folder.
    #[arg(long, value_name = "DIR")]
    pub report: Option<PathBuf>,
    /// Run this drill file instead of the built-in one.
    #[arg(long, value_name = "FILE")]
    pub drill: Option<PathBuf>,
    /// Keep the cluster running afterwards, and print how to connect to it.
    #[arg(long)]
    pub keep: bool,
}

/// Starts six nodes, runs the drill, and writes the report.
///
/// # Errors
/// What went wrong, with its exit code; 7 if a proof failed.
pub async fn run(flags: &Demo, output: Output) -> Result<(), Failure> {
    let (folder, temporary) = match &flags.data_dir {
        Some(folder) => (folder.clone(), None),
        None => {
            let temporary = tempfile::TempDir::with_prefix("tidemark-").map_err(|error| {
                file_failure("create a folder in", &std::env::temp_dir(), &error)
            })?;
            (temporary.path().to_path_buf(), Some(temporary))
        }
    };
    let builtin;
    let file = match &flags.drill {
        Some(file) => file.clone(),
        None => {
            builtin = BuiltinDrill::extract()?;
            builtin.path()
        }
    };
    let drill = Drill::read(&file)?;
    let plan = plan(&drill, &file)?;
    bootstrap::found(&plan, &folder)?;
    output.note(&format!("six nodes in {}", folder.display()));
    let mut nodes = Vec::new();
    let played = match start_all(&plan, &folder, &mut nodes).await {
        Ok(()) => Box::pin(play(&file, &folder, output)).await,
        Err(failure) => Err(failure),
    };
    if flags.keep && played.is_ok() {
        output.note(&how_to_go_on(&plan, &drill, &folder));
        serve::stopped().await?;
    }
    Node::stop_cluster(nodes).await;
    if flags.keep
        && let Some(temporary) = temporary
    {
        output.note(&format!("kept: {}", temporary.keep().display()));
    }
    verb::finish(&played?, flags.report.as_deref(), output)
}

/// Starts the first node, which the others join, then the secondary, then the rest of the primary.
/// A primary that has a quorum while the secondary is still starting degrades to asynchronous
/// replication, and warns.
async fn start_all(plan: &Plan, folder: &Path, nodes: &mut Vec<Node>) -> Result<(), Failure> {
    let mut order: Vec<&PlannedNode> = plan.nodes.iter().collect();
    if let Some((_first, rest)) = order.split_first_mut() {
        rest.sort_by_key(|node| node.centre == plan.primary);
    }
    for node in order {
        let config = folder.join(format!("nodes/{}/node.toml", node.id));
        nodes.push(serve::start(&config).await?);
    }
    Ok(())
}

async fn play(file: &Path, folder: &Path, output: Output) -> Result<Report, Failure> {
    let profile = Profile::read(&folder.join("profile.toml"))?;
    let setting = verb::setting(profile, file)?;
    drill::play(file, setting, output).await
}

fn plan(drill: &Drill, file: &Path) -> Result<Plan, Failure> {
    let name =
        |text: &str| CentreName::parse(text).map_err(|error| Failure::internal(error.to_string()));
    let beside = file.parent().unwrap_or_else(|| Path::new(""));
    let (primary, secondary) = (name("east")?, name("west")?);
    let mut nodes = Vec::new();
    // All are held until all are known: no two nodes get one address.
    let mut held = Vec::new();
    for index in 0..2 * NODES {
        let mut free = || -> Result<SocketAddr, Failure> {
            let failed = |error: std::io::Error| {
                file_failure("listen on", &PathBuf::from("127.0.0.1"), &error)
            };
            let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).map_err(failed)?;
            let address = listener.local_addr().map_err(failed)?;
            held.push(listener);
            Ok(address)
        };
        nodes.push(PlannedNode {
            id: NodeId(u64::try_from(index + 1).unwrap_or(u64::MAX)),
            centre: if index < NODES {
                primary.clone()
            } else {
                secondary.clone()
            },
            listen: [free()?, free()?, free()?, free()?],
            health: None,
            metrics: None,
        });
    }
    drop(held);
    let parsed = |error: domain::primitives::id::Malformed| Failure::internal(error.to_string());
    Ok(Plan {
        title: "demo".to_owned(),
        primary,
        secondary: Some(secondary),
        nodes,
        server_name: init::DEFAULT_SERVER_NAME.to_owned(),
        operators: vec![
            "alice".parse().map_err(parsed)?,
            "bob".parse().map_err(parsed)?,
        ],
        front_ends: vec!["web-1".parse().map_err(parsed)?],
        back_ends: vec!["ccms-1".parse().map_err(parsed)?],
        // The drill sets the timetable itself.
        calendar: Calendar::new(
            Timetable::default(),
            init::holidays(Some(&beside.join(&drill.data.holidays)))?,
        ),
        now: init::now()?,
        simulated: Some(drill.begins.0),
    })
}

/// Addresses, certificates, logins, and the commands to go on with.
fn how_to_go_on(plan: &Plan, drill: &Drill, folder: &Path) -> String {
    let profile = folder.join("profile.toml");
    let mut text = format!(
        "\nthe cluster keeps running until you press \
         Ctrl-C\n  profile       {}\n  certificates  {}",
        profile.display(),
        folder.display()
    );
    for node in &plan.nodes {
        let [front, back, operator, _] = node.listen;
        text.push_str(&format!(
            "\n  node {} {}   front {front}, back {back}, operator {operator}",
            node.id, node.centre
        ));
    }
    for person in &drill.person {
        let passwords: Vec<String> = person
            .passwords
            .iter()
            .map(|(name, password)| format!("{name} \"{password}\""))
            .collect();
        text.push_str(&format!(
            "\n  login {}: {}",
            person.account,
            passwords.join(", ")
        ));
    }
    text.push_str(&format!(
        "\nnext steps:\n  export TIDEMARK_PROFILE={}\n  tidemark status\n  \
         tidemark calendar show\n  tidemark session report {}\n  tidemark audit verify --all-nodes",
        profile.display(),
        drill.second_session
    ));
    text
}
