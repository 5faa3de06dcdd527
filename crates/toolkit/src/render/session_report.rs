//! Renders a session's finalised evidence, for `session report` and a live drill's folder.

use std::path::Path;

use evidence::markdown::markdown_document;
use evidence::rows::Answered;
use proto::operator::v1::{Change, Evidence, PlanStage, Session};
use serde::Serialize;
use serde_json::json;

use super::sessions::{answered, change, logouts, logouts_text, stage_text};
use super::wire::{self, log_position};
use super::{Table, unplanned};
use crate::exit::{Exit, Failure, file_failure};

/// Writes `report.json` and `report.md`.
pub fn write_files(folder: &Path, session: &str, evidence: &Evidence) -> Result<(), Failure> {
    std::fs::create_dir_all(folder).map_err(|error| file_failure("make", folder, &error))?;
    let json = serde_json::to_string_pretty(&document(session, evidence))
        .map_err(|error| Failure::internal(format!("cannot write JSON: {error}")))?;
    for (name, content) in [
        ("report.json", json),
        ("report.md", markdown_document(&text(session, evidence))),
    ] {
        let path = folder.join(name);
        std::fs::write(&path, content).map_err(|error| file_failure("write", &path, &error))?;
    }
    Ok(())
}

/// Fails with exit code 6 if the session's evidence or some of its changes are lost.
pub fn require_complete(session: &str, evidence: &Evidence) -> Result<(), Failure> {
    // A shadow drill changes nothing that could be lost.
    let pausing = evidence.session.as_ref().filter(|session| !session.shadow);
    let stage = pausing.map(Session::stage);
    if stage == Some(PlanStage::Abandoned) && !evidence.not_available.is_empty() {
        let what = format!("{session}: {}", evidence.not_available);
        return Err(Failure::new(Exit::Loss, what));
    }
    let opened = evidence.session.as_ref();
    if unplanned::is_lossy(opened.and_then(|session| session.unplanned.as_ref())) {
        let what = format!(
            "{session}: the session used {} changes that are not on the main line and are lost; \
                     the report lists them",
            evidence.lost.len()
        );
        return Err(Failure::new(Exit::Loss, what));
    }
    Ok(())
}

/// The report as JSON.
pub fn document(session: &str, evidence: &Evidence) -> serde_json::Value {
    let boundary = evidence.boundary.clone().unwrap_or_default();
    let closed = evidence.closed_digests.clone().unwrap_or_default();
    json!({
        "schema": "tidemark.session-report/1",
        "session": session,
        "boundary": {
            "log_id": boundary.log_id.as_ref().map(wire::log_id),
            "epoch": boundary.line.as_ref().map(|line| line.epoch),
            "full_digest": boundary.digests.map(|digests| digests.full),
        },
        "closed": {
            "log_id": evidence.closed_log_id.as_ref().map(wire::log_id),
            "at": wire::local(evidence.closed_time.as_ref()),
            "account_digest": closed.account,
            "full_digest": closed.full,
        },
        "audit": { "head": evidence.audit_head, "count": evidence.audit_count },
        "rolled_over_at": wire::local(evidence.rolled_over_time.as_ref()),
        "gap_accepted": evidence.gap_accepted,
        "ending": evidence.session.as_ref().map(|session| &session.ending),
        "not_available": evidence.not_available,
        "forgotten": evidence.forgotten.iter().map(change).collect::<Vec<_>>(),
        "forgotten_count": evidence.forgotten_count,
        "partial": is_partial(evidence),
        "must_repeat": decided_items(evidence),
        "unlisted_count": evidence.unlisted_count,
        "logouts": logouts(&evidence.logouts),
        "unplanned": evidence
            .session
            .as_ref()
            .and_then(|session| session.unplanned.as_ref())
            .map(unplanned::document),
        "lost": evidence.lost.iter().map(change).collect::<Vec<_>>(),
    })
}

