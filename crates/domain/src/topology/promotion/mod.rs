//! Promotion (failover): the secondary starts a new main line without the old primary.
//!
//! The secondary's nodes are first frozen, so that their logs stop changing. Two operators then
//! sign the promotion's terms. The signed `PromotionOrder` starts the new line, and fences any node
//! of the old primary that receives it. `loss` assesses the data loss. Stored field names
//! call the order a "certificate", and a node's freeze a "seal".

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde::{Deserialize, Serialize};

use crate::access::approval::{self, Act, ApprovalMap};
use crate::access::registration::validate_reason;
use crate::apply::envelope::Actor;
use crate::apply::outcome::{Answer, Rejection};
use crate::apply::planted::{self, Fault};
use crate::apply::{Context, Effect};
use crate::audit::{Event, Facts, Kind, retention};
use crate::auth::token::KeptTokens;
use crate::line::{self, LineId, LogId};
use crate::primitives::digest::Digest;
use crate::primitives::encoding;
use crate::primitives::id::{CentreName, NodeId};
use crate::primitives::time::UnixMs;
use crate::removal::ledger::{self, Cause, Gap};
use crate::schedule::calendar::Purpose;
use crate::schedule::session::{self, Plan};
use crate::state::{Digested, State};
use crate::topology::centre::{self, Centres, RetiredNode};
use crate::topology::cluster::Centre;
use crate::topology::protection::{Protection, quorum};
use crate::topology::witness::{self, Claim, Settings, Witnessing};

mod loss;

pub use loss::{FencedPrimaryReport, Loss, LossEvidence};

/// Identifies one freeze of a node, which stops its log from changing before a promotion. A node
/// that is released and frozen again gets a new id.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct FreezeId(#[serde(with = "serde_bytes")] pub [u8; 16]);

impl fmt::Display for FreezeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

impl std::str::FromStr for FreezeId {
    type Err = InvalidFreezeId;

    fn from_str(text: &str) -> Result<Self, InvalidFreezeId> {
        let mut bytes = [0; 16];
        if text.len() != 32 || !text.is_ascii() {
            return Err(InvalidFreezeId);
        }
        for (byte, pair) in bytes.iter_mut().zip(text.as_bytes().chunks(2)) {
            let pair = std::str::from_utf8(pair).map_err(|_| InvalidFreezeId)?;
            *byte = u8::from_str_radix(pair, 16).map_err(|_| InvalidFreezeId)?;
        }
        Ok(Self(bytes))
    }
}

/// The text is not 32 hexadecimal digits.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("a freeze id is 32 hexadecimal digits")]
pub struct InvalidFreezeId;

/// The terms of a promotion, which two operators sign.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Terms {
    /// The centre that becomes the primary.
    pub centre: CentreName,
    /// The epoch of the new main line: one more than the old one's.
    pub epoch: u64,
    /// The last entry of the old main line that the new main line includes.
    pub boundary: LogId,
    /// The digest of the whole state at `boundary`, from which the new line starts.
    pub genesis: Digest,
    /// The new line's voters: the nodes that were frozen for this promotion, each with its freeze
    /// id.
    pub voters: BTreeMap<NodeId, FreezeId>,
    /// The promoted centre's nodes that were not frozen, and so are not among the voters.
    pub left_out: BTreeSet<NodeId>,
    /// The data loss that the operators accept.
    pub accepted_loss: Loss,
    /// Whether to start the new line even if the old primary is not known to be fenced.
    pub accepts_split_brain: bool,
    /// Identifies the old main line. The epoch alone is not enough, because rival promotions can
    /// start two lines in one epoch. `None` for the first epoch.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub old: Option<Digest>,
    /// The operators' reason.
    pub reason: String,
}

impl Terms {
    /// Returns the id of the line that these terms start. It distinguishes two lines of one epoch,
    /// even if they have the same genesis.
    #[must_use]
    pub fn line(&self) -> Digest {
        Digest::of("main line", &[&encoding::encode(self)])
    }

    /// Whether the node belongs to the promoted centre, as a voter or left out.
    #[must_use]
    pub fn names(&self, id: NodeId) -> bool {
        self.voters.contains_key(&id) || self.left_out.contains(&id)
    }

