//! `backup restore`: creates a new cluster from a backup.
//!
//! The directory is written under a temporary name, fsynced and then renamed, so a cluster is
//! either complete or absent. Nodes refuse to start from the temporary directory.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use consensus::storage::base::UNFINISHED;
use custody::KeySource;
use domain::access::registration::{CallerId, Registration};
use domain::topology::shape::Shape;
use domain::topology::witness::Appointment;
use domain::{ClusterId, OperatorId, State, UnixMs};
use input::file::InputFile;

use super::args::Restore;
use super::document;
use super::file::{self, VerifiedBackup};
use super::keys::RestoredKeys;
use super::removals::LaterRemovals;
use super::settings::NodeSettings;
use crate::args::read_input;
use crate::bootstrap::{self, Additions, Base, Plan};
use crate::commands::cluster::key::file::KeyFile;
use crate::commands::setup::init::{self, Init, PlannedWraps};
use crate::commands::setup::witness;
use crate::exit::{Failure, file_failure};
use crate::render::Output;

/// By how much this machine's clock may be behind the backup's.
pub(super) const BEHIND_MS_MAX: u64 = 2_000;

pub(super) fn run(flags: &Restore, output: Output) -> Result<(), Failure> {
    if flags.init.exists() {
        let what = format!(
            "{} already exists; a restore creates a new cluster",
            flags.init.display()
        );
        return Err(Failure::pre_check(what).next("choose a new directory with --init"));
    }
    let keys = KeyFile::read(&flags.keys, &flags.key_source)?;
    output.note("decrypting the backup");
    let opened = file::open(&flags.file, &keys)?;
    let mut restore = PlannedRestore::new(flags, &keys, &opened, |_| ())?;
    let later = restore.read_trails()?;
    let held = later.count;
    let id = restore.write(later, |text| output.note(text))?;
    let cluster = match id {
        Some(id) => Some(NewCluster {
            id,
            witness: witness::read_first(&restore.plan, &flags.init)?,
            recovery_key: restore.wraps.new_recovery_key(),
        }),
        None => None,
    };
    let (plan, settings) = (&restore.plan, &restore.settings);
    print_result(
        flags,
        &opened,
        plan,
        settings,
        cluster.as_ref(),
        held,
        output,
    )
}

/// A restore whose flags and backup are valid.
pub(super) struct PlannedRestore<'a> {
    flags: &'a Restore,
    keys: &'a KeyFile,
    opened: &'a VerifiedBackup,
    pub(super) plan: Plan,
    settings: NodeSettings,
    wraps: PlannedWraps,
    /// The key source for the nodes' configuration.
    unwrap_with: Option<&'a KeySource>,
    by: OperatorId,
    additions: Additions,
    cards: Option<String>,
}

