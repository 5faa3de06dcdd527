//! The primary's role moves without the primary: its other centre is sealed and assessed, two
//! operators sign, the old primary is fenced or said to be, and the certificate is shown (LINES.md,
//! "Promotion"). What is claimed of the loss is noted before any node goes on.
//!
//! Deliberately absent: two certificates for one epoch, and a centre of which too few are left.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use consensus::Node;
use consensus::promotion::{self, Report, stopped};
use consensus::simulated::dice;
use domain::access::approval::{Act, By};
use domain::topology::centre::Centres;
use domain::topology::cluster::Centre;
use domain::topology::promotion::{Certificate, Found, Loss, SealId, Stopped, Terms};
use domain::{Digest, NodeId, OperatorId};
use futures::future::join_all;
use tokio::time::Instant;

use super::{Acted, Mood, OPERATORS, Refused, approval, text, waits_in_vain};
use crate::client::Mark;
use crate::world::Shared;

/// How long people look at an assessment, and telephone; those who are in a hurry, and the others.
const LOOK_MS_MAX: [u64; 2] = [500, 4_000];
/// How long the new main line is waited for.
const BEGIN_MAX: Duration = Duration::from_secs(15);
const LOOK_EVERY: Duration = Duration::from_millis(20);
/// How often nodes are sealed anew, since the best one knows others.
const ROUNDS_MAX: usize = 3;

/// What operators know of promotions.
#[derive(Default)]
pub(crate) struct Promotions {
    /// Something happened to the primary.
    pub(crate) alarmed: bool,
    /// Nodes that may have made a promise that no certificate followed.
    sealed: BTreeSet<NodeId>,
    /// Terms that are signed, until the line has begun.
    signed: Option<Signed>,
    /// What is claimed of the loss, by the name of the line that begins with it.
    pub(crate) claims: BTreeMap<Digest, Claim>,
    /// Nodes that said that they have stopped for good, and the epoch that they know of.
    pub(crate) stopped: BTreeMap<NodeId, u64>,
    /// Main lines that may answer no more, once a question comes after this: by their epoch.
    pub(crate) silent: BTreeSet<u64>,
    /// What old primaries alone had and was kept apart, by their epoch.
    pub(crate) dropped: BTreeMap<u64, BTreeSet<Mark>>,
}

impl Promotions {
    /// Whether a promotion was begun and has not ended.
    pub(crate) fn is_under_way(&self) -> bool {
        self.signed.is_some() || !self.sealed.is_empty()
    }
}

#[derive(Clone)]
struct Signed {
    certificate: Certificate,
    old: BTreeSet<NodeId>,
    /// Whether the old primary is sealed and read before it is shown the certificate.
    reads: bool,
    /// Whether it is fenced, or that was given up.
    is_decided: bool,
}

/// What is claimed of a promotion.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Claim {
    pub(crate) loss: Loss,
    /// Whether a majority of the old primary's nodes said that they have stopped.
    pub(crate) acknowledged: bool,
    /// When it was decided, in the history of the registers.
    pub(crate) moment: u64,
}

impl Claim {
    /// Whether nothing may be lost.
    pub(crate) fn is_zero(&self) -> bool {
        self.loss == Loss::None
    }
}

/// Goes on with what was begun, or begins; none where there is nothing of it to do here.
pub(super) async fn turn(node: &Node, shared: &Shared, mood: Mood) -> Option<Acted> {
    let (is_signed, is_under_way, alarmed) = {
        let promotions = &mut shared.desk().promotions;
        promotions.alarmed &= mood == Mood::Busy;
        let is_signed = promotions.signed.is_some();
        (is_signed, promotions.is_under_way(), promotions.alarmed)
    };
    Some(if is_signed {
        go_on(node, shared).await
    } else if is_under_way && (mood == Mood::Ending || dice::once_in(3)) {
        release(node, shared).await
    } else if is_under_way || alarmed || mood == Mood::Ending && stopped_in_vain(node, shared) {
        begin(node, shared).await
    } else {
        return None;
    })
}