    /// How many of the centre's nodes must accept the order, if a majority of the voters is too few
    /// to guarantee zero loss. The rest of the centre must be less than a quorum: it may be
    /// released, and acknowledge the old primary's writes again.
    #[must_use]
    pub fn lossless_quorum(&self) -> Option<usize> {
        let needed = self
            .voters
            .len()
            .saturating_add(self.left_out.len())
            .div_ceil(2);
        let is_more = needed > quorum(self.voters.len()) && needed <= self.voters.len();
        (self.accepted_loss == Loss::None && is_more).then_some(needed)
    }

    /// Whether starting a line with these terms rules out ever starting one with `others`. A node
    /// accepts only one promotion order. So this is true if, once a majority of these voters has
    /// accepted, too few nodes remain for a majority of the voters of `others`.
    #[must_use]
    pub fn excludes(&self, others: &Self) -> bool {
        let only_here = self.voters.keys();
        let only_here = only_here.filter(|id| !others.voters.contains_key(id));
        let majority = |voters: usize| voters / 2 + 1;
        let here = majority(self.voters.len()).saturating_sub(only_here.count());
        let left = others.voters.len().saturating_sub(here);
        left < majority(others.voters.len())
    }

    /// Whether these terms show that `others` can never start a line. That is so if half or more of
    /// its voters appear here with another freeze id. Those nodes were released and frozen again,
    /// which is impossible after accepting an order, and their earlier freeze is void.
    #[must_use]
    pub fn replaces(&self, others: &Self) -> bool {
        let voters = others.voters.iter();
        let left =
            voters.filter(|(id, freeze)| self.voters.get(id).is_none_or(|now| now == *freeze));
        left.count() <= others.voters.len() / 2
    }

    /// Returns the arguments that are displayed to an operator for signing.
    #[must_use]
    pub fn arguments(&self) -> Vec<(&'static str, String)> {
        let voters: Vec<String> = self
            .voters
            .iter()
            .map(|(node, freeze)| format!("{node} sealed {freeze}"))
            .collect();
        let left_out: Vec<String> = self.left_out.iter().map(ToString::to_string).collect();
        let split_brain = match self.accepts_split_brain {
            true => "accepted",
            false => "not accepted",
        };
        let mut arguments = vec![
            ("centre", self.centre.to_string()),
            ("new epoch", self.epoch.to_string()),
            ("boundary", self.boundary.to_string()),
            ("genesis", self.genesis.to_string()),
            ("voters", voters.join(", ")),
            ("left out", left_out.join(", ")),
            ("loss", self.accepted_loss.to_string()),
            ("split brain", split_brain.to_owned()),
            ("reason", self.reason.clone()),
        ];
        arguments.extend(self.old.map(|old| ("old line", old.to_string())));
        arguments
    }
}

/// A promotion's terms with the operators' signatures.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PromotionOrder {
    /// The conditions of the promotion that the operators approved.
    pub terms: Terms,
    /// The operators' signed approvals of `act`.
    pub by: ApprovalMap,
    /// The witness's grant, if the promotion has one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub claim: Option<Box<Claim>>,
}

impl PromotionOrder {
    /// Returns the standing order, if this is an automatic promotion.
    #[must_use]
    pub fn standing_order(&self) -> Option<&Settings> {
        self.claim.as_ref()?.standing_order.as_ref()
    }

    /// Returns the operation that the operators signed: the terms, or the standing order.
    #[must_use]
    pub fn act(&self) -> Act {
        let by_terms = || Act::Promotion(Box::new(self.terms.clone()));
        self.standing_order().map_or_else(by_terms, Settings::act)
    }
}

/// Checks that the terms are valid for the next epoch, and list exactly the centre's nodes.
///
/// # Errors
/// `BadValues`, with the problems found.
pub fn may_promote(state: &State, terms: &Terms) -> Result<(), Rejection> {
    may_follow(state, terms)?;
    let known: BTreeSet<NodeId> = state.nodes_of(&terms.centre).collect();
    let named: BTreeSet<NodeId> = terms
        .voters
        .keys()
        .chain(&terms.left_out)
        .copied()
        .collect();
    if named != known || terms.voters.keys().any(|id| terms.left_out.contains(id)) {
        let problem = format!("these are not the nodes of {}", terms.centre);
        return Err(Rejection::BadValues(vec![problem]));
    }
    Ok(())
}

