//! Describes the state of each centre, of the witness and of the links, for a picture.

use domain::CentreName;
use proto::operator::v1::{PartKind, PartState, PartStatus};

use super::protection::{OldPrimary, must_be_replaced, returning};
use super::survey::Survey;
use crate::edge::monitor::service::Service;
use crate::edge::monitor::views::NodeView;

pub(super) fn part(
    kind: PartKind,
    name: impl Into<String>,
    state: PartState,
    text: impl Into<String>,
) -> PartStatus {
    PartStatus {
        kind: kind.into(),
        name: name.into(),
        state: state.into(),
        text: text.into(),
    }
}

fn unknown() -> (PartState, String) {
    (PartState::Unspecified, "unknown".to_owned())
}

/// The parts, as far as this node can know them. `is_down` is whether the service should be open, and
/// is not.
pub(super) fn of_cluster(survey: &Survey<'_>, is_down: bool) -> Vec<PartStatus> {
    let mut parts = Vec::new();
    let is_current = survey.superseded.is_none() && survey.state.primary().is_some();
    let mut add = |kind, name: &str, found: (PartState, String)| {
        let (state, text) = if is_current { found } else { unknown() };
        parts.push(part(kind, name, state, text));
    };
    let primary = survey.primary();
    add(
        PartKind::Primary,
        primary.as_str(),
        centre(survey, primary, is_down),
    );
    if let Some(secondary) = survey.secondary() {
        add(
            PartKind::Secondary,
            secondary.as_str(),
            centre(survey, secondary, is_down),
        );
        add(PartKind::Link, "the link", link(survey, secondary));
        if survey.witness.is_some() {
            add(PartKind::Witness, "the witness", witness(survey));
            for (kind, centre) in [
                (PartKind::PrimaryWitnessLink, primary),
                (PartKind::SecondaryWitnessLink, secondary),
            ] {
                add(
                    kind,
                    &format!("{centre} to the witness"),
                    witness_link(survey, centre),
                );
            }
        }
    }
    parts
}

fn centre(survey: &Survey<'_>, name: &CentreName, is_down: bool) -> (PartState, String) {
    let members = survey.members(name);
    let has_session = |session: &domain::schedule::calendar::Session| session.centre == *name;
    let (state, text) = match (&survey.service, returning(survey)) {
        (_, Some((old, stage))) if old == name => match stage {
            OldPrimary::Away => (PartState::Down, "lost, and not back"),
            OldPrimary::CutOff => (PartState::Impaired, "replaced; runs, but is cut off"),
            OldPrimary::Calling => (PartState::Impaired, "replaced; runs, but is not back yet"),
            OldPrimary::Rejoining(_) => (PartState::Impaired, "back, and rejoining"),
            OldPrimary::AwaitsOperators(_) | OldPrimary::Unfit(_) => {
                (PartState::Impaired, "back, but not reinstated")
            }
        },
        _ if members.is_empty() => (PartState::Down, "has no nodes"),
        (Service::Served(open), _) if has_session(open) => (PartState::Working, "serving"),
        _ if survey.is_cut_off(name) => (PartState::Impaired, "runs, but is cut off"),
        _ if !survey.reaches(name) => (PartState::Down, "unreachable"),
        (Service::Down(due, _), _) if has_session(due) => {
            (PartState::Down, "runs, but does not serve")
        }
        (Service::Closed(_), _) if name == survey.primary() && is_down => {
            (PartState::Down, "closed by an operator")
        }
        (Service::Closed(_), _) if name == survey.primary() => (PartState::Working, "closed"),
        _ if name == survey.primary() => (PartState::Working, "paused"),
        _ if survey.degraded_since().is_some() => (PartState::Impaired, "behind"),
        _ => (PartState::Working, "standing by"),
    };
    let works = |node: &&&NodeView| node.runs() && !node.is_frozen() && node.stalls.is_empty();
    let (working, all) = (members.iter().filter(works).count(), members.len());
    if state == PartState::Working && working < all {
        return (
            PartState::Impaired,
            format!("{text}, with {working} of {all} nodes"),
        );
    }
    (state, text.to_owned())
}

fn link(survey: &Survey<'_>, secondary: &CentreName) -> (PartState, String) {
    let own = survey.own_centre();
    let other = if own == secondary {
        survey.primary()
    } else {
        secondary
    };
    let one_way = |from, to| (PartState::Impaired, format!("cut from {from} to {to}"));
    match returning(survey) {
        Some((_, OldPrimary::Away | OldPrimary::Calling)) => unknown(),
        Some((_, OldPrimary::CutOff)) => (PartState::Down, "cut".to_owned()),
        Some(_) => (PartState::Working, "connected".to_owned()),
        None if survey.reaches(other) && survey.cannot_call(other, own) => one_way(other, own),
        None if survey.reaches(other) => (PartState::Working, "connected".to_owned()),
        None if survey.is_called_by(other) => one_way(own, other),
        None if survey.is_cut_off(other) => (PartState::Down, "cut".to_owned()),
        None => unknown(),
    }
}

/// Whether some running node can use the witness.
pub(super) fn witness_runs(views: &[NodeView]) -> bool {
    views
        .iter()
        .any(|node| node.runs() && node.witness_problem.as_deref() == Some(""))
}

fn witness(survey: &Survey<'_>) -> (PartState, String) {
    let reachable = survey.views.iter().filter(|node| node.is_reachable());
    let mut problems = reachable.filter_map(|node| node.witness_problem.as_deref());
    let (state, text) = if problems.any(must_be_replaced) {
        (PartState::Down, "has lost its data")
    } else if !witness_runs(survey.views) {
        (PartState::Down, "unreachable")
    } else if survey.is_overridden() {
        (PartState::Impaired, "overridden")
    } else {
        (PartState::Working, "working")
    };
    (state, text.to_owned())
}

fn witness_link(survey: &Survey<'_>, centre: &CentreName) -> (PartState, String) {
    let lacks = |node: &NodeView| node.runs() && node.lacks_witness();
    let count = survey
        .members(centre)
        .into_iter()
        .filter(|node| lacks(node))
        .count();
    if survey.has_witness(centre) && count == 0 {
        (PartState::Working, "connected".to_owned())
    } else if survey.has_witness(centre) {
        (
            PartState::Impaired,
            format!("cut at {}", evidence::counted(count, "node")),
        )
    } else if witness_runs(survey.views) && survey.most_of(centre, lacks) {
        (PartState::Down, "cut".to_owned())
    } else {
        unknown()
    }
}
