//! Exports a line's log as a file that a third party can replay (I4).

use std::path::Path;

use consensus::storage::layout;
use consensus::{Line, Node};
use futures::{StreamExt, stream};
use proto::operator::v1 as operator;
use tokio::fs::File;
use tokio::io::AsyncReadExt;
use tonic::Status;
use uuid::Uuid;

use super::cluster::running_line;
use crate::convert::status::Refusal;
use crate::edge::Edge;
use crate::edge::request::RpcCall;
use crate::rpc::ResponseStream;

/// The size of one streamed chunk, in bytes.
const PART_BYTES: usize = 256 * 1024;
/// The name prefix of export files in the data folder. No other file has it.
const PREFIX: &str = "export-";

type ExportStream = ResponseStream<operator::ExportLogResponse>;

/// Writes the log to a file, up to this node's last applied entry, and streams the file.
pub(super) async fn log(
    edge: &Edge,
    call: RpcCall<operator::ExportLogRequest>,
) -> Result<ExportStream, Refusal> {
    let line = running_line(edge, &call.body.line)?;
    // Dropping `watch` records the end of the export in the read log, even if it is incomplete.
    let watch =
        edge.reads()
            .record_watch(&call, &line.state(), format!("line={}", call.body.line))?;
    let file = export_to_unlinked_file(edge.node(), &line)
        .await
        .map_err(|error| Refusal::Internal(format!("cannot export the log: {error}")))?;
    let parts = stream::unfold(Some((file, watch)), |export| async move {
        let (mut file, mut watch) = export?;
        let mut chunk = vec![0; PART_BYTES];
        match file.read(&mut chunk).await {
            Ok(0) => None,
            Ok(bytes) => {
                chunk.truncate(bytes);
                watch.count(bytes);
                let part = operator::ExportLogResponse { chunk };
                Some((Ok(part), Some((file, watch))))
            }
            Err(error) => Some((Err(Status::internal(error.to_string())), None)),
        }
    });
    Ok(parts.boxed())
}

/// Exports the log to a file that is open but unlinked, so that it disappears when closed.
async fn export_to_unlinked_file(
    node: &Node,
    line: &Line,
) -> Result<File, consensus::cluster::node::Error> {
    let (node, line) = (node.clone(), line.clone());
    // Use a separate task, so that the file is removed even if the caller disconnects.
    let written = tokio::spawn(async move {
        let name = format!("{PREFIX}{}", Uuid::new_v4());
        let path = node.data().join(&name);
        let file = match node.audit().export_log(&line, &path).await {
            Ok(_) => File::open(&path)
                .await
                .map_err(consensus::cluster::node::Error::from),
            Err(error) => Err(error),
        };
        remove(node.data(), &name)?;
        file
    });
    written.await.map_err(std::io::Error::other)?
}

/// Removes export files that a crash left behind. Call it before any export can start.
pub(crate) fn sweep(data: &Path) -> std::io::Result<()> {
    remove(data, PREFIX)
}

/// Removes the files whose names start with `prefix`. Matching by prefix also finds an unfinished
/// export, whose name has an extra suffix.
fn remove(data: &Path, prefix: &str) -> std::io::Result<()> {
    for entry in std::fs::read_dir(data)? {
        let entry = entry?;
        if entry.file_name().to_string_lossy().starts_with(prefix) {
            layout::remove_file(&entry.path())?;
        }
    }
    Ok(())
}

#[cfg(test)]
#[allow(clippy::unwrap_used, clippy::panic, reason = "a test may fail loudly")]
mod tests {
    use std::sync::Arc;
    use std::time::Duration;

    use consensus::replication::transport::peers::Dialer;
    use consensus::runtime::clock::WallClock;
    use domain::NodeId;
    use domain::topology::cluster::{Centre, Founding};

    use super::*;

    async fn node(data: &Path) -> Node {
        let founding = Founding {
            cluster: domain::ClusterId([7; 16]),
            title: "test".to_owned(),
            primary: Centre {
                name: "east".parse().unwrap(),
                nodes: vec![domain::topology::cluster::Node {
                    id: NodeId(1),
                    address: "127.0.0.1:1".to_owned(),
                }],
            },
            secondary: None,
            operators: [("kay", 1), ("lee", 2)]
                .map(|(name, key)| domain::topology::cluster::Operator {
                    id: name.parse().unwrap(),
                    key: domain::topology::cluster::KeyPin([key; 32]),
                })
                .to_vec(),
            front_ends: Vec::new(),
            back_ends: Vec::new(),
            policy: domain::access::policy::Policy::default(),
            calendar: domain::schedule::calendar::Calendar::default(),
            simulated_clock: false,
            clock_offset_ms: 0,
            keys: Vec::new(),
            restored: None,
            rules_version: Some(domain::state::RULES_VERSION),
            witness: None,
        };
        let node = Node::open(consensus::cluster::node::Config {
            others: Vec::new(),
            data: data.to_owned(),
            node: NodeId(1),
            founding,
            base: domain::State::unfounded(),
            dialer: Dialer::plaintext(),
            base_clock: Arc::new(WallClock),
            order_verifier: Arc::new(|_, _| Ok(())),
            record_verifier: |_, _| true,
            key_reader: |_| None,
            mails_notices: false,
            versions: consensus::replication::transport::versions::Versions::default(),
        })
        .await
        .unwrap();
        let mut applied = node.main().applied();
        let applied = applied.wait_for(Option::is_some);
        tokio::time::timeout(Duration::from_secs(20), applied)
            .await
            .unwrap()
            .unwrap();
        node
    }

    fn exports(data: &Path) -> usize {
        let names = std::fs::read_dir(data).unwrap();
        let names = names.map(|entry| entry.unwrap().file_name());
        names
            .filter(|name| name.to_string_lossy().starts_with(PREFIX))
            .count()
    }

    #[test]
    fn cancelled_export_leaves_no_file() {
        // With one blocking thread, the second export is written after the first.
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .max_blocking_threads(1)
            .build()
            .unwrap();
        let folder = tempfile::tempdir().unwrap();
        runtime.block_on(async {
            let node = node(folder.path()).await;
            let line = node.main();
            let mut first = Box::pin(export_to_unlinked_file(&node, &line));
            assert!(futures::poll!(&mut first).is_pending());
            // Yield, so that the export task starts.
            tokio::task::yield_now().await;
            drop(first);
            let mut file = export_to_unlinked_file(&node, &line).await.unwrap();
            let mut bytes = Vec::new();
            file.read_to_end(&mut bytes).await.unwrap();
            assert!(!bytes.is_empty());
            tokio::time::timeout(Duration::from_secs(20), async {
                while exports(folder.path()) > 0 {
                    tokio::time::sleep(Duration::from_millis(10)).await;
                }
            })
            .await
            .unwrap_or_else(|_| panic!("an export is left in the data folder"));
            node.stop().await;
        });
    }

    #[test]
    fn cleanup_of_leftover_export_files_leaves_other_files_alone() {
        let folder = tempfile::tempdir().unwrap();
        for name in ["export-1", "export-2.unfinished", "keys.json"] {
            std::fs::write(folder.path().join(name), "x").unwrap();
        }
        sweep(folder.path()).unwrap();
        assert_eq!(exports(folder.path()), 0);
        assert!(folder.path().join("keys.json").exists());
    }
}
