//! Erases deleted people's names and addresses from the change requests about them.

use super::Act;
use crate::primitives::digest::Digest;
use crate::primitives::id::{AccountId, ParticipantId};
use crate::state::State;

/// Erases them for one account, or for all of the participant's, including those that were only
/// requested.
pub(crate) fn erase_personal_data(
    state: &mut State,
    firm: &ParticipantId,
    account: Option<&AccountId>,
) {
    if !state.rules().erases_change_requests() {
        return;
    }
    let requests = &mut state.change_requests;
    let ids: Vec<_> = requests
        .of_participant(firm, state.header.clock)
        .filter(|request| account.is_none_or(|id| request.account == *id))
        .map(|request| request.id)
        .collect();
    for id in &ids {
        requests.change(id, |request| {
            if let Act::Create(new) = &mut request.act {
                (new.title, new.email) = (String::new(), None);
            } else if let Act::SetEmail(address) = &mut request.act {
                address.clear();
            }
            // The basis can be a hash of the name or the address. Zero also outdates the request,
            // which nobody must approve after a recovery from a backup.
            request.basis = Some(Digest::ZERO);
        });
    }
}
