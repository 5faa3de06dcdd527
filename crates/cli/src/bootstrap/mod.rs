//! Creates a cluster folder: certificate authorities, certificates, keys, and one self-contained
//! folder per node. There are no default accounts (S27); the first operators are pinned by key.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::Write as _;
use std::path::{Path, PathBuf};

use credential::SystemEntropy;
use credential::keys::key_file;
use credential::keys::keyring::Keyring;
use credential::pki::authority::Validity;
use credential::pki::certificate::Holder;
use credential::pki::subject::Subject;
use custody::KeySource;
use domain::access::policy::Policy;
use domain::auth::authenticator::passkey::PasskeySettings;
use domain::auth::portal::Portal;
use domain::schedule::calendar::Calendar;
use domain::topology::backup::{self, Backup, Restored};
use domain::topology::cluster::{BackEnd, Centre, Founding, FrontEnd, KeyPin, Node, Operator};
use domain::{BackEndId, CentreName, ClusterId, FrontEndId, NodeId, OperatorId, State, UnixMs};
use server::config::address::HostPort;
use zeroize::Zeroizing;

use crate::exit::{Failure, file_failure};
use crate::profile;

pub(crate) mod balancer;
pub mod certificates;
pub mod kubernetes;
pub(crate) mod node_config;
pub(crate) mod placement;
pub(crate) mod scripts;
pub(crate) mod witness;

use certificates::{
    CERTIFICATE_DAYS, Ca, ClusterCas, Issued, KeySources, certificate_path, not_made, valid_for,
};
use node_config::SharedSettings;
use placement::Placement;
use scripts::{ScriptRole, SetUp};
use witness::NewWitness;
pub use witness::PlannedWitness;

/// A node of the new cluster.
#[derive(Debug, Clone)]
pub struct PlannedNode {
    /// Its number.
    pub id: NodeId,
    /// Its centre.
    pub centre: CentreName,
    /// Its listeners: front, back, operator, peer.
    pub listen: [HostPort; 4],
    /// Its health check listener, if any.
    pub health: Option<HostPort>,
    /// Its metrics listener, if any.
    pub metrics: Option<HostPort>,
}

/// The settings of a new cluster.
#[derive(Debug, Clone)]
pub struct Plan {
    /// Its name, for people.
    pub title: String,
    /// The institution's name, languages and applications; `None` for the preset.
    pub institution: Option<Box<domain::auth::institution::Institution>>,
    /// The policy's `[passkeys]` table, if the portal's address is known already.
    pub passkeys: Option<Box<PasskeySettings>>,
    /// The policy's `two_operator_waivers`.
    pub two_operator_waivers: bool,
    /// The centre that is primary at first.
    pub primary: CentreName,
    /// The secondary centre; `None` in a single-centre cluster.
    pub secondary: Option<CentreName>,
    /// The nodes of both centres.
    pub nodes: Vec<PlannedNode>,
    /// The witness, if any.
    pub witness: Option<PlannedWitness>,
    /// Set if the cluster runs on Kubernetes.
    pub kubernetes: Option<kubernetes::NamespacePrefix>,
    /// The TLS server name of every node (R19).
    pub server_name: String,
    /// Operators' keys and CAs that already exist.
    pub sources: KeySources,
    /// The first operators.
    pub operators: Vec<OperatorId>,
    /// The first front ends.
    pub front_ends: Vec<FrontEndId>,
    /// The first back ends.
    pub back_ends: Vec<BackEndId>,
    /// The calendar to begin with.
    pub calendar: Calendar,
    /// The machine's current time.
    pub now: UnixMs,
    /// The start of the simulated clock; `None` for the real clock.
    pub simulated: Option<UnixMs>,
}

impl Plan {
    fn has_health(&self) -> bool {
        self.nodes.iter().any(|node| node.health.is_some())
    }

    /// The centres' names, for messages.
    #[must_use]
    pub fn centres(&self) -> String {
        match &self.secondary {
            Some(secondary) => format!("{} and {secondary}", self.primary),
            None => format!("{} alone", self.primary),
        }
    }
}

