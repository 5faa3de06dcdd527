//! Writes each site's values for the Helm chart, and the definition of its Secrets.
//!
//! A Secret is defined by the paths of its files in the cluster folder, not by a copy of them. A
//! renewed certificate or an added key therefore cannot be undone by applying a stale manifest.

use std::collections::BTreeSet;
use std::fs::OpenOptions;
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::str::FromStr;

use domain::{CentreName, ClusterId};
use input::file::InputFile;
use server::config::address::{Host, HostPort};

use super::certificates::{shell_word, unusable};
use super::scripts::ScriptRole;
use super::{Plan, PlannedNode, create};
use crate::args::read_input;
use crate::exit::{Failure, file_failure};

/// The folder of the sites, within a cluster folder.
pub(super) const FOLDER: &str = "kubernetes";
const VALUES: &str = "values.yaml";
const SECRETS: &str = "kustomization.yaml";
/// The name of the witness's site, and of its Service.
pub(crate) const WITNESS: &str = "witness";
const INSTALL: &str = "/usr/share/tidemark/kubernetes/install-site";
const LABEL_BYTES_MAX: usize = 63;
const NODE_FILES: [&str; 10] = [
    "node.toml",
    "node.pem",
    "node.key",
    "keys.toml",
    "founding.json",
    "anchors/front.pem",
    "anchors/back.pem",
    "anchors/operator.pem",
    "anchors/peer.pem",
    "anchors/cards.pem",
];

/// The first part of each site's namespace, such as `tidemark` in `tidemark-east`.
#[derive(Debug, Clone)]
pub struct NamespacePrefix(String);

impl FromStr for NamespacePrefix {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let prefix = is_dns_label(text).then(|| Self(text.to_owned()));
        prefix.ok_or("write lower-case letters, digits and hyphens, such as tidemark-test")
    }
}

impl NamespacePrefix {
    fn namespace(&self, site: &str) -> Result<String, Failure> {
        let namespace = format!("{}-{site}", self.0);
        if is_dns_label(&namespace) {
            return Ok(namespace);
        }
        let what = format!("--kubernetes: {namespace} cannot be the name of a namespace");
        Err(Failure::usage(what).next("use at most 63 lower-case letters, digits and hyphens"))
    }

    /// The name of a Service for every pod of the same Kubernetes cluster, whatever its domain.
    pub(crate) fn service_host(&self, service: &str, site: &str) -> Result<Host, Failure> {
        let namespace = self.namespace(site)?;
        Ok(Host::Name(format!("{service}.{namespace}.svc")))
    }
}

fn is_dns_label(text: &str) -> bool {
    let is_allowed = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-';
    (1..=LABEL_BYTES_MAX).contains(&text.len())
        && text.chars().all(is_allowed)
        && text.trim_matches('-') == text
}

/// Whether Kubernetes resolves the name to a Service by itself.
pub(crate) fn is_service(host: &Host) -> bool {
    host.name()
        .is_some_and(|name| name.split('.').nth(2) == Some("svc"))
}

/// Rejects a cluster that the chart could not run.
pub(crate) fn validate(plan: &Plan) -> Result<(), Failure> {
    let Some(prefix) = &plan.kubernetes else {
        return Ok(());
    };
    if centres(plan).any(|centre| centre.as_str() == WITNESS) {
        let what = "--kubernetes: a centre cannot be named witness, which is the third site";
        return Err(Failure::usage(what).next("choose another name"));
    }
    for site in sites(plan) {
        prefix.namespace(site)?;
    }
    let mut hosts = BTreeSet::new();
    for node in &plan.nodes {
        validate_node(node, &prefix.namespace(node.centre.as_str())?, &mut hosts)?;
    }
    if let Some(witness) = &plan.witness {
        let service = format!("{WITNESS}.{}.svc", prefix.namespace(WITNESS)?);
        validate_address(&witness.address, &service, &mut hosts)?;
    }
    Ok(())
}

fn validate_node(
    node: &PlannedNode,
    namespace: &str,
    hosts: &mut BTreeSet<Host>,
) -> Result<(), Failure> {
    let service = format!("node-{}.{namespace}.svc", node.id);
    validate_address(&node.listen[0], &service, hosts)
}

/// `service` is the name of the pod's Service, and `hosts` are those of the other pods.
fn validate_address(
    address: &HostPort,
    service: &str,
    hosts: &mut BTreeSet<Host>,
) -> Result<(), Failure> {
    let host = address.host();
    if is_service(&host) && host.to_string() != service {
        let what = format!("{host} is not the name of this pod's Service");
        return Err(Failure::usage(what).next(format!("write {service}")));
    }
    if host.is_loopback() || !hosts.insert(host.clone()) {
        let what = format!("{host} cannot be the address of one pod's Service");
        return Err(Failure::usage(what).next(
            "give each node and the witness its own name, or leave out --host and \
                 --witness-address if all sites share one Kubernetes cluster",
        ));
    }
    if address.port() < 1024 {
        let what = format!("a pod is not root, so it cannot listen on {address}");
        return Err(Failure::usage(what).next("choose a port from 1024"));
    }
    Ok(())
}

