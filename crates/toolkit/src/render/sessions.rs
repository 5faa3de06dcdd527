//! Converts sessions and discarded changes from API messages to report rows.

use evidence::rows::{Answered, Change, ClientLogouts, SessionRow};
use proto::ErrorReason;
use proto::operator::v1::{Answer, Evidence, MustRepeat, Session, SessionEntry};
use serde_json::{Value, json};

use crate::exit::Failure;
use crate::render::{Table, wire};

/// The failure of a command that stops until these must-repeat items are answered.
pub fn unanswered_failure<'a>(
    what: String,
    items: impl IntoIterator<Item = &'a MustRepeat>,
) -> Failure {
    Failure::pre_check(what)
        .with_reason(ErrorReason::MustRepeatUnanswered.as_str())
        .with_detail("items", items.into_iter().map(item_document).collect())
}

fn item_document(item: &MustRepeat) -> Value {
    let row = item.change.as_ref().map(change).unwrap_or_default();
    json!({
        "item": item.item, "kind": row.kind, "account": row.account, "at": row.at, "by": row.by,
        "reason": item.reason,
    })
}

/// A listed session as a row of the report.
pub fn session_row(entry: &SessionEntry) -> Option<SessionRow> {
    let session = entry.session.as_ref()?;
    Some(SessionRow {
        session: session.session.clone(),
        centre: session.centre.clone(),
        role: wire::centre_role(session.centre_role).to_owned(),
        opens: wire::local(session.open_time.as_ref()),
        closes: wire::local(session.close_time.as_ref()),
        source: session.source.clone(),
        stage: wire::stage(session.stage).to_owned(),
    })
}

/// The session's stage in words, with the way in which it ended, and whether it is a shadow drill.
pub fn stage_text(session: &Session) -> String {
    let stage = match session.ending.as_str() {
        "missed" => "missed",
        "withdrawn" => "withdrawn, but not given up",
        "cancelled" => "cancelled",
        "fenced" => "abandoned (secondary fenced)",
        "lost" => "abandoned (the secondary was lost)",
        "split-brain" => "abandoned (split brain accepted)",
        _ => wire::stage(session.stage),
    };
    match session.shadow {
        true => format!("{stage} (shadow drill)"),
        false => stage.to_owned(),
    }
}

/// The operators who approved opening the session, and those whose approvals no longer count.
pub fn approvers_text(entry: &SessionEntry) -> String {
    let valid = match entry.approvers.as_slice() {
        [] => "nobody".to_owned(),
        names => names.join(", "),
    };
    match entry.lapsed_approvers.as_slice() {
        [] => valid,
        names => format!("{valid} (no longer valid: {})", names.join(", ")),
    }
}

/// A change as the report shows it.
pub fn change(change: &proto::operator::v1::Change) -> Change {
    Change {
        kind: change.kind.clone(),
        account: change.account.clone(),
        at: wire::local(change.time.as_ref()),
        by: change.actor.clone(),
    }
}

/// The must-repeat items with their decisions.
pub fn answered(evidence: &Evidence) -> Vec<Answered> {
    evidence
        .answered
        .iter()
        .filter_map(|row| {
            let item = row.item.as_ref()?;
            Some(Answered {
                item: item.item.clone(),
                change: item.change.as_ref().map(change).unwrap_or_default(),
                answer: match row.answer() {
                    Answer::Repeat => "repeated",
                    Answer::Waive => "waived",
                    Answer::Unspecified | Answer::Hold => "unanswered",
                }
                .to_owned(),
                reason: row.reason.clone(),
                detail: match item.change.as_ref().map(|change| change.kind.as_str()) {
                    Some("AuthenticatorRemoval") => item.reason.clone(),
                    Some(_) | None => String::new(),
                },
            })
        })
        .collect()
}

/// A branch's back-channel logouts as the reports show them.
pub fn logouts(clients: &[proto::operator::v1::ClientLogouts]) -> Vec<ClientLogouts> {
    let rows = clients.iter().map(|client| ClientLogouts {
        client: client.application.clone(),
        ended: client.ended_count,
        confirmed: client.confirmed_count,
        pending: client.pending_count,
        failed: client.failed_count,
        no_uri: client.no_uri_count,
    });
    rows.collect()
}

/// Formats logouts as a table with its warning, to append to other text. Empty without any.
pub fn logouts_text(rows: &[ClientLogouts]) -> String {
    if rows.is_empty() {
        return String::new();
    }
    let headings = ClientLogouts::HEADINGS.map(str::to_uppercase);
    let mut table = Table::new(&headings.each_ref().map(String::as_str));
    for row in rows {
        table.row(row.cells());
    }
    let warning = ClientLogouts::warning(rows).map(|text| format!("WARNING  {text}\n"));
    let (table, warning) = (table.text(), warning.unwrap_or_default());
    format!("\n\n{table}\n\n{warning}{}", ClientLogouts::CAVEAT)
}

/// The kinds of must-repeat item whose repeat can revoke all of an account's 2FA.
const REVOKING_KINDS: [&str; 5] = [
    "OtpRevocation",
    "PasswordCompromised",
    "PasswordReset",
    "ChannelCompromised",
    "ChannelReset",
];

/// Formats must-repeat items as a table, with a note on repeats that remove more than their item.
pub fn must_repeat_table(items: &[MustRepeat]) -> String {
    let mut table = Table::new(&["ITEM", "KIND", "ACCOUNT", "AT", "BY", "REASON"]);
    for item in items {
        let row = item.change.as_ref().map(change).unwrap_or_default();
        table.row([
            item.item.clone(),
            row.kind,
            row.account,
            row.at,
            row.by,
            item.reason.clone(),
        ]);
    }
    let mut text = table.text();
    let mut changes = items.iter().filter_map(|item| item.change.as_ref());
    if changes.any(|change| REVOKING_KINDS.contains(&change.kind.as_str())) {
        text.push_str(
            "\nRepeating a change to an authenticator, or to the password for two-factor login, \
             revokes that password, and every authenticator and recovery code.",
        );
    }
    text
}
