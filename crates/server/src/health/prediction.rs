//! Predicts the result of losing one more part of the cluster.
//!
//! The prediction is a pure function of a few facts, so that the failover matrix can compare it with
//! each cell's outcome.

use domain::topology::protection::Mode;
use proto::operator::v1::{DataAtRisk, LossPrediction, LostPart};

/// The time for an automatic takeover, or for the primary to resume after a lost branch.
const CHANGE_SECONDS: u32 = 15;
/// The further time that a takeover in a drill waits for the branch's holds.
const HOLDS_SECONDS: u32 = 8;
/// The time for which writes wait before the primary degrades, with the longest `degrade_after_ms`.
const DEGRADE_SECONDS: u32 = 8;

/// The secondary centre's state.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SecondaryState {
    /// There is none, or most of its nodes are unreachable.
    Missing,
    /// It is unreachable, and may be off or only cut off.
    Unknown,
    /// It runs, but the link to it is cut.
    CutOff,
    /// It is reachable, but replication is degraded.
    Behind,
    /// It keeps up with the primary.
    InSync,
}

/// The most that the witness would allow.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WitnessState {
    /// The cluster has no witness.
    Absent,
    /// Neither centre can use it.
    Unusable,
    /// Only the secondary knows its record.
    Unknown,
    /// The primary could degrade, but the secondary would get no grant.
    GrantsDegrade,
    /// Operators would get the grant to promote.
    GrantsPromotion,
    /// The secondary would promote itself.
    PromotesSecondary,
}

/// The centres that can use a witness that is not unusable.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WitnessReach {
    /// Both.
    Both,
    /// The secondary cannot.
    PrimaryOnly,
    /// The primary's leader cannot.
    SecondaryOnly,
}

/// The session that the secondary serves while the primary is paused.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DrillState {
    /// There is none.
    None,
    /// Its branch may serve until the window ends.
    Unleased,
    /// Its branch serves under a lease from the witness or the primary.
    Leased,
}

/// The facts that decide the result of a loss, while the primary works.
#[derive(Debug, Clone, Copy)]
pub struct LossFacts<'a> {
    /// The primary's name.
    pub primary: &'a str,
    /// The secondary's name.
    pub secondary: &'a str,
    /// The secondary's state.
    pub secondary_state: SecondaryState,
    /// The replication mode.
    pub mode: Mode,
    /// The witness's state.
    pub witness: WitnessState,
    /// The centres that can use it.
    pub reach: WitnessReach,
    /// The running drill.
    pub drill: DrillState,
    /// Whether the standing order lets the primary resume after a lost session.
    pub ends_lost_drills: bool,
    /// The number of operators who must approve an operation.
    pub operators: u32,
    /// The longest pause of authenticator codes.
    pub code_pause_seconds: u32,
}

impl LossFacts<'_> {
    fn primary_lacks_witness(&self) -> bool {
        self.witness == WitnessState::Unusable || self.reach == WitnessReach::SecondaryOnly
    }

    /// The outcome of a change of centre that takes `seconds`, and then pauses codes.
    fn with_paused_codes<'a>(&self, serving: &'a str, event: &str, seconds: u32) -> Outcome<'a> {
        let total = seconds + self.code_pause_seconds;
        let text = format!("{event} within {seconds} s, or {total} s for people with an app");
        Outcome::within(total, serving, text)
    }
}

/// The result of one loss.
struct Outcome<'a> {
    /// Empty if no centre would serve.
    serving: &'a str,
    risk: DataAtRisk,
    operators: u32,
    outage_seconds: Option<u32>,
    text: String,
}

impl<'a> Outcome<'a> {
    /// The centre serves without an operator, and nothing is lost.
    fn unattended(serving: &'a str, text: String) -> Self {
        Self {
            serving,
            risk: DataAtRisk::None,
            operators: 0,
            outage_seconds: None,
            text,
        }
    }

    /// Like `unattended`, and everybody can log in again within this time.
    fn within(seconds: u32, serving: &'a str, text: String) -> Self {
        Self {
            outage_seconds: Some(seconds),
            ..Self::unattended(serving, text)
        }
    }
}

