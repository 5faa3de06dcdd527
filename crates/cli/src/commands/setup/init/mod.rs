//! `init`: creates the folder of a new cluster.

mod production;
mod public;
mod wraps;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use clap::Args;
use clap::builder::ArgPredicate;
use domain::auth::institution::Institution;
use domain::schedule::calendar::{Calendar, Day, Problem, Timetable, Zone};
use domain::{CentreName, NodeId, UnixMs};
use input::file::InputFile;
use server::config::address::Host;

pub use self::production::Production;
pub use self::wraps::KeyWraps;
pub(crate) use self::wraps::PlannedWraps;
use super::witness::{self, FirstWitness};
use crate::args::read_input;
use crate::bootstrap::certificates::KeySources;
use crate::bootstrap::kubernetes::{self, NamespacePrefix};
use crate::bootstrap::{Plan, PlannedNode};
use crate::commands::access::institution;
use crate::exit::Failure;
use crate::render::Output;
use crate::render::local_time::LocalTime;

/// The distance between the ports of two nodes that share an address.
const PORTS_A_NODE: u16 = 10;

/// The preset's default of `--server-name`.
pub const DEFAULT_SERVER_NAME: &str = "www.ccass.com";
/// The default for any other institution. No public DNS name ends in `.internal`.
const NEUTRAL_SERVER_NAME: &str = "login.tidemark.internal";
/// The default of `--back-ends`. Released scripts and portal configurations name it.
const DEFAULT_BACK_END: &str = "ccms-1";

/// Flags of `init`.
#[derive(Debug, Clone, Args)]
pub struct InitCommand {
    #[command(flatten)]
    cluster: Init,
    #[command(flatten)]
    wraps: KeyWraps,
    /// Require two operators to waive a theft, or the retirement of a key or secret. It needs three
    /// operators.
    #[arg(long)]
    two_operator_waivers: bool,
    #[command(flatten)]
    production: Production,
}

/// The flags of `init` that define the cluster.
#[derive(Debug, Clone, Args)]
pub struct Init {
    /// The folder to create. It must be new or empty.
    #[arg(long, value_name = "DIR")]
    pub dir: PathBuf,
    /// A display name for the cluster.
    #[arg(long, default_value = "tidemark")]
    pub title: String,
    /// The institution's name, languages and applications. Default: the CCMS and DMS preset.
    #[arg(long, value_name = "FILE")]
    pub institution: Option<PathBuf>,
    /// The name of the primary data centre.
    #[arg(long, default_value = "east")]
    pub primary: String,
    /// The name of the secondary data centre.
    #[arg(long, default_value = "west")]
    pub secondary: String,
    /// Create only the primary centre. There is then no failover.
    #[arg(long, conflicts_with_all = ["secondary", "witness"])]
    pub single_centre: bool,
    /// The number of nodes in each centre.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u16).range(1..=7))]
    pub nodes: u16,
    /// The DNS name or IP address of all nodes, or one per node, with the primary's nodes first.
    #[arg(long, value_delimiter = ',', default_value = "127.0.0.1")]
    pub host: Vec<Host>,
    /// The first of a node's four ports. If the nodes share an address, each next node starts ten
    /// ports higher.
    #[arg(
        long,
        default_value_t = 7010,
        default_value_if("kubernetes", ArgPredicate::IsPresent, "7443")
    )]
    pub port: u16,
    /// Serve health checks for load balancers on a fifth port, in plain HTTP without
    /// authentication. With one --host per node, also write `haproxy.cfg`.
    #[arg(long)]
    pub health: bool,
    /// Serve metrics on a sixth port, in plain HTTP without authentication.
    #[arg(long)]
    pub metrics: bool,
    /// Also write each site's Helm values and Secrets, for the namespaces PREFIX-SITE (default
    /// prefix: tidemark). Without --host, all sites share one Kubernetes cluster. It turns the
    /// health and metrics listeners on, and makes 7443 the default port.
    #[arg(long, value_name = "PREFIX", num_args = 0..=1, default_missing_value = "tidemark")]
    pub kubernetes: Option<NamespacePrefix>,
    /// The witness, if any.
    #[command(flatten)]
    pub first_witness: FirstWitness,
    /// The DNS name that clients use for both centres. Default: `www.ccass.com`, or
    /// `login.tidemark.internal` for another institution.
    #[arg(long)]
    pub server_name: Option<String>,
    /// The initial operators, at least two. Onboarding a person without a smartcard takes a third,
    /// who can also be registered later.
    #[arg(long, value_delimiter = ',', default_value = "alice,bob", value_parser = crate::value::operator)]
    pub operators: Vec<String>,
    /// Operators' keys and CAs that already exist.
    #[command(flatten)]
    pub sources: KeySources,
    /// The initial front ends: web servers that log people in.
    #[arg(long, value_delimiter = ',', default_value = "web-1", value_parser = crate::value::front_end)]
    pub front_ends: Vec<String>,
    /// The initial back ends: systems that validate tokens.
    #[arg(long, value_delimiter = ',', default_value = DEFAULT_BACK_END, value_parser = crate::value::back_end)]
    pub back_ends: Vec<String>,
    /// The initial timetable. People can log in only during its sessions.
    #[arg(long, value_name = "FILE")]
    pub timetable: Option<PathBuf>,
    /// Accept logins around the clock, except during the drills that you schedule.
    #[arg(long, conflicts_with = "timetable")]
    pub always_open: bool,
    /// The time zone, such as Europe/London. Default: `Asia/Hong_Kong`. A timetable file names its own.
    #[arg(long, value_name = "ZONE", conflicts_with = "timetable")]
    pub time_zone: Option<Zone>,
    /// The initial holidays.
    #[arg(long, value_name = "FILE")]
    pub holidays: Option<PathBuf>,
    /// Create a test cluster whose clock drills can advance, starting at this local time, such
    /// as 2023-06-10T17:55. It can never be used in production.
    #[arg(long, value_name = "TIME")]
    pub simulated_clock: Option<LocalTime>,
}