fn centres(plan: &Plan) -> impl Iterator<Item = &CentreName> {
    std::iter::once(&plan.primary).chain(&plan.secondary)
}

/// The primary, and then the secondary and the witness if they exist.
fn sites(plan: &Plan) -> impl Iterator<Item = &str> {
    let witness = plan.witness.as_ref().map(|_| WITNESS);
    centres(plan).map(CentreName::as_str).chain(witness)
}

/// The folder of each site in the cluster folder `dir`. Empty unless the plan is for Kubernetes.
pub(crate) fn site_folders(plan: &Plan, dir: &Path) -> Vec<PathBuf> {
    let sites = sites(plan).filter(|_| plan.kubernetes.is_some());
    sites.map(|site| dir.join(FOLDER).join(site)).collect()
}

/// The command that installs a site, or all of them with `*`.
pub(crate) fn install_command(dir: &Path, site: &str) -> String {
    format!("{INSTALL} {}/{site}", shell_word(&dir.join(FOLDER)))
}

/// The start of an operator's command if only pods can resolve the nodes' names, or else nothing.
pub(crate) fn forward(plan: &Plan) -> &'static str {
    let is_hidden = |node: &PlannedNode| node.listen[0].to_string().contains(".svc:");
    if plan.nodes.iter().any(is_hidden) {
        "/usr/share/tidemark/kubernetes/forward "
    } else {
        ""
    }
}

/// The Helm releases of a new cluster.
pub(crate) struct Releases<'a> {
    pub(crate) plan: &'a Plan,
    pub(crate) prefix: &'a NamespacePrefix,
    pub(crate) cluster: ClusterId,
    pub(crate) scripts: &'a BTreeSet<ScriptRole>,
    pub(crate) portal_url: Option<&'a str>,
    pub(crate) is_restored: bool,
}

impl Releases<'_> {
    pub(crate) fn write(&self, dir: &Path) -> Result<(), Failure> {
        for site in sites(self.plan) {
            let mut files = self.header(site)?;
            self.add_jobs(site, &mut files)?;
            match &self.plan.witness {
                Some(witness) if site == WITNESS => files.add_witness(&witness.address),
                Some(_) | None => self.add_centre(site, &mut files),
            }
            let folder = dir.join(FOLDER).join(site);
            create(&folder.join(VALUES), &files.values, 0o644)?;
            create(&folder.join(SECRETS), &files.secrets, 0o644)?;
        }
        Ok(())
    }

    fn header(&self, site: &str) -> Result<SiteFiles, Failure> {
        let (cluster, namespace) = (self.cluster, self.prefix.namespace(site)?);
        let all = sites(self.plan).map(|site| self.prefix.namespace(site));
        let all = serde_json::Value::from(all.collect::<Result<Vec<_>, _>>()?);
        let values = format!(
            "# The site {site}. Put your own values into another file: docs/operate/kubernetes.md\n\
             cluster: \"{cluster}\"\n\
             namespace: \"{namespace}\"\n\
             siteNamespaces: {all}\n"
        );
        let secrets = format!(
            "# The Secrets of {site}: every file of the cluster folder that enters Kubernetes there.\n\
             apiVersion: kustomize.config.k8s.io/v1beta1\n\
             kind: Kustomization\n\
             namespace: \"{namespace}\"\n\
             generatorOptions:\n  \
               disableNameSuffixHash: true\n  \
               labels: {{tidemark/cluster: \"{cluster}\"}}\n\
             secretGenerator:\n"
        );
        Ok(SiteFiles { values, secrets })
    }

    fn add_jobs(&self, site: &str, files: &mut SiteFiles) -> Result<(), Failure> {
        let (mut jobs, mut has_jobs) = (String::new(), false);
        for role in self.scripts {
            let home = match role {
                ScriptRole::Drill => self.plan.secondary.as_ref().map(CentreName::as_str),
                // Copies belong as far as possible from the primary, and from the key file.
                ScriptRole::Backup | ScriptRole::Archive => sites(self.plan).last(),
                // It reads the key file, so it never runs at the witness's site.
                ScriptRole::Restore => centres(self.plan).last().map(CentreName::as_str),
                ScriptRole::Status => None,
            };
            if home == Some(site) {
                let id = role.id()?;
                // A restore drill also needs the store and the audit records, which only operators know.
                if *role != ScriptRole::Restore {
                    jobs.push_str(&format!("  {id}: {{enabled: true}}\n"));
                }
                has_jobs = true;
                let own = ["pem", "key", "profile.toml"].map(|kind| format!("scripts/{id}.{kind}"));
                files.add_secret(id.as_str(), own);
                files.add_file("peer.pem", "ca/peer.pem");
            }
        }
        if has_jobs {
            let zone = self.plan.calendar.zone.name();
            files.values += &format!("jobs:\n  timeZone: \"{zone}\"\n{jobs}");
        }
        Ok(())
    }

    fn add_centre(&self, site: &str, files: &mut SiteFiles) {
        let plan = self.plan;
        // The same identities as in `portal.toml`.
        let ends = plan
            .front_ends
            .iter()
            .min()
            .zip(plan.back_ends.iter().min());
        if let Some((url, (front, back))) = self.portal_url.zip(ends) {
            files.values += &format!(
                "portal:\n  enabled: true\n  url: \"{url}\"\n  frontEnd: \"{front}\"\n  \
                 backEnd: \"{back}\"\n"
            );
            let shared = ["portal.toml", "portal.key", "profile.toml", "ca/peer.pem"];
            files.add_secret("portal", shared.map(str::to_owned));
            for (role, id) in [("front-end", front.as_str()), ("back-end", back.as_str())] {
                for kind in ["pem", "key"] {
                    files.add_file(&format!("{role}.{kind}"), &format!("{role}s/{id}.{kind}"));
                }
            }
        }
        files.values += &format!("restored: {}\nmonitoring:\n  targets:\n", self.is_restored);
        for metrics in plan.nodes.iter().filter_map(|node| node.metrics.as_ref()) {
            files.values += &format!("    - \"{metrics}\"\n");
        }
        files.values += "# Keep this list last: `tidemark node prepare` appends to it.\nnodes:\n";
        for node in plan.nodes.iter().filter(|it| it.centre.as_str() == site) {
            files.add_node(node);
        }
    }
}