impl<'a> PlannedRestore<'a> {
    /// Plans the new cluster. `adjust` may change the plan in ways that no flag can express.
    pub(super) fn new(
        flags: &'a Restore,
        keys: &'a KeyFile,
        opened: &'a VerifiedBackup,
        adjust: impl FnOnce(&mut Plan),
    ) -> Result<Self, Failure> {
        let mut settings = NodeSettings::choose(flags, opened.deployment.as_ref());
        let shared_keys = flags.sources.shared_keys_warning(&flags.init);
        settings.warnings.extend(shared_keys);
        let mut plan = plan(flags, &settings, opened)?;
        adjust(&mut plan);
        settings.warnings.extend(lost_witness(&opened.state, &plan));
        let wraps = flags.wraps.plan(&plan, "--init", &flags.init)?;
        let kept_wraps = custody::wraps(&keys.text);
        settings.warnings.extend(wraps.warnings(&plan, &kept_wraps));
        // A recovery key belongs in offline storage, never in a node's configuration.
        let unwrap_with = keys.source.as_ref().filter(|it| !it.is_recovery_key());
        if keys.source.is_some() && !wraps.covers_centres(&plan) {
            let mut replaced = keys.opened.wrap.iter().filter(|name| wraps.replaces(name));
            if let (Some(name), Some(_)) = (replaced.next(), unwrap_with) {
                let what = format!(
                    "--wrap {name} replaces the wrap that this command's key source opens, so the \
                 other centre would have no key source"
                );
                return Err(Failure::usage(what).next("add --wrap CENTRE=SOURCE for each centre"));
            }
            let advice = match unwrap_with {
                Some(_) => {
                    "each node.toml gets this command's key source as unwrap_with; where a centre \
                 uses another, add --wrap CENTRE=SOURCE"
                }
                None => {
                    "set unwrap_with in each node.toml to its centre's key source before you \
                 start the node, or restore with --wrap CENTRE=SOURCE"
                }
            };
            settings
                .warnings
                .push(format!("the key file is wrapped: {advice}"));
        }
        let by: OperatorId = flags
            .by
            .parse()
            .map_err(|error| Failure::usage(format!("--by: {error}")))?;
        if !plan.operators.contains(&by) {
            return Err(Failure::usage(format!(
                "--by: {by} is not an operator of the new cluster; name one, or add {by} to \
                 --operators"
            )));
        }
        if !(1..=server::edge::request::REASON_BYTES_MAX).contains(&flags.reason.len()) {
            return Err(Failure::usage("--reason must be 1 to 256 bytes long"));
        }
        if flags
            .reason
            .contains(domain::primitives::text::is_misleading)
        {
            return Err(Failure::usage(
                "--reason must be one line without control characters",
            ));
        }
        let additions = flags.production.additions(&plan)?;
        let cards = flags.card_anchors.as_deref().map(anchors).transpose()?;
        Ok(Self {
            flags,
            keys,
            opened,
            plan,
            settings,
            wraps,
            unwrap_with,
            by,
            additions,
            cards,
        })
    }

    /// Reads the removals of access that came after the backup.
    pub(super) fn read_trails(&self) -> Result<LaterRemovals, Failure> {
        let keyring = &self.keys.opened.keyring;
        LaterRemovals::prepare(
            &self.flags.audit,
            self.opened,
            keyring,
            &self.plan,
            &self.by,
        )
    }

    /// Writes the new cluster, and returns its id. A dry run only validates it. `note` gets the
    /// warnings and the progress.
    pub(super) fn write(
        &mut self,
        later: LaterRemovals,
        note: impl Fn(&str),
    ) -> Result<Option<ClusterId>, Failure> {
        let (flags, keys, plan) = (self.flags, self.keys, &self.plan);
        let warnings = &mut self.settings.warnings;
        warnings.extend(later.warnings);
        warnings.extend(unknown_callers(&self.opened.state, plan));
        let (mut state, old_cluster) = (later.state, self.opened.backup.cluster);
        let new_keys = RestoredKeys::prepare(&flags.keys, keys, old_cluster, &mut state, plan.now)?;
        warnings.extend(new_keys.warnings);
        let passkeys = state.policy().passkeys.as_deref();
        warnings.extend(flags.production.warnings(plan, passkeys));
        let base = Base {
            backup: &self.opened.backup,
            state: &state,
            keys: &new_keys.text,
            keyring: &new_keys.keyring,
            unwrap_with: self.unwrap_with,
            cards: self.cards.as_deref(),
            by: self.by.clone(),
            reason: flags.reason.clone(),
        };
        for warning in warnings.iter() {
            note(&format!("warning: {warning}"));
        }
        if flags.dry_run {
            return bootstrap::check(plan, &base).map(|()| None);
        }
        note("writing the new cluster");
        let additions = std::mem::take(&mut self.additions);
        let written = self
            .wraps
            .with_wrapped_keys(&new_keys.text, keys.source.as_ref(), |keys| {
                let additions = Additions { keys, ..additions };
                write(&flags.init, |dir| {
                    flags.production.fill(plan, Some(&base), &additions, dir)
                })
            });
        written.map(Some)
    }
}

/// The cluster that a restore has written.
struct NewCluster<'a> {
    id: ClusterId,
    witness: Option<Box<Appointment>>,
    /// The recovery key that the restore created.
    recovery_key: Option<&'a Path>,
}