/// Writes the folder of a new cluster.
///
/// # Errors
/// The failure, with its exit code.
pub fn run(command: &InitCommand, output: Output) -> Result<(), Failure> {
    let (flags, production) = (&command.cluster, &command.production);
    let plan = Plan {
        passkeys: production.passkeys(),
        two_operator_waivers: command.two_operator_waivers,
        ..plan(flags)?
    };
    if plan.two_operator_waivers && plan.operators.len() < 3 {
        let what = "--two-operator-waivers needs three operators, so that a hold on one leaves two";
        return Err(Failure::usage(what).next("name a third, as in --operators alice,bob,carol"));
    }
    let wraps = command.wraps.plan(&plan, "--dir", &flags.dir)?;
    let cluster = production.write(&plan, &wraps, &flags.dir)?;
    let set_up = production.set_up_file(&flags.dir);
    let mut warnings = warnings(&plan, flags);
    warnings.extend(wraps.warnings(&plan, &[]));
    warnings.extend(production.warnings(&plan, plan.passkeys.as_deref()));
    for warning in &warnings {
        output.note(&format!("warning: {warning}"));
    }
    let appointed = witness::read_first(&plan, &flags.dir)?;
    let document = serde_json::json!({
        "cluster": cluster.to_string(),
        "folder": flags.dir,
        "nodes": plan.nodes.iter().map(|node| node.id.0).collect::<Vec<u64>>(),
        "warnings": warnings,
        "set_up": set_up,
        "kubernetes_sites": kubernetes::site_folders(&plan, &flags.dir),
        "recovery_key": wraps.new_recovery_key(),
        "witness": appointed.as_ref().map(|one| witness::document(one, &flags.dir)),
    });
    output.data(&document, || {
        let mut text = next_steps(&plan, cluster, flags);
        if let Some(appointed) = &appointed {
            text.push_str(&witness::next_steps(
                appointed,
                &plan,
                &flags.dir,
                set_up.is_some(),
            ));
        }
        text + &production.next_steps(&plan, wraps.new_recovery_key(), &flags.dir)
    })
}

/// Whether the institution is not the preset's.
fn is_other(institution: &Institution) -> bool {
    let mut applications = institution.applications.iter();
    !applications.any(|application| application.id == "ccms")
}

