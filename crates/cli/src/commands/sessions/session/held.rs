//! Reads and shows dropped histories, and their must-repeat items that are on hold.

use domain::removal::ledger::Gap;
use proto::operator::v1::{
    DroppedHistory, GetEvidenceRequest, HeldItem, ItemSelection, ListHoldsRequest, MustRepeat,
};
use serde_json::{Value, json};

use crate::exit::{Exit, Failure};
use crate::operator::{Operator, read_response};
use crate::render::sessions::must_repeat_table;

use crate::render::{Output, Table, local_time, wire};

/// One history's items that are unanswered, or that still block something after their repeat.
#[derive(Default)]
pub(super) struct HeldItems {
    /// `None` for a session that left nothing on hold.
    history: Option<DroppedHistory>,
    items: Vec<HeldItem>,
}

impl HeldItems {
    pub(super) async fn read(
        node: &Operator,
        id: &str,
        selection: Option<ItemSelection>,
    ) -> Result<Self, Failure> {
        let mut held = Self::default();
        let mut message = ListHoldsRequest {
            session: id.to_owned(),
            selection,
            ..Default::default()
        };
        loop {
            let request = node.request(message.clone(), None);
            let page = read_response(node.session().list_holds(request).await)?;
            held.history = page.histories.into_iter().next();
            held.items.extend(page.items);
            message.page_token = page.next_page_token;
            if message.page_token.is_empty() {
                break;
            }
        }
        if held.history.is_none() {
            require_rolled_over(node, id).await?;
        }
        Ok(held)
    }

    pub(super) fn changes(&self, is_wanted: impl Fn(&HeldItem) -> bool) -> Vec<MustRepeat> {
        let wanted = self.items.iter().filter(|one| is_wanted(one));
        wanted.filter_map(|one| one.item.clone()).collect()
    }

    pub(super) fn is_branch(&self) -> bool {
        self.history
            .as_ref()
            .is_none_or(|one| one.cause == "branch")
    }

    /// The number of unanswered items, selected or not.
    pub(super) fn unanswered(&self) -> usize {
        let stored = self
            .history
            .as_ref()
            .and_then(|one| one.unanswered_count.try_into().ok());
        stored.unwrap_or(self.items.len())
    }

    /// The gap, unless it was accepted.
    pub(super) fn gap(&self) -> Option<Gap> {
        gap(self.history.as_ref().filter(|one| !one.gap_accepted)?)
    }

    pub(super) fn text(&self) -> String {
        let explained: Vec<_> = self.items.iter().map(explained).collect();
        let mut text = match (explained.is_empty(), self.is_branch()) {
            (true, _) if self.unanswered() > 0 => format!(
                "none of the {} items on hold is selected",
                self.unanswered()
            ),
            (true, _) => "no items are on hold".to_owned(),
            (false, true) if explained.iter().any(|item| item.two_operator_waiver) => format!(
                "{}\nOne operator can repeat an item, or waive one that is not marked as taking two.",
                must_repeat_table(&explained)
            ),
            (false, true) => format!(
                "{}\nOne operator can repeat or waive an item.",
                must_repeat_table(&explained)
            ),
            (false, false) => format!(
                "{}\nOne operator can repeat an item; waiving takes two.",
                must_repeat_table(&explained)
            ),
        };
        if let Some(gap) = self.gap() {
            let period = gap.describe(&local_time::zone());
            text.push_str(&format!("\nRemovals {period} may be missing. Two operators can accept that with --accept-gap."));
        }
        if let Some(warning) = self.history.as_ref().and_then(branch_warning) {
            text.push_str(&format!("\n{warning}"));
        }
        text
    }

    pub(super) fn document(&self, id: &str) -> Value {
        let items = self.items.iter().map(|held| {
            let item = held.item.clone().unwrap_or_default();
            let change = item.change.unwrap_or_default();
            json!({
                "item": item.item,
                "kind": change.kind,
                "account": change.account,
                "at": wire::local(change.time.as_ref()),
                "by": change.actor,
                "reason": item.reason,
                "blocked": held.blocked,
                "repeated": held.repeated,
                "later_login": held.later_login_time.map(|at| wire::local(Some(&at))),
            })
        });
        let history = self.history.as_ref().map(history_document);
        json!({ "session": id, "history": history, "items": Value::from_iter(items) })
    }
}

