//! Prepares the holds with which a restored cluster starts (I13).

use std::collections::BTreeSet;
use std::path::PathBuf;

use credential::keys::keyring::Keyring;
use domain::access::registration::{CallerId, OPERATORS_MIN, restore};
use domain::audit::{Kind, RepeatReason, Row};
use domain::auth::factor::Method;
use domain::removal::ledger::{self, Cause, ITEMS_MAX};
use domain::removal::lost::CHANGES_MAX;
use domain::removal::{AccessTarget, MustRepeat, Removal, hold};
use domain::topology::backup;
use domain::{AccountId, OperatorId, State, UnixMs};
use evidence::export::dropped::{
    DroppedRemovals, KnownChain, TrailError, TrailReader, unsettled_branches,
};
use evidence::export::joined::PartError;

use super::file::VerifiedBackup;
use crate::bootstrap::Plan;
use crate::commands::trail_files::{FileKinds, TrailFiles};
use crate::exit::Failure;

/// The removals that came after a backup.
pub(super) struct LaterRemovals {
    /// The backup's state, with the items.
    pub(super) state: State,
    pub(super) count: usize,
    /// The removals in the trails, without the holds that the backup carries over. A preview omits
    /// these, and `trail_warnings`.
    pub(super) from_trails: Vec<MustRepeat>,
    /// The time up to which signed records show every removal; zero if there is none.
    pub(super) covered_until: UnixMs,
    /// The part of `warnings` that is about the files.
    pub(super) trail_warnings: Vec<String>,
    pub(super) warnings: Vec<String>,
    /// The people who replaced their password or app after the backup. Only a preview has them.
    pub(super) replaced: BTreeSet<AccountId>,
}

impl LaterRemovals {
    /// Reads the trails, and checks that enough operators stay without a hold.
    pub(super) fn prepare(
        trails: &[PathBuf],
        opened: &VerifiedBackup,
        keyring: &Keyring,
        plan: &Plan,
        by: &OperatorId,
    ) -> Result<Self, Failure> {
        let mut found = read(trails, opened, keyring)?;
        let mut items = take_items(&mut found);
        let (mut warnings, covered_until) = (found.warnings, found.covered_until);
        let from_trails = items.clone();
        let trail_warnings = warnings.clone();
        let mut state = State::clone(&opened.state);
        let mut callers: Vec<_> = plan
            .operators
            .iter()
            .cloned()
            .map(CallerId::Operator)
            .collect();
        callers.extend(plan.front_ends.iter().cloned().map(CallerId::FrontEnd));
        callers.extend(plan.back_ends.iter().cloned().map(CallerId::BackEnd));
        items.extend(callers.iter().filter_map(|id| carry_hold(&state, id)));
        items.extend(
            callers
                .iter()
                .filter_map(|id| restore::retirement(&state, id)),
        );
        if items.len() > ITEMS_MAX {
            return Err(Failure::pre_check(
                TrailError::TooMany("removals").to_string(),
            ));
        }
        let retired = items.iter().filter(|item| {
            item.kind == RepeatReason::CallerRetirement || restore::lacks_drill_limit(&state, item)
        });
        let retired: BTreeSet<_> = retired.map(|item| &item.of).collect();
        callers.retain(|id| retired.contains(&AccessTarget::Caller(id.clone())));
        check_operators(&state, plan, by, &callers)?;
        warnings.extend(
            callers
                .iter()
                .map(|id| format!("{id} lost its access, so its new certificate starts on hold")),
        );
        warnings.extend(gap_warnings(trails, opened, covered_until));
        let count = items.len();
        if !trails.is_empty() || count > 0 {
            ledger::preload(&mut state, &opened.backup, items, covered_until);
        }
        if !trails.is_empty() {
            ledger::preload_changes(&mut state, &opened.backup, &found.changes);
        }
        Ok(Self {
            state,
            count,
            from_trails,
            trail_warnings,
            covered_until,
            warnings,
            replaced: BTreeSet::new(),
        })
    }

    /// Reads the trails, and places their holds at once, for a command that starts no cluster.
    /// Without `now`, the time is that of the last record.
    pub(super) fn preview(
        trails: &[PathBuf],
        opened: &VerifiedBackup,
        keyring: &Keyring,
        now: Option<UnixMs>,
    ) -> Result<Self, Failure> {
        let mut found = read(trails, opened, keyring)?;
        let items = take_items(&mut found);
        let (mut warnings, covered_until) = (found.warnings, found.covered_until);
        warnings.extend(gap_warnings(trails, opened, covered_until));
        if !found.changes.is_complete {
            warnings.push(format!(
                "the trail has more than {CHANGES_MAX} changes, so a password that one of the older \
                 ones replaced works again: take a new backup"
            ));
        }
        let replaced = found.changes.rows.iter().filter_map(replacer).collect();
        let known = items.iter().map(|item| item.at).chain(now);
        let (now, count) = (known.fold(covered_until, Ord::max), items.len());
        let mut state = State::clone(&opened.state);
        ledger::preload(&mut state, &opened.backup, items, covered_until);
        backup::preview_restore(&mut state, &opened.backup, now);
        Ok(Self {
            state,
            count,
            from_trails: Vec::new(),
            covered_until,
            trail_warnings: Vec::new(),
            warnings,
            replaced,
        })
    }
}

