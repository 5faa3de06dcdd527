//! Keeping an old main line from going on: its nodes are sealed and read, which can be taken back,
//! and only then shown the certificate, which cannot (LINES.md, "Promotion", 4 and 5).
//!
//! What they have once they stand still bounds the loss. Deliberately absent: what may be claimed
//! of it (`domain::topology::promotion::Found`).

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use consensus::node::Error;
use consensus::promotion::{self, Accepted, Report, stopped};
use domain::topology::centre::Centres;
use domain::topology::promotion::{Certificate, Found, SealId, Stopped};
use domain::{CentreName, NodeId, State};
use futures::future::join_all;
use proto::operator::v1 as operator;
use tokio::process::Command;
use tokio::time::Duration;

use super::promote::{sealed, seals};
use crate::convert::status::Refusal;
use crate::edge::{Edge, WORD_AGE_MAX};

/// How long a fence hook may take.
const HOOK_MAX: Duration = Duration::from_secs(10);

/// Who may still go on with an old line.
pub(super) struct Old {
    /// The centre.
    pub(super) name: CentreName,
    nodes: BTreeSet<NodeId>,
    /// Whether it is another line of this epoch, and not the one that is gone on from.
    pub(super) is_contested: bool,
}

impl Old {
    /// The other centre's, by this state: that of the log, as far as it goes, since nodes may have
    /// changed in what is not applied yet. Where two lines began in this epoch, the nodes that formed
    /// the other one.
    pub(super) fn of(edge: &Edge, state: &State, centre: &CentreName) -> Option<Self> {
        if let Some(certificate) = contested(edge) {
            return Some(Self {
                name: certificate.terms.centre,
                nodes: certificate.terms.voters.into_keys().collect(),
                is_contested: true,
            });
        }
        match state.centres() {
            Some(centres) => Self::in_log(centres, centre),
            None => Self::in_log(&edge.node().centres(), centre),
        }
    }

    fn in_log(centres: &Centres, than: &CentreName) -> Option<Self> {
        let old = centres.all().find(|centre| centre.name != *than)?;
        Some(Self {
            name: old.name.clone(),
            nodes: old.nodes.iter().map(|node| node.id).collect(),
            is_contested: false,
        })
    }

    /// Those that answer still.
    pub(super) fn heard(&self, edge: &Edge) -> Vec<u64> {
        let heard = self.nodes.iter().filter(|node| {
            let heard = edge.node().heard().from(**node);
            heard.is_some_and(|(ago, _)| ago <= WORD_AGE_MAX)
        });
        heard.map(|node| node.0).collect()
    }

    /// Whether a majority answers still.
    pub(super) fn answers(&self, edge: &Edge) -> bool {
        self.heard(edge).len() > self.nodes.len() / 2
    }
}

/// The certificate of another line of the epoch that this node is in.
pub(super) fn contested(edge: &Edge) -> Option<Certificate> {
    let (node, standing) = (edge.node(), edge.node().standing());
    let is_now = standing.is_contested(node.main().reference().epoch);
    standing.conflicting.filter(|_| is_now)
}

/// What came of it.
pub(super) struct Fenced {
    pub(super) fence: operator::Fence,
    /// What was found then; none where an order is repeated.
    pub(super) found: Option<Found>,
}

/// Keeps the old line from going on, if what would be lost then is accepted. `found` is what the
/// new primary has.
pub(super) async fn fence(
    edge: &Edge,
    state: &State,
    certificate: &Certificate,
    found: Option<(Found, Report)>,
) -> Result<Fenced, Refusal> {
    let terms = &certificate.terms;
    let Some(mut old) = Old::of(edge, state, &terms.centre) else {
        let found = found.map(|(found, _)| found);
        accepted(certificate, found.as_ref())?;
        let fence = operator::Fence::Acknowledged;
        return Ok(Fenced { fence, found });
    };
    let hook = edge.parts().fence_hook.as_ref();
    // Nodes that are shown a certificate have stopped for good, so that none is shown in vain: of two
    // lines of one epoch each has stopped already.
    let may_stop = old.is_contested || old.answers(edge);
    if !may_stop && hook.is_none() && !terms.accepts_split_brain {
        return Err(not_fenced(&old, 0));
    }
    let mut asked = BTreeMap::new();
    let found = match found {
        Some((mut found, best)) => {
            if old.answers(edge) && !old.is_contested {
                (found.stopped, asked) = read(edge, &mut old, &best).await;
            }
            Some(found)
        }
        None => None,
    };
    if let Err(refused) = accepted(certificate, found.as_ref()) {
        release(edge, &asked).await;
        return Err(refused);
    }
    let is_silent = found.as_ref().is_some_and(|found| found.stopped.is_none());
    let patience = match is_silent && !old.is_contested {
        // Not heard lately, or silent as they were to be sealed just before.
        true => promotion::SILENT_MAX,
        false => promotion::ANSWER_MAX,
    };
    let shown = show(edge, &old, certificate, &asked, patience).await;
    let (stopped, most) = (shown.fenced().count(), old.nodes.len() / 2);
    // What was ever committed is in the log of one of any majority of the old primary's nodes. So the
    // reading holds where a majority has stood still from then to the certificate: nothing can have
    // been committed in between without one of them. An operator may take their seals back at any
    // moment; who was let go does not accept, and is not counted.
    let still = shown.fenced().filter(|node| asked.contains_key(node));
    let still = still.count() > most;
    let found = found.map(|found| Found {
        stopped: found.stopped.filter(|_| still),
        ..found
    });
    let may_go_on = stopped > most || hook.is_some() || terms.accepts_split_brain;
    let refused = match may_go_on {
        true => accepted(certificate, found.as_ref()).err(),
        false => Some(shown.not_fenced(&old)),
    };
    if let Some(refused) = refused {
        // Who has accepted stays where it is.
        release(edge, &asked).await;
        return Err(refused);
    }
    if stopped > most {
        let gave_up = shown.accepted.values().any(|one| one.degraded);
        let found = found.map(|found| Found {
            stopped: found.stopped.map(|stopped| Stopped {
                gave_up: stopped.gave_up || gave_up,
                ..stopped
            }),
            ..found
        });
        let fence = operator::Fence::Acknowledged;
        return Ok(Fenced { fence, found });
    }
    if let Some(hook) = hook
        && stopped_by(hook, &old).await
    {
        let fence = operator::Fence::Hook;
        return Ok(Fenced { fence, found });
    }
    if terms.accepts_split_brain {
        let fence = operator::Fence::None;
        return Ok(Fenced { fence, found });
    }
    release(edge, &asked).await;
    Err(shown.not_fenced(&old))
}