/// The backup that a restored cluster starts from.
pub struct Base<'b> {
    /// The backup.
    pub backup: &'b Backup,
    /// The state in it.
    pub state: &'b State,
    /// The text of the key file that encrypts its secrets.
    pub keys: &'b str,
    /// The keys in that file, which may be wrapped.
    pub keyring: &'b Keyring,
    /// The key source for the nodes' configuration.
    pub unwrap_with: Option<&'b KeySource>,
    /// The trust anchors for smartcards (PEM), if existing cards stay valid.
    pub cards: Option<&'b str>,
    /// The operator who restores.
    pub by: OperatorId,
    /// The reason, for the audit trail.
    pub reason: String,
}

/// A new cluster's key file, with the wraps that `--wrap` adds.
pub(crate) struct WrappedKeys {
    pub(crate) text: String,
    pub(crate) keyring: Keyring,
    /// The key source of each wrap, by the wrap's name.
    pub(crate) sources: BTreeMap<String, KeySource>,
}

/// The optional parts of a new cluster's folder.
#[derive(Default)]
pub(crate) struct Additions {
    pub(crate) keys: Option<WrappedKeys>,
    pub(crate) settings: SharedSettings,
    pub(crate) scripts: BTreeSet<ScriptRole>,
    pub(crate) public: profile::PublicAddresses,
}

/// Writes a cluster folder.
///
/// # Errors
/// If the folder is not empty, or something cannot be made or written.
pub fn found(plan: &Plan, folder: &Path) -> Result<ClusterId, Failure> {
    found_with(plan, None, &Additions::default(), folder)
}

/// Like `found`, with the folder's optional parts, and from a backup if one is given.
pub(crate) fn found_with(
    plan: &Plan,
    base: Option<&Base<'_>>,
    additions: &Additions,
    folder: &Path,
) -> Result<ClusterId, Failure> {
    let problems = plan.calendar.problems();
    if !problems.is_empty() {
        let listed: Vec<String> = problems.iter().map(ToString::to_string).collect();
        return Err(Failure::pre_check(format!(
            "the calendar is invalid:\n  {}",
            listed.join("\n  ")
        )));
    }
    ensure_empty(folder)?;
    let cluster = ClusterId(*uuid::Uuid::new_v4().as_bytes());
    let validity = valid_for(CERTIFICATE_DAYS, plan.now);
    let authorities = ClusterCas::new(plan)?;
    let mut founding = record(plan, cluster)?;
    let mut callers = Vec::new();
    let mut certify = |ca: &Ca, holder: Holder| -> Result<KeyPin, Failure> {
        let given = plan.sources.public_key(&holder)?;
        let subject = Subject::new(Some(cluster), holder.clone());
        let issued = ca.issue(&subject, given, validity).map_err(not_made)?;
        let key = issued.key;
        callers.push((holder, issued));
        Ok(key)
    };
    for id in plan.operators.iter().cloned() {
        let key = certify(&authorities.operator, Holder::Operator(id.clone()))?;
        founding.operators.push(Operator { id, key });
    }
    for id in plan.front_ends.iter().cloned() {
        let key = certify(&authorities.front, Holder::FrontEnd(id.clone()))?;
        let portals = vec![Portal::Ccms, Portal::Dms];
        founding.front_ends.push(FrontEnd { id, key, portals });
    }
    for id in plan.back_ends.iter().cloned() {
        let key = certify(&authorities.back, Holder::BackEnd(id.clone()))?;
        founding.back_ends.push(BackEnd { id, key });
    }
    let mut scripts = BTreeMap::new();
    for role in &additions.scripts {
        let key = certify(&authorities.operator, Holder::Script(role.id()?))?;
        scripts.insert(*role, key.to_string());
    }
    let generate = |planned: &PlannedWitness| NewWitness::generate(planned, plan.has_health());
    let new_witness = plan.witness.as_ref().map(generate).transpose()?;
    if let Some(new) = &new_witness {
        founding.witness = Some(Box::new(new.appoint(cluster, &callers, plan.now)?));
    }

    let wrapped = additions
        .keys
        .as_ref()
        .map(|keys| (keys.text.as_str(), &keys.keyring));
    let given = wrapped.or(base.map(|base| (base.keys, base.keyring)));
    let keys = match given {
        Some((text, _)) => Zeroizing::new(text.to_owned()),
        None => key_file::generate(plan.now, &SystemEntropy::new()),
    };
    founding.keys = match given {
        Some((_, keyring)) => keyring.proofs(cluster),
        None => Keyring::parse(&keys)
            .map_err(|error| Failure::internal(format!("cannot load the keys: {error}")))?
            .proofs(cluster),
    };
    match base {
        Some(base) => apply_backup(&mut founding, base, plan.now)?,
        None => validate_record(&founding)?,
    }
    let cards = base.and_then(|base| base.cards);
    let writer = Writer {
        folder,
        plan,
        additions,
        cards,
        placement: Placement::new(plan, base.is_some()),
        unwrap_with: base.and_then(|base| base.unwrap_with),
    };
    authorities.write(folder)?;
    for node in &plan.nodes {
        writer.node(node, cluster, &founding, &authorities, &keys, validity)?;
    }
    for (holder, issued) in &callers {
        writer.identity(holder, issued)?;
    }
    if let Some(new) = &new_witness {
        let anchors = authorities.peer.certificate_pem();
        new.write(
            &folder.join(witness::FOLDER),
            cluster,
            anchors,
            writer.placement,
        )?;
    }
    writer.profile(cluster)?;
    additions.settings.save(folder)?;
    if !scripts.is_empty() {
        SetUp::new(&founding, scripts, plan.simulated.unwrap_or(plan.now)).save(folder)?;
    }
    if let Some(text) = balancer::configuration(&plan.nodes) {
        writer.file("haproxy.cfg", &text)?;
    }
    if let Some(base) = base {
        writer.base(cluster, base.state)?;
    }
    Ok(cluster)
}

