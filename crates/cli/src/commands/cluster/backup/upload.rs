//! Sends a backup to a node, which verifies it with its own keys.

use std::io::{self, Read};
use std::path::Path;
use std::time::Duration;

use domain::topology::backup::Backup;
use proto::operator::v1::{CentreRole, VerifyBackupRequest};
use tokio::sync::{mpsc, oneshot};

use super::file;
use crate::args::Connection;
use crate::exit::Failure;
use crate::operator::{Operator, is_outside, is_stalled, write_response};

/// The time that a node gets to read a backup and the later audit records, besides `--timeout`.
pub(super) const WORK_TIME: Duration = Duration::from_secs(900);

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Purpose {
    /// The node records the backup as verified.
    Record,
    /// The node keeps the backup in memory.
    Load,
}

/// Prefers a node of the secondary, which spares the primary and proves the secondary's keys.
pub(super) async fn connect(flags: &Connection) -> Result<Operator, Failure> {
    let first = Operator::connect(flags).await?;
    let status = first.status().await?;
    let secondary = status
        .centres
        .iter()
        .find(|one| one.role() == CentreRole::Secondary);
    let is_degraded = status
        .protection
        .as_ref()
        .is_some_and(|one| one.degraded_time.is_some());
    if let Some(secondary) = secondary.filter(|_| flags.node.is_none() && !is_degraded)
        && let Ok(node) = Operator::connect_at(flags, &secondary.centre).await
        && node
            .status()
            .await
            .is_ok_and(|own| !is_outside(&own) && !is_stalled(&own))
    {
        return Ok(node);
    }
    Ok(first)
}

/// Returns the backup's header and its number of secrets.
pub(super) async fn send(
    node: &Operator,
    path: &Path,
    purpose: Purpose,
) -> Result<(Backup, u64), Failure> {
    let (sender, mut receiver) = mpsc::channel(4);
    let (report, mut reported) = oneshot::channel();
    let (from, name) = (file::reader(path)?, path.to_owned());
    std::thread::spawn(move || {
        let forwarder = Forwarder {
            from,
            sender: sender.clone(),
            load: purpose == Purpose::Load,
        };
        let read = credential::backup::check(io::BufReader::with_capacity(1 << 18, forwarder));
        let last = VerifyBackupRequest {
            last: read.is_ok(),
            ..Default::default()
        };
        // If the node ended the upload, its response has the reason.
        if !sender.is_closed() {
            drop(report.send(file::checked(&name, read)));
            drop(sender.blocking_send(last));
        }
    });
    let chunks = futures::stream::poll_fn(move |context| receiver.poll_recv(context));
    let mut request = node.request(chunks, None);
    request.set_timeout(node.timeout() + WORK_TIME);
    let response = node.backup().verify_backup(request).await;
    let backup = reported.try_recv().ok().transpose()?;
    let verified = write_response(response).map_err(|failure| Failure {
        what: format!(
            "{}, at node {}: {}",
            path.display(),
            node.node(),
            failure.what
        ),
        ..failure
    })?;
    let backup =
        backup.ok_or_else(|| Failure::internal("the node responded before the upload ended"))?;
    Ok((backup, verified.secret_count))
}

/// Sends each part of the file as it is read.
struct Forwarder<R> {
    from: R,
    sender: mpsc::Sender<VerifyBackupRequest>,
    load: bool,
}

impl<R: Read> Read for Forwarder<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.from.read(buffer)?;
        let chunk = buffer.get(..count).unwrap_or_default().to_vec();
        let sent = self.sender.blocking_send(VerifyBackupRequest {
            chunk,
            last: false,
            load: self.load,
        });
        sent.map(|()| count)
            .map_err(|_| io::ErrorKind::BrokenPipe.into())
    }
}
