//! Selects the accounts that a recovery brings back, and describes them for the operators.

use super::batch::{ACCOUNTS_MAX, is_same_person};
use super::difference::{self, Difference};
use super::replay::refusal;
use super::{Batch, Scope, Terms, TrailReplay};
use crate::apply::outcome::Rejection;
use crate::directory::account::{Account, Status};
use crate::primitives::id::{AccountId, SessionId};
use crate::primitives::time::UnixMs;
use crate::state::ERASED_PER_ENTRY;
use crate::topology::backup::BackupId;

/// A recovery that is ready for approval.
#[derive(Debug)]
pub struct RecoveryPlan {
    /// The terms to sign.
    pub terms: Terms,
    /// One line for the participant and for each deleted account.
    pub lines: Vec<Difference>,
    /// The reason why the accounts will be held, if they will.
    pub gap: Option<String>,
    /// The log entries, in order.
    pub batches: Vec<Batch>,
}

impl RecoveryPlan {
    pub(super) fn new(replay: TrailReplay, backup: BackupId) -> Result<Self, Rejection> {
        let (live, (status, settings)) = (&replay.live, &replay.firm);
        let firm = &settings.participant;
        let deleted_at = undone_deletion(&replay)?;
        let (mut lines, mut accounts, mut parts) = (Vec::new(), Vec::new(), Vec::new());
        if live.firm(firm).is_none() {
            let details = difference::restrictions(live, status, &settings.methods);
            lines.push(Difference::new("participant", firm, "returns", details));
            // Empty entries finish the erasure, so that the result does not depend on its progress.
            let left = live.accounts_of(firm, &AccountId::first()).count();
            parts.resize(left.div_ceil(ERASED_PER_ENTRY), (None, Vec::new()));
            parts.push((Some(replay.firm.clone()), Vec::new()));
        }
        for known in live
            .accounts()
            .filter(|one| replay.scope.includes(one) && live.is_deleted(one))
        {
            let saved = replay.backup.account(&known.id);
            if saved.is_some_and(Account::deleted) {
                continue;
            }
            let (change, details) = match select(&replay, known, deleted_at) {
                Ok(account) => {
                    let details = difference::recovered(live, saved.unwrap_or(&account), &account);
                    accounts.push(account);
                    ("returns", details)
                }
                Err(why) => ("stays deleted", vec![why.to_owned()]),
            };
            lines.push(Difference::new("account", &known.id, change, details));
        }
        parts.extend(
            accounts
                .chunks(ACCOUNTS_MAX)
                .map(|part| (None, part.to_vec())),
        );
        let terms = Terms {
            backup,
            scope: replay.scope.clone(),
            deleted_at,
            is_held: replay.gap.is_some(),
            difference: Terms::digest_of(&lines),
        };
        let history = SessionId::parse(&format!("recovery-{}", live.header.audit.sequence));
        let history = history.map_err(|error| refusal(error.to_string()))?;
        let (mut batches, mut known_items) = (Vec::new(), live.items.len());
        for (participant, accounts) in parts {
            let held = if terms.is_held { accounts.len() } else { 0 };
            batches.push(Batch {
                terms: terms.clone(),
                participant,
                accounts,
                known_items,
                history: history.clone(),
                is_last: false,
            });
            known_items += held;
        }
        batches.last_mut().ok_or(Rejection::AlreadySo)?.is_last = true;
        Ok(Self {
            terms,
            lines,
            gap: replay.gap,
            batches,
        })
    }
}

fn deletion_time(status: &Status) -> Option<UnixMs> {
    match status {
        Status::Deleted { at, .. } => Some(*at),
        Status::Active | Status::Suspended { .. } => None,
    }
}

fn undone_deletion(replay: &TrailReplay) -> Result<UnixMs, Rejection> {
    let (live, firm) = (&replay.live, &replay.firm.1.participant);
    let of_firm = live
        .participant(firm)
        .and_then(|one| deletion_time(&one.status));
    let at = match &replay.scope {
        // After an interruption, the participant is back already.
        Scope::Participant(_) => of_firm
            .or(replay.firm_deletions.last().copied())
            .or_else(|| Some(replay.scope.pending(live)?.0.deleted_at)),
        Scope::Account(_) if of_firm.is_some() => {
            return Err(refusal(format!(
                "its participant is deleted; recover that first, with --participant {firm}"
            )));
        }
        Scope::Account(id) => live.account(id).and_then(|one| deletion_time(&one.status)),
    };
    at.ok_or(Rejection::AlreadySo)
}

/// Returns the account that replaces the deleted one, or the reason why none does.
fn select(replay: &TrailReplay, known: &Account, undone: UnixMs) -> Result<Account, &'static str> {
    let account = replay
        .accounts
        .get(&known.id)
        .filter(|one| is_same_person(one, known));
    let mut account = account.ok_or("not in the backup")?.clone();
    let went_with_firm = !replay.deleted.contains(&known.id)
        && deletion_time(&known.status)
            .is_none_or(|at| at == undone || replay.firm_deletions.contains(&at));
    if matches!(replay.scope, Scope::Participant(_)) && !went_with_firm {
        return Err("deleted separately; recover it with --account");
    }
    // The erasure raises this counter once more.
    account.passwords_set = known
        .passwords_set
        .saturating_add(u64::from(!known.deleted()));
    Ok(account)
}
