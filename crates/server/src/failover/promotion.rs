//! Promotion as operators ask for it: seal, read, show; then two signatures, the fence, and the
//! certificate (LINES.md, "Promotion"). Nothing of it needs the main line: that is what is lost.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use consensus::promotion::{self, Report};
use domain::access::approval::{Act, By};
use domain::topology::cluster::Centre;
use domain::topology::promotion::{Certificate, Found, Loss, SealId, Stopped, Terms};
use domain::{NodeId, State};
use futures::future::join_all;
use proto::operator::v1 as operator;
use tokio::time::{Duration, Instant};

use self::message::{entries, entry, loss, message, read, shown};
use super::fence::{Fenced, Old, contested, fence};
use crate::convert;
use crate::convert::status::{Field, Refusal};
use crate::edge::Edge;
use crate::edge::approvals;
use crate::edge::read_log::Read;
use crate::edge::request::Ask;
use crate::rpc::admin::account::reason;

mod message;

/// How long the new main line may take to begin.
const BEGIN_MAX: Duration = Duration::from_secs(15);
const LOOK_EVERY: Duration = Duration::from_millis(20);
/// How often the nodes are sealed anew, since the best one knows others.
const ROUNDS_MAX: usize = 3;

/// Terms that an operator signed here, and that wait for another.
#[derive(Debug, Default)]
pub(crate) struct Waiting(std::sync::Mutex<Option<(Terms, By)>>);

impl Waiting {
    pub(crate) fn read(&self) -> Option<(Terms, By)> {
        let held = self.0.lock();
        held.unwrap_or_else(std::sync::PoisonError::into_inner)
            .clone()
    }

    fn set(&self, waiting: Option<(Terms, By)>) {
        let held = self.0.lock();
        *held.unwrap_or_else(std::sync::PoisonError::into_inner) = waiting;
    }
}

fn own_centre(edge: &Edge) -> Result<Centre, Refusal> {
    let (node, centres) = (edge.node(), edge.node().centres());
    let own = centres.of_node(node.id()).cloned();
    own.ok_or_else(|| Refusal::NotPromoted {
        why: format!("node {} belongs to no centre any more", node.id()),
    })
}

/// A name that nobody has given before.
fn new_seal(edge: &Edge) -> SealId {
    let mut id = [0; 16];
    edge.entropy().fill(&mut id);
    SealId(id)
}

fn nodes_of(centre: &Centre) -> BTreeSet<NodeId> {
    centre.nodes.iter().map(|node| node.id).collect()
}

/// Seals a centre's nodes, or reads again those that are. Which nodes it has is what the best of
/// them has in its log: this one may not know yet that they changed.
pub(super) async fn seals(
    edge: &Edge,
    mut nodes: BTreeSet<NodeId>,
) -> BTreeMap<NodeId, Result<Report, String>> {
    let mut said = BTreeMap::new();
    // Each round knows more of the log; they change one after the other.
    for _ in 0..ROUNDS_MAX {
        said = seal_all(edge, &nodes).await;
        match promotion::best(sealed(&said)) {
            Some(best) if best.nodes != nodes => nodes = best.nodes.clone(),
            Some(_) | None => break,
        }
    }
    said
}

async fn seal_all(
    edge: &Edge,
    nodes: &BTreeSet<NodeId>,
) -> BTreeMap<NodeId, Result<Report, String>> {
    let epoch = edge.node().main().reference().epoch.saturating_add(1);
    let nodes = nodes.iter().copied().collect();
    let said = edge
        .node()
        .collect_seals(nodes, epoch, new_seal(edge))
        .await;
    said.into_iter()
        .map(|(node, report)| (node, report.map_err(|error| error.to_string())))
        .collect()
}

pub(super) fn sealed(said: &BTreeMap<NodeId, Result<Report, String>>) -> Vec<&Report> {
    said.values()
        .filter_map(|report| report.as_ref().ok())
        .collect()
}

/// The node to go on from.
pub(super) fn best(said: &BTreeMap<NodeId, Result<Report, String>>) -> Result<&Report, Refusal> {
    let best = promotion::best(sealed(said));
    best.ok_or_else(|| {
        let problems = said.values().filter_map(|report| report.as_ref().err());
        let problems: Vec<&str> = problems.map(String::as_str).collect();
        Refusal::NotPromoted {
            why: format!(
                "no node of this centre could be sealed ({})",
                problems.join("; ")
            ),
        }
    })
}

