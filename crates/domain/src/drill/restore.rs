//! Compares the running copy of a restore drill with its backup, and with the removals after it.

use super::access::remains;
use crate::access::registration::CallerId;
use crate::audit::RepeatReason;
use crate::audit::help_desk::is_role;
use crate::directory::account::Account;
use crate::directory::change_request::ChangeRequests;
use crate::drill::statement::Tally;
use crate::primitives::digest::Digest;
use crate::primitives::id::{AccountId, ParticipantId};
use crate::primitives::table::Expires as _;
use crate::removal::{AccessTarget, MustRepeat, Removal, hold, named};
use crate::state::State;

/// The parts of a backup that the checks need, so that its whole state need not stay in memory.
#[derive(Debug)]
pub struct RestoreCheck {
    change_requests: ChangeRequests,
    /// The accounts of deleted participants that the backup has not erased yet.
    unerased: Vec<Account>,
    /// Each later removal, with the access that it names and that works in the backup.
    removals: Vec<(MustRepeat, Vec<Removal>)>,
}

impl RestoreCheck {
    /// Takes the backup's state, and the removals that the audit trail has after it.
    #[must_use]
    pub fn new(backup: &State, later: Vec<MustRepeat>) -> Self {
        let with_access = |item: MustRepeat| {
            let mut access = named(&item);
            access.retain(|one| outlives_restore(&item, one) && remains(backup, &item, one));
            // No command removes a staff role, so a restore ignores a record that claims it.
            access.retain(|one| !matches!(one, Removal::Role(role) if is_role(backup, role)));
            (!access.is_empty()).then_some((item, access))
        };
        let (erasing, first) = (backup.erasing.iter(), AccountId::first());
        let unerased = erasing.flat_map(|firm| backup.accounts_of(firm, &first));
        Self {
            unerased: unerased.cloned().collect(),
            change_requests: backup.change_requests.clone(),
            removals: later.into_iter().filter_map(with_access).collect(),
        }
    }

    /// The copy's account digest, which must equal the backup's. Any log entry deletes expired change
    /// requests, and erases some accounts of a deleted participant, so that is undone first.
    #[must_use]
    pub fn account_digest(&self, copy: &State) -> Digest {
        let mut state = copy.clone();
        let requests = self.change_requests.iter();
        for expired in requests.filter(|one| one.expires() <= copy.header.clock) {
            state.change_requests.set(expired.clone());
        }
        for account in &self.unerased {
            if copy.account(&account.id).is_some_and(Account::deleted) {
                state.accounts.set(account.clone());
            }
        }
        state.digests().account
    }

    /// Checks that none of the removed access works in the copy. A removal that could not fail is not
    /// counted: the backup lacks that access, or no restore keeps it.
    #[must_use]
    pub fn holds(&self, copy: &State) -> Tally {
        let mut tally = Tally::default();
        for (item, access) in &self.removals {
            let works = |one: &&Removal| remains(copy, item, one) && !is_blocked(copy, item, one);
            tally.add(match access.iter().find(works) {
                None => Ok(()),
                Some(one) => Err(format!("{} keeps {one}", item.of)),
            });
        }
        tally
    }
}

/// Whether the access would work in the copy without a hold. The copy has new nodes, operators,
/// scripts and keys for its callers, and neither grants nor recovery codes.
fn outlives_restore(item: &MustRepeat, access: &Removal) -> bool {
    if item.of == AccessTarget::Participant(ParticipantId::canary()) {
        // It has no access to lose.
        return false;
    }
    if matches!(access, Removal::Caller(_) | Removal::CallerExcept(_)) {
        let is_kept = matches!(
            item.of,
            AccessTarget::Caller(CallerId::FrontEnd(_) | CallerId::BackEnd(_))
        );
        return is_kept && item.kind == RepeatReason::CallerRetirement;
    }
    !matches!(
        access,
        Removal::Node(_) | Removal::Grant | Removal::RecoveryCodes(_)
    )
}

/// Whether a hold blocks the access. For a suspension or a role, it makes the same call as a login.
fn is_blocked(copy: &State, item: &MustRepeat, access: &Removal) -> bool {
    if let (Removal::Role(role), AccessTarget::Account(id)) = (access, &item.of) {
        let account = copy.account(id);
        return account.is_some_and(|account| hold::blocks_role(copy, account, role));
    }
    if matches!(access, Removal::Suspension | Removal::Deletion) {
        return hold::blocks_all(copy, &item.of);
    }
    let mut holds = hold::on(copy, &item.of);
    holds.any(|(held, _)| (held.change.at, held.change.kind) == (item.at, item.kind))
}
