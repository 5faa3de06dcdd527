//! Describes an account in the list of an access review, and the removals from it.

use proto::account::v1::AccountStatus;
use proto::admin::v1::{AccountReview, AccountReviewState, ActReview};

use super::{form_name, position, remove};
use crate::console::accounts::is_machine;
use crate::console::users::UserRow;
use crate::i18n::{ConsoleTexts, ReviewTexts};
use crate::web::{Visit, format};

pub(super) struct ReviewRow<'a> {
    pub(super) user: UserRow<'a>,
    pub(super) form_name: &'a str,
    pub(super) is_machine: bool,
    pub(super) roles: Vec<RoleCell<'a>>,
    pub(super) removals: Vec<String>,
    /// Absent if it is suspended already.
    pub(super) suspend_url: Option<String>,
    /// That its confirmation is waiting, or who made the last one.
    pub(super) last_review: String,
}

pub(super) struct RoleCell<'a> {
    pub(super) role: &'a str,
    /// Whether it was granted after the account's last review.
    pub(super) is_new: bool,
    pub(super) remove_url: String,
}

impl<'a> ReviewRow<'a> {
    pub(super) fn new(v: &Visit, review: &'a AccountReview) -> Option<Self> {
        let (account, r) = (review.account.as_ref()?, ReviewTexts::get(v.language()));
        let form_name = form_name(&account.name);
        let url = |action, role: &str| {
            let own = [("do", action), ("account", form_name), ("role", role)];
            format::url(&format::url(remove::PATH, &position(v)), &own)
        };
        let roles = account.roles.iter().map(|role| RoleCell {
            role,
            is_new: review.review_time.is_some() && !review.confirmed_roles.contains(role),
            remove_url: url("role", role),
        });
        let last_review = if review.state() == AccountReviewState::Waiting {
            r.state_waiting.to_owned()
        } else if review.review_time.is_some() {
            let day = format::time_as("%Y-%m-%d", v.zone(), review.review_time);
            let [maker, checker] = [&review.maker, &review.checker].map(|who| format::actor(who));
            r.last_review_by(checker, &day, maker)
        } else {
            r.not_reviewed.to_owned()
        };
        Some(Self {
            user: UserRow::new(v, ConsoleTexts::get(v.language()), account),
            form_name,
            is_machine: is_machine(&account.name),
            roles: roles.collect(),
            removals: review.removals.iter().map(|it| removal(v, it)).collect(),
            suspend_url: (v.may_change() && account.status() != AccountStatus::Suspended)
                .then(|| url("suspend", "")),
            last_review,
        })
    }
}

/// Who removed what, when and why. A role's reason begins with the role.
pub(super) fn removal(v: &Visit, removal: &ActReview) -> String {
    let r = ReviewTexts::get(v.language());
    let (time, who) = (v.time(removal.create_time), format::actor(&removal.maker));
    match removal.kind.as_str() {
        "RoleRemoved" => r.role_removed(&removal.reason, &time, who),
        _ => r.account_suspended(&removal.reason, &time, who),
    }
}
