//! Checks promotions throughout the run. Each epoch has one main line, and fenced nodes stay
//! stopped. Tokens survive a promotion exactly when the new primary cannot have missed any change.

use std::collections::BTreeMap;

use consensus::Node;
use domain::schedule::calendar::{Purpose, Session};
use domain::schedule::session::{Ending, Phase, Plan};
use domain::topology::promotion::{Loss, Terms};
use domain::{State, UnixMs};

use crate::founding::HOUR_MS;
use crate::operator::Claim;
use crate::world::{CLOCK_MARGIN_MS, World};

/// A promotion ends all tokens if a branch that was not rolled over may have served in the last 24
/// hours. The checks stay an hour away from that limit on both sides, so they do not test it
/// exactly.
const SURELY_RECENT_MS: u64 = 23 * HOUR_MS;
const SURELY_OLD_MS: u64 = 25 * HOUR_MS;

/// The required effect of a promotion on tokens.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum TokenFate {
    Kept,
    Ended,
    /// The check cannot tell whether tokens must be kept or ended, so it allows both.
    Either,
}

impl TokenFate {
    /// Decides whether the promotion must keep or end tokens. It uses the data loss that operators
    /// accepted and the timetable, and does not call the code under test.
    fn required(terms: &Terms, after: &State) -> Self {
        let at = promoted_at(after);
        let is_old = |time: UnixMs| at.since(time) > SURELY_OLD_MS;
        let drills = || {
            let listed = after.calendar().timetable.iter();
            listed.filter(|one| one.purpose == Purpose::Drill && one.centre == terms.centre)
        };
        // A recent drill that the main line has no record of may still have run, because the
        // promoted centre can open a drill without the old primary.
        let is_unrecorded = |drill: &Session| {
            drill.opens.plus(CLOCK_MARGIN_MS) <= at
                && at.since(drill.closes) < SURELY_RECENT_MS
                && after.plan(&drill.id).is_none()
        };
        if terms.accepted_loss != Loss::None || drills().any(is_unrecorded) {
            return Self::Ended;
        }
        let is_settled =
            |plan: &Plan| plan.phase == Phase::RolledOver || plan.ending() == Some(Ending::Missed);
        // The promotion has already moved a drill that follows the secondary's role.
        let moved = after
            .calendar()
            .timetable
            .iter()
            .filter(|one| one.purpose == Purpose::Drill && one.role.is_some());
        let drills_are_settled = drills().chain(moved).all(|drill| {
            at.plus(CLOCK_MARGIN_MS) < drill.opens
                || is_old(drill.closes)
                || after.plan(&drill.id).is_some_and(is_settled)
        });
        let branches_are_settled = after.plans().all(|plan| {
            plan.shadow.is_some()
                || is_settled(plan)
                || plan
                    .final_record
                    .as_ref()
                    .is_none_or(|record| is_old(record.at.max(plan.session.closes)))
        });
        match drills_are_settled && branches_are_settled {
            true => Self::Kept,
            false => Self::Either,
        }
    }
}

/// The time of a recent promotion. Replication is degraded from then until the old primary returns.
fn promoted_at(after: &State) -> UnixMs {
    let header = after.header();
    header.protection.degraded_since.unwrap_or(header.clock)
}

struct ObservedPromotion {
    terms: Terms,
    /// The new line's clock at the promotion, or shortly after it.
    at: UnixMs,
    tokens: TokenFate,
}

/// Each observed promotion, by its new epoch.
#[derive(Default)]
pub(crate) struct ObservedPromotions(BTreeMap<u64, ObservedPromotion>);

impl ObservedPromotions {
    /// Checks one node against the observed promotions.
    ///
    /// # Errors
    /// The violated invariant.
    pub(super) fn check_node(&mut self, world: &World, id: u64, node: &Node) -> Result<(), String> {
        let main = node.main();
        let state = main.state();
        if let Some(order) = state.promotion_order() {
            let terms = &order.terms;
            let epoch = terms.epoch;
            let observed = self.0.entry(epoch).or_insert_with(|| ObservedPromotion {
                terms: terms.clone(),
                at: promoted_at(&state),
                tokens: TokenFate::required(terms, &state),
            });
            if observed.terms != *terms {
                return Err(format!(
                    "I12: node {id} has a different main line for epoch {epoch}"
                ));
            }
        }
        let operators = world.shared.operators();
        let stopped = operators.promotions.stopped.get(&node.id());
        match stopped {
            Some(epoch) if main.reference().epoch < *epoch && main.running().is_ok() => {
                Err(format!(
                    "I12: node {id} confirmed that it has stopped for epoch {epoch}, and goes on running"
                ))
            }
            Some(_) | None => Ok(()),
        }
    }

    /// Checks that each promotion kept or ended tokens as it should. It examines the token
    /// introspections that people have recorded since the previous call.
    ///
    /// # Errors
    /// The violated invariant.
    pub(super) fn check_tokens(&self, world: &World) -> Result<(), String> {
        let checks = std::mem::take(&mut world.shared.people().inherited_tokens);
        for check in checks {
            let overridden = world.shared.operators().witness.overridden.clone();
            // After an override, a promotion may lose a token that it means to keep.
            let fate = |epoch: u64| match self.0.get(&epoch).map(|one| one.tokens) {
                Some(TokenFate::Kept) if overridden.contains(&(epoch - 1)) => TokenFate::Either,
                fate => fate.unwrap_or(TokenFate::Either),
            };
            let fates: Vec<TokenFate> =
                (check.issued_in + 1..=check.checked_in).map(fate).collect();
            if check.is_active && fates.contains(&TokenFate::Ended) {
                return Err(format!(
                    "I6: a token survived a promotion that may lack history: {check:?}"
                ));
            }
            if !check.is_active && fates.iter().all(|fate| *fate == TokenFate::Kept) {
                return Err(format!(
                    "I11: a token was lost in a promotion without loss: {check:?}"
                ));
            }
            world.shared.count(match check.is_active {
                true => "tokens-across-promotions:kept",
                false => "tokens-across-promotions:ended",
            });
        }
        Ok(())
    }

    /// The time of the latest promotion whose new primary may have missed writes or logins.
    pub(super) fn last_gap(&self) -> Option<UnixMs> {
        let lossy = self.0.values().filter(|one| one.tokens != TokenFate::Kept);
        lossy.map(|one| one.at).max()
    }

    /// Returns the data loss that each observed promotion reported, by the epoch that it started.
    /// If operators overrode the witness, only a fence that the old primary acknowledged counts.
    ///
    /// # Errors
    /// If a main line started from a promotion that the operators never approved.
    pub(crate) fn claims(&self, world: &World) -> Result<BTreeMap<u64, Claim>, String> {
        let operators = world.shared.operators();
        let claims = self.0.iter().map(|(epoch, observed)| {
            let claim = operators
                .promotions
                .claims
                .get(&observed.terms.line())
                .copied();
            let mut claim =
                claim.ok_or_else(|| format!("I12: no promotion was decided for epoch {epoch}"))?;
            if !claim.acknowledged && operators.witness.overridden.contains(&(epoch - 1)) {
                (claim.loss, claim.witnessed) = (Loss::Unknown, false);
            }
            Ok((*epoch, claim))
        });
        claims.collect()
    }
}