/// Predicts the loss of each part that the cluster still has.
#[must_use]
pub fn predict(facts: &LossFacts<'_>) -> Vec<LossPrediction> {
    let has_link = matches!(
        facts.secondary_state,
        SecondaryState::InSync | SecondaryState::Behind
    );
    let has_secondary = has_link || facts.secondary_state == SecondaryState::CutOff;
    let has_witness = !matches!(facts.witness, WitnessState::Absent | WitnessState::Unusable);
    let parts = [
        (LostPart::Primary, facts.primary, Some(lose_primary(facts))),
        (
            LostPart::Secondary,
            facts.secondary,
            has_secondary.then(|| lose_secondary(facts)),
        ),
        (
            LostPart::Witness,
            "the witness",
            has_witness.then(|| lose_witness(facts)),
        ),
        (
            LostPart::Link,
            "the link",
            has_link.then(|| lose_link(facts)),
        ),
    ];
    let convert = |(part, name, outcome): (LostPart, &str, Option<Outcome<'_>>)| {
        let outcome = outcome?;
        Some(LossPrediction {
            part: part.into(),
            name: name.to_owned(),
            serving_centre: outcome.serving.to_owned(),
            data_at_risk: outcome.risk.into(),
            operator_count: outcome.operators,
            text: outcome.text,
            outage_seconds: outcome.outage_seconds,
        })
    };
    parts.into_iter().filter_map(convert).collect()
}

fn lose_primary<'a>(facts: &LossFacts<'a>) -> Outcome<'a> {
    let (secondary, count) = (facts.secondary, facts.operators);
    let without_secondary = |text| Outcome {
        risk: DataAtRisk::SinceBackup,
        ..Outcome::unattended("", text)
    };
    if facts.secondary_state == SecondaryState::Missing {
        let text = "nobody serves; a restore loses everything since the last backup";
        return without_secondary(text.to_owned());
    }
    if facts.secondary_state == SecondaryState::Unknown {
        return without_secondary(format!(
            "cannot know: operators promote {secondary} if it runs; otherwise a restore"
        ));
    }
    let is_in_sync = facts.secondary_state == SecondaryState::InSync;
    if is_in_sync && facts.witness == WitnessState::Unknown {
        return depends_on_record(facts);
    }
    if is_in_sync && facts.witness == WitnessState::PromotesSecondary {
        if facts.drill == DrillState::None {
            let text = format!("{secondary} takes over by itself; nothing is lost");
            return Outcome::within(CHANGE_SECONDS, secondary, text);
        }
        let event = format!("{secondary} takes over by itself and ends the drill");
        return facts.with_paused_codes(secondary, &event, CHANGE_SECONDS + HOLDS_SECONDS);
    }
    // Without a witness, a synchronous primary may have degraded just before it was lost.
    let is_proved = facts.witness == WitnessState::GrantsPromotion || facts.mode == Mode::Strict;
    let (risk, loss) = if is_in_sync && is_proved {
        (DataAtRisk::None, "nothing is lost".to_owned())
    } else {
        let pause = facts.code_pause_seconds;
        let loss = format!("recent writes may be lost, and codes then pause for up to {pause} s");
        (DataAtRisk::Recent, loss)
    };
    let text = format!("{secondary} serves once {count} operators promote it; {loss}");
    Outcome {
        risk,
        operators: count,
        ..Outcome::unattended(secondary, text)
    }
}

/// A promotion, where this node lacks the witness's record. Its fields assume the worse case.
fn depends_on_record<'a>(facts: &LossFacts<'a>) -> Outcome<'a> {
    let secondary = facts.secondary;
    let text =
        format!("cannot know whether {secondary} would take over; run status at {secondary}");
    Outcome {
        risk: DataAtRisk::Recent,
        operators: facts.operators,
        ..Outcome::unattended(secondary, text)
    }
}

/// The primary's result when it cannot reach the secondary.
fn alone<'a>(facts: &LossFacts<'a>) -> Outcome<'a> {
    let (primary, count) = (facts.primary, facts.operators);
    let is_degraded = facts.secondary_state != SecondaryState::InSync;
    if facts.mode == Mode::Strict && !is_degraded {
        let text = "nobody serves until it is back, because replication is strict".to_owned();
        Outcome::unattended("", text)
    } else if facts.primary_lacks_witness() && !is_degraded {
        let text = format!("{primary} stops until {count} operators override the witness");
        Outcome {
            operators: count,
            ..Outcome::unattended(primary, text)
        }
    } else {
        let text = format!("{primary} continues, without protection");
        Outcome::within(DEGRADE_SECONDS, primary, text)
    }
}

