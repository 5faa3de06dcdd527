//! Finds requested e-mail addresses that more than one account of a firm would have.
//!
//! A shared mailbox is allowed. But it is more often a slip in a spreadsheet, or an attempt to
//! receive another person's codes, so the maker and the checker get a warning.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use domain::directory::change_request::{Act, ChangeRequest};
use domain::{AccountId, ParticipantId, State, UnixMs};
use typed_text::search_key;

use crate::convert::status::Refusal;
use crate::edge::Edge;

/// An account and the address that it would get.
pub(super) type WantedAddress = (AccountId, String);

/// The address that a request would register, while it is open.
pub(super) fn wanted_by(request: &ChangeRequest, now: UnixMs) -> Option<WantedAddress> {
    let address = if let Act::SetEmail(address) = &request.act {
        address
    } else if let Act::Create(new) = &request.act {
        new.email.as_ref()?
    } else {
        return None;
    };
    let wanted = || (request.account.clone(), address.clone());
    request.open(now).then(wanted)
}

/// Returns the items of `wanted` whose address is also another account's, now or after approval.
pub(super) async fn find(
    edge: &Edge,
    state: &Arc<State>,
    (firm, now): (&ParticipantId, UnixMs),
    wanted: Vec<WantedAddress>,
) -> Result<BTreeSet<WantedAddress>, Refusal> {
    if wanted.is_empty() {
        return Ok(BTreeSet::new());
    }
    let mut waiting: BTreeMap<String, BTreeSet<AccountId>> = BTreeMap::new();
    let requests = state.change_requests().of_participant(firm, now);
    let requested = requests.filter_map(|request| wanted_by(request, now));
    for (account, address) in requested.chain(wanted.iter().cloned()) {
        let accounts = waiting.entry(search_key(&address)).or_default();
        accounts.insert(account);
    }
    let shared = edge.account_index().read(state, firm, move |roster| {
        let is_shared = |(account, address): &WantedAddress| {
            let waiting = waiting.get(&search_key(address)).into_iter().flatten();
            let mut holders = roster.holders(address).chain(waiting);
            holders.any(|other| other != account)
        };
        wanted.into_iter().filter(is_shared).collect()
    });
    shared.await
}