/// Checks what `found_with` checks, and writes nothing.
///
/// # Errors
/// If the plan or the files that it names are invalid.
pub fn check(plan: &Plan, base: &Base<'_>) -> Result<(), Failure> {
    ClusterCas::new(plan)?;
    for id in &plan.operators {
        plan.sources.public_key(&Holder::Operator(id.clone()))?;
    }
    let mut founding = record(plan, base.backup.cluster)?;
    // Distinct placeholder keys: the real ones are generated with the certificates.
    let operators = (0..).zip(&plan.operators);
    founding.operators = operators
        .map(|(number, id)| Operator {
            id: id.clone(),
            key: KeyPin([number; 32]),
        })
        .collect();
    if let Some(planned) = &plan.witness {
        let new = NewWitness::generate(planned, plan.has_health())?;
        founding.witness = Some(Box::new(new.appoint(base.backup.cluster, &[], plan.now)?));
    }
    apply_backup(&mut founding, base, plan.now)
}

/// Adapts the bootstrap record to a backup: keeps the backup's policy and calendar, and pins the
/// digest of its state. The first entry gives the callers their restrictions from the backup.
fn apply_backup(founding: &mut Founding, base: &Base<'_>, now: UnixMs) -> Result<(), Failure> {
    founding.policy = base.state.policy().clone();
    founding.calendar = base.state.calendar().clone();
    founding.restored = Some(Box::new(Restored {
        backup: base.backup.clone(),
        base: backup::base(base.state).digests().full,
        roles: backup::BackupRoles::from_state(base.state),
        at: now,
        by: base.by.clone(),
        reason: base.reason.clone(),
    }));
    validate_record(founding)
}

/// Rejects a founding record that a node would refuse to start with.
fn validate_record(founding: &Founding) -> Result<(), Failure> {
    let problems = founding.problems();
    if problems.is_empty() {
        return Ok(());
    }
    let listed = problems.join("\n  ");
    Err(Failure::pre_check(format!(
        "the cluster's configuration is invalid:\n  {listed}"
    )))
}

/// Creates the folder, or checks that it is empty.
pub(crate) fn ensure_empty(folder: &Path) -> Result<(), Failure> {
    fs::create_dir_all(folder).map_err(|error| file_failure("create", folder, &error))?;
    let mut there = fs::read_dir(folder).map_err(|error| file_failure("read", folder, &error))?;
    if there.next().is_some() {
        return Err(
            Failure::pre_check(format!("{} is not empty", folder.display()))
                .next("choose a new or empty folder; keys are never overwritten"),
        );
    }
    Ok(())
}