/// Lists the defaults that do not suit this cluster. A simulated clock marks a trial.
fn warnings(plan: &Plan, flags: &Init) -> Vec<String> {
    let is_trial = plan.simulated.is_some();
    let is_other_institution = plan.institution.as_deref().is_some_and(is_other);
    let mut warnings = Vec::new();
    if is_other_institution && flags.server_name.is_none() {
        warnings.push(format!(
            "the nodes' certificates name {NEUTRAL_SERVER_NAME}. For anything but a trial, run \
             init again with a new --dir, and --server-name with a name that you own"
        ));
    } else if plan.server_name == DEFAULT_SERVER_NAME && (is_other_institution || !is_trial) {
        warnings.push(format!(
            "the nodes' certificates name {DEFAULT_SERVER_NAME}, the domain of the Hong Kong \
             clearing house. For anything but a trial, run init again with a new --dir, and \
             --server-name with a name that you own"
        ));
    }
    if is_other_institution && flags.back_ends == [DEFAULT_BACK_END] {
        warnings.push(format!(
            "the back end is named {DEFAULT_BACK_END}, after an application that this institution \
             does not have. To name your own, run init again with a new --dir, and --back-ends"
        ));
    }
    if is_other_institution && flags.time_zone.is_none() && flags.timetable.is_none() {
        warnings.push(format!(
            "the time zone is {} by default. To choose another, run init again with a new --dir, \
             and --time-zone",
            plan.calendar.zone.name()
        ));
    }
    if !is_trial {
        warnings.extend(flags.sources.shared_keys_warning(&flags.dir));
    }
    warnings
}

/// The command that starts the first node of the new cluster in `dir`, or all of its pods.
pub(crate) fn start_command(plan: &Plan, dir: &Path) -> String {
    if plan.kubernetes.is_some() {
        kubernetes::install_command(dir, "*") + " --values YOUR-VALUES.yaml"
    } else {
        format!(
            "tidemark serve --config {}/nodes/1/node.toml",
            dir.display()
        )
    }
}

fn next_steps(plan: &Plan, cluster: domain::ClusterId, flags: &Init) -> String {
    let (dir, count) = (flags.dir.display(), plan.nodes.len());
    let profile = flags.sources.profile_hint(&flags.dir);
    let (start, forward) = (start_command(plan, &flags.dir), kubernetes::forward(plan));
    let mut text = format!(
        "created cluster {cluster}: {count} nodes in {}\n\
         start each node:  {start}\n\
         use the profile:  export TIDEMARK_PROFILE={profile}\n\
         check the nodes:  {forward}tidemark status\n\
         Store {dir}/ca/*.key offline. Nodes do not need these keys.",
        plan.centres(),
    );
    text.push_str(&flags.sources.next_steps(&flags.dir));
    if flags.timetable.is_none() && !flags.always_open {
        text.push_str("\nNobody can log in until you set a timetable: tidemark calendar set FILE");
    }
    text
}

/// Converts the flags to a cluster plan.
pub(crate) fn plan(flags: &Init) -> Result<Plan, Failure> {
    let centre = |flag: &str, name: &str| {
        let parsed = name.parse::<CentreName>();
        parsed.map_err(|error| Failure::usage(format!("{flag}: {error}")))
    };
    let primary = centre("--primary", &flags.primary)?;
    let secondary = match flags.single_centre {
        true => None,
        false => Some(centre("--secondary", &flags.secondary)?),
    };
    if secondary.as_ref() == Some(&primary) {
        return Err(Failure::usage("--primary and --secondary must differ"));
    }
    let centres: Vec<&CentreName> = std::iter::once(&primary).chain(&secondary).collect();
    let nodes = nodes(flags, &centres)?;
    if flags.operators.len() < 2 {
        return Err(Failure::usage(
            "a cluster needs at least two operators, such as --operators alice,bob",
        ));
    }
    let timetable = timetable(flags)?;
    let zone = timetable.zone.clone().unwrap_or_default();
    let institution = flags.institution.as_deref().map(institution::read);
    let institution = institution.transpose()?;
    let default_name = match institution.as_deref().is_some_and(is_other) {
        true => NEUTRAL_SERVER_NAME,
        false => DEFAULT_SERVER_NAME,
    };
    let plan = Plan {
        title: flags.title.clone(),
        institution,
        passkeys: None,
        two_operator_waivers: false,
        primary,
        secondary,
        witness: flags
            .first_witness
            .plan(&nodes, flags.kubernetes.as_ref())?,
        kubernetes: flags.kubernetes.clone(),
        nodes,
        server_name: flags
            .server_name
            .as_deref()
            .unwrap_or(default_name)
            .to_owned(),
        sources: flags.sources.clone(),
        operators: parsed(&flags.operators)?,
        front_ends: parsed(&flags.front_ends)?,
        back_ends: parsed(&flags.back_ends)?,
        calendar: Calendar::new(timetable, holidays(flags.holidays.as_deref(), &zone)?),
        now: now()?,
        simulated: flags
            .simulated_clock
            .map(|local| moment(local, &zone))
            .transpose()?,
    };
    kubernetes::validate(&plan)?;
    Ok(plan)
}