/// Warns if the new cluster's witness is missing, or in a weaker mode than the old cluster's.
fn lost_witness(backup: &State, plan: &Plan) -> Option<String> {
    let old = Shape::from_backup(backup).witness?;
    let lack = match &plan.witness {
        None => "no witness, and so no automatic failover".to_owned(),
        Some(new) if new.mode < old => format!("its witness in {} mode", new.mode.name()),
        Some(_) => return None,
    };
    Some(format!(
        "the new cluster has {lack}; to have one like the old cluster's, restore with --witness {} \
         --witness-address HOST:PORT",
        old.name()
    ))
}

fn print_result(
    flags: &Restore,
    opened: &VerifiedBackup,
    plan: &Plan,
    settings: &NodeSettings,
    cluster: Option<&NewCluster<'_>>,
    held: usize,
    output: Output,
) -> Result<(), Failure> {
    let backup = &opened.backup;
    let hosts = plan.nodes.iter().map(|node| {
        let role = if node.centre == plan.primary {
            "primary"
        } else {
            "secondary"
        };
        (
            node.id.0,
            node.listen[0].to_string(),
            node.centre.as_str(),
            role,
        )
    });
    let placement = hosts.clone().map(|(node, address, centre, role)| serde_json::json!({ "node": node, "address": address, "centre": centre, "role": role }));
    let appointed = cluster.and_then(|new| new.witness.as_deref());
    let recovery_key = cluster.and_then(|new| new.recovery_key);
    let document = serde_json::json!({
        "cluster": cluster.map(|new| new.id.to_string()),
        "witness": appointed.map(|one| witness::document(one, &flags.init)),
        "recovery_key": recovery_key,
        "dry_run": flags.dry_run,
        "folder": flags.init,
        "nodes": plan.nodes.iter().map(|node| node.id.0).collect::<Vec<u64>>(),
        "hosts": placement.collect::<Vec<_>>(),
        "server_name": settings.server_name,
        "health": settings.health,
        "metrics": settings.metrics,
        "warnings": settings.warnings,
        "operators": plan.operators,
        "front_ends": plan.front_ends,
        "back_ends": plan.back_ends,
        "held": held,
        "kubernetes_sites": bootstrap::kubernetes::site_folders(plan, &flags.init),
        "restored_from": document(backup),
        "recovery_codes_voided": !flags.dry_run,
    });
    output.data(&document, || {
        let dir = flags.init.display();
        let mut from = format!(
            "backup {} of cluster {}: {} accounts as of {}\n{}\n\
             recovery codes are void after a restore; people create new ones under My account",
            backup.id,
            backup.cluster,
            backup.accounts,
            plan.calendar.zone.format(backup.clock),
            settings.text()
        );
        for (node, address, centre, role) in hosts {
            from.push_str(&format!("\nnode {node} at {address} is in {centre}, the {role}"));
        }
        if !flags.audit.is_empty() || held > 0 {
            from.push_str(&format!("\n{held} removals of access start on hold; see tidemark session answer-holds --list"));
        }
        let Some(cluster) = cluster.map(|new| new.id) else {
            return format!("{from}\ndry run: the backup can be restored; nothing was written");
        };
        let profile = flags.sources.profile_hint(&flags.init);
        let start = init::start_command(plan, &flags.init);
        let check = match bootstrap::kubernetes::forward(plan) {
            "" => format!("tidemark status --profile {profile}"),
            forward => format!("TIDEMARK_PROFILE={profile} {forward}tidemark status"),
        };
        let has_set_up = flags.production.set_up_file(&flags.init).is_some();
        let witness_steps = appointed.map(|one| witness::next_steps(one, plan, &flags.init, has_set_up));
        format!(
            "restored as cluster {cluster}: {} nodes in {}, account digest {}\n\
                 {from}\n\
                 next:\n\
                 1. distribute the new certificates in {dir}/operators, front-ends and \
                 back-ends; the old ones are no longer trusted\n\
                 2. start each node: {start}\n\
                 3. check the cluster: {check}\n\
                 4. move {dir}/ca/*.key to offline storage; no node needs them{}{}{}",
            plan.nodes.len(),
            plan.centres(),
            backup.digests.account,
            flags.sources.next_steps(&flags.init),
            witness_steps.unwrap_or_default(),
            flags.production.next_steps(plan, recovery_key, &flags.init),
        )
    })
}

