//! A drill's checks on this node: whether it could serve logins and restart, and its files of a
//! finished branch.

use std::io;
use std::path::Path;
use std::sync::Arc;

use consensus::cluster::monitor::facts::CertificateExpiry;
use consensus::storage::{files, layout};
use credential::keys::associated::AssociatedData;
use domain::drill::checks::check_secrets;
use domain::drill::statement::{BranchFiles, Readiness, Tally};
use domain::{SessionId, State, UnixMs};

use super::attest::{finalised, off_runtime, registered_nodes, unavailable};
use crate::config::certificates;
use crate::convert::status::Refusal;
use crate::edge::Edge;

const CARD_ANCHORS: &str = "anchor/cards";

/// Checks what this node needs in order to serve the state of the session's branch.
pub(super) async fn readiness(edge: &Edge, session: &SessionId) -> Result<Readiness, Refusal> {
    let state = super::branch_state(edge, session).ok_or_else(|| Refusal::AuditUnavailable {
        why: format!("this node does not run the branch of {session}"),
    })?;
    let (task_edge, task_state) = (edge.clone(), Arc::clone(&state));
    let secrets = off_runtime(move || {
        check_secrets(&task_state, |place, ciphertext| {
            let associated = AssociatedData::for_place(place);
            let decrypted = task_edge.keyring().decrypt(ciphertext, &associated);
            decrypted.map(drop).map_err(|error| error.to_string())
        })
    });
    let (secrets, relay) = tokio::join!(secrets, edge.parts().outbox.check_relay());
    let mut mail = Tally::default();
    if let Some(result) = relay {
        mail.add(result.map_err(|error| error.to_string()));
    }
    let node = edge.node();
    let (main, mut witness) = (node.main().state(), Tally::default());
    if let Some(witnessing) = main.witness() {
        witness.add(node.witness().probe(witnessing.settings()).await.map(drop));
    }
    let expiries = node.monitor().facts().certificates;
    let members = node.centre().into_iter().flat_map(|centre| centre.nodes);
    Ok(Readiness {
        nodes: members.map(|member| member.id.0).collect(),
        secrets: secrets?,
        // TLS uses the machine's time, even if the cluster's clock is simulated.
        certificates: check_certificates(&expiries, node.base_time()),
        cards: check_cards(edge, &state, &expiries),
        mail,
        witness,
    })
}

/// Checks certificate expiry. Every certificate in a chain must be valid, but a file of trust
/// anchors needs only one valid anchor.
fn check_certificates(all: &[CertificateExpiry], now: UnixMs) -> Tally {
    let mut tally = Tally::default();
    for (name, earliest) in certificates::earliest(all) {
        if name == CARD_ANCHORS || name.starts_with("caller/") {
            continue;
        }
        let has_expired = match name.starts_with("anchor/") {
            true => certificates::expired_anchors(all, now).any(|(file, _)| file == name),
            false => earliest < now,
        };
        tally.add(require(!has_expired, || format!("{name} has expired")));
    }
    tally
}

fn check_cards(edge: &Edge, state: &State, expiries: &[CertificateExpiry]) -> Tally {
    let (now, anchors) = (edge.now(state), edge.parts().anchors.get());
    let zone = &state.calendar().zone;
    let mut tally = Tally::default();
    for anchor in expiries.iter().filter(|one| one.name == CARD_ANCHORS) {
        tally.add(require(now <= anchor.not_after, || {
            format!("a card anchor expired at {}", zone.format(anchor.not_after))
        }));
    }
    let trusted = state.revocations().filter(|list| anchors.trusts(list));
    for list in trusted.filter(|list| !list.is_superseded(state, now)) {
        tally.add(require(now < list.next_update, || {
            let due = zone.format(list.next_update);
            format!(
                "the next revocation list of {} was due at {due}",
                list.title()
            )
        }));
    }
    if state.policy().revocation_list_required {
        for anchor in anchors.issuers() {
            tally.add(require(state.revocation_list(&anchor.id).is_some(), || {
                format!("no revocation list of {anchor} is installed")
            }));
        }
    }
    tally
}

fn require(holds: bool, problem: impl FnOnce() -> String) -> Result<(), String> {
    holds.then_some(()).ok_or_else(problem)
}

/// Lists the files that this node still has of a finished branch, and tests that its keys unwrap.
pub(super) async fn branch_files(edge: &Edge, session: &SessionId) -> Result<BranchFiles, Refusal> {
    let node = edge.node();
    let state = node.main().state();
    // Require that this node has applied the session's end. A lagging node may not have written the
    // branch's files yet, and would wrongly appear to have deleted them.
    let plan = state.plan(session).filter(|plan| plan.branch_is_over());
    let plan = plan.ok_or_else(|| Refusal::AuditUnavailable {
        why: format!("this node has not applied the end of {session}"),
    })?;
    let mut unwrap = Tally::default();
    if let Some(found) = edge.keys().test_unwrap().await {
        unwrap.add(require(found.problem.is_empty(), || found.problem.clone()));
    }
    let (data, id) = (node.data().to_owned(), session.clone());
    let left = off_runtime(move || files_of(&data, &id)).await?;
    let mut has_audit_trail = None;
    if let Some(evidence) = finalised(plan).filter(|_| node.is_at(&plan.session.centre)) {
        let branch = node.branches().branch_reference(session, evidence.genesis);
        let found = node
            .audit()
            .has_audit(&branch, evidence.audit_from, &evidence.audit);
        has_audit_trail = Some(found.await.map_err(unavailable)?);
    }
    Ok(BranchFiles {
        nodes: registered_nodes(edge),
        left: left.map_err(Refusal::internal)?,
        has_audit_trail,
        unwrap,
    })
}

/// Lists the branch's files. It reads the disk directly, because the node's own record of its lines
/// could be wrong.
fn files_of(data: &Path, session: &SessionId) -> io::Result<Vec<String>> {
    let genesis = format!("{session}.genesis");
    let mut found = Vec::new();
    for folder in ["wal", "snapshots", "genesis"] {
        let entries = match files::read_dir(data.join(folder)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
            entries => entries?,
        };
        for entry in entries {
            let name = entry?.file_name().to_string_lossy().into_owned();
            if name == genesis || layout::branch_session(&name).as_ref() == Some(session) {
                found.push(format!("{folder}/{name}"));
            }
        }
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_expired_link_fails_a_chain_but_one_valid_anchor_is_enough() {
        let expiries = [
            ("node", 5),
            ("node", 20),
            ("anchor/peer", 5),
            ("anchor/peer", 20),
            ("anchor/front", 5),
            ("caller/operator/alice", 5),
        ]
        .map(|(name, ms)| CertificateExpiry {
            name: name.to_owned(),
            not_before: UnixMs(0),
            not_after: UnixMs(ms),
        });
        assert_eq!(check_certificates(&expiries, UnixMs(1)).failed, 0);
        let tally = check_certificates(&expiries, UnixMs(10));
        assert_eq!(tally.checked, 3);
        assert_eq!(
            tally.problems,
            ["anchor/front has expired", "node has expired"]
        );
    }
}