fn lose_secondary<'a>(facts: &LossFacts<'a>) -> Outcome<'a> {
    let (outcome, primary, count) = (alone(facts), facts.primary, facts.operators);
    if facts.drill == DrillState::None || outcome.serving.is_empty() || outcome.operators > 0 {
        return outcome;
    }
    let ends_lease = facts.drill == DrillState::Leased && !facts.primary_lacks_witness();
    let outcome = if facts.ends_lost_drills && ends_lease {
        facts.with_paused_codes(
            primary,
            &format!("{primary} resumes by itself"),
            CHANGE_SECONDS,
        )
    } else if facts.ends_lost_drills {
        let text = format!("nobody serves until the session ends; then {primary} resumes");
        Outcome::unattended(primary, text)
    } else {
        let text = format!(
            "{primary} resumes once {count} operators abandon the session; codes then pause for up \
             to {} s",
            facts.code_pause_seconds
        );
        Outcome {
            operators: count,
            ..Outcome::unattended(primary, text)
        }
    };
    // The removals of access on the branch would be missing.
    Outcome {
        risk: DataAtRisk::Recent,
        ..outcome
    }
}

fn lose_witness<'a>(facts: &LossFacts<'a>) -> Outcome<'a> {
    if facts.drill == DrillState::Leased && facts.secondary_state == SecondaryState::CutOff {
        return nobody_serves();
    }
    let serving = if facts.drill == DrillState::None {
        facts.primary
    } else {
        facts.secondary
    };
    let text = format!("{serving} continues; a further loss would need operators");
    Outcome::within(0, serving, text)
}

fn nobody_serves<'a>() -> Outcome<'a> {
    Outcome::unattended(
        "",
        "nobody serves until the link or the witness is back".to_owned(),
    )
}

