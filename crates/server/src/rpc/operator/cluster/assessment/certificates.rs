//! Checks the expiry of the nodes' certificates and trust anchors, and of the certificates that
//! callers have presented. Other callers' are unknown, because only their keys are registered.

use std::cmp::{Reverse, max_by_key};
use std::collections::{BTreeMap, BTreeSet};

use consensus::cluster::monitor::facts::CertificateExpiry;
use domain::{NodeId, UnixMs};
use proto::health::Code;
use proto::operator::v1::{FindingImpact as Impact, Verdict};

use super::finding::{Finding, Findings, Step, some_of};
use super::survey::Survey;
use crate::edge::monitor::views::{NodeView, listed};
use crate::health::rules::{CertificateDeadlines, utc};

const OF_NODES: &str = "certificates of nodes";
const OF_CALLERS: &str = "certificates shown";

/// The certificates of one kind share a finding, because `init` issues them all at once.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Kind {
    // An expiring CA comes first, because no certificate outlives it.
    Anchor,
    CardAnchor,
    Node,
    CardListener,
    Caller,
}

/// How urgent a renewal is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Urgency {
    /// It is overdue, but there is time.
    Overdue,
    /// No planned operation should begin, but `status` needs no warning of its own.
    Covered,
    /// Connections fail, or are about to.
    Imminent,
}

/// The certificates of one finding, by name and expiry, with the nodes that use them.
type Group<'a> = BTreeMap<(UnixMs, &'a str), Vec<NodeId>>;

pub(super) fn check(survey: &Survey<'_>, findings: &mut Findings) {
    let clocks = Clocks {
        machine: survey.edge.node().base_time(),
        cluster: survey.now,
    };
    assess(survey.views, clocks, findings);
}

#[derive(Clone, Copy)]
struct Clocks {
    machine: UnixMs,
    cluster: UnixMs,
}

impl Clocks {
    /// TLS uses the machine's time. Smartcards use the cluster's, which may be simulated.
    fn now(self, kind: Kind) -> UnixMs {
        if kind == Kind::CardAnchor {
            self.cluster
        } else {
            self.machine
        }
    }
}

fn kind(name: &str) -> Kind {
    match name {
        "anchor/cards" => Kind::CardAnchor,
        "card-listener" => Kind::CardListener,
        _ if name.starts_with("anchor/") => Kind::Anchor,
        _ if name.starts_with("caller/") => Kind::Caller,
        _ => Kind::Node,
    }
}

fn deadlines(one: &CertificateExpiry) -> CertificateDeadlines {
    CertificateDeadlines::new(one.not_before, one.not_after)
}

fn assess(views: &[NodeView], clocks: Clocks, findings: &mut Findings) {
    let mut groups: BTreeMap<(Reverse<Urgency>, Kind), Group<'_>> = BTreeMap::new();
    let (mut of_nodes, mut callers) = (Vec::new(), BTreeMap::new());
    for node in views.iter().filter(|node| node.is_reachable()) {
        let all = &node.facts.certificates;
        for one in all {
            let (name, kind) = (one.name.as_str(), kind(&one.name));
            if kind == Kind::Caller {
                callers.insert(name, one);
                continue;
            }
            of_nodes.push(one.not_after);
            if let Some(urgency) = urgency(one, all, clocks.now(kind)) {
                let group = groups.entry((Reverse(urgency), kind)).or_default();
                let nodes = group.entry((one.not_after, name)).or_default();
                nodes.push(node.id);
            }
        }
    }
    // The newest that any node was shown is in use, even if that node is now unreachable.
    for one in views.iter().flat_map(|node| &node.facts.certificates) {
        if let Some(known) = callers.get_mut(one.name.as_str()) {
            *known = max_by_key(*known, one, |it| (it.not_after, deadlines(it).warning));
        }
    }
    for (name, one) in &callers {
        if let Some(urgency) = urgency(one, &[], clocks.machine) {
            let group = groups.entry((Reverse(urgency), Kind::Caller)).or_default();
            group.insert((one.not_after, *name), Vec::new());
        }
    }
    for ((Reverse(urgency), kind), group) in &groups {
        findings.add(finding(*kind, *urgency, group, clocks.now(*kind)));
    }
    let of_callers = callers.values().map(|one| one.not_after).collect();
    for (check, ends) in [(OF_NODES, of_nodes), (OF_CALLERS, of_callers)] {
        if let Some(first) = ends.iter().copied().min().map(utc) {
            let observed = format!("{} certificates, the first expires at {first}", ends.len());
            findings.otherwise_under(check, observed);
        }
    }
}