/// Returns the account, if the record replaces its password or app.
fn replacer(row: &Row) -> Option<AccountId> {
    let is_password = row.kind == Kind::PasswordChanged && row.method != Some(Method::Smartcard);
    let replaces = is_password || matches!(row.kind, Kind::ChannelReplaced | Kind::Initiated);
    row.account.clone().filter(|_| replaces)
}

/// Whoever restores has the key file and could sign anything, so unsigned records count.
fn take_items(found: &mut DroppedRemovals) -> Vec<MustRepeat> {
    let mut items = std::mem::take(&mut found.signed);
    items.append(&mut found.unsigned);
    items.sort_by_key(|item| (item.sequence, item.at));
    items
}

/// Warns of the removals that the trails cannot show.
fn gap_warnings(trails: &[PathBuf], opened: &VerifiedBackup, covered_until: UnixMs) -> Vec<String> {
    let zone = &opened.state.calendar().zone;
    let from = zone.format(covered_until.max(opened.backup.clock));
    let remedy = match trails.first() {
        Some(_) => "the trail does not prove that nothing else was removed",
        None => "pass the old cluster's archives, audit export or feed with --audit FILE",
    };
    let mut warnings = vec![format!(
        "access that was removed after {from} may work again: {remedy}"
    )];
    if let Some(session) = opened.state.active_branch() {
        warnings.push(format!("the backup was taken during {session}: access that was removed in that session works again, even from before the backup, unless --audit has its rollover, the feed, or the export of its branch"));
    }
    warnings
}

fn read(
    paths: &[PathBuf],
    opened: &VerifiedBackup,
    keyring: &Keyring,
) -> Result<DroppedRemovals, Failure> {
    let known = KnownChain {
        cause: Cause::Restore,
        cluster: opened.backup.cluster,
        head: opened.backup.audit,
        earlier: BTreeSet::new(),
        backup_clock: Some(opened.backup.clock),
        branches: unsettled_branches(&opened.state),
    };
    let files = TrailFiles::require(paths, FileKinds::ExportsAndFeeds)?;
    let mut reader = TrailReader::new(known, &opened.state, keyring);
    for file in files.files {
        file.pass_to(&mut reader, invalid)?;
    }
    let mut found = reader.finish().map_err(invalid)?;
    found.warnings.extend(files.warnings);
    Ok(found)
}

fn invalid(error: PartError) -> Failure {
    let what = format!("{error}; nothing was written");
    if error.cause.may_be_newer() {
        return Failure::newer(what);
    }
    if matches!(error.cause, TrailError::OtherCluster { .. }) {
        return Failure::mismatch(what).next(
            "leave that file out; if it is of an earlier restore, use a backup of that cluster, or \
             make its removals again before the first login",
        );
    }
    Failure::mismatch(what).next(
        "pass the old cluster's archives, audit export or feed from the backup on, and its latest key file",
    )
}

/// A hold in the backup names the caller's old key. Returns an item that holds the new one.
fn carry_hold(state: &State, id: &CallerId) -> Option<MustRepeat> {
    let mut holds = hold::on(state, &AccessTarget::Caller(id.clone()));
    let (item, _) = holds.find(|(_, held)| matches!(held, Removal::Caller(_)))?;
    Some(MustRepeat {
        kind: RepeatReason::CallerRetirement,
        removals: vec![Removal::Caller(None)],
        ..item.change.clone()
    })
}

fn check_operators(
    state: &State,
    plan: &Plan,
    by: &OperatorId,
    held: &[CallerId],
) -> Result<(), Failure> {
    let is_held = |id: &OperatorId| held.contains(&CallerId::Operator(id.clone()));
    let names: Vec<_> = plan
        .operators
        .iter()
        .filter(|id| is_held(id))
        .map(ToString::to_string)
        .collect();
    let need = state.policy().approvals.max(OPERATORS_MIN) as usize;
    if names.is_empty() || (plan.operators.len() - names.len() >= need && !is_held(by)) {
        return Ok(());
    }
    let what = format!(
        "these operators lost their access and would start on hold: {}; nothing was written",
        names.join(", ")
    );
    Err(Failure::pre_check(what).next(format!(
        "name at least {need} other people with --operators NAME,NAME, and one of them with --by"
    )))
}