fn may_follow(state: &State, terms: &Terms) -> Result<(), Rejection> {
    let centres = state.centres().ok_or(Rejection::NotFounded)?;
    if centres.named(&terms.centre).is_none() {
        return Err(Rejection::NoSuchCentre);
    }
    let mut problems = Vec::new();
    if terms.epoch != state.header.epoch.saturating_add(1) {
        problems.push(format!("the next epoch is not {}", terms.epoch));
    }
    if terms.voters.is_empty() {
        problems.push("no node is sealed".to_owned());
    }
    if problems.is_empty() {
        validate_reason(&terms.reason)
    } else {
        Err(Rejection::BadValues(problems))
    }
}

/// Checks that the promotion order is for the next epoch and has enough approvals. It does not
/// verify signatures. Nor does it check the node list, because a lagging state may have an outdated
/// one.
///
/// # Errors
/// `BadValues`, `ApprovalDiffers`, `ApprovalOtherKey`, `NotApproved`.
pub fn check_order(state: &State, certificate: &PromotionOrder) -> Result<(), Rejection> {
    may_follow(state, &certificate.terms)?;
    check_approvals(state, certificate, state.header.epoch)
}

/// Checks that enough known operators approved a promotion order that is more than one epoch ahead
/// of `state`. A node that gets such an order has missed a promotion, and can only stop.
///
/// # Errors
/// As `check_order`.
pub fn check_order_from_later_epoch(
    state: &State,
    certificate: &PromotionOrder,
) -> Result<(), Rejection> {
    let epoch = certificate.terms.epoch;
    let Some(before) = epoch.checked_sub(1).filter(|at| *at > state.header.epoch) else {
        let problem = format!("epoch {epoch} is not beyond the next one");
        return Err(Rejection::BadValues(vec![problem]));
    };
    check_approvals(state, certificate, before)
}

/// Checks that enough operators approved the order during `epoch`.
fn check_approvals(
    state: &State,
    certificate: &PromotionOrder,
    epoch: u64,
) -> Result<(), Rejection> {
    let (act, terms) = (certificate.act(), &certificate.terms);
    let is_automatic = certificate.standing_order().is_some();
    // A standing order was signed before the disaster, so it cannot accept a loss, a split brain or
    // a minority of the centre.
    let accepts_nothing = terms.accepted_loss == Loss::None
        && !terms.accepts_split_brain
        && terms.voters.len() > terms.left_out.len();
    let mut claim = certificate.claim.iter();
    if claim.any(|claim| !claim.allows(&terms.centre, terms.epoch))
        || (is_automatic && !accepts_nothing)
    {
        return Err(Rejection::ApprovalDiffers);
    }
    for (operator, approval) in &certificate.by {
        // A standing order outlasts the epoch in which it was signed.
        let epoch = match is_automatic {
            true => approval.statement.epoch.min(epoch),
            false => epoch,
        };
        approval::check_matches(state, operator, approval, &act, epoch)?;
    }
    approval::require_enough(state, &certificate.by)
}

/// The first entry of a new main line, proposed by its leader.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Begin {
    /// The promotion order.
    pub certificate: PromotionOrder,
}

/// Applies the new line's first entry to the state inherited from the old line.
pub(crate) fn begin(state: &mut State, context: &Context<'_>, begin: &Begin) -> Effect {
    let event = Event::new(Kind::Promoted);
    match may_begin(state, context, &begin.certificate) {
        Ok(centres) => apply_promotion(state, context, &begin.certificate, centres),
        Err(rejection) => Effect::rejected(rejection, event),
    }
}

