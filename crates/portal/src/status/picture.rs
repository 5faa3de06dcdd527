//! The picture at the top of the status page: the way in, the centres, the witness and the links.

use askama::Template;
use proto::health::hosts::HostNames;
use proto::operator::v1::{
    CentreRole, CentreStatus, GetStatusResponse, NodeStatus, PartKind, PartState, PartStatus,
};

use crate::i18n::StatusTexts;
use crate::web::Tone;

#[derive(Template)]
#[template(path = "status/picture.html")]
pub(super) struct Picture<'a> {
    t: &'a StatusTexts,
    /// In the order in which a login passes them.
    way_in: Vec<Stop<'a>>,
    /// The primary comes first.
    centres: Vec<CentreBox<'a>>,
    /// `None` with one centre.
    link: Option<State<'a>>,
    witness: Option<State<'a>>,
}

/// The state of a part, in a colour, a mark and words.
#[derive(PartialEq, Eq)]
struct State<'a> {
    class: &'static str,
    words: &'a str,
    /// Whether the words are the node's, and so in English.
    is_reported: bool,
    /// The translated state, which precedes the node's words on a page in another language.
    label: &'static str,
}

/// The parts of one kind on the way in.
struct Stop<'a> {
    title: &'static str,
    /// The class of the part in the worst state.
    class: &'static str,
    /// Each state, with the names of the parts that are in it.
    parts: Vec<(Vec<&'a str>, State<'a>)>,
}

struct CentreBox<'a> {
    name: &'a str,
    role: &'static str,
    state: State<'a>,
    hosts: Vec<(String, State<'a>)>,
    witness_link: Option<State<'a>>,
}

impl<'a> State<'a> {
    fn new(t: &StatusTexts, state: PartState) -> Self {
        let (tone, label) = match state {
            PartState::Working => (Tone::Good, t.part_working),
            PartState::Impaired => (Tone::Warning, t.part_impaired),
            PartState::Down => (Tone::Bad, t.part_down),
            PartState::Unspecified => (Tone::Neutral, t.part_not_checked),
        };
        Self {
            class: tone.class(),
            words: label,
            is_reported: false,
            label,
        }
    }

    fn with_words(t: &StatusTexts, state: PartState, words: &'static str) -> Self {
        Self {
            words,
            ..Self::new(t, state)
        }
    }

    fn from_part(t: &StatusTexts, part: &'a PartStatus) -> Self {
        let mut state = Self::new(t, part.state());
        if !part.text.is_empty() {
            (state.words, state.is_reported) = (&part.text, true);
        }
        state
    }
}

impl<'a> Picture<'a> {
    pub(super) fn new(
        t: &'a StatusTexts,
        status: &'a GetStatusResponse,
        parts: &'a [PartStatus],
    ) -> Self {
        let reported = |kind| {
            let part = parts.iter().find(|part| part.kind() == kind);
            part.map_or_else(
                || State::new(t, PartState::Unspecified),
                |part| State::from_part(t, part),
            )
        };
        let mut centres: Vec<_> = status.centres.iter().collect();
        centres.sort_by_key(|centre| centre.role() != CentreRole::Primary);
        let hosts = HostNames::from_nodes(&status.nodes);
        let centre_box = |centre: &'a CentreStatus| {
            let (role, kind, link) = if centre.role() == CentreRole::Primary {
                (
                    t.role_primary,
                    PartKind::Primary,
                    PartKind::PrimaryWitnessLink,
                )
            } else {
                let link = PartKind::SecondaryWitnessLink;
                (t.role_secondary, PartKind::Secondary, link)
            };
            let nodes = status.nodes.iter();
            CentreBox {
                name: &centre.centre,
                role,
                state: reported(kind),
                hosts: nodes
                    .filter(|node| node.centre == centre.centre)
                    .map(|node| (hosts.of_node(node).to_owned(), host_state(t, node)))
                    .collect(),
                witness_link: status.witness.as_ref().map(|_| reported(link)),
            }
        };
        let way_in = [
            (t.portal_url, PartKind::PortalUrl),
            (t.front_ends, PartKind::FrontEnds),
            (t.back_ends, PartKind::BackEnds),
            (t.balancer, PartKind::Balancer),
        ];
        Self {
            t,
            way_in: way_in
                .into_iter()
                .map(|(title, kind)| Stop::new(t, title, kind, parts))
                .collect(),
            link: (centres.len() > 1).then(|| reported(PartKind::Link)),
            witness: status.witness.as_ref().map(|_| reported(PartKind::Witness)),
            centres: centres.into_iter().map(centre_box).collect(),
        }
    }
}

