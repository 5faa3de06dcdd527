//! Reads the scripts' grants, to find the session to drill and the time from which it may open.

use domain::UnixMs;
use proto::operator::v1::{Grant, GrantState, GrantTerms, PlanStage, ScriptAct, Session};

use super::session::window;
use toolkit::args::Connection;
use toolkit::exit::Failure;
use toolkit::operator::Operator;
use toolkit::operator::queries::{entries, grants};
use toolkit::render::wire;

/// The longest time that a runner waits for its session.
pub(super) const WAIT_MS_MAX: u64 = 24 * 3_600_000;

/// The granted session that is running, or else the one that comes next.
pub(super) async fn default_session(connection: &Connection) -> Result<String, Failure> {
    let node = Operator::connect(connection).await?;
    let sessions = entries(&node).await?.into_iter();
    let sessions: Vec<Session> = sessions.filter_map(|entry| entry.session).collect();
    let found = choose(&grants(&node, None).await?, &sessions, node.now());
    found.ok_or_else(|| {
        Failure::pre_check("no session has a grant that can open it")
            .next("tidemark script list shows the grants; a shadow drill needs --kind shadow")
    })
}

/// The start of the first grant to open this session whose window has not begun.
pub(super) async fn next_start(
    connection: &Connection,
    session: &str,
) -> Result<Option<UnixMs>, Failure> {
    let node = Operator::connect(connection).await?;
    let grants = grants(&node, None).await?;
    let coming = grants.iter().filter(|it| it.state() == GrantState::Coming);
    let terms = coming.filter_map(|grant| opening_terms(grant, node.now()));
    let terms = terms.filter(|terms| terms.session == session);
    Ok(terms.map(|it| wire::unix_ms(it.start_time.as_ref())).min())
}

/// The terms of an approved grant to open a session, unless it has ended.
fn opening_terms(grant: &Grant, now: UnixMs) -> Option<&GrantTerms> {
    let terms = grant.terms.as_ref()?;
    let is_approved =
        [GrantState::Coming, GrantState::Open, GrantState::Used].contains(&grant.state());
    let opens = (terms.acts()).any(|act| matches!(act, ScriptAct::Open | ScriptAct::OpenUnplanned));
    (is_approved && opens && now < wire::unix_ms(terms.end_time.as_ref())).then_some(terms)
}

/// Prefers a running drill, then the next one if it is near, then the last one, whose evidence may
/// be unwritten.
fn choose(grants: &[Grant], sessions: &[Session], now: UnixMs) -> Option<String> {
    let ranked = grants.iter().filter_map(|grant| {
        let terms = opening_terms(grant, now)?;
        let session = sessions.iter().find(|it| it.session == terms.session)?;
        let (opens, closes) = window(session);
        let can_open = grant.used_count < terms.run_count && now < closes && !grant.plan_differs;
        let rank = match session.stage() {
            PlanStage::Opening | PlanStage::Open | PlanStage::Closed => (0, opens.0),
            PlanStage::Unspecified if can_open && opens.since(now) <= WAIT_MS_MAX => (1, opens.0),
            PlanStage::RolledOver | PlanStage::Abandoned => (2, now.since(opens)),
            // The opening will be refused, with the reason.
            PlanStage::Unspecified => (3, opens.0.abs_diff(now.0)),
        };
        Some((rank, &session.session))
    });
    ranked.min().map(|(_, id)| id.clone())
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: u64 = 3_600_000;
    const NOW: UnixMs = UnixMs(1_000 * HOUR);

    /// A session of one hour, and its grant for two runs.
    fn granted(id: &str, opens_hour: u64, stage: PlanStage, used_count: u32) -> (Grant, Session) {
        let time = |hour: u64| Some(wire::timestamp(UnixMs(hour * HOUR)));
        let grant = Grant {
            terms: Some(GrantTerms {
                session: id.to_owned(),
                acts: vec![ScriptAct::Open.into(), ScriptAct::Canary.into()],
                end_time: time(2_000),
                run_count: 2,
                ..GrantTerms::default()
            }),
            state: GrantState::Open.into(),
            used_count,
            ..Grant::default()
        };
        let session = Session {
            session: id.to_owned(),
            open_time: time(opens_hour),
            close_time: time(opens_hour + 1),
            stage: stage.into(),
            ..Session::default()
        };
        (grant, session)
    }

    fn chosen(all: &[&(Grant, Session)]) -> Option<String> {
        let (grants, sessions): (Vec<Grant>, Vec<Session>) = all.iter().copied().cloned().unzip();
        choose(&grants, &sessions, NOW)
    }

    #[test]
    fn a_used_up_grant_does_not_block_the_next_drill() {
        let last = granted("last", 900, PlanStage::RolledOver, 2);
        let running = granted("running", 1_000, PlanStage::Open, 1);
        let next = granted("next", 1_002, PlanStage::Unspecified, 0);
        let later = granted("later", 1_100, PlanStage::Unspecified, 0);
        assert_eq!(chosen(&[&last, &later, &next]).unwrap(), "next");
        assert_eq!(chosen(&[&last, &next, &running]).unwrap(), "running");
        assert_eq!(chosen(&[&later, &last]).unwrap(), "last");
        assert_eq!(chosen(&[]), None);
    }
}