fn may_begin(
    state: &State,
    context: &Context<'_>,
    certificate: &PromotionOrder,
) -> Result<Centres, Rejection> {
    if !matches!(context.actor, Actor::Node(_)) {
        return Err(Rejection::NotAllowed);
    }
    if state.header.line != LineId::Main {
        return Err(Rejection::MainLineOnly);
    }
    // A second leader may propose the same order again.
    if state.promotion_order() == Some(certificate) {
        return Err(Rejection::AlreadySo);
    }
    // This state is the boundary's on every node, so the node list can be checked exactly here.
    may_promote(state, &certificate.terms)?;
    check_order(state, certificate)?;
    // The old primary and lagging nodes cannot check this: they may have other settings.
    let settings = state.witness().map(Witnessing::settings);
    let is_own_claim = certificate.claim.as_ref().is_none_or(|claim| {
        settings.is_some_and(|settings| settings.key == claim.grant.witness)
            && claim.grant.record.tenure
                == witness::tenure_to_claim(state, &certificate.terms.centre)
            && (claim.standing_order.is_none() || claim.standing_order.as_ref() == settings)
    });
    // The line must start from exactly the state that the order names.
    if context.genesis != Some(certificate.terms.genesis) || !is_own_claim {
        return Err(Rejection::EvidenceDiffers);
    }
    let centres = state.centres().ok_or(Rejection::NotFounded)?;
    after(centres, &certificate.terms).ok_or(Rejection::NoSuchCentre)
}

/// Returns the centres after the promotion. The old primary's nodes are retired, and can return
/// only under new ids. If the voters are not a majority of the promoted centre, its other nodes are
/// retired too.
fn after(centres: &Centres, terms: &Terms) -> Option<Centres> {
    let mut primary = centres.named(&terms.centre)?.clone();
    // Operators declared the other nodes dead. As members, they would leave the centre no majority.
    if terms.voters.len() <= primary.nodes.len() / 2 {
        primary
            .nodes
            .retain(|node| terms.voters.contains_key(&node.id));
    }
    let other = centres.all().find(|centre| centre.name != terms.centre);
    let mut retired = centres.retired.clone();
    for centre in centres.all() {
        let gone = centre.nodes.iter().filter(|node| {
            let stays = primary.nodes.iter().any(|other| other.id == node.id);
            !stays
        });
        retired.extend(gone.map(|node| {
            let retired_node = RetiredNode {
                centre: centre.name.clone(),
                address: node.address.clone(),
            };
            (node.id, retired_node)
        }));
    }
    let mut after = Centres {
        retired,
        secondary: other.map(|other| Centre {
            name: other.name.clone(),
            nodes: Vec::new(),
        }),
        primary,
        switch: None,
        former: None,
        // The new line's log restarts at 0.
        changed_at: None,
        timetable_of: centres.timetable_of.clone(),
    };
    if centres.primary.name != after.primary.name {
        after.record_role_move(&centres.primary.name);
    }
    Some(after)
}

fn unfinished_branch_plan(state: &State) -> Option<Plan> {
    let session = state.active_branch()?;
    state.plan(session).cloned()
}

/// Whether the new line knows every token that was ended and every code that was used. It does if
/// the promotion loses no writes, and no branch may have served without its evidence reaching the
/// main line.
fn has_whole_history(state: &State, terms: &Terms, now: UnixMs) -> bool {
    let is_lossless = terms.accepted_loss == Loss::None || planted::is(Fault::PromotionKeepsTokens);
    state.rules().keeps_tokens_in_lossless_promotions()
        && is_lossless
        && !session::branch_may_have_served(state, now)
}

