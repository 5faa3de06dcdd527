//! `drill list`: every drill that has ended or was missed, with its verdict.

use serde_json::json;

use crate::args::Connection;
use crate::exit::Failure;
use crate::operator::Operator;
pub(crate) use crate::operator::queries::drills as recorded;
use crate::render::{Output, Table, or_dash, wire};
use evidence::Verdict;

pub(super) async fn run(connection: &Connection, output: Output) -> Result<(), Failure> {
    let node = Operator::connect(connection).await?;
    let mut documents = Vec::new();
    let columns = [
        "ENDED", "KIND", "SESSION", "VERDICT", "BY", "BUNDLE", "DETAIL",
    ];
    let mut table = Table::new(&columns);
    for drill in recorded(&node).await?.drills {
        let result = drill.result.unwrap_or_default();
        let ended = wire::local(drill.end_time.as_ref());
        let untested = Verdict::NotTested.word();
        let verdict = match drill.missed {
            true => "MISSED",
            // This marks a drill without any login, or without a runner.
            false if !result.passed && result.not_tested() => untested,
            false => Verdict::of(result.passed).word(),
        };
        let session = Some(result.session.as_str()).filter(|id| !id.is_empty());
        let in_json = match verdict == untested {
            true => json!(Verdict::NotTested),
            false => json!(verdict),
        };
        documents.push(json!({
            "ended": ended, "kind": result.kind, "session": session, "verdict": in_json,
            "by": drill.actor, "bundle_digest": result.bundle_digest, "detail": result.detail,
            "missed": drill.missed,
        }));
        table.row([
            ended.as_str(),
            &result.kind,
            session.unwrap_or("-"),
            verdict,
            or_dash(&drill.actor),
            result.bundle_digest.get(..12).unwrap_or("-"),
            &result.detail,
        ]);
    }
    output.list(&documents, || table)
}