/// The hosts of `--host`. On Kubernetes, its default stands for each node's Service.
fn hosts(flags: &Init, node_centres: &[&CentreName]) -> Result<Vec<Host>, Failure> {
    match (&flags.kubernetes, flags.host.as_slice()) {
        (Some(prefix), [host]) if host.is_loopback() => (1_u64..)
            .zip(node_centres)
            .map(|(id, centre)| prefix.service_host(&format!("node-{id}"), centre.as_str()))
            .collect(),
        (_, hosts) => Ok(hosts.to_vec()),
    }
}

/// Plans the nodes. Nodes with their own addresses all use the same ports, so that clients need no
/// change when the serving centre changes (R4).
fn nodes(flags: &Init, centres: &[&CentreName]) -> Result<Vec<PlannedNode>, Failure> {
    let node_centres: Vec<&CentreName> = centres
        .iter()
        .flat_map(|centre| std::iter::repeat_n(*centre, usize::from(flags.nodes)))
        .collect();
    let (given, is_pod) = (hosts(flags, &node_centres)?, flags.kubernetes.is_some());
    let hosts: Vec<(&Host, u16)> = match given.as_slice() {
        [host] => (0..)
            .zip(&node_centres)
            .map(|(index, _): (u16, _)| (host, index * PORTS_A_NODE))
            .collect(),
        hosts if hosts.len() == node_centres.len() => hosts.iter().map(|host| (host, 0)).collect(),
        hosts => {
            return Err(Failure::usage(format!(
                "--host: {} addresses for {} nodes",
                hosts.len(),
                node_centres.len()
            ))
            .next(
                "pass one address for all nodes, or one per node with the primary's nodes first",
            ));
        }
    };
    let alone: BTreeSet<&(&Host, u16)> = hosts.iter().collect();
    if alone.len() != hosts.len() {
        return Err(Failure::usage("--host: two nodes have the same address"));
    }
    let node = |(id, (centre, (host, later))): (u64, (&CentreName, &(&Host, u16)))| {
        let port = |offset: u16| {
            flags
                .port
                .checked_add(*later)
                .and_then(|first| first.checked_add(offset))
                .map(|port| host.with_port(port))
                .ok_or_else(|| {
                    Failure::usage("the ports would exceed 65535: choose a lower --port")
                })
        };
        Ok(PlannedNode {
            id: NodeId(id),
            centre: centre.clone(),
            listen: [port(0)?, port(1)?, port(2)?, port(3)?],
            health: (flags.health || is_pod).then(|| port(4)).transpose()?,
            metrics: (flags.metrics || is_pod).then(|| port(5)).transpose()?,
        })
    };
    (1..)
        .zip(node_centres.into_iter().zip(&hosts))
        .map(node)
        .collect()
}

fn parsed<T: std::str::FromStr<Err: std::fmt::Display>>(
    texts: &[String],
) -> Result<Vec<T>, Failure> {
    texts
        .iter()
        .map(|text| {
            text.parse()
                .map_err(|error| Failure::usage(format!("{text}: {error}")))
        })
        .collect()
}

fn timetable(flags: &Init) -> Result<Timetable, Failure> {
    match &flags.timetable {
        Some(path) => read_calendar_file(path, Timetable::parse),
        None => Ok(Timetable {
            zone: flags.time_zone.clone(),
            always_open: flags.always_open,
            ..Timetable::default()
        }),
    }
}

/// Reads the holidays file, if there is one.
pub(crate) fn holidays(path: Option<&Path>, zone: &Zone) -> Result<BTreeSet<Day>, Failure> {
    path.map_or(Ok(BTreeSet::new()), |path| {
        crate::commands::sessions::calendar::holidays::read_days(path, zone)
    })
}

fn read_calendar_file<T>(
    path: &Path,
    parse: impl Fn(&str) -> Result<T, Vec<Problem>>,
) -> Result<T, Failure> {
    let text = read_input(InputFile::Calendar, path)?;
    parse(&text).map_err(|problems| {
        let lines: Vec<String> = problems.iter().map(ToString::to_string).collect();
        Failure::pre_check(format!("{}:\n  {}", path.display(), lines.join("\n  ")))
            .next("correct the file and run the command again")
    })
}

