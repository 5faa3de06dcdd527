//! Determines a node's id when it starts, and answers other nodes that join.
//!
//! A node's slot is configured; its id comes from the main line. A node with an empty disk asks its
//! peers before it takes part. A node that learns it was replaced wipes everything except its audit
//! trails, and rejoins under the new id.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use domain::primitives::encoding;
use domain::topology::centre::Centres;
use domain::topology::cluster::Founding;
use domain::topology::promotion::Certificate;
use domain::{CentreName, NodeId};
use futures::future::join_all;
use proto::peer::v1 as peer;
use tonic::{Code, Status};

use crate::cluster::failover::standing::{self, Standing};
use crate::cluster::membership::Membership;
use crate::cluster::membership::rollback::{self, RolledBack};
use crate::cluster::{Error, blocking};
use crate::replication::Peers;
use crate::replication::transport::peers::{Dialer, Peer};
use crate::replication::transport::versions::Versions;
use crate::storage::{FIRST_EPOCH, files, identity, layout, store};

const ANSWER_MAX: Duration = Duration::from_secs(1);
/// How often a node asks that nobody knows yet.
const ASK_EVERY: Duration = Duration::from_secs(1);

/// What a node without anything on its disk is told.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct JoinAnswer {
    /// Its id; none where the centres have no node at its place.
    node: Option<NodeId>,
    epoch: u64,
    certificate: Option<Certificate>,
    nodes: Vec<Peer>,
    had_log: bool,
}

/// The directory that the founding record gives, and who is asked first: where other machines came
/// since, those that the configuration names.
pub(crate) fn founders(founding: &Founding) -> Vec<Peer> {
    peers_of(&Centres::founded(founding))
}

/// The node that forms the group of the first main line, and no other does: the primary's first.
pub(crate) fn first(founding: &Founding) -> Option<NodeId> {
    founding.primary.nodes.iter().map(|node| node.id).min()
}

/// The nodes of both centres.
fn peers_of(centres: &Centres) -> Vec<Peer> {
    let nodes = centres.all().flat_map(|centre| {
        centre.nodes.iter().map(|node| Peer {
            node: node.id,
            centre: centre.name.clone(),
            address: node.address.clone(),
        })
    });
    nodes.collect()
}

/// The node that the folder belongs to, or that it is to belong to, with the nodes that it begins
/// to talk to. Waits until somebody says who that is. Where nobody can be asked, only the first node of
/// all begins: else no cluster would.
pub(crate) async fn settle(
    data: &Path,
    place: NodeId,
    founding: &Founding,
    dialer: &Dialer,
    versions: &Versions,
    others: Vec<Peer>,
) -> Result<(NodeId, Vec<Peer>), Error> {
    let data = data.to_owned();
    let mut directory = founders(founding);
    directory.extend(others);
    let connect = || {
        let asked = directory.clone().into_iter();
        let asked = asked.filter(|peer| peer.node.place() != place);
        Peers::new(founding.cluster, place, dialer.clone(), versions, asked)
    };
    let rolled_back = {
        let data = data.clone();
        blocking(move || {
            finish_wipe(&data)?;
            Ok(RolledBack::read(&data)?)
        })
        .await?
    };
    if let Some(rolled_back) = rolled_back {
        wipe_if_replaced(&data, rolled_back, &connect()?).await?;
    }
    let owner = {
        let data = data.clone();
        blocking(move || Ok(identity::of(&data)?)).await?
    };
    let former = {
        let data = data.clone();
        blocking(move || Ok(layout::former_lives(&data)?)).await?
    };
    // Whose disk was given up has promised what it does not know any more: it begins as nobody
    // that it was, and not by itself.
    let is_first = former.is_empty() && first(founding) == Some(place);
    if let Some(owner) = owner {
        // Another cluster's or machine's folder is refused when it is claimed.
        let same_place = owner.place() == place;
        return Ok((if same_place { owner } else { place }, directory));
    }
    let peers = connect()?;
    let mut pace = tokio::time::interval(ASK_EVERY);
    loop {
        pace.tick().await;
        let mut told = ask(&peers, place).await;
        let named = told.iter().filter_map(|told| told.node).max();
        if let Some(node) = named.filter(|node| former.contains(node)) {
            // A promotion may have dropped its replacement.
            tracing::warn!(
                "peers still list this node's former id; if this persists, {}",
                lost_disk(node)
            );
        }
        // Who says that has not heard yet.
        told.retain(|told| told.node.is_none_or(|node| !former.contains(&node)));
        let lost = told.iter().find(|told| told.had_log);
        if let Some(node) = lost.and_then(|told| told.node) {
            // As if it had never promised anything, it could vote twice.
            tracing::error!("{}", lost_disk(node));
            continue;
        }
        let told = most_recent(told);
        let node = told.as_ref().and_then(|told| told.node);
        match (told, node) {
            (Some(told), Some(node)) => {
                if told.epoch > FIRST_EPOCH || node != place {
                    take(&data, &told).await?;
                }
                return Ok((node, told.nodes));
            }
            // The cluster begins, or this disk was lost, which the first message shows (`service`).
            (None, _) if is_first => return Ok((place, directory)),
            (None, _) => {
                tracing::warn!(slot = %place, "waiting for a peer to report this node's id; if the original nodes have moved, list current ones under [[peer]] in node.toml");
            }
            (Some(_), None) => {
                tracing::warn!(slot = %place, "this node is not a member of any centre: register it with tidemark node add");
            }
        }
    }
}