/// What the old primary's nodes said to the certificate.
#[derive(Default)]
struct Shown {
    accepted: BTreeMap<NodeId, Accepted>,
    /// Those that have stopped for another one of the same epoch.
    for_another: Vec<NodeId>,
}

impl Shown {
    /// Who has stopped for good.
    fn fenced(&self) -> impl Iterator<Item = &NodeId> {
        let fenced = self.accepted.iter().filter(|(_, one)| one.fenced);
        fenced.map(|(node, _)| node)
    }

    /// Why nothing is promoted where no majority has stopped for this certificate.
    fn not_fenced(&self, old: &Old) -> Refusal {
        if self.for_another.is_empty() {
            let stopped = self.fenced().count();
            return not_fenced(old, u32::try_from(stopped).unwrap_or(u32::MAX));
        }
        // Who decided those was lost before they began, and with it the signatures.
        let nodes: Vec<String> = self.for_another.iter().map(ToString::to_string).collect();
        let (nodes, old) = (nodes.join(", "), &old.name);
        Refusal::NotPromoted {
            why: format!(
                "node {nodes} of {old} has stopped for other terms that were signed before: take the \
                 seals here back with tidemark centre release, so that those never begin, and \
                 promote again"
            ),
        }
    }
}

/// Shows the old primary's nodes the certificate. One that was read accepts only if it has stood still
/// since.
async fn show(
    edge: &Edge,
    old: &Old,
    certificate: &Certificate,
    read: &BTreeMap<NodeId, SealId>,
    patience: Duration,
) -> Shown {
    let asked = old.nodes.iter().map(|node| async move {
        let seal = read.get(node).copied();
        let shown = edge.node().show_unless_released(*node, certificate, seal);
        (*node, tokio::time::timeout(patience, shown).await)
    });
    let mut shown = Shown::default();
    for (node, said) in join_all(asked).await {
        match said {
            Ok(Ok(accepted)) => {
                shown.accepted.insert(node, accepted);
            }
            Ok(Err(error)) => {
                tracing::warn!(%node, %error, "does not accept the certificate");
                if let Error::OtherCertificate { node, .. } = error {
                    shown.for_another.push(node);
                }
            }
            Err(_) => tracing::warn!(%node, "does not answer to the certificate"),
        }
    }
    shown
}

/// Whether the fence hook says that it has stopped the old primary.
async fn stopped_by(hook: &Path, old: &Old) -> bool {
    let run = Command::new(hook)
        .arg(old.name.as_str())
        .kill_on_drop(true)
        .status();
    match tokio::time::timeout(HOOK_MAX, run).await {
        Ok(Ok(status)) if status.success() => true,
        other => {
            tracing::error!(?other, "the fence hook did not stop the old primary");
            false
        }
    }
}

fn not_fenced(old: &Old, stopped: u32) -> Refusal {
    Refusal::NotFenced {
        centre: old.name.clone(),
        stopped,
    }
}

/// Whether the terms accept the loss that was found.
fn accepted(certificate: &Certificate, found: Option<&Found>) -> Result<(), Refusal> {
    let Some((claim, why)) = found.map(Found::claim) else {
        return Ok(());
    };
    let accepted = certificate.terms.accepted_loss;
    if accepted.covers(claim) {
        return Ok(());
    }
    Err(Refusal::NotPromoted {
        why: format!("a loss of {accepted} cannot be claimed, it is {claim}: {why}"),
    })
}

/// Seals the old primary's nodes and reads what they have, if a majority can be; else lets them go
/// on. Gives the seals that stand. Which nodes it has, the best of them knows best.
async fn read(
    edge: &Edge,
    old: &mut Old,
    new: &Report,
) -> (Option<Stopped>, BTreeMap<NodeId, SealId>) {
    let said = seals(edge, old.nodes.clone()).await;
    let sealed = sealed(&said);
    let asked = sealed.iter().map(|one| (one.node, one.seal.id)).collect();
    match promotion::best(sealed.iter().copied()) {
        Some(best) if sealed.len() > said.len() / 2 => {
            let stopped = stopped(&sealed, best, new);
            old.nodes = said.keys().copied().collect();
            (Some(stopped), asked)
        }
        Some(_) | None => {
            release(edge, &asked).await;
            (None, BTreeMap::new())
        }
    }
}

async fn release(edge: &Edge, seals: &BTreeMap<NodeId, SealId>) {
    let asked = seals.iter().map(|(node, seal)| async move {
        if let Err(error) = edge.node().ask_to_release(*node, *seal).await {
            tracing::error!(%node, %error, "cannot release a seal");
        }
    });
    join_all(asked).await;
}