/// The machine's time.
pub(crate) fn now() -> Result<UnixMs, Failure> {
    u64::try_from(jiff::Timestamp::now().as_millisecond())
        .map(UnixMs)
        .map_err(|_| Failure::internal("this machine's clock is before 1970"))
}

/// The start of a simulated clock.
pub(crate) fn moment(local: LocalTime, zone: &Zone) -> Result<UnixMs, Failure> {
    local
        .in_zone(zone)
        .ok_or_else(|| Failure::usage("the simulated clock must begin after 1970"))
}

#[cfg(test)]
#[allow(
    clippy::unwrap_used,
    clippy::indexing_slicing,
    reason = "a test may fail loudly"
)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        init: Init,
    }

    fn planned(flags: &str) -> Result<Plan, Failure> {
        let words = format!("init --dir never {flags}");
        plan(&Line::parse_from(words.split(' ')).init)
    }

    #[test]
    fn nodes_with_an_address_each_have_the_same_ports_at_both_centres_r4() {
        let hosts = "10.1.0.1,10.1.0.2,10.2.0.1,10.2.0.2";
        let plan = planned(&format!("--nodes 2 --port 7443 --host {hosts}")).unwrap();
        let mut shown = Vec::new();
        for node in &plan.nodes {
            assert_eq!(
                node.listen.each_ref().map(|address| address.port()),
                [7443, 7444, 7445, 7446]
            );
            assert_eq!(node.health, None, "the health listener is off by default");
            shown.push((node.centre.as_str(), node.listen[0].host().to_string()));
        }
        let wanted = hosts.split(',').map(str::to_owned);
        let centres = ["east", "east", "west", "west"];
        assert_eq!(shown, centres.into_iter().zip(wanted).collect::<Vec<_>>());
    }

    #[test]
    fn nodes_at_one_address_have_ports_of_their_own() {
        let plan = planned("--nodes 2 --port 7010").unwrap();
        let firsts = plan.nodes.iter().map(|node| node.listen[0].to_string());
        let wanted = ["7010", "7020", "7030", "7040"].map(|port| format!("127.0.0.1:{port}"));
        assert_eq!(firsts.collect::<Vec<_>>(), wanted);
        assert!(planned("--nodes 7 --port 65500").is_err());
        let plan = planned("--nodes 1 --port 7010 --health").unwrap();
        let health = plan.nodes.iter().filter_map(|node| node.health.as_ref());
        let ports: Vec<u16> = health.map(|address| address.port()).collect();
        assert_eq!(ports, [7014, 7024]);
    }

    #[test]
    fn each_preset_default_on_another_institutions_cluster_has_a_warning() {
        let warned = |flags: &str| {
            let london = concat!(env!("CARGO_MANIFEST_DIR"), "/../../deploy/london");
            let institution = format!("{london}/institution.toml");
            let line = "init --dir never --simulated-clock 2023-06-10T17:55 --institution";
            let words = line.split(' ').chain([institution.as_str()]);
            let flags = Line::parse_from(words.chain(flags.split_whitespace())).init;
            warnings(&plan(&flags).unwrap(), &flags)
        };
        let defaults = warned("");
        assert_eq!(defaults.len(), 3, "{defaults:?}");
        for flag in ["--server-name", "--back-ends", "--time-zone"] {
            assert!(defaults.iter().any(|text| text.contains(flag)), "{flag}");
        }
        assert!(
            defaults[0].contains("login.tidemark.internal"),
            "{defaults:?}"
        );
        let chosen =
            warned("--server-name a.example --back-ends margin-1 --time-zone Europe/London");
        assert!(chosen.is_empty(), "{chosen:?}");
    }

    #[test]
    fn too_few_or_duplicate_addresses_are_refused() {
        for hosts in [
            "10.1.0.1,10.2.0.1,10.2.0.2",
            "10.1.0.1,10.1.0.2,10.2.0.1,10.1.0.1",
        ] {
            let failure = planned(&format!("--nodes 2 --host {hosts}")).unwrap_err();
            assert_eq!(failure.exit, crate::exit::Exit::Usage, "{hosts}");
        }
    }
}