fn apply_promotion(
    state: &mut State,
    context: &Context<'_>,
    certificate: &PromotionOrder,
    centres: Centres,
) -> Effect {
    let terms = &certificate.terms;
    // Decide this first: the steps below change the calendar, the plans and the primary.
    let keeps_logins = has_whole_history(state, terms, context.now);
    let moved = match state.primary().map(|former| former.name.clone()) {
        Some(former) if former != terms.centre => {
            centre::move_business_sessions(state, &former, &terms.centre, context.now)
        }
        Some(_) | None => String::new(),
    };
    let signed: Vec<String> = certificate.by.keys().map(ToString::to_string).collect();
    let granted = certificate
        .claim
        .as_ref()
        .map_or_else(String::new, |claim| {
            let grant = &claim.grant;
            format!(
                "; grant {} of witness {}",
                grant.record.sequence, grant.witness
            )
        });
    let detail = format!(
        "{} in epoch {}, from entry {} with digest {}; loss accepted: {}{granted}; signed by {}: \
         {}{moved}",
        terms.centre,
        terms.epoch,
        terms.boundary,
        terms.genesis,
        terms.accepted_loss,
        signed.join(", "),
        terms.reason,
    );
    let act = certificate.act().digest();
    let mut event = Event::new(Kind::Promoted)
        .detail(detail)
        .reason(&terms.reason)
        .facts(Facts::Promotion {
            primary: terms.centre.to_string(),
            loss: terms.accepted_loss,
            disruption: None,
            claim: certificate.claim.clone(),
        })
        .approved_by(act, &certificate.by);
    event.ordered_by = signed.iter().map(|id| format!("operator/{id}")).collect();
    let mut effect = Effect::done(Answer::Nothing, event);
    // A promotion continues the main line, never a branch (I4). Each unfinished branch is
    // abandoned, which lifts the pause and opens a gap until its evidence arrives (I13).
    while let Some(plan) = unfinished_branch_plan(state) {
        let id = &plan.session.id;
        let event = Event::new(Kind::SessionAbandoned)
            .facts(Facts::for_session(id))
            .detail(format!("{id}: {}", session::DROPPED))
            .reason(session::DROPPED);
        effect.events.push(event);
        // Nobody is there to close the drill, and business must not wait for its end.
        let is_test = plan.session.purpose != Purpose::Business;
        match certificate
            .standing_order()
            .is_some_and(|order| order.unattended)
            && is_test
        {
            true => session::close_and_abandon(state, context, plan, session::DROPPED),
            false => session::end_without_evidence(state, context, plan, session::DROPPED),
        }
    }
    state.header.kept_tokens = keeps_logins.then_some(KeptTokens {
        epoch: state.header.epoch,
        generation: state.header.generation,
        ended: state.tokens().ended(),
    });
    // With the whole history, the new line also has the record of every acknowledged request, so a
    // call that was retried throughout the outage may run.
    if !keeps_logins {
        line::end_with_floor(state, context.now);
        state.header.line_since = context.now;
    }
    // A lost write may have used a recovery code, which would then work a second time.
    if terms.accepted_loss != Loss::None {
        crate::auth::authenticator::recovery::void_all(state);
    }
    if terms.accepted_loss != Loss::None || terms.accepts_split_brain {
        retention::hold_after_loss(state, "a promotion");
        crate::directory::account::unused::void_warnings(state);
    }
    if state.rules().holds_removals() {
        // A lost write may have removed access (I13). After an accepted split brain, the old
        // primary may still be serving, so the gap has no end.
        let gap = (terms.accepted_loss != Loss::None).then(|| Gap {
            from: context.previous,
            until: (!terms.accepts_split_brain).then_some(context.now),
        });
        let (epoch, head) = (state.header.epoch, state.header.audit);
        ledger::open(state, Cause::Promotion { epoch }, Some(head), gap);
    }
    // Raise the epoch only here: the kept tokens and the dropped history name the old one.
    state.header.epoch = terms.epoch;
    let has_other = centres.secondary.is_some();
    state.header.protection = Protection {
        // Replication is degraded until the other centre is reinstated.
        degraded_since: has_other.then_some(context.now),
        degraded_count: state
            .header
            .protection
            .degraded_count
            .saturating_add(u64::from(has_other)),
        degraded_ms: state.header.protection.degraded_ms_at(context.now),
        strict_until: 0,
        sync_until: 0,
        witnessed_until: 0,
    };
    witness::begin_epoch(state);
    state.centres = Some(Digested::new(centres));
    state.promotion_order = Some(Digested::new(certificate.clone()));
    // The log restarts at 0, so queued notices need ids that cannot collide with new ones.
    state.outbox.rename(context.at);
    effect
}

/// Returns the order's expiry time: the earliest expiry of its approvals. A standing order has none.
#[must_use]
pub fn ends_at(certificate: &PromotionOrder) -> UnixMs {
    if certificate.standing_order().is_some() {
        return UnixMs(u64::MAX);
    }
    let ends = certificate.by.values().map(|one| one.statement.expires_at);
    ends.min().unwrap_or_default()
}