fn found(edge: &Edge, nodes: usize, sealed: &[&Report], best: &Report) -> Found {
    Found {
        nodes,
        sealed: sealed.len(),
        mode: best.mode,
        degraded: best.degraded,
        stopped: None,
        contested: contested(edge).is_some(),
    }
}

/// The certificate that made this centre the primary, while its main line has not begun here. One
/// that another certificate contests never will.
fn accepted_before(edge: &Edge, centre: &Centre) -> Option<Certificate> {
    let epoch = edge.node().main().state().header().epoch;
    let standing = edge.node().standing();
    let accepted = standing.accepted?;
    let terms = &accepted.terms;
    let is_due = terms.centre == centre.name && terms.epoch > epoch;
    let is_contested = standing.conflicting.is_some() || standing.apart >= terms.epoch;
    (is_due && !is_contested).then_some(accepted)
}

pub(super) async fn assess(
    edge: &Edge,
    ask: Ask<operator::AssessPromotionRequest>,
) -> Result<operator::AssessPromotionResponse, Refusal> {
    let centre = own_centre(edge)?;
    // This node's state ends before that promotion, and still names its own centre as primary.
    if let Some(promoted) = edge.superseded().filter(|other| *other != centre.name) {
        return Err(Refusal::NotPromoted {
            why: format!(
                "{promoted} was promoted, and {0} has stopped: bring it back with tidemark centre \
                 reinstate --centre {0}",
                centre.name
            ),
        });
    }
    if let Some(accepted) = accepted_before(edge, &centre) {
        // Promoted already, unless too many nodes were lost since.
        drop(begun(edge, &accepted.terms, Instant::now()).await);
    }
    not_at_the_primary(edge, &centre)?;
    let what = format!("assessment of {}", centre.name);
    let what = match &ask.reason {
        Some(reason) => format!("{what}: {reason}"),
        None => what,
    };
    edge.note_read(&ask, &edge.node().main().state(), Read::of(what, 0))?;
    let was_sealed = edge.node().standing().sealed.is_some();
    let said = seals(edge, nodes_of(&centre)).await;
    let (sealed, best) = (sealed(&said), best(&said)?);
    let found = found(edge, said.len(), &sealed, best);
    let (claim, why) = found.claim();
    let state = promoted_from(edge).await?;
    let old = Old::of(edge, &state, &centre.name);
    let answers = old.as_ref().is_some_and(|old| old.answers(edge));
    let if_stopped = Found {
        stopped: answers.then_some(Stopped {
            gave_up: false,
            beyond: None,
        }),
        ..found
    };
    let terms = Terms {
        centre: centre.name.clone(),
        epoch: best.seal.epoch,
        boundary: best.last,
        genesis: best.digest,
        voters: sealed
            .iter()
            .map(|report| (report.node, report.seal.id))
            .collect(),
        left_out: said
            .iter()
            .filter(|(_, report)| report.is_err())
            .map(|(node, _)| *node)
            .collect(),
        accepted_loss: claim,
        accepts_split_brain: false,
        old: edge.node().main_named(),
        reason: String::new(),
    };
    let waiting = edge.waiting().read();
    Ok(operator::AssessPromotionResponse {
        nodes: said.iter().map(|(id, report)| shown(*id, report)).collect(),
        terms: Some(message(&terms)),
        claim_reason: why.to_owned(),
        primary_heard_node_ids: old.as_ref().map(|old| old.heard(edge)).unwrap_or_default(),
        primary: old.map_or_else(String::new, |old| old.name.to_string()),
        best_loss: loss(if_stopped.claim().0).into(),
        was_sealed,
        contested: contested(edge).is_some(),
        now_time: Some(convert::time(edge.now(&edge.node().main().state()))),
        uncommitted: best.uncommitted.iter().map(entry).collect(),
        uncommitted_count: best.uncommitted_count,
        waiting: waiting.as_ref().map(|(terms, _)| message(terms)),
        approvers: waiting
            .map(|(_, by)| by.keys().map(ToString::to_string).collect())
            .unwrap_or_default(),
    })
}

