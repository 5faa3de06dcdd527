//! Describes why an account is suspended.

use domain::State;
use domain::directory::account::suspension::{self, SuspensionCause};
use domain::directory::account::{Account, By};
use proto::account::v1 as wire;

/// Lists the reasons, a theft first. It is too slow for a list of accounts.
pub(crate) fn suspensions(state: &State, account: &Account) -> Vec<wire::Suspension> {
    let all = suspension::explain(state, account).into_iter();
    all.map(|one| wire::Suspension {
        cause: cause(one.cause).into(),
        actor: actor_name(&one.by),
        create_time: Some(super::time(one.at)),
        reason: one.reason,
    })
    .collect()
}

fn cause(cause: SuspensionCause) -> wire::SuspensionCause {
    match cause {
        SuspensionCause::Theft => wire::SuspensionCause::Theft,
        SuspensionCause::Decision => wire::SuspensionCause::Decision,
        SuspensionCause::LeavingDate => wire::SuspensionCause::LeavingDate,
        SuspensionCause::Unused => wire::SuspensionCause::Unused,
        SuspensionCause::Import => wire::SuspensionCause::Import,
        SuspensionCause::Repeat => wire::SuspensionCause::Repeat,
        SuspensionCause::Unknown => wire::SuspensionCause::Unspecified,
    }
}

pub(crate) fn actor_name(actor: &By) -> String {
    match actor {
        By::Account(id) => format!("account/{id}"),
        By::Operator(id) => format!("operator/{id}"),
        By::Policy => "policy".to_owned(),
    }
}