/// Whether most of the primary has stopped for a promotion that was given up: only another one helps
/// (docs/runbooks/release.md).
fn stopped_in_vain(node: &Node, shared: &Shared) -> bool {
    let (epoch, primary) = (node.main().reference().epoch, ids(&node.centres().primary));
    let nodes = shared.nodes();
    let is_latest = nodes
        .values()
        .all(|one| one.main().reference().epoch <= epoch);
    let stopped = nodes
        .values()
        .filter(|one| primary.contains(&one.id()) && waits_in_vain(one, epoch));
    is_latest && stopped.count() > primary.len() / 2
}

fn ids(centre: &Centre) -> BTreeSet<NodeId> {
    centre.nodes.iter().map(|node| node.id).collect()
}

/// Seals a centre's nodes, or reads again those that are; gives all that it has, and what the sealed
/// ones said.
async fn seals(
    node: &Node,
    shared: &Shared,
    mut nodes: BTreeSet<NodeId>,
) -> (BTreeSet<NodeId>, Vec<Report>) {
    let mut said: Vec<Report> = Vec::new();
    for _ in 0..ROUNDS_MAX {
        let mut id = [0; 16];
        id.fill_with(|| dice::draw().to_le_bytes()[0]);
        // Who does not answer may have promised all the same.
        shared.desk().promotions.sealed.extend(&nodes);
        let epoch = node.main().reference().epoch + 1;
        let all = nodes.iter().copied().collect();
        let answers = node.collect_seals(all, epoch, SealId(id)).await;
        let answers = answers.into_iter().filter_map(|(_, report)| report.ok());
        said = answers.collect();
        match promotion::best(&said) {
            Some(best) if best.nodes != nodes => nodes = best.nodes.clone(),
            Some(_) | None => break,
        }
    }
    (nodes, said)
}

/// Seals the secondary where it is asked, and has two operators sign what was found.
async fn begin(node: &Node, shared: &Shared) -> Acted {
    let centres = node.centres();
    let own = centres.of_node(node.id());
    let Some(own) = own.filter(|own| own.name != centres.primary.name) else {
        return Ok(None);
    };
    // It was promoted already, and its main line begins at this moment: the operators' service waits.
    let begun = node.main().state().header().epoch;
    let accepted = node.standing().accepted;
    if accepted.is_some_and(|one| one.terms.centre == own.name && one.terms.epoch > begun) {
        return Ok(None);
    }
    shared.desk().promotions.alarmed = false;
    let (nodes, said) = seals(node, shared, ids(own)).await;
    let best = promotion::best(&said).ok_or("no node could be sealed")?;
    if said.len() <= nodes.len() / 2 {
        return Err("too few nodes could be sealed".to_owned());
    }
    let [hurried, calm] = LOOK_MS_MAX;
    let look_ms = dice::below(if dice::once_in(2) { hurried } else { calm });
    tokio::time::sleep(Duration::from_millis(look_ms)).await;
    let voters: BTreeMap<NodeId, SealId> = said.iter().map(|one| (one.node, one.seal.id)).collect();
    let left_out = nodes.iter().filter(|node| !voters.contains_key(node));
    let terms = Terms {
        centre: own.name.clone(),
        epoch: best.seal.epoch,
        boundary: best.last,
        genesis: best.digest,
        left_out: left_out.copied().collect(),
        voters,
        accepted_loss: Loss::Unknown,
        accepts_split_brain: dice::once_in(2),
        old: node.main_named(),
        reason: "chance".to_owned(),
    };
    let (certificate, old) = sign(node, terms).await?;
    shared.desk().promotions.signed = Some(Signed {
        certificate,
        old,
        reads: !dice::once_in(3),
        is_decided: false,
    });
    go_on(node, shared).await
}