/// Selects the response with the latest epoch, and then the latest id. A peer that lags may still
/// report the id from before a replacement, without knowing that this id has held log entries.
fn most_recent(responses: Vec<JoinAnswer>) -> Option<JoinAnswer> {
    let responses = responses.into_iter();
    responses.max_by_key(|response| (response.epoch, response.node))
}

/// Whether a node on this folder has no id yet, and so may wait for its peers when it opens. Blocks.
#[must_use]
pub fn needs_id(data: &Path) -> bool {
    let wiping = identity::read_record::<NodeId>(&data.join(WIPING), WIPING_CONTEXT);
    matches!(identity::of(data), Ok(None)) || matches!(wiping, Ok(Some(_)))
}

/// Wipes a folder that was found to be an older copy, once operators have replaced its node.
async fn wipe_if_replaced(data: &Path, found: RolledBack, peers: &Peers) -> Result<(), Error> {
    let answers = ask(peers, found.node.place()).await;
    if !answers.iter().any(|answer| answer.node > Some(found.node)) {
        return Err(found.into());
    }
    let data = data.to_owned();
    blocking(move || {
        identity::write_record(&data.join(WIPING), WIPING_CONTEXT, &found.node)?;
        finish_wipe(&data)
    })
    .await
}

/// What is told of a node that has forgotten what it promised.
pub(crate) fn lost_disk(node: NodeId) -> String {
    format!(
        "the disk of node {node} is lost, so it cannot rejoin under this id; run \
             tidemark node replace {node}"
    )
}

/// Keeps what was told: the node belongs to the main line of that epoch.
async fn take(data: &Path, told: &JoinAnswer) -> Result<(), Error> {
    let standing = Standing {
        accepted: told.certificate.clone(),
        joined: told.epoch,
        ..Standing::default()
    };
    let data = data.to_owned();
    blocking(move || {
        layout::create_folder(&data)?;
        Ok(standing::write(&data, &standing)?)
    })
    .await
}

/// What the founded nodes say that answer.
async fn ask(peers: &Peers, place: NodeId) -> Vec<JoinAnswer> {
    let asked = peers.others().into_iter().map(|peer| async move {
        let mut client = peers.client(peer.node)?;
        let request = peer::JoinRequest {
            cluster: peers.cluster().0.to_vec().into(),
            place: place.0,
        };
        let answer = tokio::time::timeout(ANSWER_MAX, client.join(request)).await;
        let answer = match answer.ok()? {
            // Nobody is let in whom the centres do not have. Whoever knows more is believed.
            Err(status) if status.code() == Code::PermissionDenied => {
                return Some(JoinAnswer::default());
            }
            answer => answer.ok()?,
        };
        match read(answer.into_inner()) {
            Ok(told) => Some(told),
            Err(error) => {
                tracing::warn!(node = %peer.node, %error, "cannot decode a peer's join response");
                None
            }
        }
    });
    join_all(asked).await.into_iter().flatten().collect()
}

fn read(answer: peer::JoinResponse) -> Result<JoinAnswer, Status> {
    let malformed = |error: &dyn std::fmt::Display| Status::data_loss(error.to_string());
    let certificate = match answer.certificate.as_ref() {
        [] => None,
        bytes => Some(encoding::decode(bytes).map_err(|error| malformed(&error))?),
    };
    let nodes = answer.nodes.into_iter().map(|node| {
        Ok(Peer {
            node: NodeId(node.node),
            centre: CentreName::parse(&node.centre).map_err(|error| malformed(&error))?,
            address: node.address,
        })
    });
    Ok(JoinAnswer {
        node: (answer.node != 0).then_some(NodeId(answer.node)),
        epoch: answer.epoch,
        certificate,
        nodes: nodes.collect::<Result<_, Status>>()?,
        had_log: answer.had_log,
    })
}

