//! In a removal seed, operators remove leavers' access on whichever line serves, and answer the
//! must-repeat items. Nobody grants that access again.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use consensus::simulated::dice;
use consensus::{Node, Proposal};
use domain::auth::factor::Method;
use domain::directory::account::Command;
use domain::removal::{self, ledger};
use domain::{AccountId, Actor, LineRef, OperatorId};
use proto::operator::v1::Answer;

use super::{ActionError, OperatorMode, accounts, propose_as, submit, text};
use crate::world::Shared;

/// The number of accounts. The first keeps its access, to show that the check's login can succeed.
pub(super) const COUNT: u64 = 200;
const PREFIX: &str = "LEAVER";
/// The range of the pause between two leavers at one node.
const PAUSE_MS: (u64, u64) = (500, 3_500);

/// A removal that a line acknowledged.
#[derive(Debug, Clone)]
pub(crate) struct AcknowledgedRemoval {
    pub(crate) account: AccountId,
    pub(crate) line: LineRef,
    /// Whether it must outlast a resume of the account.
    pub(crate) outlasts_resume: bool,
}

/// The operators' own record of their removals.
#[derive(Default)]
pub(crate) struct LeaverRecord {
    last: u64,
    pub(crate) removals: Vec<AcknowledgedRemoval>,
    /// The targets of the items for which operators sent a waiver.
    pub(crate) waived: BTreeSet<String>,
}

/// The id of a leaver's account, and of its participant.
pub(crate) fn name(number: u64) -> String {
    format!("{PREFIX}{number:03}")
}

/// The operators' answer to an item about this target. Only leavers' items are repeated or held.
pub(super) fn answer(target: &str) -> Answer {
    let number = target
        .strip_prefix(PREFIX)
        .and_then(|rest| rest.parse::<u64>().ok());
    match number.map(|number| number % 5) {
        None | Some(0) => Answer::Waive,
        Some(1) => Answer::Hold,
        Some(_) => Answer::Repeat,
    }
}

/// Removes access through a node, for as long as the node runs.
pub(super) async fn run(node: Node, shared: Arc<Shared>) {
    loop {
        tokio::time::sleep(Duration::from_millis(dice::between(PAUSE_MS.0, PAUSE_MS.1))).await;
        let mode = shared.operators().mode;
        if mode == OperatorMode::Busy
            && let Err(why) = Box::pin(remove_next(&node, &shared)).await
        {
            shared.note(&format!("a removal failed: {why}"));
        }
        if mode != OperatorMode::Away {
            Box::pin(repeat_held(&node, &shared)).await;
        }
    }
}

async fn remove_next(node: &Node, shared: &Shared) -> Result<(), ActionError> {
    let number = shared.operators().leavers.last + 1;
    if number >= COUNT {
        return Ok(());
    }
    shared.operators().leavers.last = number;
    let account = AccountId::parse(&name(number)).map_err(text)?;
    let reason = || "has left".to_owned();
    let suspend = Command::Suspend {
        account: account.clone(),
        token: None,
        reason: reason(),
    };
    let revoke = Command::RevokeCard {
        account: account.clone(),
        token: None,
        reason: reason(),
    };
    let disable = Command::DisableMethod {
        account: account.clone(),
        token: None,
        method: Method::Smartcard,
        from: None,
        reason: reason(),
    };
    let commands = match dice::below(4) {
        0 => vec![suspend],
        1 => vec![revoke],
        2 => vec![suspend, revoke],
        _ => vec![suspend, disable],
    };
    let line = accounts::serving_line(node);
    for command in commands {
        let removal = AcknowledgedRemoval {
            account: account.clone(),
            line: line.reference(),
            outlasts_resume: !matches!(command, Command::Suspend { .. }),
        };
        let proposal = Proposal {
            actor: Actor::Operator(OperatorId::parse("op2").map_err(text)?),
            request: None,
            command: domain::Command::Account(command),
            address: None,
        };
        submit(&line, proposal, account.as_str()).await?;
        shared.note(&format!("{removal:?}"));
        shared.operators().leavers.removals.push(removal);
    }
    Ok(())
}

/// Repeats items that a promotion or an automatic rollover left on hold.
async fn repeat_held(node: &Node, shared: &Shared) {
    let state = node.main().state();
    let histories = Vec::from_iter(ledger::histories(&state).map(|one| one.id.clone()));
    for history in histories {
        let items: BTreeSet<u64> = ledger::items(&state, &history, 0)
            .filter(|item| {
                item.reply.is_none() && answer(&item.change.of.to_string()) == Answer::Repeat
            })
            .map(|item| item.change.sequence)
            .collect();
        let count = items.len();
        let repeat = domain::Command::Removal(removal::Command::Repeat { history, items });
        if count > 0 && propose_as(node, "op1", repeat).await.is_ok() {
            shared
                .summary()
                .count("removals:repeated-after-a-hold", count);
        }
    }
}
