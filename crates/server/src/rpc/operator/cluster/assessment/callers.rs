//! Checks the callers through which people log in, and the jobs: front ends, back ends and scripts.

use domain::access::registration::{CallerId, Registration};
use domain::auth::portal::Portal;
use proto::health::Code;
use proto::operator::v1::{FindingImpact as Impact, PartKind, PartState, PartStatus};
use proto::peer::v1::CallerRefusal;

use super::finding::{Finding, Findings, Step};
use super::parts::part;
use super::survey::Survey;
use crate::edge::monitor::callers::{RefusedCaller, refused};
use crate::edge::monitor::service::Service;
use crate::identity::is_retired_on_branch;

/// A finding names at most this many callers, and at most this many callers get a finding.
const NAMED_MAX: usize = 8;

/// Why a caller cannot do its work.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Obstacle {
    Expired,
    Invalid,
    WrongListener,
    OtherKey,
    NotGranted,
    Held,
    Unknown,
    Retired,
}

impl Obstacle {
    fn describe(self, id: &CallerId) -> String {
        match self {
            Self::Expired => format!("the certificate of {id} has expired"),
            Self::Invalid => format!("the certificate of {id} is not trusted, or not valid yet"),
            Self::WrongListener => format!("{id} connects to a listener for other callers"),
            Self::OtherKey => format!("{id} calls with another key than its registered one"),
            Self::NotGranted => format!("no grant covers the operation of {id}"),
            Self::Held => format!("{id} is on hold"),
            Self::Unknown => format!("{id} is not registered"),
            Self::Retired => format!("{id} is retired"),
        }
    }

    /// The commands need a file or a folder that only the operator has.
    fn step(self, id: &CallerId) -> Step {
        Step::physical(match self {
            Self::Expired => format!(
                "renew the certificate with tidemark certificate renew {id} --dir DIR, install \
                 it, and restart that program"
            ),
            Self::Invalid => format!(
                "give {id} a certificate from a CA in the nodes' anchors, with its intermediates, \
                 and check the clocks; the nodes' logs have the cause"
            ),
            Self::WrongListener => format!(
                "correct the port in the settings of {id}, or in the balancer's server lines; the \
                 nodes' logs name the listener that it reached"
            ),
            Self::OtherKey => format!(
                "install the registered key at {id}; or, if its new key is yours, have two \
                 operators run tidemark caller register on that certificate"
            ),
            Self::NotGranted => format!(
                "compare tidemark script list with the job's log; have two operators grant it to \
                 {id} with tidemark script grant, or stop the job"
            ),
            Self::Held => format!(
                "answer the item that holds {id}, which tidemark session answer-holds --list shows"
            ),
            Self::Unknown => format!(
                "if {id} is yours, have two operators run tidemark caller register on its certificate"
            ),
            Self::Retired => format!(
                "have two operators run tidemark caller register on the certificate of {id}; if its \
                 key was stolen, first issue one with a new key, and restart that program with it"
            ),
        })
    }
}

/// The callers of one node's survey.
struct Callers<'a> {
    survey: &'a Survey<'a>,
    refused: Vec<RefusedCaller>,
}

/// The front ends of one portal, or the back ends.
struct Group<'a> {
    /// `None` for the back ends.
    portal: Option<Portal>,
    working: Vec<&'a CallerId>,
    /// Whether a working one is refused on some of its connections.
    is_partly_refused: bool,
    /// The easiest to repair come first.
    blocked: Vec<(Obstacle, &'a CallerId)>,
}

impl<'a> Callers<'a> {
    /// The obstacle in the caller's registration, if any.
    fn registration(&self, id: &CallerId) -> Option<Obstacle> {
        let (state, node) = (self.survey.state, self.survey.edge.node());
        match state.registrations().find(|known| known.holder == *id) {
            None => Some(Obstacle::Unknown),
            Some(known) if known.retired.is_some() || is_retired_on_branch(node, state, id) => {
                Some(Obstacle::Retired)
            }
            Some(_) => state.registered(id).is_none().then_some(Obstacle::Held),
        }
    }

