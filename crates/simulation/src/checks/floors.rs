//! Checks that no line refuses TOTP codes without a reason. A line's TOTP floor makes it refuse all
//! codes up to a time step. It may raise the floor only if it cannot know which codes were used,
//! and may return `CODES_PAUSED` only because of a floor.

use std::collections::BTreeSet;

use consensus::Line;
use domain::auth::totp;
use domain::schedule::calendar::Purpose;
use domain::schedule::session::{Ending, Phase, Plan};
use domain::{State, UnixMs};

use super::promotions::ObservedPromotions;
use crate::client::name_of;
use crate::world::{CLOCK_MARGIN_MS, World};

/// How long after a restore or a drill a line may still start refusing codes because of it. This
/// exceeds both a code's validity and the time to initialise a restored cluster.
const AFTERMATH_MS: u64 = 120_000;

/// Every TOTP floor seen on any line. A floor is the time step up to which all codes are refused.
#[derive(Default)]
pub(crate) struct FloorWatch(BTreeSet<u64>);

impl FloorWatch {
    /// Checks each new TOTP floor: the time step up to which the line refuses all codes.
    ///
    /// # Errors
    /// If no restore, promotion or drill can have hidden a used code from the line.
    pub(super) fn check(
        &mut self,
        world: &World,
        line: &Line,
        promotions: &ObservedPromotions,
    ) -> Result<(), String> {
        let state = line.state();
        let header = state.header();
        let floor = header.totp_floor;
        // Skip the check once the line's clock has been repaired. A repair itself makes the line
        // refuse recent codes, and times recorded before it can no longer be compared.
        if floor == 0 || !self.0.insert(floor) || header.clock_repaired_from.is_some() {
            return Ok(());
        }
        let restored = world.shared.founding().restored;
        let gaps = [
            restored.map(|restored| restored.at.plus(AFTERMATH_MS)),
            promotions.last_gap(),
            last_unrecorded_drill(&state),
            state.plans().filter_map(|plan| gap(&state, plan)).max(),
        ];
        let last_gap = gaps.into_iter().flatten().max();
        if last_gap.is_some_and(|at| floor <= state.policy().latest_totp_step(at)) {
            return Ok(());
        }
        Err(format!(
            "needless pause: {} refuses all codes up to step {floor}, but its history is whole since {last_gap:?}",
            name_of(&line.reference())
        ))
    }

    /// Checks each `CODES_PAUSED` response that a person got. Some line must have been refusing all
    /// codes of that time, to prevent their reuse.
    ///
    /// # Errors
    /// The first response that no line had a reason to give.
    pub(crate) fn check_pauses(&self, world: &World) -> Result<(), String> {
        let people = world.shared.people();
        let unexplained = people.pauses.iter().find(|call| {
            let first = totp::step(call.start.minus(CLOCK_MARGIN_MS));
            let last = totp::step(call.end.plus(CLOCK_MARGIN_MS));
            self.0.range(first..=last).next().is_none()
        });
        unexplained.map_or(Ok(()), |call| {
            Err(format!(
                "needless pause: CODES_PAUSED during {call:?}, when no line had raised its floor"
            ))
        })
    }
}

/// Returns the latest time at which this session gave a line a reason to refuse all current TOTP
/// codes, because the line could not know which were used.
fn gap(state: &State, plan: &Plan) -> Option<UnixMs> {
    if plan.shadow.is_some() || plan.ending() == Some(Ending::Missed) {
        return None;
    }
    let now = state.header().clock;
    let Some(final_record) = &plan.final_record else {
        return plan.unplanned.is_some().then_some(now);
    };
    let is_abandoned = plan.phase == Phase::Abandoned;
    let closed_at = final_record
        .evidence
        .as_ref()
        .map(|evidence| evidence.closed_at);
    let times = [
        (is_abandoned || plan.unplanned.is_some()).then_some(final_record.at),
        is_abandoned.then(|| plan.session.closes.plus(AFTERMATH_MS).min(now)),
        // If the branch's clock ran ahead, its evidence omits some of the TOTP codes that it
        // accepted.
        closed_at.filter(|at| *at > final_record.at.plus(state.policy().clock_skew_ms)),
    ];
    times.into_iter().flatten().max()
}

/// Finds past drills that this line has no record of. The secondary may have run one alone and
/// accepted TOTP codes. Returns the latest time at which such a code could still be valid.
fn last_unrecorded_drill(state: &State) -> Option<UnixMs> {
    let now = state.header().clock;
    let past = state.calendar().timetable.iter().filter(|session| {
        session.purpose == Purpose::Drill
            && session.closes <= now
            && state.plan(&session.id).is_none()
    });
    past.map(|session| session.closes.plus(AFTERMATH_MS).min(now))
        .max()
}