fn anchors(path: &Path) -> Result<String, Failure> {
    let text = read_input(InputFile::Pem, path)?;
    credential::pki::card::Anchors::from_pem(&text)
        .map_err(|error| Failure::pre_check(format!("{}: {error}", path.display())))?;
    Ok(text)
}

/// Plans the new cluster from the flags, with defaults from the backup.
fn plan(
    flags: &Restore,
    settings: &NodeSettings,
    opened: &VerifiedBackup,
) -> Result<Plan, Failure> {
    let state = &opened.state;
    let broken = || Failure::mismatch("the backup has no cluster definition; use another backup");
    let founding = state.founding().ok_or_else(broken)?;
    // Not from the bootstrap record: the primary role may have moved since.
    let centres = state.centres().ok_or_else(broken)?;
    let nodes = match flags.host.len() {
        0 | 1 => centres.primary.nodes.len(),
        hosts => hosts / centres.all().count(),
    };
    let nodes = u16::try_from(nodes).unwrap_or(u16::MAX).clamp(1, 7);
    let centres: Vec<&str> = centres.all().map(|centre| centre.name.as_str()).collect();
    let primary = flags.primary.as_deref().or(centres.first().copied());
    let primary = primary.ok_or_else(broken)?;
    let secondary = centres.iter().find(|name| **name != primary);
    if !centres.contains(&primary) {
        return Err(Failure::usage(format!(
            "--primary: the centres are {}",
            centres.join(" and ")
        )));
    }
    let or = |given: &[String], known: fn(&Registration) -> Option<String>| {
        if given.is_empty() {
            registered(state, known)
        } else {
            given.to_vec()
        }
    };
    let init = Init {
        dir: flags.init.clone(),
        title: flags.title.clone().unwrap_or(founding.title.clone()),
        institution: None,
        primary: primary.to_owned(),
        secondary: secondary.map_or("", |name| name).to_owned(),
        single_centre: secondary.is_none(),
        nodes: flags.nodes.unwrap_or(nodes),
        host: flags.host.clone(),
        port: flags.port,
        health: settings.health,
        metrics: settings.metrics,
        kubernetes: flags.kubernetes.clone(),
        first_witness: flags.first_witness.clone(),
        server_name: Some(settings.server_name.clone()),
        sources: flags.sources.clone(),
        operators: or(&flags.operators, |known| match &known.holder {
            CallerId::Operator(id) => Some(id.to_string()),
            CallerId::FrontEnd(_) | CallerId::BackEnd(_) | CallerId::Script(_) => None,
        }),
        front_ends: or(&flags.front_ends, |known| match &known.holder {
            CallerId::FrontEnd(id) => Some(id.to_string()),
            CallerId::Operator(_) | CallerId::BackEnd(_) | CallerId::Script(_) => None,
        }),
        back_ends: or(&flags.back_ends, |known| match &known.holder {
            CallerId::BackEnd(id) => Some(id.to_string()),
            CallerId::Operator(_) | CallerId::FrontEnd(_) | CallerId::Script(_) => None,
        }),
        timetable: None,
        always_open: false,
        time_zone: Some(state.calendar().zone.clone()),
        holidays: None,
        simulated_clock: flags.simulated_clock,
    };
    not_deleted(state, &init)?;
    let mut plan = init::plan(&init)?;
    plan.calendar = state.calendar().clone();
    plan.simulated = simulated_start(founding.simulated_clock, plan.simulated, opened)?;
    let now = plan.simulated.unwrap_or(plan.now);
    if now.plus(BEHIND_MS_MAX) < opened.backup.clock {
        let what = format!(
            "the current time, {}, is earlier than the backup's, {}",
            plan.calendar.zone.format(now),
            plan.calendar.zone.format(opened.backup.clock)
        );
        return Err(Failure::pre_check(what).next(match plan.simulated {
            Some(_) => "omit --simulated-clock, or pass a later time",
            None => "correct this machine's clock",
        }));
    }
    Ok(plan)
}