impl<'a> Stop<'a> {
    fn new(t: &StatusTexts, title: &'static str, kind: PartKind, parts: &'a [PartStatus]) -> Self {
        let found = parts.iter().filter(|part| part.kind() == kind);
        let worst = found.clone().map(PartStatus::state).max();
        let worst = State::new(t, worst.unwrap_or_default());
        let class = worst.class;
        let mut parts: Vec<(Vec<&str>, State<'_>)> = Vec::new();
        for part in found {
            let (name, state) = (distinct_name(part), State::from_part(t, part));
            match parts.iter_mut().find(|(_, other)| *other == state) {
                Some((names, _)) => names.extend(name),
                None => parts.push((Vec::from_iter(name), state)),
            }
        }
        if parts.is_empty() {
            parts.push((Vec::new(), worst));
        }
        Self {
            title,
            class,
            parts,
        }
    }
}

/// The part's name without its kind, which is the title above it: "for users" of "front ends for users".
fn distinct_name(part: &PartStatus) -> Option<&str> {
    let kinds = ["front ends", "back ends", "balancer", "portal"];
    let name = part.name.as_str();
    let rest = kinds
        .iter()
        .find_map(|kind| name.strip_prefix(kind)?.strip_prefix(' '));
    (!name.is_empty() && !kinds.contains(&name)).then(|| rest.unwrap_or(name))
}

fn host_state(t: &StatusTexts, node: &NodeStatus) -> State<'static> {
    let (state, words) = match (node.reachable, node.cut_off) {
        (false, true) => (PartState::Impaired, t.cut_off),
        (false, false) => (PartState::Down, t.unreachable),
        _ if node.frozen => (PartState::Impaired, t.frozen),
        _ if !node.stalls.is_empty() => (PartState::Impaired, t.stalled),
        _ => (PartState::Working, t.host_up),
    };
    State::with_words(t, state, words)
}

#[cfg(test)]
mod tests {
    use proto::operator::v1::WitnessStatus;

    use super::*;
    use crate::i18n::Language;

    /// Two centres of one node, and a witness, all working.
    fn status() -> GetStatusResponse {
        let centre = |name: &str, role: CentreRole| CentreStatus {
            centre: name.to_owned(),
            role: role.into(),
            serving: role == CentreRole::Primary,
        };
        let node = |node_id, centre: &str| NodeStatus {
            node_id,
            centre: centre.to_owned(),
            peer_address: format!("{centre}-1:7440"),
            reachable: true,
            ..NodeStatus::default()
        };
        GetStatusResponse {
            centres: vec![
                centre("west", CentreRole::Secondary),
                centre("east", CentreRole::Primary),
            ],
            nodes: vec![node(1, "east"), node(4001, "west")],
            witness: Some(WitnessStatus::default()),
            ..GetStatusResponse::default()
        }
    }

    fn part(kind: PartKind, name: &str, state: PartState, text: &str) -> PartStatus {
        PartStatus {
            kind: kind.into(),
            name: name.to_owned(),
            state: state.into(),
            text: text.to_owned(),
        }
    }

    fn texts() -> &'static StatusTexts {
        StatusTexts::get(Language::english())
    }

    fn shown<'a>(state: Option<&State<'a>>) -> (&'static str, &'a str) {
        state.map(|state| (state.class, state.words)).unwrap()
    }

    #[test]
    fn reported_parts_decide_the_states_and_stay_text() {
        let status = status();
        let parts = [
            part(PartKind::Link, "", PartState::Down, "cut from east to west"),
            part(PartKind::FrontEnds, "<b>", PartState::Down, "<i>retired"),
            part(PartKind::FrontEnds, "main", PartState::Working, ""),
        ];
        let picture = Picture::new(texts(), &status, &parts);
        let link = shown(picture.link.as_ref());
        assert_eq!(link, ("bad", "cut from east to west"));
        let classes: Vec<_> = picture.way_in.iter().map(|stop| stop.class).collect();
        assert_eq!(classes, ["neutral", "bad", "neutral", "neutral"]);
        let html = picture.render().unwrap();
        assert!(html.contains("retired") && !html.contains("<b>") && !html.contains("<i>"));
        assert!(html.find(">east-1<").unwrap() < html.find(">west-1<").unwrap());
        assert!(!html.contains("4001"), "{html}");
    }

    #[test]
    fn parts_in_the_same_state_share_a_line() {
        let parts = [
            part(
                PartKind::Balancer,
                "balancer-1:443",
                PartState::Working,
                "works",
            ),
            part(
                PartKind::Balancer,
                "balancer-2:443",
                PartState::Down,
                "refuses",
            ),
            part(
                PartKind::Balancer,
                "balancer-3:443",
                PartState::Working,
                "works",
            ),
        ];
        let stop = Stop::new(texts(), "", PartKind::Balancer, &parts);
        let lines: Vec<_> = stop
            .parts
            .iter()
            .map(|(names, _)| names.join(" "))
            .collect();
        assert_eq!(lines, ["balancer-1:443 balancer-3:443", "balancer-2:443"]);
        assert_eq!(stop.class, "bad");
    }

    #[test]
    fn a_part_that_is_not_reported_is_not_checked() {
        let status = status();
        let picture = Picture::new(texts(), &status, &[]);
        assert_eq!(shown(Some(&picture.centres[0].state)).1, "Not checked");
        assert_eq!(shown(picture.link.as_ref()).1, "Not checked");
        assert_eq!(shown(picture.witness.as_ref()).1, "Not checked");
    }

    #[test]
    fn one_centre_without_a_witness_has_no_links() {
        let mut status = status();
        status.centres.remove(0);
        status.witness = None;
        let html = Picture::new(texts(), &status, &[]).render().unwrap();
        assert!(html.contains(">east<") && !html.contains("link") && !html.contains("Witness"));
    }
}
