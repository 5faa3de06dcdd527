//! Predicts the result of losing one more part of the cluster.
//!
//! The prediction is a pure function of a few facts, so that the failover matrix can compare it with
//! each cell's outcome.

use domain::topology::protection::Mode;
use proto::operator::v1::{DataAtRisk, LossPrediction, LostPart};

/// The secondary centre's state.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SecondaryState {
    /// There is none, or most of its nodes are unreachable.
    Missing,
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
    /// The primary's leader cannot use it.
    Unusable,
    /// The primary could degrade, but the secondary would get no grant.
    GrantsDegrade,
    /// Operators would get the grant to promote.
    GrantsPromotion,
    /// The secondary would promote itself.
    PromotesSecondary,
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
    /// The running drill.
    pub drill: DrillState,
    /// Whether the standing order lets the primary resume after a lost session.
    pub ends_lost_drills: bool,
    /// The number of operators who must approve an operation.
    pub operators: u32,
}

/// The result of one loss.
struct Outcome<'a> {
    /// Empty if no centre would serve.
    serving: &'a str,
    risk: DataAtRisk,
    operators: u32,
    text: String,
}

impl<'a> Outcome<'a> {
    /// The centre serves without an operator, and nothing is lost.
    fn unattended(serving: &'a str, text: String) -> Self {
        Self {
            serving,
            risk: DataAtRisk::None,
            operators: 0,
            text,
        }
    }
}

/// Predicts the loss of each part that the cluster still has.
#[must_use]
pub fn predict(facts: &LossFacts<'_>) -> Vec<LossPrediction> {
    let has_secondary = facts.secondary_state != SecondaryState::Missing;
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
            has_secondary.then(|| lose_link(facts)),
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
            outage_seconds: None,
        })
    };
    parts.into_iter().filter_map(convert).collect()
}

fn lose_primary<'a>(facts: &LossFacts<'a>) -> Outcome<'a> {
    let (secondary, count) = (facts.secondary, facts.operators);
    if facts.secondary_state == SecondaryState::Missing {
        let text = "nobody serves; a restore loses everything since the last backup".to_owned();
        return Outcome {
            risk: DataAtRisk::SinceBackup,
            ..Outcome::unattended("", text)
        };
    }
    let is_in_sync = facts.secondary_state == SecondaryState::InSync;
    if is_in_sync && facts.witness == WitnessState::PromotesSecondary {
        let also = match facts.drill {
            DrillState::None => "",
            DrillState::Leased | DrillState::Unleased => " and ends the drill",
        };
        let text = format!("{secondary} takes over by itself{also}; nothing is lost");
        return Outcome::unattended(secondary, text);
    }
    // Without a witness, a synchronous primary may have degraded just before it was lost.
    let is_proved = facts.witness == WitnessState::GrantsPromotion || facts.mode == Mode::Strict;
    let (risk, loss) = if is_in_sync && is_proved {
        (DataAtRisk::None, "nothing is lost")
    } else {
        (DataAtRisk::Recent, "recent writes may be lost")
    };
    Outcome {
        serving: secondary,
        risk,
        operators: count,
        text: format!("{secondary} serves once {count} operators promote it; {loss}"),
    }
}

/// The primary's result when it cannot reach the secondary.
fn alone<'a>(facts: &LossFacts<'a>) -> Outcome<'a> {
    let (primary, count) = (facts.primary, facts.operators);
    let is_degraded = facts.secondary_state == SecondaryState::Behind;
    if facts.mode == Mode::Strict && !is_degraded {
        let text = "nobody serves until it is back, because replication is strict".to_owned();
        Outcome::unattended("", text)
    } else if facts.witness == WitnessState::Unusable && !is_degraded {
        let text = format!("{primary} stops until {count} operators override the witness");
        Outcome {
            operators: count,
            ..Outcome::unattended(primary, text)
        }
    } else {
        Outcome::unattended(primary, format!("{primary} continues, without protection"))
    }
}

fn lose_secondary<'a>(facts: &LossFacts<'a>) -> Outcome<'a> {
    let (outcome, primary, count) = (alone(facts), facts.primary, facts.operators);
    if facts.drill == DrillState::None || outcome.serving.is_empty() || outcome.operators > 0 {
        return outcome;
    }
    let ends_lease = facts.drill == DrillState::Leased && facts.witness != WitnessState::Unusable;
    let (operators, text) = if facts.ends_lost_drills && ends_lease {
        (0, format!("{primary} resumes by itself within 15 s"))
    } else if facts.ends_lost_drills {
        (
            0,
            format!("nobody serves until the session ends; then {primary} resumes"),
        )
    } else {
        (
            count,
            format!("{primary} resumes once {count} operators abandon the session"),
        )
    };
    // The removals of access on the branch would be missing.
    Outcome {
        serving: primary,
        risk: DataAtRisk::Recent,
        operators,
        text,
    }
}

fn lose_witness<'a>(facts: &LossFacts<'a>) -> Outcome<'a> {
    let serving = if facts.drill == DrillState::None {
        facts.primary
    } else {
        facts.secondary
    };
    let text = format!("{serving} continues; a further loss would need operators");
    Outcome::unattended(serving, text)
}

fn lose_link<'a>(facts: &LossFacts<'a>) -> Outcome<'a> {
    if facts.drill == DrillState::None {
        return alone(facts);
    }
    if facts.drill == DrillState::Leased && facts.witness == WitnessState::Unusable {
        let text = "nobody serves until the link or the witness is back".to_owned();
        return Outcome::unattended("", text);
    }
    let text = format!("{} continues its session", facts.secondary);
    Outcome::unattended(facts.secondary, text)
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
        };
        change(&mut facts);
        let found = predict(&facts).into_iter().find(|one| one.part() == part)?;
        assert!(found.text.len() <= 80, "{found:?}");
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
                result(part, |it| it.witness = WitnessState::Unusable),
                at("east", NONE, 2)
            );
            assert_eq!(
                result(part, |it| it.secondary_state = SecondaryState::Missing),
                None
            );
        }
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