/// The start of the simulated clock, if the old cluster had one.
fn simulated_start(
    simulated: bool,
    given: Option<UnixMs>,
    opened: &VerifiedBackup,
) -> Result<Option<UnixMs>, Failure> {
    match (simulated, given) {
        (true, given) => Ok(Some(given.unwrap_or(opened.backup.clock))),
        (false, None) => Ok(None),
        (false, Some(_)) => Err(Failure::usage(
            "this backup is of a cluster on the real clock; remove --simulated-clock",
        )),
    }
}

/// Rejects deleted ids, which would fail the new cluster's bootstrap.
fn not_deleted(state: &State, init: &Init) -> Result<(), Failure> {
    let named = |role: &'static str, ids: &[String]| {
        let ids = ids.iter();
        ids.map(|id| format!("{role}/{id}")).collect::<Vec<_>>()
    };
    let mut all = named("operator", &init.operators);
    all.extend(named("front-end", &init.front_ends));
    all.extend(named("back-end", &init.back_ends));
    let mut deleted = state
        .registrations()
        .filter(|known| known.deleted.is_some());
    match deleted.find(|known| all.contains(&known.holder.to_string())) {
        Some(known) => Err(Failure::usage(format!(
            "{} was deleted, and its id cannot be reused",
            known.holder
        ))
        .next("choose another id")),
        None => Ok(()),
    }
}

/// Warns of each front end or back end whose restrictions the backup cannot show.
fn unknown_callers(state: &State, plan: &Plan) -> Vec<String> {
    let front_ends = plan.front_ends.iter().cloned().map(CallerId::FrontEnd);
    let back_ends = plan.back_ends.iter().cloned().map(CallerId::BackEnd);
    let is_unknown = |id: &CallerId| state.registrations().all(|known| known.holder != *id);
    let unknown = front_ends.chain(back_ends).filter(is_unknown);
    let warning = |id: CallerId| {
        format!(
            "{id} is not in the backup, so it starts without restrictions; to limit it, leave it \
             out and use tidemark caller register"
        )
    };
    unknown.map(warning).collect()
}

fn registered(state: &State, name: fn(&Registration) -> Option<String>) -> Vec<String> {
    let live = state
        .registrations()
        .filter(|known| known.retired.is_none());
    live.filter_map(name).collect()
}

/// Writes a directory under a temporary name, fsyncs it, and renames it.
pub(super) fn write<T>(
    folder: &Path,
    fill: impl FnOnce(&Path) -> Result<T, Failure>,
) -> Result<T, Failure> {
    // Drop a trailing slash, which would put the temporary name inside the directory.
    let folder = std::path::absolute(folder)
        .map_err(|error| file_failure("make", folder, &error))?
        .components()
        .collect::<PathBuf>();
    let mut name = folder.as_os_str().to_owned();
    name.push(".");
    name.push(UNFINISHED);
    let unfinished = PathBuf::from(name);
    let failed = |error: &io::Error| file_failure("write", &unfinished, error);
    // Remove the remains of an interrupted restore. No node can have started from them.
    consensus::storage::layout::remove_folder(&unfinished).map_err(|error| failed(&error))?;
    let written = fill(&unfinished).and_then(|cluster| {
        sync(&unfinished).map_err(|error| failed(&error))?;
        consensus::storage::layout::rename(&unfinished, &folder)
            .map_err(|error| file_failure("make", &folder, &error))?;
        Ok(cluster)
    });
    if written.is_err() {
        // A partial cluster is useless, and may have filled the disk.
        drop(fs::remove_dir_all(&unfinished));
    }
    written
}

/// Fsyncs a directory recursively.
fn sync(folder: &Path) -> io::Result<()> {
    for entry in fs::read_dir(folder)? {
        let path = entry?.path();
        if path.is_dir() {
            sync(&path)?;
        } else {
            File::open(&path)?.sync_all()?;
        }
    }
    consensus::storage::layout::sync_folder(folder)
}