/// The report as text.
pub fn text(session: &str, evidence: &Evidence) -> String {
    let ended = evidence.session.as_ref();
    let ended = ended.filter(|found| !found.ending.is_empty() && evidence.closed_time.is_none());
    if let Some(ended) = ended {
        let (stage, reason) = (stage_text(ended), &ended.ending_reason);
        let why = match evidence.not_available.as_str() {
            "" => "no branch ran",
            why => why,
        };
        return format!(
            "# Session {session}\n\nStage: {stage}\nReason: {reason}\n\n\
             The session's changes are not available: {why}"
        );
    }
    let boundary = evidence.boundary.clone().unwrap_or_default();
    let mut text = format!(
        "# Session {session}\n\nBoundary {}, digest {}\nClosed {}, rolled over {}\n\
         Audit of the branch: {} events, head {}\n\n",
        log_position(boundary.log_id),
        boundary
            .digests
            .map(|digests| digests.full)
            .unwrap_or_default(),
        wire::local(evidence.closed_time.as_ref()),
        wire::local(evidence.rolled_over_time.as_ref()),
        evidence.audit_count,
        evidence.audit_head,
    );
    if !evidence.gap_accepted.is_empty() {
        // An abandoned session stores its reason in the same field.
        let label = match evidence.session.as_ref().map(Session::stage) {
            Some(PlanStage::Abandoned) => "Ended without a rollover",
            Some(_) | None => "Audit gap accepted",
        };
        text.push_str(&format!("{label}: {}\n\n", evidence.gap_accepted));
    }
    if evidence.not_available.is_empty() {
        text.push_str(&discarded_changes(session, evidence));
    } else {
        let why = &evidence.not_available;
        text.push_str(&format!("The session's changes are not available: {why}"));
    }
    if !evidence.logouts.is_empty() {
        text.push_str("\n\n## Logouts from applications");
        text.push_str(&logouts_text(&logouts(&evidence.logouts)));
    }
    let opened = evidence.session.as_ref();
    if let Some(how) = opened.and_then(|session| session.unplanned.as_ref()) {
        text.push_str(&format!(
            "\n\
                 \n\
                 ## Opening\n\
                 \n\
                 {}\n\
                 \n\
                 Changes used by the session but missing from the main line: {}\n\
                 \n",
            unplanned::text(how),
            evidence.lost.len()
        ));
        text.push_str(&changes_table(&evidence.lost));
    }
    text
}

fn changes_table(changes: &[Change]) -> String {
    let mut table = Table::new(&["KIND", "ACCOUNT", "AT", "BY"]);
    for row in changes.iter().map(change) {
        table.row([row.kind, row.account, row.at, row.by]);
    }
    table.text()
}

fn is_partial(evidence: &Evidence) -> bool {
    (evidence.forgotten.len() as u64) < evidence.forgotten_count
}

/// A must-repeat item with its decision.
#[derive(Serialize)]
struct DecidedItem {
    #[serde(flatten)]
    row: Answered,
    /// The node's description, which names a removed role or authenticator.
    detail: String,
}

fn decided_items(evidence: &Evidence) -> Vec<DecidedItem> {
    let items = evidence.answered.iter().filter_map(|row| row.item.as_ref());
    let pairs = answered(evidence).into_iter().zip(items);
    Vec::from_iter(pairs.map(|(row, item)| DecidedItem {
        row,
        detail: item.reason.clone(),
    }))
}

/// Lists the discarded changes and the must-repeat items.
fn discarded_changes(session: &str, evidence: &Evidence) -> String {
    let mut text = format!("## Discarded changes: {}\n\n", evidence.forgotten_count);
    if is_partial(evidence) {
        text.push_str(&format!(
            "PARTIAL: {} are listed. No reachable node has all of the branch's audit records.\n\n",
            evidence.forgotten.len()
        ));
    }
    text.push_str(&changes_table(&evidence.forgotten));
    let answered = decided_items(evidence);
    let unlisted = evidence.unlisted_count;
    let count = unlisted.saturating_add(answered.len() as u64);
    text.push_str(&format!("\n\n## To repeat: {count}\n\n"));
    if unlisted > 0 {
        text.push_str(&format!(
            "Not listed here: {unlisted}. The rollover put them on hold. For those without an \
             answer, run tidemark session answer-holds {session} --list\n\n"
        ));
    }
    let mut table = Table::new(&["ITEM", "KIND", "ACCOUNT", "DETAIL", "DECISION", "REASON"]);
    for DecidedItem { row, detail } in answered {
        table.row([
            row.item,
            row.change.kind,
            row.change.account,
            detail,
            row.answer,
            row.reason,
        ]);
    }
    text.push_str(&table.text());
    text
}

#[cfg(test)]
mod tests {
    use proto::operator::v1::{AnsweredItem, MustRepeat};

    use super::*;

    #[test]
    fn the_report_counts_the_items_that_it_does_not_list() {
        let evidence = Evidence {
            unlisted_count: 7,
            ..Evidence::default()
        };
        assert!(text("S2", &evidence).contains("To repeat: 7\n\nNot listed here: 7."));
        assert_eq!(document("S2", &evidence)["unlisted_count"], 7);
    }

    #[test]
    fn the_report_names_a_removed_role_and_a_removed_authenticator() {
        let details = ["the role ccms/dealer was removed", "passkey 7 was removed"];
        let item = |detail: &str| AnsweredItem {
            item: Some(MustRepeat {
                reason: detail.to_owned(),
                ..MustRepeat::default()
            }),
            ..AnsweredItem::default()
        };
        let evidence = Evidence {
            answered: Vec::from(details.map(item)),
            ..Evidence::default()
        };
        let (report, json) = (text("S2", &evidence), document("S2", &evidence));
        for (index, detail) in details.into_iter().enumerate() {
            assert!(report.contains(detail), "{report}");
            assert_eq!(json["must_repeat"][index]["detail"], detail);
            assert_eq!(json["must_repeat"][index]["answer"], "unanswered");
        }
    }
}