pub(super) async fn promote(
    edge: &Edge,
    ask: Ask<operator::PromoteRequest>,
) -> Result<operator::PromoteResponse, Refusal> {
    let began = Instant::now();
    let asked = ask.body.terms.as_ref();
    let terms = read(asked.ok_or_else(|| Refusal::malformed(Field::Required("terms"), "said"))?)?;
    let centre = own_centre(edge)?;
    let state = promoted_from(edge).await?;
    let done = edge.node().standing().accepted;
    if state.certificate().map(|begun| &begun.terms) == Some(&terms) {
        return Err(Refusal::Rejected {
            rejection: domain::Rejection::AlreadySo,
            clock: edge.now(&state),
        });
    }
    let (certificate, found) = match done.filter(|done| done.terms == terms) {
        // Repeated: it goes on where it was.
        Some(done) => (done, None),
        None => {
            is_known_at_all(edge, &state, &terms)?;
            let signed = sign(edge, &ask, &state, terms.clone())?;
            let (have, need) = (signed.by.len(), state.policy().approvals);
            let have = u32::try_from(have).unwrap_or(u32::MAX);
            if have < need {
                return Ok(operator::PromoteResponse {
                    approval_count: have,
                    needed_count: need,
                    ..operator::PromoteResponse::default()
                });
            }
            let found = found_again(edge, &signed.terms, &centre).await?;
            (signed, Some(found))
        }
    };
    let Fenced { fence, found } = fence(edge, &state, &certificate, found).await?;
    let (loss_now, why) = match found {
        Some(found) => found.claim(),
        None => (certificate.terms.accepted_loss, "as it was accepted"),
    };
    let voters: Vec<NodeId> = certificate.terms.voters.keys().copied().collect();
    let shown = voters
        .iter()
        .map(|voter| edge.node().show_certificate(*voter, &certificate));
    for accepted in join_all(shown).await {
        if let Err(error) = accepted {
            tracing::error!(%error, "a node that is to form the new main line does not accept");
            return Err(Refusal::NotPromoted {
                why: format!("{error}; repeat: nodes that have accepted go on"),
            });
        }
    }
    begun(edge, &certificate.terms, began).await?;
    edge.waiting().set(None);
    Ok(operator::PromoteResponse {
        approval_count: u32::try_from(certificate.by.len()).unwrap_or(u32::MAX),
        needed_count: state.policy().approvals,
        primary: certificate.terms.centre.to_string(),
        fence: fence.into(),
        loss: loss(loss_now).into(),
        loss_entries: entries(loss_now),
        loss_reason: why.to_owned(),
        duration: prost_types::Duration::try_from(began.elapsed()).ok(),
    })
}

/// A bound of the loss is known from the old primary alone: without its answer nobody signs one.
fn is_known_at_all(edge: &Edge, state: &State, terms: &Terms) -> Result<(), Refusal> {
    let answers = Old::of(edge, state, &terms.centre).is_none_or(|old| old.answers(edge));
    match terms.accepted_loss {
        Loss::AtMost(_) if !answers => Err(Refusal::NotPromoted {
            why: "a bounded loss cannot be claimed while the old primary does not answer"
                .to_owned(),
        }),
        Loss::AtMost(_) | Loss::None | Loss::Unknown => Ok(()),
    }
}

/// The state by which terms and signatures are judged.
async fn promoted_from(edge: &Edge) -> Result<Arc<State>, Refusal> {
    let state = edge.node().promoted_from().await;
    state.map_err(|error| Refusal::NotPromoted {
        why: error.to_string(),
    })
}

/// Adds the caller's signature to those of the same terms.
fn sign(
    edge: &Edge,
    ask: &Ask<operator::PromoteRequest>,
    state: &State,
    terms: Terms,
) -> Result<Certificate, Refusal> {
    let act = Act::Promotion(Box::new(terms.clone()));
    let given = approvals::given(edge, ask, state, ask.body.approval.as_ref(), &act)?;
    state
        .may_promote(&terms)
        .map_err(|rejection| Refusal::Rejected {
            rejection,
            clock: edge.now(state),
        })?;
    let now = edge.now(state);
    let mut by = edge
        .waiting()
        .read()
        .filter(|(waiting, _)| *waiting == terms)
        .map(|(_, by)| by)
        .unwrap_or_default();
    by.retain(|_, approval| now < approval.statement.expires_at);
    by.insert(given.0, given.1);
    edge.waiting().set(Some((terms.clone(), by.clone())));
    Ok(Certificate { terms, by })
}