/// Adds to the item's reason what it blocks, and what the operator should know before answering.
fn explained(held: &HeldItem) -> MustRepeat {
    let mut item = held.item.clone().unwrap_or_default();
    let mut parts = vec![item.reason];
    if item.two_operator_waiver && !held.repeated {
        parts.push("waiving it takes two operators".to_owned());
    }
    parts.extend((!held.blocked.is_empty()).then(|| format!("blocks {}", held.blocked.join(", "))));
    if held.repeated {
        parts.push(
            "repeated, and blocked until the change is made again or two operators waive it"
                .to_owned(),
        );
    } else if !held.repeatable {
        let is_node = item
            .change
            .as_ref()
            .is_some_and(|one| one.kind == "NodeRemoval");
        parts.push(String::from(match is_node {
            true => "STILL A MEMBER: run tidemark node remove before the repeat",
            false => "cannot be repeated",
        }));
    }
    parts.extend(held.later_login_time.map(|at| {
        format!(
            "LOGGED IN at {}: if that may have been a thief, run tidemark account stolen",
            wire::local(Some(&at))
        )
    }));
    let caller = item
        .change
        .as_ref()
        .filter(|one| one.kind.starts_with("Caller"));
    parts.extend(
        caller.map(|_| "check in tidemark audit list whether it acted before the hold".to_owned()),
    );
    let key = item
        .change
        .as_ref()
        .filter(|one| one.kind == "KeyRetirement" && !held.blocked.is_empty());
    parts.extend(key.map(|_| "if tidemark key list shows it in use, rotate it".to_owned()));
    item.reason = parts.join("; ");
    item
}

fn gap(history: &DroppedHistory) -> Option<Gap> {
    Some(Gap {
        from: wire::unix_ms(Some(&history.gap_start_time?)),
        until: history.gap_end_time.map(|at| wire::unix_ms(Some(&at))),
    })
}

fn history_document(history: &DroppedHistory) -> Value {
    let gap = gap(history).map(|gap| {
        json!({
            "from": local_time::format(gap.from),
            "until": gap.until.map(local_time::format),
            "accepted": history.gap_accepted,
        })
    });
    json!({
        "session": history.session,
        "cause": history.cause,
        "at": wire::local(history.drop_time.as_ref()),
        "held": history.unanswered_count,
        "gap": gap,
    })
}

pub(super) async fn show_histories(node: &Operator, output: Output) -> Result<(), Failure> {
    let request = node.request(ListHoldsRequest::default(), None);
    let histories = read_response(node.session().list_holds(request).await)?.histories;
    let mut table = Table::new(&["ID", "CAUSE", "AT", "ON HOLD", "GAP"]);
    for one in &histories {
        let accepted = if one.gap_accepted { ", accepted" } else { "" };
        let period = gap(one).map(|gap| gap.describe(&local_time::zone()) + accepted);
        table.row([
            one.session.clone(),
            one.cause.clone(),
            wire::local(one.drop_time.as_ref()),
            one.unanswered_count.to_string(),
            period.unwrap_or_else(|| "none".to_owned()),
        ]);
    }
    let document = json!({ "histories": Value::from_iter(histories.iter().map(history_document)) });
    output.data(&document, || table.text())
}

fn branch_warning(history: &DroppedHistory) -> Option<String> {
    let session = &history.pausing_session;
    let applies =
        history.unanswered_count > 0 && !session.is_empty() && *session != history.session;
    applies.then(|| {
        format!(
            "warning: these holds also apply on the branch of {session}, where a waiver does not lift them"
        )
    })
}

/// Reports the items and gaps that await an answer, each with the next command. It follows a change
/// that succeeded, so it never fails.
pub(crate) async fn note_unsettled(node: &Operator, output: Output) {
    let request = node.request(ListHoldsRequest::default(), None);
    let histories = match node.session().list_holds(request).await {
        Ok(response) => response.into_inner().histories,
        Err(status) => {
            let why = status.message();
            return output.note(&format!(
                "cannot list the holds: {why}\n  next: tidemark session answer-holds --list"
            ));
        }
    };
    for history in histories.iter().filter(|one| one.cause != "branch") {
        let (id, count) = (&history.session, history.unanswered_count);
        let command = format!("tidemark session answer-holds {id}");
        if count > 0 {
            output.note(&format!(
                "{id}: {count} dropped removals of access are on hold\n  next: {command} --list"
            ));
        }
        if let Some(warning) = branch_warning(history) {
            output.note(&warning);
        }
        if let Some(gap) = gap(history).filter(|_| !history.gap_accepted) {
            let period = gap.describe(&local_time::zone());
            let start = if history.cause == "promotion" {
                "start the old primary's nodes, or run "
            } else {
                ""
            };
            output.note(&format!(
                "{id}: access that was removed {period} may work again\n  next: {start}{command} \
                 --audit FILE; if no more records exist, two operators use --accept-gap"
            ));
        }
    }
}

async fn require_rolled_over(node: &Operator, session: &str) -> Result<(), Failure> {
    let message = GetEvidenceRequest {
        session: session.to_owned(),
        ..GetEvidenceRequest::default()
    };
    let request = node.request(message, None);
    let answer = read_response(node.session().get_evidence(request).await)?;
    let evidence = answer.evidence.unwrap_or_default();
    if evidence.rolled_over_time.is_none() {
        let what = format!("{session} has not been rolled over, so nothing is on hold");
        return Err(
            Failure::new(Exit::Refused, what).next(format!("tidemark session rollover {session}"))
        );
    }
    Ok(())
}