/// Has both operators sign, and gives the old primary's nodes as the log has them: they may have
/// changed in what is not applied yet.
async fn sign(node: &Node, terms: Terms) -> Result<(Certificate, BTreeSet<NodeId>), Refused> {
    let state = node.promoted_from().await.map_err(text)?;
    let may = state.may_promote(&terms);
    may.map_err(|rejection| format!("{rejection:?}"))?;
    let act = Act::Promotion(Box::new(terms.clone()));
    let mut by = By::new();
    for (name, _) in OPERATORS {
        let operator = OperatorId::parse(name).map_err(text)?;
        let signed = approval(&state, node.time(), 0, &operator, &act)?;
        by.insert(operator, signed);
    }
    let mut centres = state.centres().into_iter().flat_map(Centres::all);
    let old = centres.find(|centre| centre.name != terms.centre);
    let old = old.map(ids).unwrap_or_default();
    Ok((Certificate { terms, by }, old))
}

/// Fences the old primary, then shows the certificate to those that go on.
async fn go_on(node: &Node, shared: &Shared) -> Acted {
    let signed = shared.desk().promotions.signed.clone();
    let Some(signed) = signed else {
        return Ok(None);
    };
    let certificate = &signed.certificate;
    let (epoch, voters) = (certificate.terms.epoch, &certificate.terms.voters);
    if !voters.contains_key(&node.id()) {
        return Ok(None);
    }
    if !signed.is_decided {
        decide(node, shared, &signed).await?;
    }
    for voter in voters.keys() {
        let shown = node.show_certificate(*voter, certificate).await;
        shown.map_err(text)?;
    }
    let deadline = Instant::now() + BEGIN_MAX;
    while node.main().state().header().epoch != epoch {
        if Instant::now() >= deadline {
            return Err("the new main line has not begun yet".to_owned());
        }
        tokio::time::sleep(LOOK_EVERY).await;
    }
    let mut desk = shared.desk();
    desk.promotions.signed = None;
    desk.promotions.sealed.clear();
    let claim = desk.promotions.claims.get(&certificate.terms.line());
    Ok(claim.map(|claim| match (claim.acknowledged, claim.loss) {
        (true, Loss::None) => "promoted once it was fenced, nothing lost",
        (true, Loss::AtMost(_)) => "promoted once it was fenced, loss bounded",
        (true, Loss::Unknown) => "promoted once it was fenced, loss unknown",
        (false, Loss::None) => "promoted on a word, nothing lost",
        (false, Loss::AtMost(_)) => "promoted on a word, loss bounded",
        (false, Loss::Unknown) => "promoted on a word, loss unknown",
    }))
}

