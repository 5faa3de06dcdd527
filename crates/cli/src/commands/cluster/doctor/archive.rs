//! Writes the support archive: a ZIP file with every node's status and the checks' results.
//!
//! Sentences can name accounts, operators, addresses and the reasons that people typed, so none is
//! copied. Every value is chosen here: numbers, times, digests, versions, fixed codes, and the names
//! of the cluster, its centres and its lines. A new field of the status stays out until it is added.

use std::io::{self, Cursor, Write as _};
use std::path::Path;

use proto::operator::v1::{GetStatusResponse, HealthFinding, LineStatus, NodeStatus};
use serde_json::{Value, json};
use zip::ZipWriter;
use zip::write::SimpleFileOptions;

use super::{Check, NodeProbe};
use crate::commands::cluster::status::answers::{impact_name, state_name};
use crate::exit::{Failure, file_failure};
use crate::render::wire;

/// Refuses a path that exists, before the checks take their time.
pub(super) fn check_unused(path: &Path) -> Result<(), Failure> {
    if path.symlink_metadata().is_ok() {
        let what = format!("{} already exists", path.display());
        return Err(Failure::pre_check(what).next("choose another name for the support archive"));
    }
    Ok(())
}

pub(super) fn write(
    path: &Path,
    probes: &[NodeProbe<'_>],
    checks: &[Check],
) -> Result<(), Failure> {
    let mut files = vec![("checks.json".to_owned(), checks_document(checks))];
    for probe in probes {
        let document = json!({
            "responded": probe.answer.is_ok(),
            "took_ms": u64::try_from(probe.took.as_millis()).unwrap_or(u64::MAX),
            "status": probe.answer.as_ref().ok().map(status_document),
        });
        files.push((format!("node-{}.json", probe.node.id), document));
    }
    save(path, &files).map_err(|error| file_failure("write", path, &error))
}

/// The file appears whole or not at all, and only its owner can read it.
fn save(path: &Path, files: &[(String, Value)]) -> io::Result<()> {
    let mut archive = ZipWriter::new(Cursor::new(Vec::new()));
    for (name, document) in files {
        archive.start_file(name, SimpleFileOptions::default())?;
        archive.write_all(&serde_json::to_vec_pretty(document)?)?;
    }
    let bytes = archive.finish()?.into_inner();
    let path = std::path::absolute(path)?;
    let mut file = tempfile::NamedTempFile::new_in(path.parent().unwrap_or(&path))?;
    file.write_all(&bytes)?;
    file.as_file().sync_all()?;
    file.persist_noclobber(&path)?;
    Ok(())
}

fn checks_document(checks: &[Check]) -> Value {
    let check = |check: &Check| {
        json!({
            "check": check.name, "verdict": check.level.word(),
            "code": check.code(), "note": check.is_note(),
        })
    };
    let checks: Vec<Value> = checks.iter().map(check).collect();
    json!({ "cli_version": env!("CARGO_PKG_VERSION"), "checks": checks })
}

fn time(at: Option<&prost_types::Timestamp>) -> Option<String> {
    at.map(|at| wire::local(Some(at)))
}

fn status_document(status: &GetStatusResponse) -> Value {
    let assessment = status.assessment.clone().unwrap_or_default();
    let findings: Vec<Value> = assessment.findings.iter().map(finding_document).collect();
    let nodes: Vec<Value> = status.nodes.iter().map(node_document).collect();
    let centres = status.centres.iter().map(|centre| {
        let role = wire::centre_role(centre.role);
        json!({ "centre": centre.centre, "role": role, "serving": centre.serving })
    });
    let centres: Vec<Value> = centres.collect();
    let protection = status.protection.as_ref().map(|found| {
        json!({
            "mode": found.mode().as_str_name(),
            "degraded_since": time(found.degraded_time.as_ref()),
            "degraded_count": found.degraded_count,
            "degraded_ms": found.degraded_ms,
            "unconfirmed": found.unconfirmed_count,
        })
    });
    let witness = status.witness.as_ref().map(|found| {
        json!({
            "mode": found.settings.as_ref().map(|settings| settings.mode().as_str_name()),
            "grant": found.grant().as_str_name(),
            "sequence": found.sequence,
            "overridden": found.overridden,
            "standing_order_signers": found.standing_order_signers.len(),
            "automatic_promotion_blocked": !found.automatic_blocker.is_empty(),
        })
    });
    let session = status.session.as_ref().map(|found| {
        json!({
            "centre": found.centre,
            "stage": wire::stage(found.stage),
            "serving": found.serving,
            "opens": time(found.open_time.as_ref()),
            "closes": time(found.close_time.as_ref()),
        })
    });
    let backup = status.backup.as_ref();
    json!({
        "cluster": status.cluster,
        "node": status.node_id,
        "clock": time(status.clock_time.as_ref()),
        "rules_version": status.rules_version,
        "verdict": status.verdict().as_str_name(),
        "can_log_in": assessment.login.as_ref().map(state_name),
        "is_protected": assessment.protection.as_ref().map(state_name),
        "findings": findings,
        "digests_differ": status.digests_differ,
        "promoted_centre": status.promoted_centre,
        "centres": centres,
        "nodes": nodes,
        "session": session,
        "protection": protection,
        "witness": witness,
        "last_backup": time(backup.and_then(|found| found.last_time.as_ref())),
        "verified_backup": time(backup.and_then(|found| found.verified_time.as_ref())),
        "waiting_notices": status.mail.as_ref().map(|mail| mail.waiting_count),
        "waiting_approvals": status.pending_acts.len(),
        "holds": status.held_count,
    })
}

fn finding_document(finding: &HealthFinding) -> Value {
    json!({
        "code": finding.code,
        "check": finding.check,
        "impact": impact_name(finding),
        "since": time(finding.since_time.as_ref()),
        "nodes": finding.node_ids,
    })
}

fn node_document(node: &NodeStatus) -> Value {
    let lines: Vec<Value> = node.lines.iter().map(line_document).collect();
    json!({
        "node": node.node_id,
        "centre": node.centre,
        "version": node.version,
        "reachable": node.reachable,
        "heard_ms": node.heard_ms,
        "round_trip_us": node.round_trip_us,
        "clock_ahead_ms": node.clock_ahead_ms,
        "canary_age_ms": node.canary_age_ms,
        "disk_free_bytes": node.disk_free_bytes,
        "disk_total_bytes": node.disk_total_bytes,
        "disk_growth_bytes_per_day": node.disk_growth_bytes_per_day,
        "frozen": node.frozen,
        "stalled": !node.stalls.is_empty(),
        "fence_hook": node.fence_hook,
        "lines": lines,
    })
}

fn line_document(line: &LineStatus) -> Value {
    let reference = line.line.as_ref();
    // A branch's name contains its session's id, which operators choose freely.
    let kind = reference.and_then(|name| name.line.split('/').next());
    json!({
        "line": kind,
        "epoch": reference.map(|name| name.epoch),
        "shadow": line.shadow,
        "role": line.role().as_str_name(),
        "leader": line.leader_node_id,
        "applied": line.applied_log_id.as_ref().map(wire::log_id),
        "digest": line.digests.as_ref().map(|digests| &digests.full),
    })
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use proto::line::v1::LineReference;
    use proto::operator::v1::{
        Assessment, HealthAnswer, NextStep, NodeCertificate, PendingAct, Session, WitnessStatus,
    };

    use super::super::Level;
    use super::*;

    const PERSON: &str = "chan@example.com";

    #[test]
    fn no_sentence_or_name_of_a_person_reaches_the_archive() {
        let person = || PERSON.to_owned();
        let step = NextStep {
            text: person(),
            check_first: person(),
            command: vec![person()],
            ..NextStep::default()
        };
        let mut status = GetStatusResponse {
            summary: person(),
            reasons: vec![format!("{PERSON}: is on hold")],
            pending_acts: vec![PendingAct {
                about: person(),
                ..PendingAct::default()
            }],
            session: Some(Session {
                session: person(),
                purpose: person(),
                ..Session::default()
            }),
            witness: Some(WitnessStatus {
                standing_order_signers: vec![person()],
                automatic_blocker: person(),
                ..WitnessStatus::default()
            }),
            nodes: vec![NodeStatus {
                version: "0.6.0".to_owned(),
                key_problem: person(),
                certificates: vec![NodeCertificate {
                    name: person(),
                    ..NodeCertificate::default()
                }],
                lines: vec![LineStatus {
                    line: Some(LineReference {
                        line: format!("branch/{PERSON}/00"),
                        ..LineReference::default()
                    }),
                    ..LineStatus::default()
                }],
                ..NodeStatus::default()
            }],
            ..GetStatusResponse::default()
        };
        status.assessment = Some(Assessment {
            login: Some(HealthAnswer {
                text: person(),
                ..HealthAnswer::default()
            }),
            next: Some(step.clone()),
            findings: vec![HealthFinding {
                code: "REMOVAL_HELD".to_owned(),
                effect: person(),
                observed: person(),
                next: Some(step),
                ..HealthFinding::default()
            }],
            ..Assessment::default()
        });
        let checks = checks_document(&[Check::problem(Level::Warning, "holds", PERSON, PERSON)]);
        let all = format!("{}{checks}", status_document(&status));
        assert!(!all.contains(PERSON), "{all}");
        for kept in ["REMOVAL_HELD", "0.6.0", "WARNING"] {
            assert!(all.contains(kept), "{kept}: {all}");
        }
    }

    #[test]
    fn the_archive_is_private_and_never_replaces_a_file() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("support.zip");
        assert_eq!(check_unused(&path), Ok(()));
        save(&path, &[("a.json".to_owned(), json!(7))]).unwrap();
        let mode = path.metadata().unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o600);

        assert!(check_unused(&path).is_err());
        assert!(save(&path, &[]).is_err());
        let mut archive = zip::ZipArchive::new(std::fs::File::open(&path).unwrap()).unwrap();
        let content = io::read_to_string(archive.by_index(0).unwrap()).unwrap();
        assert_eq!(content, "7");
        assert_eq!(std::fs::read_dir(folder.path()).unwrap().count(), 1);
    }
}