/// Rates `one`, given `all` of the same node's certificates. `None` if it needs no renewal yet.
fn urgency(one: &CertificateExpiry, all: &[CertificateExpiry], now: UnixMs) -> Option<Urgency> {
    let verdict = deadlines(one).verdict(now);
    if verdict != Verdict::Error {
        return (verdict == Verdict::Warning).then_some(Urgency::Overdue);
    }
    let has_successor = || {
        let mut namesakes = all.iter().filter(|other| other.name == one.name);
        namesakes.any(|other| deadlines(other).verdict(now) != Verdict::Error)
    };
    // `CERTIFICATE_EXPIRED` reports a node's chain or TLS anchors once they have expired.
    let is_covered = match kind(&one.name) {
        Kind::Node => one.not_after < now,
        Kind::Anchor => one.not_after < now || has_successor(),
        Kind::CardAnchor => one.not_after < now && has_successor(),
        Kind::CardListener | Kind::Caller => false,
    };
    Some(if is_covered {
        Urgency::Covered
    } else {
        Urgency::Imminent
    })
}

fn finding(kind: Kind, urgency: Urgency, group: &Group<'_>, now: UnixMs) -> Finding {
    let describe = |((end, name), nodes): (&(UnixMs, &str), &Vec<NodeId>)| {
        let (nodes, role) = (listed(nodes), name.trim_start_matches("anchor/"));
        let whose = match kind {
            Kind::Anchor | Kind::CardAnchor => format!("node {nodes}'s trust anchor for {role}"),
            Kind::Node => format!("node {nodes}'s certificate"),
            Kind::CardListener => format!("node {nodes}'s card listener certificate"),
            Kind::Caller => name.trim_start_matches("caller/").to_owned(),
        };
        let when = CertificateDeadlines::new(UnixMs(0), *end).describe(now);
        format!("{whose}: {when}")
    };
    let observed = some_of(&Vec::from_iter(group.iter().map(describe)));
    let code = Code::CertificateExpiring;
    let finding = match urgency {
        Urgency::Overdue => Finding::upkeep(code, Impact::Attention, observed),
        Urgency::Covered => Finding::upkeep(code, Impact::Service, observed),
        Urgency::Imminent => {
            Finding::new(code, Impact::Attention, observed).precheck(Impact::Service)
        }
    };
    let nodes: BTreeSet<NodeId> = group.values().flatten().copied().collect();
    let renew = |holders: Vec<String>, then: &str| {
        format!(
            "run `tidemark certificate renew {} --dir DIR` (with --csr for your own CA), {then}",
            holders.join(" ")
        )
    };
    let (effect, step) = match kind {
        Kind::Anchor => (
            "once the CA has expired, the nodes refuse the certificates that it issued",
            "follow docs/runbooks/rotate-ca.md to its end, starting with `tidemark certificate \
             rotate-ca begin --dir DIR`; if that was done, copy the current file from the cluster \
             folder"
                .to_owned(),
        ),
        Kind::CardAnchor => (
            "once the CA has expired, its smartcards are refused",
            "update the card issuers in anchors.cards, and send the node SIGHUP; for the card CA \
             from tidemark init, see docs/runbooks/rotate-ca.md"
                .to_owned(),
        ),
        Kind::Node => (
            "once the certificate has expired, nobody can connect to that node",
            renew(
                nodes.iter().map(|id| format!("node/{id}")).collect(),
                "copy node.pem to the node, and send it SIGHUP",
            ),
        ),
        Kind::CardListener => (
            "once the certificate has expired, browsers refuse smartcard logins at that node",
            "replace the file in card_login.certificate, and send the node SIGHUP".to_owned(),
        ),
        Kind::Caller => (
            "once the certificate has expired, the nodes refuse that caller",
            renew(
                (group.keys())
                    .map(|(_, name)| name.trim_start_matches("caller/").to_owned())
                    .collect(),
                "and give the certificate to its holder; retire a caller that is no longer used",
            ),
        ),
    };
    let check = if kind == Kind::Caller {
        OF_CALLERS
    } else {
        OF_NODES
    };
    finding
        .under(check)
        .effect(effect)
        .step(Step::physical(step))
        .about(&Vec::from_iter(nodes))
}

