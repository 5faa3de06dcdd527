//! `centre release`: unfreezes a centre after a promotion that was not completed.

use futures::future::join_all;
use proto::operator::v1::{ReleaseSealsRequest, ReleaseSealsResponse};

use super::args::Release;
use crate::args::Connection;
use crate::commands::cluster::format::listed;
use crate::exit::Failure;
use crate::operator::{Operator, read_response};
use crate::profile::Profile;
use crate::render::Output;

/// Unfreezes the centre's nodes.
///
/// # Errors
/// The failure, with its exit code.
pub(super) async fn run(flags: &Release, output: Output) -> Result<(), Failure> {
    let node = Operator::connect_at(&flags.connection, &flags.centre).await?;
    output.note(&super::topology(&node.status().await?));
    if flags.dry_run {
        return would_release(flags, output).await;
    }
    let answer = read_response(unfreeze(&node, &flags.reason).await)?;
    let document = serde_json::json!({ "released": answer.node_ids });
    output.data(&document, || match answer.node_ids.as_slice() {
        [] => "no node was frozen".to_owned(),
        nodes => format!("unfroze node {}", listed(nodes)),
    })
}

/// Lists the frozen nodes.
async fn would_release(flags: &Release, output: Output) -> Result<(), Failure> {
    let profile = Profile::read(&flags.connection.profile)?;
    let connection = Connection {
        node: None,
        ..flags.connection.clone()
    };
    let centre = |id: u64| {
        let entry = profile.nodes().iter().find(|node| node.id == id);
        entry.is_some_and(|node| node.centre.as_str() == flags.centre)
    };
    let all = Operator::each(&connection, &profile)?;
    let nodes = all.iter().filter(|node| centre(node.node()));
    let calls = nodes.map(|node| async {
        let status = tokio::time::timeout(connection.timeout, node.status());
        (node.node(), status.await)
    });
    let (mut frozen, mut silent) = (Vec::new(), Vec::new());
    for (node, status) in join_all(calls).await {
        match status {
            Ok(Ok(status)) if status.sealed_epoch > 0 => frozen.push(node),
            Ok(Ok(_)) => {}
            Ok(Err(failure)) => {
                output.note(&format!("node {node}: {}", failure.what));
                silent.push(node);
            }
            Err(_) => silent.push(node),
        }
    }
    let document = serde_json::json!({ "sealed": frozen, "not_asked": silent });
    output.data(&document, || {
        let found = match frozen.as_slice() {
            [] => "no node is frozen".to_owned(),
            nodes => format!("would unfreeze node {}", listed(nodes)),
        };
        let silent = match silent.as_slice() {
            [] => String::new(),
            nodes => format!("; node {} is unreachable", listed(nodes)),
        };
        format!("dry run: {found}{silent}; nothing was changed")
    })
}

/// The command that unfreezes `centre`.
pub(super) fn release_command(centre: &str) -> String {
    format!("tidemark centre release --centre {centre}")
}

/// Unfreezes the centre of the connected node.
pub(super) async fn unfreeze(
    node: &Operator,
    reason: &str,
) -> Result<tonic::Response<ReleaseSealsResponse>, tonic::Status> {
    let message = ReleaseSealsRequest {
        reason: reason.to_owned(),
    };
    node.centre()
        .release_seals(node.request(message, None))
        .await
}