/// Looks once more at what there is, fences the old primary or takes somebody's word for it, and
/// notes what is claimed of the loss.
async fn decide(node: &Node, shared: &Shared, signed: &Signed) -> Result<(), Refused> {
    let terms = &signed.certificate.terms;
    let own = node.centre().map(|own| ids(&own)).unwrap_or_default();
    let (nodes, said) = seals(node, shared, own).await;
    let best = promotion::best(&said).ok_or("no node is sealed any more")?;
    let voters = &terms.voters;
    let is_another = |one: &Report| {
        voters
            .get(&one.node)
            .is_some_and(|seal| *seal != one.seal.id)
    };
    if said.iter().any(is_another) || best.last > terms.boundary {
        shared.desk().promotions.signed = None;
        return Err("there is more, or another promise: assess anew".to_owned());
    }
    let mut old = signed.old.clone();
    let (read, asked) = match signed.reads {
        true => read(node, shared, &mut old, best).await,
        false => (None, BTreeMap::new()),
    };
    let shown = old.iter().map(|old| {
        // One that was read accepts only if it has stood still since.
        let shown = node.show_unless_released(*old, &signed.certificate, asked.get(old).copied());
        async move { (*old, shown.await) }
    });
    let answers = join_all(shown).await;
    let fenced = answers.iter().filter_map(|(old, shown)| {
        let accepted = shown.as_ref().ok().filter(|accepted| accepted.fenced)?;
        Some((*old, accepted.degraded))
    });
    let fenced: BTreeMap<NodeId, bool> = fenced.collect();
    let most = old.len() / 2;
    let acknowledged = fenced.len() > most;
    let stood_still = fenced.keys().filter(|old| asked.contains_key(old));
    let stood_still = stood_still.count() > most;
    {
        let promotions = &mut shared.desk().promotions;
        let stopped = fenced.keys().map(|old| (*old, terms.epoch));
        promotions.stopped.extend(stopped);
    }
    if !acknowledged && !terms.accepts_split_brain {
        let _later = let_go(node, shared, &old).await;
        // It has changed this centre's nodes unheard: to repeat is of no use (docs/runbooks/promotion.md).
        let refusals = answers.iter().filter_map(|(_, shown)| shown.as_ref().err());
        if let Some(why) = refusals
            .map(text)
            .find(|why| why.contains("these are not the nodes of"))
        {
            shared.desk().promotions.signed = None;
            return Err(why);
        }
        return Err("the old primary is not fenced".to_owned());
    }
    let found = Found {
        nodes: nodes.len(),
        sealed: said.len(),
        mode: best.mode,
        degraded: best.degraded,
        stopped: read.filter(|_| stood_still).map(|read| Stopped {
            gave_up: read.gave_up || fenced.values().any(|degraded| *degraded),
            ..read
        }),
        contested: false,
    };
    let (loss, why) = found.claim();
    let alive = shared.nodes();
    let alive = old.iter().filter(|old| alive.contains_key(&old.place().0));
    shared.note(&format!(
        "epoch {} from {}: loss {loss}: {why}; {} nodes of the old primary are alive, fenced: {acknowledged}",
        terms.epoch,
        terms.boundary,
        alive.count()
    ));
    let moment = shared.record().history.moment();
    let claim = Claim {
        loss,
        acknowledged,
        moment,
    };
    let promotions = &mut shared.desk().promotions;
    promotions.claims.insert(terms.line(), claim);
    if acknowledged || claim.is_zero() {
        promotions.silent.insert(terms.epoch - 1);
    }
    promotions.signed = Some(Signed {
        is_decided: true,
        ..signed.clone()
    });
    Ok(())
}

/// Seals the old primary's nodes and reads what they have, if a majority can be; else lets them go
/// on. Gives the promises that stand. Which nodes it has, the best of them knows best.
async fn read(
    node: &Node,
    shared: &Shared,
    old: &mut BTreeSet<NodeId>,
    new: &Report,
) -> (Option<Stopped>, BTreeMap<NodeId, SealId>) {
    let (nodes, said) = seals(node, shared, old.clone()).await;
    match promotion::best(&said) {
        Some(best) if said.len() > nodes.len() / 2 => {
            let all: Vec<&Report> = said.iter().collect();
            let asked = said.iter().map(|one| (one.node, one.seal.id));
            *old = nodes;
            (Some(stopped(&all, best, new)), asked.collect())
        }
        Some(_) | None => {
            let _later = let_go(node, shared, &nodes).await;
            (None, BTreeMap::new())
        }
    }
}

/// Takes promises back that no certificate followed, from all who may have made one.
async fn release(node: &Node, shared: &Shared) -> Acted {
    let nodes = shared.desk().promotions.sealed.clone();
    let_go(node, shared, &nodes).await?;
    Ok(Some("released what was sealed"))
}

/// Whether a node's promises went with its disk.
fn is_gone(shared: &Shared, id: NodeId) -> bool {
    let place = id.place().0;
    let nodes = shared.nodes();
    let is_another = nodes.get(&place).is_some_and(|now| now.id() > id);
    is_another || shared.desk().lost.contains_key(&place)
}

async fn let_go(node: &Node, shared: &Shared, nodes: &BTreeSet<NodeId>) -> Result<(), Refused> {
    let mut why = Ok(());
    for id in nodes {
        match node.ask_to_release_any(*id).await {
            // Another node may know it, or reach it.
            Err(error) if !is_gone(shared, *id) => why = Err(text(error)),
            Ok(_) | Err(_) => drop(shared.desk().promotions.sealed.remove(id)),
        }
    }
    why
}
