//! Transfers genesis files between nodes.
//!
//! A received file is verified against the requested digest. The timeout depends on the file's
//! size.

use std::io::{self, Write};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use domain::state::State;
use domain::topology::promotion::Terms;
use domain::{Digest, LineId, LineRef, LogId, NodeId, SessionId};
use proto::peer::v1 as peer;
use tonic::Status;

use crate::cluster::{Branches, Error, LocalNode, blocking};
use crate::replication::transport::network;
use crate::replication::transport::peers::CHUNK_BYTES;
use crate::replication::transport::transfer::LengthCheck;
use crate::replication::{DEFAULT_TIMEOUT, wire};
use crate::storage::{FIRST_EPOCH, files, genesis, image, layout};

/// The size limit for a fetched genesis. It is far above any state that fits in a node's memory.
const GENESIS_BYTES_MAX: u64 = 4 << 30;

impl Branches {
    /// Fetches a genesis from a peer, and stores it only if its boundary and digest match.
    ///
    /// # Errors
    /// `Branch` when the peer has none or cannot be reached. `Image` when the file does not match.
    #[crate::boxed]
    pub async fn fetch_genesis(
        &self,
        session: &SessionId,
        boundary: LogId,
        full: Digest,
        from: NodeId,
    ) -> Result<State, Error> {
        let path = layout::genesis(self.local.data(), session);
        layout::create_parent(&path)?;
        let fetched = path.with_extension(format!("fetched-{from}"));
        let reference = self.branch_reference(session, full);
        let received = receive_file(&self.local, &reference, from, &fetched).await;
        let checked = match received {
            Ok(()) => {
                let (fetched, path) = (fetched.clone(), path);
                blocking(move || {
                    let image = genesis::verify(&fetched, boundary, &full)?;
                    files::File::open(&fetched)?.sync_all()?;
                    layout::rename(&fetched, &path)?;
                    Ok(image)
                })
                .await
            }
            Err(error) => Err(error),
        };
        match checked {
            Ok(image) => {
                self.record_genesis(session, boundary, full);
                Ok(image.state)
            }
            Err(error) => {
                layout::remove_file(&fetched)?;
                Err(error)
            }
        }
    }

    /// Opens the genesis file that a peer requested, and returns it with its length.
    pub(crate) async fn open_genesis(
        &self,
        branch: &LineRef,
    ) -> Result<(Arc<files::File>, u64), Status> {
        let LineId::Branch { session, genesis } = &branch.line else {
            return self.open_initial_state(branch);
        };
        let here = self.geneses().into_iter().any(|(known, digest)| {
            known == *session && digest == *genesis && branch.cluster == self.local.cluster()
        });
        if !here {
            return Err(Status::failed_precondition(format!(
                "this node has no genesis of {}",
                branch.line
            )));
        }
        open_with_length(&layout::genesis(self.local.data(), session))
    }

    fn open_initial_state(&self, main: &LineRef) -> Result<(Arc<files::File>, u64), Status> {
        if main.cluster != self.local.cluster() || main.epoch <= FIRST_EPOCH {
            return Err(Status::invalid_argument("the main line has no genesis"));
        }
        open_with_length(&layout::epoch_genesis(self.local.data(), main))
    }
}

fn open_with_length(path: &Path) -> Result<(Arc<files::File>, u64), Status> {
    let file = files::File::open(path)?;
    let length = file.metadata()?.len();
    Ok((Arc::new(file), length))
}

/// Awaits a peer's response for at most `limit`. A failure or a timeout becomes a message.
async fn within<T>(
    limit: Duration,
    response: impl Future<Output = Result<T, Status>>,
) -> Result<T, String> {
    match tokio::time::timeout(limit, response).await {
        Ok(response) => response.map_err(|status| status.message().to_owned()),
        Err(_) => Err("the request took too long".to_owned()),
    }
}

/// Appends a chunk to the file on a blocking thread, and returns the file.
async fn append(mut file: files::File, chunk: Vec<u8>) -> io::Result<files::File> {
    debug_assert!(chunk.len() <= CHUNK_BYTES, "a chunk exceeds the size limit");
    crate::runtime::blocking::run(move || file.write_all(&chunk).map(|()| file)).await?
}

/// Fetches the initial state of the main line that a promotion starts. Stores it only if it matches
/// the digest and last entry that the operators signed.
pub(crate) async fn receive_initial_state(
    local: &LocalNode,
    reference: &LineRef,
    terms: &Terms,
    from: NodeId,
) -> Result<State, Error> {
    let path = layout::epoch_genesis(local.data(), reference);
    layout::create_parent(&path)?;
    let fetched = path.with_extension(format!("fetched-{from}"));
    receive_file(local, reference, from, &fetched).await?;
    let (boundary, genesis) = (terms.boundary, terms.genesis);
    blocking(move || {
        let image = image::read(&fetched)?;
        if image.digests.full != genesis || image.header.last != Some(boundary) {
            layout::remove_file(&fetched)?;
            return Err(Error::Promotion(
                "the received state does not match the promotion order".to_owned(),
            ));
        }
        files::File::open(&fetched)?.sync_all()?;
        layout::rename(&fetched, &path)?;
        Ok(image.state)
    })
    .await
}

/// Downloads a line's initial state into a file.
async fn receive_file(
    local: &LocalNode,
    reference: &LineRef,
    from: NodeId,
    into: &Path,
) -> Result<(), Error> {
    let unreachable = |why: String| {
        Error::PeerRequest(format!("cannot fetch the genesis from node {from}: {why}"))
    };
    let mut client = local
        .peers()
        .file_client(from)
        .ok_or_else(|| unreachable("the node's address is unknown".to_owned()))?;
    let request = peer::FetchGenesisRequest {
        line: Some(wire::line_ref(reference)),
    };
    let file = files::File::create(into)?;
    let begin = async {
        let mut parts = client.fetch_genesis(request).await?.into_inner();
        let first = parts.message().await?;
        let first = first.ok_or_else(|| Status::data_loss("the response was empty"))?;
        Ok::<_, Status>((parts, first))
    };
    // The first part has the total length, which determines the timeout.
    let (mut parts, first) = within(DEFAULT_TIMEOUT, begin).await.map_err(unreachable)?;
    let length = first.length;
    if length > GENESIS_BYTES_MAX {
        return Err(unreachable(format!(
            "its size of {length} bytes exceeds the limit"
        )));
    }
    let receive = async {
        let mut count = LengthCheck::new(length);
        let (mut file, mut next) = (file, Some(first));
        while let Some(part) = next {
            count.add(&part.chunk)?;
            file = append(file, part.chunk.to_vec()).await?;
            next = parts.message().await?;
        }
        Ok::<_, Status>(count.finish()?)
    };
    let limit = network::snapshot_limit(length);
    within(limit, receive).await.map_err(unreachable)
}