/// Adds a node to its centre's values and Secrets. `hosts` are those of the other nodes.
pub(crate) fn append_node(
    dir: &Path,
    node: &PlannedNode,
    mut hosts: BTreeSet<Host>,
) -> Result<(), Failure> {
    let site = dir.join(FOLDER).join(node.centre.as_str());
    let values = read_input(InputFile::Profile, &site.join(VALUES))
        .map_err(|failure| failure.next("pass --centre with one of the cluster's centres"))?;
    let namespace = values
        .lines()
        .find_map(|line| line.strip_prefix("namespace:"));
    let namespace = namespace.filter(|_| values.contains("\nnodes:"));
    let namespace = namespace.ok_or_else(|| unusable(&site, "it is not a centre's folder"))?;
    validate_node(node, namespace.trim_matches([' ', '"']), &mut hosts)?;
    refuse_listed_node(dir, node)?;
    let mut files = SiteFiles::default();
    files.add_node(node);
    for (name, text) in [(VALUES, files.values), (SECRETS, files.secrets)] {
        let path = site.join(name);
        let file = OpenOptions::new().append(true).open(&path);
        // An editor may have dropped the last line's end.
        file.and_then(|mut file| write!(file, "\n{text}"))
            .map_err(|error| file_failure("append to", &path, &error))?;
    }
    Ok(())
}

/// A site's entries outlive a deleted node folder, and would give the new key to that site too.
fn refuse_listed_node(dir: &Path, node: &PlannedNode) -> Result<(), Failure> {
    let folder = dir.join(FOLDER);
    let sites = folder.read_dir();
    let sites = sites.map_err(|error| file_failure("list", &folder, &error))?;
    let files = sites.flatten().map(|site| site.path().join(SECRETS));
    for path in files.filter(|path| path.is_file()) {
        if read_input(InputFile::Profile, &path)?.contains(&format!("/nodes/{}/", node.id)) {
            let failure = unusable(&path, format!("it already lists node {}", node.id));
            let next = "choose another --node, or delete its entries there and in values.yaml";
            return Err(failure.next(next));
        }
    }
    Ok(())
}

/// The texts of one site's two files. Every name in them is validated, so none needs escaping.
#[derive(Default)]
struct SiteFiles {
    values: String,
    secrets: String,
}

impl SiteFiles {
    fn add_node(&mut self, node: &PlannedNode) {
        let (id, host, port) = (node.id, node.listen[0].host(), node.listen[0].port());
        self.values += &format!("  - {{id: {id}, host: \"{host}\", port: {port}}}\n");
        let paths = NODE_FILES.map(|name| format!("nodes/{id}/{name}"));
        self.add_secret(&format!("node-{id}"), paths);
    }

    fn add_witness(&mut self, address: &HostPort) {
        let (host, port) = (address.host(), address.port());
        self.values += &format!("witness:\n  enabled: true\n  host: \"{host}\"\n  port: {port}\n");
        let names = ["witness.toml", "witness.key", "anchors/peer.pem"];
        let folder = super::witness::FOLDER;
        self.add_secret(WITNESS, names.map(|name| format!("{folder}/{name}")));
    }

    /// Begins a Secret whose keys are the names of these files.
    fn add_secret(&mut self, name: &str, paths: impl IntoIterator<Item = String>) {
        self.secrets += &format!("  - name: {name}\n    files:\n");
        for path in paths {
            self.secrets += &format!("      - ../../{path}\n");
        }
    }

    /// Adds a file to the last Secret.
    fn add_file(&mut self, key: &str, path: &str) {
        self.secrets += &format!("      - {key}=../../{path}\n");
    }
}