fn lose_link<'a>(facts: &LossFacts<'a>) -> Outcome<'a> {
    let is_in_sync = facts.secondary_state == SecondaryState::InSync;
    let (is_drill, secondary) = (facts.drill != DrillState::None, facts.secondary);
    if facts.reach == WitnessReach::SecondaryOnly && is_in_sync {
        // To the secondary and the witness, the primary is then lost.
        let promotes = match facts.witness {
            WitnessState::PromotesSecondary => true,
            WitnessState::GrantsPromotion | WitnessState::Unknown => !is_drill,
            WitnessState::Absent | WitnessState::Unusable | WitnessState::GrantsDegrade => false,
        };
        if promotes {
            return lose_primary(facts);
        }
    }
    if !is_drill {
        // Nobody should override the witness while the secondary runs.
        let outcome = alone(facts);
        return if outcome.operators > 0 {
            nobody_serves()
        } else {
            outcome
        };
    }
    match (facts.drill, facts.witness, facts.reach) {
        (DrillState::Leased, WitnessState::Unusable, _) => nobody_serves(),
        // The branch gets no lease, so the primary takes it for lost.
        (DrillState::Leased, _, WitnessReach::PrimaryOnly) => lose_secondary(facts),
        _ => Outcome::within(0, secondary, format!("{secondary} continues its session")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NONE: DataAtRisk = DataAtRisk::None;
    const RECENT: DataAtRisk = DataAtRisk::Recent;

    /// The serving centre, the risk and the number of operators, if the part can be lost.
    fn result(part: LostPart, change: fn(&mut LossFacts<'_>)) -> Option<(String, DataAtRisk, u32)> {
        let mut facts = LossFacts {
            primary: "east",
            secondary: "west",
            secondary_state: SecondaryState::InSync,
            mode: Mode::Sync,
            witness: WitnessState::PromotesSecondary,
            drill: DrillState::None,
            ends_lost_drills: true,
            operators: 2,
            reach: WitnessReach::Both,
            code_pause_seconds: 37,
        };
        change(&mut facts);
        let found = predict(&facts).into_iter().find(|one| one.part() == part)?;
        assert!(found.text.len() <= 120, "{found:?}");
        Some((
            found.serving_centre.clone(),
            found.data_at_risk(),
            found.operator_count,
        ))
    }

    fn at(centre: &str, risk: DataAtRisk, operators: u32) -> Option<(String, DataAtRisk, u32)> {
        Some((centre.to_owned(), risk, operators))
    }

    #[test]
    fn automatic_mode_survives_each_single_loss_without_an_operator_i14() {
        assert_eq!(result(LostPart::Primary, |_| {}), at("west", NONE, 0));
        for part in [LostPart::Secondary, LostPart::Witness, LostPart::Link] {
            assert_eq!(result(part, |_| {}), at("east", NONE, 0));
        }
    }

    #[test]
    fn promotion_loses_nothing_only_with_a_grant_or_strict_replication() {
        let lose = |change| result(LostPart::Primary, change);
        assert_eq!(
            lose(|it| it.witness = WitnessState::GrantsPromotion),
            at("west", NONE, 2)
        );
        assert_eq!(
            lose(|it| it.witness = WitnessState::Absent),
            at("west", RECENT, 2)
        );
        assert_eq!(
            lose(|it| (it.witness, it.mode) = (WitnessState::Absent, Mode::Strict)),
            at("west", NONE, 2)
        );
        assert_eq!(
            lose(|it| it.secondary_state = SecondaryState::Behind),
            at("west", RECENT, 2)
        );
        assert_eq!(
            lose(|it| it.secondary_state = SecondaryState::Missing),
            at("", DataAtRisk::SinceBackup, 0)
        );
    }

    #[test]
    fn primary_stops_without_its_secondary_if_it_may_not_degrade() {
        for part in [LostPart::Secondary, LostPart::Link] {
            assert_eq!(result(part, |it| it.mode = Mode::Strict), at("", NONE, 0));
            assert_eq!(
                result(part, |it| it.secondary_state = SecondaryState::Missing),
                None
            );
        }
    }

    #[test]
    fn witness_is_overridden_only_for_a_lost_secondary() {
        let lose = |part| result(part, |it| it.witness = WitnessState::Unusable);
        assert_eq!(lose(LostPart::Secondary), at("east", NONE, 2));
        assert_eq!(lose(LostPart::Link), at("", NONE, 0));
    }

    #[test]
    fn secondary_takes_over_from_a_primary_that_loses_the_witness_and_the_link() {
        let lose = |part| result(part, |it| it.reach = WitnessReach::SecondaryOnly);
        assert_eq!(lose(LostPart::Primary), at("west", NONE, 0));
        assert_eq!(lose(LostPart::Link), at("west", NONE, 0));
        assert_eq!(lose(LostPart::Secondary), at("east", NONE, 2));
    }

    #[test]
    fn secondary_that_is_cut_off_can_still_be_promoted() {
        let lose = |part| result(part, |it| it.secondary_state = SecondaryState::CutOff);
        assert_eq!(lose(LostPart::Primary), at("west", RECENT, 2));
        assert_eq!(lose(LostPart::Link), None);
    }

    #[test]
    fn drill_survives_the_link_but_not_its_own_centre() {
        assert_eq!(
            result(LostPart::Link, |it| it.drill = DrillState::Unleased),
            at("west", NONE, 0)
        );
        assert_eq!(
            result(LostPart::Secondary, |it| it.drill = DrillState::Unleased),
            at("east", RECENT, 0)
        );
        let attended = result(LostPart::Secondary, |it| {
            (it.drill, it.ends_lost_drills) = (DrillState::Unleased, false)
        });
        assert_eq!(attended, at("east", RECENT, 2));
    }

    #[test]
    fn leased_drill_needs_the_link_or_the_witness() {
        let lose_link = |change| result(LostPart::Link, change);
        assert_eq!(
            lose_link(|it| it.drill = DrillState::Leased),
            at("west", NONE, 0)
        );
        assert_eq!(
            lose_link(|it| (it.drill, it.witness) = (DrillState::Leased, WitnessState::Unusable)),
            at("", NONE, 0)
        );
    }
}