#[cfg(test)]
#[allow(clippy::indexing_slicing, reason = "a test may fail loudly")]
mod tests {
    use domain::State;
    use proto::operator::v1::HealthFinding;

    use super::*;

    const DAY_MS: u64 = 86_400_000;
    const END: UnixMs = UnixMs(1_000 * DAY_MS);

    fn node(id: u64, certificates: &[(&str, UnixMs, UnixMs)]) -> NodeView {
        let mut node = NodeView::example(id, 9);
        for &(name, not_before, not_after) in certificates {
            node.facts.certificates.push(CertificateExpiry {
                name: name.to_owned(),
                not_before,
                not_after,
            });
        }
        node
    }

    fn found(views: &[NodeView], now: UnixMs) -> Vec<HealthFinding> {
        let mut findings = Findings::default();
        let clocks = Clocks {
            machine: now,
            cluster: now,
        };
        assess(views, clocks, &mut findings);
        let all = findings.all.iter();
        all.map(|one| one.message(&State::default())).collect()
    }

    /// The severities in `status` and in `doctor`.
    fn verdicts(views: &[NodeView], now: UnixMs) -> Vec<(Verdict, Verdict)> {
        let all = found(views, now).into_iter();
        all.map(|one| (one.status_verdict(), one.doctor_verdict()))
            .collect()
    }

    #[test]
    fn certificate_is_a_note_and_then_a_warning_that_stops_planned_operations() {
        for (lifetime, overdue, imminent) in [
            (END.0, 30 * DAY_MS, 2 * DAY_MS),
            (730 * DAY_MS, 30 * DAY_MS, 2 * DAY_MS),
            (40 * DAY_MS, 10 * DAY_MS, 2 * DAY_MS),
            (240_000, 60_000, 24_000),
        ] {
            for name in ["node", "anchor/front", "caller/front-end/web"] {
                let nodes = [node(1, &[(name, END.minus(lifetime), END)])];
                let with = |left| verdicts(&nodes, END.minus(left));
                assert_eq!(with(overdue + 1), []);
                assert_eq!(with(overdue), [(Verdict::Ok, Verdict::Warning)]);
                assert_eq!(with(imminent + 1), [(Verdict::Ok, Verdict::Warning)]);
                assert_eq!(with(imminent), [(Verdict::Warning, Verdict::Error)]);
            }
        }
    }

    #[test]
    fn nodes_share_one_finding_whose_step_renews_them_all() {
        let nodes = [1, 2].map(|id| node(id, &[("node", UnixMs(0), END)]));
        let found = found(&nodes, END.minus(DAY_MS));
        assert_eq!(found.len(), 1);
        assert_eq!(found[0].check, OF_NODES);
        let step = found[0].next.clone().unwrap_or_default().text;
        assert!(step.contains("renew node/1 node/2 "), "{step}");
    }

    #[test]
    fn replaced_certificate_is_no_warning() {
        let (old, new) = (END, END.plus(400 * DAY_MS));
        let caller = |id, end| node(id, &[("caller/front-end/web", UnixMs(0), end)]);
        let mut nodes = [caller(1, old), caller(2, new), caller(3, old)];
        nodes[1].last_contact_ms = Some(60_000);
        assert_eq!(verdicts(&nodes, END), []);

        let anchors = [old, new].map(|end| ("anchor/front", UnixMs(0), end));
        let found = verdicts(&[node(1, &anchors)], END);
        assert_eq!(found, [(Verdict::Ok, Verdict::Error)]);
    }
}