    fn obstacle(&self, caller: &RefusedCaller) -> Obstacle {
        self.registration(&caller.id).unwrap_or(match caller.why {
            CallerRefusal::CertificateExpired => Obstacle::Expired,
            CallerRefusal::CertificateInvalid | CallerRefusal::Unspecified => Obstacle::Invalid,
            CallerRefusal::WrongListener => Obstacle::WrongListener,
            CallerRefusal::NotRegistered => Obstacle::OtherKey,
            CallerRefusal::NotGranted => Obstacle::NotGranted,
        })
    }

    fn group(&self, portal: Option<Portal>) -> Group<'a> {
        let belongs = |known: &&Registration| match portal {
            Some(portal) => known.portals.contains(&portal),
            None => matches!(known.holder, CallerId::BackEnd(_)) && known.deleted.is_none(),
        };
        let (mut working, mut blocked) = (Vec::new(), Vec::new());
        for known in self
            .survey
            .state
            .registrations()
            .filter(belongs)
            .filter(|it| !it.drill)
        {
            let id = &known.holder;
            let cut_off = self
                .refused
                .iter()
                .find(|one| one.id == *id && one.is_cut_off);
            match cut_off
                .map(|one| self.obstacle(one))
                .or_else(|| self.registration(id))
            {
                Some(obstacle) => blocked.push((obstacle, id)),
                None => working.push(id),
            }
        }
        blocked.sort();
        Group {
            portal,
            is_partly_refused: self.refused.iter().any(|one| working.contains(&&one.id)),
            working,
            blocked,
        }
    }

    /// Whether people depend on the group. An installation may have no use for a portal or for back
    /// ends, or may not have set them up yet.
    fn is_used(&self, group: &Group<'_>) -> bool {
        let was_set_up = !group.blocked.is_empty();
        let accounts = self.survey.state.accounts();
        let mut people = accounts.filter(|one| one.active() && !one.participant.is_canary());
        match group.portal {
            Some(portal) => people
                .any(|one| one.class == portal.class() && (was_set_up || one.last_login.is_some())),
            None => was_set_up && people.next().is_some(),
        }
    }

    fn missing(&self, group: &Group<'_>) -> Finding {
        let (code, lack, effect) = match group.portal {
            Some(Portal::Ccms) => (
                Code::FrontEndMissing,
                "the users' portal has no working front end",
                "no user can log in",
            ),
            Some(Portal::Dms) => (
                Code::FrontEndMissing,
                "the administrators' portal has no working front end",
                "no administrator can log in",
            ),
            None => (
                Code::BackEndMissing,
                "there is no working back end",
                "no application can check a token, so no login is of use",
            ),
        };
        let causes = group.blocked.iter().take(NAMED_MAX);
        let causes = Vec::from_iter(causes.map(|(obstacle, id)| obstacle.describe(id)));
        let observed = if causes.is_empty() {
            format!("{lack}, because none is registered")
        } else {
            format!("{lack}, because {}", causes.join(", and "))
        };
        let step = group.blocked.first().map_or_else(
            || {
                Step::physical(
                    "have two operators run tidemark caller register on a certificate for one",
                )
            },
            |(obstacle, id)| obstacle.step(id),
        );
        let finding = if !self.is_used(group) {
            Finding::upkeep(
                code,
                Impact::Note,
                format!("{observed}; nobody uses it yet"),
            )
        } else if matches!(self.survey.service, Service::Closed(_)) {
            Finding::new(code, Impact::Attention, observed)
                .effect("people will be locked out when the next session opens")
        } else {
            Finding::new(code, Impact::Service, observed)
                .precheck(Impact::Attention)
                .effect(effect)
        };
        finding.step(step)
    }

    fn refusal(&self, caller: &RefusedCaller) -> Finding {
        let (id, obstacle) = (&caller.id, self.obstacle(caller));
        let observed = format!(
            "{}, and it was last refused at {}",
            obstacle.describe(id),
            self.survey.short_time(caller.at)
        );
        let is_job = matches!(id, CallerId::Script(_));
        if obstacle == Obstacle::Retired && !is_job {
            let step = Step::physical("stop that program; if it is not yours, its key was stolen");
            return Finding::upkeep(Code::CallerRefused, Impact::Note, observed).step(step);
        }
        let effect = match id {
            CallerId::FrontEnd(_) if caller.is_cut_off => "people who use it cannot log in",
            CallerId::BackEnd(_) if caller.is_cut_off => "its application cannot check tokens",
            CallerId::FrontEnd(_) | CallerId::BackEnd(_) => {
                "some of its connections have failed in the last 15 s, and others work"
            }
            CallerId::Script(_) | CallerId::Operator(_) => "its job does not run",
        };
        Finding::new(Code::CallerRefused, Impact::Attention, observed)
            .effect(effect)
            .step(obstacle.step(id))
    }
}

