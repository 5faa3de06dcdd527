//! `centre release`: takes the seals of a promotion back that was not done.

use futures::future::join_all;
use proto::operator::v1::{ReleaseSealsRequest, ReleaseSealsResponse};

use super::promote::listed;
use crate::args::Connection;
use crate::commands::cluster::centre::args::Release;
use crate::exit::Failure;
use crate::operator::{Operator, told};
use crate::profile::Profile;
use crate::render::Output;

/// Takes the seals back.
///
/// # Errors
/// What went wrong, with its exit code.
pub(super) async fn run(flags: &Release, output: Output) -> Result<(), Failure> {
    let node = Operator::connect_at(&flags.connection, &flags.centre).await?;
    output.talk(&super::topology(&node.status().await?));
    if flags.dry_run {
        return would_release(flags, output).await;
    }
    let answer = told(released(&node, &flags.reason).await)?;
    let document = serde_json::json!({ "released": answer.node_ids });
    output.data(&document, || match answer.node_ids.as_slice() {
        [] => "no node was sealed".to_owned(),
        nodes => format!("node {} goes on with the main line", listed(nodes)),
    })
}

/// Asks each node of the centre whether it is sealed.
async fn would_release(flags: &Release, output: Output) -> Result<(), Failure> {
    let profile = Profile::read(&flags.connection.profile)?;
    let connection = Connection {
        node: None,
        ..flags.connection.clone()
    };
    let centre = |id: u64| {
        let of = profile.nodes().iter().find(|node| node.id == id);
        of.is_some_and(|node| node.centre.as_str() == flags.centre)
    };
    let all = Operator::each(&connection, &profile)?;
    let asked = all.iter().filter(|node| centre(node.node()));
    let asked = asked.map(|node| async {
        let status = tokio::time::timeout(connection.timeout, node.status());
        (node.node(), status.await)
    });
    let (mut sealed, mut silent) = (Vec::new(), Vec::new());
    for (node, status) in join_all(asked).await {
        match status {
            Ok(Ok(status)) if status.sealed_epoch > 0 => sealed.push(node),
            Ok(Ok(_)) => {}
            Ok(Err(_)) | Err(_) => silent.push(node),
        }
    }
    let document = serde_json::json!({ "sealed": sealed, "not_asked": silent });
    output.data(&document, || {
        let found = match sealed.as_slice() {
            [] => "no node is sealed".to_owned(),
            nodes => format!("node {} would go on with the main line", listed(nodes)),
        };
        let silent = match silent.as_slice() {
            [] => String::new(),
            nodes => format!("; node {} does not answer", listed(nodes)),
        };
        format!("dry run: {found}{silent}; nothing was changed")
    })
}

/// The command for it.
pub(super) fn by_hand(centre: &str) -> String {
    format!("tidemark centre release --centre {centre}")
}

/// Takes back what stands of seals at the answering node's centre.
pub(super) async fn released(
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