/// The bootstrap record, still without callers and keys.
fn record(plan: &Plan, cluster: ClusterId) -> Result<Founding, Failure> {
    let centre = |name: &CentreName| Centre {
        name: name.clone(),
        nodes: plan
            .nodes
            .iter()
            .filter(|node| node.centre == *name)
            .map(|node| Node {
                id: node.id,
                address: node.listen[3].to_string(),
            })
            .collect(),
    };
    let offset = plan.simulated.map(|begins| {
        let ahead = i64::try_from(begins.since(plan.now));
        let behind = i64::try_from(plan.now.since(begins));
        ahead
            .ok()
            .zip(behind.ok())
            .map(|(ahead, behind)| ahead - behind)
    });
    let clock_offset_ms = match offset {
        None => 0,
        Some(Some(offset)) => offset,
        Some(None) => return Err(Failure::usage("the simulated clock is too far from now")),
    };
    Ok(Founding {
        cluster,
        title: plan.title.clone(),
        primary: centre(&plan.primary),
        secondary: plan.secondary.as_ref().map(centre),
        operators: Vec::new(),
        front_ends: Vec::new(),
        back_ends: Vec::new(),
        policy: Policy {
            institution: plan.institution.clone(),
            passkeys: plan.passkeys.clone(),
            two_operator_waivers: plan.two_operator_waivers,
            ..Policy::for_new_cluster()
        },
        calendar: plan
            .calendar
            .clone()
            .with_centres(&plan.primary, plan.secondary.as_ref()),
        simulated_clock: plan.simulated.is_some(),
        clock_offset_ms,
        keys: Vec::new(),
        restored: None,
        rules_version: Some(domain::state::RULES_VERSION),
        witness: None,
    })
}

/// Writes a new file, creating its folder if needed. Never overwrites.
pub(crate) fn create(path: &Path, text: &str, mode: u32) -> Result<(), Failure> {
    use std::os::unix::fs::OpenOptionsExt as _;
    if let Some(parent) = path.parent() {
        fs::create_dir_all(parent).map_err(|error| file_failure("create", parent, &error))?;
    }
    fs::OpenOptions::new()
        .write(true)
        .create_new(true)
        .mode(mode)
        .open(path)
        .and_then(|mut file| file.write_all(text.as_bytes()))
        .map_err(|error| file_failure("write", path, &error))
}

/// Writes the files of a cluster folder.
struct Writer<'p> {
    folder: &'p Path,
    plan: &'p Plan,
    additions: &'p Additions,
    /// The trust anchors for smartcards, if they replace the new card CA.
    cards: Option<&'p str>,
    placement: Placement,
    unwrap_with: Option<&'p KeySource>,
}

