//! Keeps `centre promote` from reporting a centre as the primary when only its own nodes think so.

use std::time::Duration;

use futures::future::join_all;
use proto::operator::v1::{CentreRole, GetStatusResponse};

use super::release::release_command;
use crate::args::Connection;
use crate::exit::{Exit, Failure};
use crate::operator::Operator;
use crate::profile::Profile;

/// How long the other centre's nodes are waited for.
const RESPONSE_MAX: Duration = Duration::from_secs(2);

/// Refuses if `status`, from a node of `centre`, shows that another centre was promoted.
pub(super) fn refuse_if_stopped(status: &GetStatusResponse, centre: &str) -> Result<(), Failure> {
    match status.promoted_centre.as_str() {
        promoted if promoted.is_empty() || promoted == centre => Ok(()),
        promoted => Err(replaced(centre, promoted)),
    }
}

/// The result for a centre whose node reports that it is the primary already. That node may have
/// been down or cut off during a promotion, so the other nodes are checked for a later epoch.
pub(super) async fn already_primary(
    connection: &Connection,
    status: &GetStatusResponse,
    centre: &str,
) -> Failure {
    let others = statuses_elsewhere(connection, centre).await;
    let later = others.iter().filter(|other| epoch(other) > epoch(status));
    let primary = later.max_by_key(|other| epoch(other)).and_then(|other| {
        let mut centres = other.centres.iter();
        centres.find(|one| one.role() == CentreRole::Primary && one.centre != centre)
    });
    if let Some(primary) = primary {
        return replaced(centre, &primary.centre);
    }
    if status.sealed_epoch > 0 {
        let what = format!("{centre} is frozen for a promotion of the other centre");
        return Failure::pre_check(what).next(format!(
            "finish that promotion, or run {}",
            release_command(centre)
        ));
    }
    Failure::new(Exit::Already, format!("{centre} is the primary"))
}

fn replaced(centre: &str, promoted: &str) -> Failure {
    Failure::pre_check(format!(
        "{centre} is no longer the primary: {promoted} was promoted in its place; nothing was changed"
    ))
    .next(format!(
        "tidemark centre reinstate --centre {centre}, then tidemark centre switchover --to {centre}"
    ))
}

/// The epoch of the responding node's main line.
fn epoch(status: &GetStatusResponse) -> u64 {
    let main = status.lines.first().and_then(|main| main.line.as_ref());
    main.map_or(0, |line| line.epoch)
}

/// The statuses of the nodes outside `centre` that respond in time.
async fn statuses_elsewhere(connection: &Connection, centre: &str) -> Vec<GetStatusResponse> {
    let Ok(profile) = Profile::read(&connection.profile) else {
        return Vec::new();
    };
    let any_node = Connection {
        node: None,
        ..connection.clone()
    };
    let nodes = Operator::each(&any_node, &profile).unwrap_or_default();
    let elsewhere = nodes.iter().zip(profile.nodes());
    let calls = elsewhere
        .filter(|(_, listed)| listed.centre.as_str() != centre)
        .map(|(node, _)| tokio::time::timeout(RESPONSE_MAX, node.status()));
    let responses = join_all(calls).await;
    responses.into_iter().flatten().flatten().collect()
}
