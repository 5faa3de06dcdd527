//! Finds what is left to do after an operator has repeated a dropped removal.
//!
//! A repeat copies no secret or address, and does nothing that takes two people. So it may block
//! where the change deleted or replaced (docs/rules/removed-access.md).

use domain::State;
use domain::audit::RepeatReason;
use domain::audit::help_desk::right;
use domain::auth::factor::Method;
use domain::directory::account::Account;
use domain::directory::account::suspension::SuspensionCause;
use domain::removal::ledger::Item;
use domain::removal::{AccessTarget, Removal, Reply};
use proto::audit::v1::RemainingStep;

/// Returns the item's next step, and the account that it is about. Each step ends once it is taken.
pub(crate) fn find<'a>(
    state: &'a State,
    item: &Item,
) -> Option<(RemainingStep, Option<&'a Account>)> {
    if !matches!(item.reply, Some(Reply::Repeated)) || item.change.has_namesake(state) {
        return None;
    }
    let account = if let AccessTarget::Account(id) = &item.change.of {
        Some(state.account(id).filter(|one| !state.is_deleted(one))?)
    } else {
        None
    };
    let step = match item.blocked(state).next() {
        Some(blocked) => end_of_block(state, blocked),
        None => way_back(item, account?)?,
    };
    Some((step, account))
}

/// The change that ends a lasting block.
fn end_of_block(state: &State, blocked: &Removal) -> RemainingStep {
    if *blocked == Removal::Deletion {
        RemainingStep::Delete
    } else if matches!(blocked, Removal::Address(_)) {
        RemainingStep::SetEmail
    } else if matches!(blocked, Removal::Password(Method::Smartcard, _)) {
        RemainingStep::RegisterCard
    } else if matches!(blocked, Removal::Role(role) if right::is_right(state, role)) {
        RemainingStep::GrantStaffRole
    } else {
        RemainingStep::MakeAgain
    }
}

/// The step that gives back what the repeat took beyond the change itself.
fn way_back(item: &Item, account: &Account) -> Option<RemainingStep> {
    use RepeatReason::{
        AuthenticatorRemoval, CardReplacement, ChannelCompromised, ChannelReset, EmailCompromised,
        PasswordCompromised, PasswordReset,
    };
    let kind = item.change.kind;
    let is_password = matches!(kind, PasswordCompromised | PasswordReset);
    let is_card_password = is_password && item.change.method == Some(Method::Smartcard);
    if kind == CardReplacement && account.card.is_none() {
        return Some(RemainingStep::RegisterCard);
    }
    if matches!(kind, EmailCompromised | CardReplacement) || is_card_password {
        let mut reasons = account.suspensions.iter();
        let is_by_repeat = reasons.any(|one| one.cause == SuspensionCause::Repeat);
        return (!account.active() && is_by_repeat).then_some(RemainingStep::Resume);
    }
    let is_factor = is_password
        || matches!(
            kind,
            ChannelCompromised | ChannelReset | AuthenticatorRemoval
        );
    (is_factor && account.active() && account.set_up().is_some()).then_some(RemainingStep::SetUp)
}