/// What the nodes have that the terms name.
async fn found_again(
    edge: &Edge,
    terms: &Terms,
    centre: &Centre,
) -> Result<(Found, Report), Refusal> {
    let said = seals(edge, nodes_of(centre)).await;
    for (node, seal) in &terms.voters {
        // One that answers otherwise may have accepted already; whether it does, it says when asked.
        let is_another = match said.get(node) {
            Some(Ok(report)) => report.seal.id != *seal,
            Some(Err(_)) | None => false,
        };
        if is_another {
            return Err(Refusal::NotPromoted {
                why: format!("node {node} is not sealed as the terms say: assess anew"),
            });
        }
    }
    let (sealed, best) = (sealed(&said), best(&said)?);
    // What one that came back has may have been answered, and would be left behind.
    if best.last > terms.boundary {
        let (node, boundary) = (best.node, terms.boundary);
        return Err(Refusal::NotPromoted {
            why: format!("node {node} has more than entry {boundary}: assess anew"),
        });
    }
    let found = found(edge, said.len(), &sealed, best);
    Ok((found, best.clone()))
}

/// Waits until the new main line has begun here.
async fn begun(edge: &Edge, terms: &Terms, began: Instant) -> Result<(), Refusal> {
    let deadline = began + BEGIN_MAX;
    while Instant::now() < deadline {
        let state = edge.node().main().state();
        if state.header().epoch == terms.epoch {
            return Ok(());
        }
        tokio::time::sleep(LOOK_EVERY).await;
    }
    Err(Refusal::OutcomeUnknown {
        request_id: String::new(),
    })
}

/// Takes back what stands of promises; a node without one is not touched. An old primary's nodes have
/// some too where who decided a promotion was lost before it had ended or taken them back.
pub(super) async fn release(
    edge: &Edge,
    ask: Ask<operator::ReleaseSealsRequest>,
) -> Result<operator::ReleaseSealsResponse, Refusal> {
    let centre = own_centre(edge)?;
    if !stands_still(edge, &centre) {
        not_at_the_primary(edge, &centre)?;
    }
    let reason = reason(&ask, &ask.body.reason)?;
    let what = format!("seals of {} released: {}", centre.name, reason);
    edge.note_read(&ask, &edge.node().main().state(), Read::of(what, 0))?;
    let nodes: Vec<NodeId> = nodes_of(&centre).into_iter().collect();
    let asked = nodes
        .iter()
        .map(|node| edge.node().ask_to_release_any(*node));
    let mut released = Vec::new();
    for (node, answer) in nodes.iter().zip(join_all(asked).await) {
        match answer {
            Ok(true) => released.push(node.0),
            Ok(false) => {}
            Err(error) => tracing::error!(%node, %error, "cannot release a seal"),
        }
    }
    edge.waiting().set(None);
    Ok(operator::ReleaseSealsResponse { node_ids: released })
}

/// Whether a node of the centre may be sealed: this one, or one that said lately that it stands still.
fn stands_still(edge: &Edge, centre: &Centre) -> bool {
    let node = edge.node();
    let others = centre.nodes.iter();
    let mut others = others.filter_map(|other| node.heard().from(other.id));
    node.standing().releasable().is_some()
        || others.any(|(_, said)| said.lines.iter().any(|line| !line.running))
}

/// A primary has nothing to be promoted for, unless another line of its epoch began too.
fn not_at_the_primary(edge: &Edge, centre: &Centre) -> Result<(), Refusal> {
    let centres = edge.node().centres();
    let is_alone = centres.switch.is_none() && contested(edge).is_none();
    if centres.primary.name == centre.name && is_alone {
        return Err(Refusal::Rejected {
            rejection: domain::Rejection::AlreadySo,
            clock: edge.now(&edge.node().main().state()),
        });
    }
    Ok(())
}