impl Writer<'_> {
    fn file(&self, path: impl AsRef<Path>, text: &str) -> Result<(), Failure> {
        self.write(path.as_ref(), text, 0o644)
    }

    /// A file that nobody but its owner reads.
    fn secret(&self, path: impl AsRef<Path>, text: &str) -> Result<(), Failure> {
        self.write(path.as_ref(), text, 0o600)
    }

    fn write(&self, path: &Path, text: &str, mode: u32) -> Result<(), Failure> {
        create(&self.folder.join(path), text, mode)
    }

    fn node(
        &self,
        node: &PlannedNode,
        cluster: ClusterId,
        founding: &Founding,
        all: &ClusterCas,
        keys: &str,
        validity: Validity,
    ) -> Result<(), Failure> {
        let issued = all
            .peer
            .issue_node(cluster, node, &self.plan.server_name, validity)
            .map_err(not_made)?;
        let folder = format!("nodes/{}", node.id);
        let json = serde_json::to_string_pretty(founding)
            .map_err(|error| Failure::internal(format!("cannot write JSON: {error}")))?;
        self.file(format!("{folder}/founding.json"), &json)?;
        self.secret(format!("{folder}/keys.toml"), keys)?;
        self.identity(&Holder::Node(node.id), &issued)?;
        for (name, authority) in [
            ("front", &all.front),
            ("back", &all.back),
            ("operator", &all.operator),
            ("peer", &all.peer),
            ("cards", &all.card),
        ] {
            let path = format!("{folder}/anchors/{name}.pem");
            let cards = self.cards.filter(|_| name == "cards");
            self.file(path, cards.unwrap_or(authority.certificate_pem()))?;
        }
        let wrapped = self.additions.keys.as_ref();
        let source = wrapped.and_then(|keys| keys.sources.get(node.centre.as_str()));
        let source = source.or(self.unwrap_with).map(ToString::to_string);
        let config = self
            .additions
            .settings
            .configuration(node, source, self.placement);
        self.file(format!("{folder}/node.toml"), &config)
    }

    /// Writes the main line's first state into each node's folder.
    fn base(&self, cluster: ClusterId, state: &State) -> Result<(), Failure> {
        let mut written: Option<PathBuf> = None;
        for node in &self.plan.nodes {
            let folder = self.folder.join(format!("nodes/{}", node.id));
            let path = folder.join(consensus::storage::base::FILE);
            match &written {
                Some(first) => {
                    let copied = fs::copy(first, &path);
                    copied.map_err(|error| file_failure("write", &path, &error))?;
                }
                None => {
                    let done = consensus::storage::base::write(&path, cluster, state);
                    done.map_err(|error| Failure::pre_check(error.to_string()))?;
                    written = Some(path);
                }
            }
        }
        Ok(())
    }

    fn identity(&self, holder: &Holder, issued: &Issued) -> Result<(), Failure> {
        issued.create(&certificate_path(self.folder, holder))
    }

    fn profile(&self, cluster: ClusterId) -> Result<(), Failure> {
        let identity = |kind: &str, id: &str| profile::Identity {
            cert: PathBuf::from(format!("{kind}/{id}.pem")),
            key: PathBuf::from(format!("{kind}/{id}.key")),
        };
        let plan = self.plan;
        let mut file = profile::File {
            cluster: cluster.to_string(),
            server_name: plan.server_name.clone(),
            ca: PathBuf::from("ca/peer.pem"),
            operators: plan
                .operators
                .iter()
                .map(|id| (id.clone(), identity("operators", id.as_str())))
                .collect(),
            scripts: BTreeMap::new(),
            front_ends: plan
                .front_ends
                .iter()
                .map(|id| (id.clone(), identity("front-ends", id.as_str())))
                .collect(),
            back_ends: plan
                .back_ends
                .iter()
                .map(|id| (id.clone(), identity("back-ends", id.as_str())))
                .collect(),
            // Software cards are for drills: a production cluster gets none.
            cards: plan.simulated.map(|_| identity("ca", "card")),
            mailboxes: plan
                .nodes
                .iter()
                .map(|node| PathBuf::from(format!("nodes/{}/data/outbox", node.id)))
                .collect(),
            public: self.additions.public.clone(),
            node: plan
                .nodes
                .iter()
                .map(|node| profile::Node {
                    id: node.id.0,
                    centre: node.centre.clone(),
                    front: node.listen[0].to_string(),
                    back: node.listen[1].to_string(),
                    operator: node.listen[2].to_string(),
                })
                .collect(),
        };
        for role in &self.additions.scripts {
            let id = role.id()?;
            let path = format!("scripts/{id}.profile.toml");
            self.file(
                path,
                &file.for_holder(&Holder::Script(id))?.unwrap_or_default(),
            )?;
        }
        if plan.sources.operator_requests.is_some() {
            for id in std::mem::take(&mut file.operators).into_keys() {
                let path = format!("operators/{id}.profile.toml");
                let own = file.for_holder(&Holder::Operator(id))?;
                self.file(path, &own.unwrap_or_default())?;
            }
        }
        let text = toml::to_string_pretty(&file)
            .map_err(|error| Failure::internal(format!("cannot write TOML: {error}")))?;
        self.file(
            "profile.toml",
            &format!("# How to reach the cluster, and as whom. Paths are relative to this file.\n\n{text}"),
        )
    }
}

#[cfg(test)]
mod tests;
