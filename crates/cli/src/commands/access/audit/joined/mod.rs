//! The `audit` commands with `--archives`, which join files to the live trail or read them offline.

use proto::audit::v1::ListAuditTrailsRequest;

use super::args::TrailParts;
use crate::args::MaybeConnection;
use crate::exit::Failure;
use crate::operator::{Operator, read_response};
use crate::render::{Output, local_time};

pub(super) mod list;
pub(super) mod report;
pub(super) mod verify;

const UNSIGNED: &str =
    "warning: the files' signatures were not checked; pass --key HEX, from tidemark key list";

/// Connects to a node, unless the command has files and no profile. Either way it sets the zone.
pub(super) async fn connect(
    connection: &MaybeConnection,
    parts: &TrailParts,
    output: Output,
) -> Result<Option<Operator>, Failure> {
    if connection.profile.is_none() && !parts.archives.is_empty() {
        if let Some(zone) = &parts.time_zone {
            local_time::set_zone(zone.name());
        } else {
            local_time::use_utc();
            output.note("days and times are in UTC; pass --time-zone for the cluster's");
        }
        return Ok(None);
    }
    let connection = connection.get("read archives and exports offline with --archives PATH")?;
    match Operator::connect(&connection).await {
        Err(failure) if !parts.archives.is_empty() => Err(failure.next(
            "reach a node; or, to read only the files, run without --profile and TIDEMARK_PROFILE",
        )),
        connected => connected.map(Some),
    }
}

fn print_warnings(warnings: &[String], output: Output) {
    for warning in warnings {
        output.note(&format!("warning: {warning}"));
    }
}

/// The number of the first record in the node's export of the main line.
async fn live_start(node: &Operator) -> Result<u64, Failure> {
    let request = node.request(ListAuditTrailsRequest {}, None);
    let trails = read_response(node.audit().list_audit_trails(request).await)?.trails;
    let main = trails.iter().filter(|trail| trail.name == "main");
    let mut start = 0;
    for gap in main.flat_map(|trail| &trail.gaps) {
        if gap.first_sequence <= start {
            start = start.max(gap.end_sequence());
        }
    }
    Ok(start)
}