impl Membership {
    /// What a node at this place is told that has nothing on its disk.
    pub(crate) fn told(&self, place: NodeId) -> Result<peer::JoinResponse, Status> {
        let main = self.local.main();
        let state = main.state();
        let epoch = main.reference().epoch;
        let centres = match state.centres() {
            Some(centres) => Some(centres.clone()).filter(|_| state.header().epoch == epoch),
            // Nothing is founded here yet: it will be as the record says.
            None => (epoch == FIRST_EPOCH).then(|| Centres::founded(self.local.founding())),
        };
        let (Some(centres), false) = (centres, self.failover.stands_still()) else {
            return Err(Status::unavailable("this node has no running main line"));
        };
        let certificate = self.failover.standing().accepted;
        let certificate = certificate.filter(|one| one.terms.epoch == epoch);
        if certificate.is_none() && epoch > FIRST_EPOCH {
            return Err(Status::unavailable(
                "this node has no promotion order for its epoch",
            ));
        }
        let nodes = peers_of(&centres).into_iter().map(|node| peer::JoinPeer {
            node: node.node.0,
            centre: node.centre.to_string(),
            address: node.address,
        });
        let node = centres.at_place(place).map(|node| node.id);
        Ok(peer::JoinResponse {
            node: node.map_or(0, |node| node.0),
            had_log: node.is_some_and(|node| self.has_seen(node)),
            // Whoever knows of a main line is believed before one that knows of none.
            epoch: state.centres().map_or(0, |_| epoch),
            certificate: certificate
                .map(|one| encoding::encode(&one).into())
                .unwrap_or_default(),
            nodes: nodes.collect(),
        })
    }

    /// Keeps the directory that of the centres as the main line has them.
    pub(crate) fn follow_centres(&self) {
        let state = self.local.main().state();
        let Some(centres) = state.centres() else {
            return;
        };
        // Who has its place now is not the node that is gone.
        let gone = centres.retired.iter().filter_map(|(node, was)| {
            let left = centres.at_place(*node).is_none();
            left.then(|| Peer {
                node: *node,
                centre: was.centre.clone(),
                address: was.address.clone(),
            })
        });
        // Of two lives at one place the last is there, if any.
        let gone: BTreeMap<NodeId, Peer> = gone.map(|peer| (peer.node.place(), peer)).collect();
        self.local
            .peers()
            .follow(peers_of(centres), gone.into_values().collect());
    }

    /// The id that the main line has for this node's place, if it is another than its own: by the
    /// word of a node that runs the main line of this node's epoch or a later one.
    pub(crate) fn another_life_heard(&self) -> Option<NodeId> {
        let epoch = self
            .failover
            .standing()
            .epoch()
            .max(self.local.main().reference().epoch);
        let lives = self.monitor.lives_heard(epoch).into_iter();
        lives.filter(|node| *node > self.local.id()).max()
    }

    /// Begins to give up what is on this node's disk: whichever process opens the folder next
    /// finishes it, and the node comes back under its new id.
    pub(crate) async fn begin_wipe(&self) -> Result<(), Error> {
        let (data, own) = (self.local.data().to_owned(), self.local.id());
        blocking(move || {
            Ok(identity::write_record(
                &data.join(WIPING),
                WIPING_CONTEXT,
                &own,
            )?)
        })
        .await
    }
}

const WIPING: &str = "wiping";
const WIPING_CONTEXT: &[u8] = b"wiping";

/// Ends what `begin_wipe` began, if it did. The audit trails stay, under the former id. Blocks.
fn finish_wipe(data: &Path) -> Result<(), Error> {
    let marker = data.join(WIPING);
    let Some(former) = identity::read_record::<NodeId>(&marker, WIPING_CONTEXT)? else {
        return Ok(());
    };
    // Another process may still have it open.
    let _lock = store::take_lock(data)?;
    layout::remove_folder(&layout::audit_index(data))?;
    let audit = data.join("audit");
    let kept = layout::former_audit(data, former);
    if files::is_dir(&audit) {
        layout::rename(&audit, &kept)?;
    } else {
        // It also says whose the folder was.
        layout::create_folder(&kept)?;
    }
    for folder in ["store", "migration", "wal", "snapshots", "genesis"] {
        layout::remove_folder(&data.join(folder))?;
    }
    for file in ["acknowledged", "standing", "identity", rollback::MARKER] {
        layout::remove_file(&data.join(file))?;
    }
    layout::sync_folder(data)?;
    layout::remove_file(&marker)?;
    layout::sync_folder(data)?;
    tracing::warn!(%former, "wiped this node's data except its audit trails; requesting a new id");
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replaced_node_does_not_take_its_old_id_from_a_lagging_peer() {
        let response = |epoch, id| JoinAnswer {
            node: Some(NodeId(id)),
            epoch,
            ..JoinAnswer::default()
        };
        let (current, lagging) = (response(1, 1_002), response(1, 2));
        for responses in [[&current, &lagging], [&lagging, &current]] {
            let selected = most_recent(responses.map(Clone::clone).into());
            assert_eq!(selected.as_ref(), Some(&current));
        }
        // A promotion can drop a replacement, so the epoch comes first.
        let promoted = response(2, 2);
        assert_eq!(most_recent(vec![promoted.clone(), current]), Some(promoted));
    }
}