impl Group<'_> {
    fn part(&self, is_used: bool) -> PartStatus {
        let (kind, name) = match self.portal {
            Some(portal) => (
                PartKind::FrontEnds,
                format!("front ends for {}", portal.people()),
            ),
            None => (PartKind::BackEnds, "back ends".to_owned()),
        };
        let refused = self
            .blocked
            .iter()
            .filter(|(why, _)| *why != Obstacle::Retired)
            .count();
        let (state, text) = match (self.working.len(), refused) {
            (0, _) if !is_used => (PartState::Unspecified, "not in use".to_owned()),
            (0, 0) => (PartState::Down, "none registered".to_owned()),
            (0, _) => (PartState::Down, "all refused".to_owned()),
            (_, 0) if self.is_partly_refused => (PartState::Impaired, "partly refused".to_owned()),
            (count, 0) => (PartState::Working, format!("{count} registered")),
            (count, _) => (
                PartState::Impaired,
                format!("{refused} of {} refused", count + refused),
            ),
        };
        part(kind, name, state, text)
    }
}

/// Adds the findings about callers, and returns the state of each group.
pub(super) fn check(survey: &Survey<'_>, findings: &mut Findings) -> Vec<PartStatus> {
    if survey.superseded.is_some() {
        return Vec::new();
    }
    let serving = survey
        .service
        .served()
        .map_or(survey.primary(), |session| &session.centre);
    let callers = Callers {
        survey,
        refused: refused(survey.state, survey.views, serving, survey.now),
    };
    let (mut parts, mut explained) = (Vec::new(), Vec::new());
    for portal in [Some(Portal::Ccms), Some(Portal::Dms), None] {
        let group = callers.group(portal);
        let is_missing = group.working.is_empty();
        let is_used = !is_missing || callers.is_used(&group);
        parts.push(group.part(is_used));
        // An installation without back ends lacks nothing.
        if is_missing && (is_used || portal.is_some()) {
            findings.add(callers.missing(&group));
        }
        if is_missing && is_used {
            explained.extend(group.blocked.iter().map(|(_, id)| *id));
        }
    }
    let others = callers
        .refused
        .iter()
        .filter(|one| !explained.contains(&&one.id));
    let mut others = Vec::from_iter(others.map(|one| callers.refusal(one)));
    others.sort_by_key(|finding| finding.impact == Impact::Note);
    findings.all.extend(others.into_iter().take(NAMED_MAX));
    findings.otherwise(
        Code::CallerRefused,
        "each portal has a front end, and no caller is being refused",
    );
    parts
}

/// The front ends that are registered and calling, but that the nodes refuse wholly or in part.
pub(super) fn refused_front_ends(
    survey: &Survey<'_>,
    serving: &domain::CentreName,
) -> Vec<RefusedCaller> {
    let all = refused(survey.state, survey.views, serving, survey.now).into_iter();
    let is_real = |id: &CallerId| {
        survey
            .state
            .registered(id)
            .is_some_and(|known| !known.drill)
    };
    all.filter(|one| matches!(one.id, CallerId::FrontEnd(_)) && is_real(&one.id))
        .take(NAMED_MAX)
        .collect()
}
