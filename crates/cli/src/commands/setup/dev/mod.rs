//! `dev`: a throwaway service for developing and testing front ends, with HTTP controls.
//!
//! Six nodes, a witness and the portal run in this process. They listen on ports that nobody else
//! knows, behind relays that keep the advertised ports for as long as the command runs. The controls
//! exist only here: the `server` and `portal` crates cannot import them.

mod balancer;
mod cluster;
mod codes;
pub mod controls;
mod description;
mod events;
mod folder;
mod http;
mod ports;
mod samples;
mod service;

use std::net::{IpAddr, Ipv4Addr};
use std::path::PathBuf;

use clap::Args;
use domain::topology::witness::WitnessMode;

use self::description::Description;
use self::folder::DevFolder;
use self::http::Guard;
use self::ports::Ports;
use self::samples::Samples;
use self::service::DevService;
use super::demo::{self, browser};
use super::protos;
use crate::bootstrap::{Plan, PlannedWitness};
use crate::commands::interrupt::Interrupts;
use crate::exit::Failure;
use crate::logging;
use crate::profile::PublicAddresses;
use crate::render::Output;

/// Flags of `dev`.
#[derive(Debug, Clone, Args)]
pub struct Dev {
    /// The first of the ports, which end at BASE+36; 0 selects free ones.
    #[arg(long, value_name = "BASE", default_value_t = 8400)]
    pub port: u16,
    /// The address to listen on. Beyond loopback the controls need a token, which is printed;
    /// TIDEMARK_DEV_TOKEN sets it.
    #[arg(long, value_name = "IP", default_value_t = Ipv4Addr::LOCALHOST.into())]
    pub listen: IpAddr,
    /// The folder for certificates and data: a new or empty one, or one from an earlier run, which
    /// is emptied. Default: a temporary folder.
    #[arg(long, value_name = "DIR")]
    pub data_dir: Option<PathBuf>,
    /// More people, in a format of `account import`.
    #[arg(long, value_name = "FILE")]
    pub import: Option<PathBuf>,
    /// Another redirect URI for the OpenID Connect client. Repeat for each.
    #[arg(long, value_name = "URL")]
    pub redirect_uri: Vec<String>,
}

/// Runs the service until it gets a signal to stop.
///
/// # Errors
/// If a port, the folder or the import file cannot be used, or a node fails.
pub async fn run(flags: &Dev, output: Output) -> Result<(), Failure> {
    // No signal may leave a temporary folder behind.
    let mut interrupts = Interrupts::catch()?;
    // Everything that can be refused comes before the folder is touched.
    let guard = Guard::new(flags.listen)?;
    let (ports, controls) = Ports::bind(flags.listen, flags.port).await?;
    let issuer = browser::origin(ports.portal.address);
    let application = demo::application::settings(issuer, &flags.redirect_uri)?;
    let samples = Samples::new(application, flags.import.as_deref(), output)?;
    let mut folder = DevFolder::claim(flags.data_dir.as_deref())?;
    let plan = plan(&ports)?;
    folder.initialise(&plan, public_addresses(&ports))?;
    protos::write(&folder.path().join(folder::PROTOS))?;
    let description = Description::new(&ports, folder.path(), &samples, guard.token());

    let mut service = DevService::new(&plan, folder.path(), ports, samples)?;
    let serve = async {
        service.start().await?;
        let document = description.document(None);
        folder.publish(&document)?;
        output.data(&document, || description.text())?;
        logging::enter_daemon_mode();
        let (requests, _server) = http::serve(controls, guard, description);
        service.run(requests).await
    };
    let result = tokio::select! {
        biased;
        () = interrupts.recv() => Ok(()),
        result = Box::pin(serve) => result,
    };
    folder.withdraw();
    Box::pin(service.stop()).await;
    result
}

fn public_addresses(ports: &Ports) -> PublicAddresses {
    let portal = browser::origin(ports.portal.address).try_into().ok();
    let balancers = [ports.front, ports.back].map(|address| address.to_string().try_into().ok());
    PublicAddresses {
        portals: portal.map(|url| vec![url]),
        balancers: balancers.into_iter().collect(),
        ..PublicAddresses::default()
    }
}

fn plan(ports: &Ports) -> Result<Plan, Failure> {
    let addresses = ports.nodes.iter();
    let addresses = addresses.map(|node| node.relays().map(|relay| relay.address.into()));
    let mut plan = demo::cluster::plan_at(addresses.collect())?;
    plan.title = "dev".to_owned();
    plan.server_name = description::SERVER_NAME.to_owned();
    plan.passkeys = Some(Box::new(browser::passkeys(ports.portal.address)));
    plan.witness = Some(PlannedWitness {
        mode: WitnessMode::Automatic,
        address: ports.witness.address.into(),
    });
    plan.calendar.always_open = true;
    plan.simulated = Some(plan.now);
    Ok(plan)
}
