//! Checks that the grants of scheduled scripts will be valid during the next 24 hours, and that
//! standing grants are renewed in time. Also names the scripts that are not limited to their grants.

use std::collections::BTreeMap;

use domain::UnixMs;
use proto::operator::v1::{
    Grant, GrantState, GrantTerms, ListRegistrationsRequest, PlanStage, Registration, ScriptAct,
    Session,
};

use super::{Check, Level};
use crate::commands::access::{caller, script};
use crate::commands::sessions::session;
use crate::exit::Failure;
use crate::operator::Operator;
use crate::render::wire;

/// How far ahead the check looks.
const TONIGHT_MS: u64 = 86_400_000;
/// The notice before a standing grant expires. Its renewal needs two operators on a working day.
const RENEWAL_MS: u64 = 14 * TONIGHT_MS;

pub(super) async fn check(node: &Operator, now: UnixMs) -> Result<Vec<Check>, Failure> {
    let grants = script::all(node, None).await?;
    let entries = session::entries(node).await?;
    let sessions = entries.into_iter().filter_map(|entry| entry.session);
    let sessions: Vec<Session> = sessions.collect();
    let wanted = ListRegistrationsRequest {
        role: "script".to_owned(),
        omit_retired: true,
        ..ListRegistrationsRequest::default()
    };
    let (scripts, _) = caller::all(node, wanted).await?;
    let mut checks = vec![of(&grants, &sessions, now)];
    checks.extend(unlimited(&scripts));
    Ok(checks)
}

/// Names the scripts that read all that an operator can. That is no warning, because an audit feed
/// needs those rights.
fn unlimited(scripts: &[Registration]) -> Option<Check> {
    let unlimited = scripts.iter().filter(|script| !script.limited);
    let names: Vec<&str> = unlimited.map(|script| script.caller.as_str()).collect();
    if names.is_empty() {
        return None;
    }
    let found = format!(
        "{} can read every account, the audit trail and the log",
        names.join(", ")
    );
    let next = "unless it is an audit feed, two operators limit each with tidemark caller \
                register CERTIFICATE --limited";
    Some(Check::problem(Level::Ok, "scripts", found, next))
}

fn of(grants: &[Grant], sessions: &[Session], now: UnixMs) -> Check {
    const NAME: &str = "grants";
    let mut acts: BTreeMap<[&str; 3], Option<&'static str>> = BTreeMap::new();
    for grant in grants {
        let Some(terms) = &grant.terms else {
            continue;
        };
        let mut held = sessions.iter();
        let session = held.find(|session| session.session == terms.session);
        for act in terms.acts() {
            let why = match terms.session.is_empty() {
                true if is_standing_in_force(act, (grant, terms), now) => {
                    refused(act, (grant, terms), None)
                        .or_else(|| ends_soon(act, terms, grants, now))
                }
                false if is_due(act, (grant, terms), session, now) => {
                    refused(act, (grant, terms), session)
                }
                true | false => continue,
            };
            let name = [
                script::word(act),
                terms.session.as_str(),
                terms.script.as_str(),
            ];
            // One grant that holds is enough.
            let known = acts.entry(name).or_insert(why);
            *known = known.and(why);
        }
    }
    let refused = acts.iter().filter_map(|([act, session, script], why)| {
        let why = (*why)?;
        Some(match session.is_empty() {
            true => format!("standing grant of {act} to {script}: {why}"),
            false => format!("{act} of {session} by {script}: {why}"),
        })
    });
    let refused: Vec<String> = refused.collect();
    if refused.is_empty() {
        let standing = acts.keys().filter(|[_, session, _]| session.is_empty());
        let standing = standing.count();
        let mut found = match acts.len().saturating_sub(standing) {
            0 => "no scripted operations are due within 24 hours".to_owned(),
            acts => format!("{acts} scripted operations are due within 24 hours, all granted"),
        };
        if standing > 0 {
            found.push_str(&format!("; standing grants in force: {standing}"));
        }
        return Check::ok(NAME, found);
    }
    let next = "see tidemark script list; two operators must approve or renew the grant";
    Check::problem(Level::Warning, NAME, refused.join("; "), next)
}

/// Whether a timer relies on the grant for backups, archives or shadow drills. Grants with participants are for
/// single tests.
fn is_regular(act: ScriptAct, terms: &GrantTerms) -> bool {
    matches!(
        act,
        ScriptAct::Shadow | ScriptAct::Backup | ScriptAct::Archive
    ) && terms.participants.is_empty()
}

/// Whether a script may rely on this operation of a standing grant in that time. An expired grant
/// for regular drills counts until it is withdrawn.
fn is_standing_in_force(
    act: ScriptAct,
    (grant, terms): (&Grant, &GrantTerms),
    now: UnixMs,
) -> bool {
    let has_runs = match act {
        ScriptAct::Shadow | ScriptAct::Backup | ScriptAct::Archive => true,
        ScriptAct::SwitchOver => grant.used_count < terms.run_count,
        ScriptAct::Open
        | ScriptAct::Close
        | ScriptAct::RollOver
        | ScriptAct::OpenUnplanned
        | ScriptAct::Canary
        | ScriptAct::Unspecified => false,
    };
    has_runs
        && grant.state() != GrantState::Withdrawn
        && wire::unix_ms(terms.start_time.as_ref()) < now.plus(TONIGHT_MS)
        && (now < wire::unix_ms(terms.end_time.as_ref()) || is_regular(act, terms))
}

fn ends_soon(
    act: ScriptAct,
    terms: &GrantTerms,
    grants: &[Grant],
    now: UnixMs,
) -> Option<&'static str> {
    let end = wire::unix_ms(terms.end_time.as_ref());
    let lifetime_ms = end.since(wire::unix_ms(terms.start_time.as_ref()));
    match end.since(now) {
        _ if !is_regular(act, terms) => None,
        ..=TONIGHT_MS => Some("the grant expires within 24 hours"),
        left => (left <= RENEWAL_MS.min(lifetime_ms / 3) && !has_successor(act, terms, grants))
            .then_some("the grant expires within 14 days"),
    }
}

/// Whether an approved grant that has yet to start continues this one without a gap.
fn has_successor(act: ScriptAct, terms: &GrantTerms, grants: &[Grant]) -> bool {
    let end = wire::unix_ms(terms.end_time.as_ref());
    let coming = grants
        .iter()
        .filter(|one| one.state() == GrantState::Coming);
    coming.filter_map(|one| one.terms.as_ref()).any(|next| {
        let window = wire::unix_ms(next.start_time.as_ref())..wire::unix_ms(next.end_time.as_ref());
        next.script == terms.script
            && next.acts().any(|one| one == act)
            && is_regular(act, next)
            && window.contains(&end)
    })
}

/// Whether the script may still run this operation in that time. Withdrawn grants do not count.
fn is_due(
    act: ScriptAct,
    (grant, terms): (&Grant, &GrantTerms),
    session: Option<&Session>,
    now: UnixMs,
) -> bool {
    let between = |from: Option<&prost_types::Timestamp>,
                   until: Option<&prost_types::Timestamp>| {
        wire::unix_ms(from) < now.plus(TONIGHT_MS) && now < wire::unix_ms(until)
    };
    if grant.state() == GrantState::Withdrawn {
        return false;
    }
    let Some(session) = session else {
        // The session is no longer in the timetable, so only the window gives its time.
        return between(terms.start_time.as_ref(), terms.end_time.as_ref());
    };
    let stage = session.stage();
    let goes_on = match stage {
        PlanStage::Unspecified => between(session.open_time.as_ref(), session.close_time.as_ref()),
        PlanStage::Opening | PlanStage::Open => true,
        // A branch is to be rolled over; after any other session nothing comes.
        PlanStage::Closed => session.boundary.is_some(),
        PlanStage::RolledOver | PlanStage::Abandoned => false,
    };
    let is_done = match act {
        ScriptAct::Open | ScriptAct::OpenUnplanned => stage != PlanStage::Unspecified,
        ScriptAct::Close => stage == PlanStage::Closed,
        ScriptAct::RollOver | ScriptAct::Canary => false,
        // There and back: its runs alone say whether it is over.
        ScriptAct::SwitchOver => {
            grant.state() == GrantState::Used || only_canaries_left(grant, terms)
        }
        ScriptAct::Shadow | ScriptAct::Backup | ScriptAct::Archive | ScriptAct::Unspecified => true,
    };
    goes_on && !is_done
}

/// A grant for canaries stays open after its last run.
fn only_canaries_left(grant: &Grant, terms: &GrantTerms) -> bool {
    terms.acts().any(|act| act == ScriptAct::Canary) && grant.used_count >= terms.run_count
}

/// Why the script will be refused, if it will.
fn refused(
    act: ScriptAct,
    (grant, terms): (&Grant, &GrantTerms),
    session: Option<&Session>,
) -> Option<&'static str> {
    if grant.plan_differs {
        return Some("the plan changed after the grant");
    }
    if act != ScriptAct::Canary && only_canaries_left(grant, terms) {
        return Some("the grant's runs are used up");
    }
    match grant.state() {
        GrantState::Waiting => Some("the grant needs another operator's approval"),
        GrantState::Used => Some("the grant's runs are used up"),
        GrantState::Over => Some("the grant has expired"),
        GrantState::Withdrawn => Some("the grant was withdrawn"),
        GrantState::Coming | GrantState::Open | GrantState::Unspecified => {
            let closes = session.and_then(|session| session.close_time.as_ref());
            let until = wire::unix_ms(terms.end_time.as_ref());
            let is_short = act == ScriptAct::RollOver && until <= wire::unix_ms(closes);
            is_short.then_some("the grant expires before the session closes")
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR_MS: u64 = 3_600_000;
    /// Some Saturday, 18:00.
    const NOW: UnixMs = UnixMs(1_686_391_200_000);

    fn after(hours: u64) -> Option<prost_types::Timestamp> {
        Some(wire::timestamp(NOW.plus(hours * HOUR_MS)))
    }

    /// Session 2, from 22:00 to 23:00.
    fn session(stage: PlanStage) -> Session {
        Session {
            session: "S2".to_owned(),
            open_time: after(4),
            close_time: after(5),
            stage: stage.into(),
            boundary: (stage != PlanStage::Unspecified).then(Default::default),
            ..Session::default()
        }
    }

    /// Opening and rolling over, until 02:00.
    fn grant(state: GrantState) -> Grant {
        let terms = GrantTerms {
            script: "saturday".to_owned(),
            session: "S2".to_owned(),
            acts: vec![ScriptAct::Open.into(), ScriptAct::RollOver.into()],
            start_time: after(2),
            end_time: after(8),
            ..GrantTerms::default()
        };
        Grant {
            terms: Some(terms),
            state: state.into(),
            ..Grant::default()
        }
    }

    fn found(grants: Vec<Grant>, stage: PlanStage) -> (Level, String) {
        let check = of(&grants, &[session(stage)], NOW);
        (check.level, check.found)
    }

    #[test]
    fn only_scripts_without_a_limit_are_named() {
        let scripts = [("script/backup", true), ("script/siem", false)];
        let scripts = scripts.map(|(caller, limited)| Registration {
            caller: caller.to_owned(),
            limited,
            ..Registration::default()
        });
        assert_eq!(unlimited(&scripts[..1]), None);
        let found = unlimited(&scripts).unwrap().found;
        assert!(found.starts_with("script/siem can read"), "{found}");
    }

    #[test]
    fn a_grant_that_will_be_refused_tonight_is_told_of_with_why() {
        let planned = PlanStage::Unspecified;
        let good = grant(GrantState::Coming);
        assert_eq!(found(vec![good.clone()], planned).0, Level::Ok);
        let of_another_plan = Grant {
            plan_differs: true,
            ..good.clone()
        };
        let (level, text) = found(vec![of_another_plan.clone()], planned);
        assert_eq!(level, Level::Warning);
        assert!(text.contains("open of S2 by saturday: the plan"), "{text}");
        for (state, why) in [
            (GrantState::Waiting, "another operator"),
            (GrantState::Used, "used up"),
            (GrantState::Over, "has expired"),
        ] {
            let (level, text) = found(vec![grant(state)], planned);
            assert_eq!(level, Level::Warning);
            assert!(text.contains(why), "{text}");
        }
        // Granted anew, or taken back: that is seen to.
        let anew = vec![of_another_plan.clone(), good];
        assert_eq!(found(anew, planned).0, Level::Ok);
        let back = vec![grant(GrantState::Withdrawn)];
        assert_eq!(found(back, planned).0, Level::Ok);
        let gone = of(&[of_another_plan], &[], NOW);
        assert_eq!(gone.level, Level::Warning, "the timetable has it no more");
    }

    #[test]
    fn what_is_done_or_another_evenings_is_not_told_of() {
        let used = || vec![grant(GrantState::Used)];
        assert_eq!(found(used(), PlanStage::RolledOver).0, Level::Ok);
        let (level, text) = found(used(), PlanStage::Closed);
        assert_eq!(level, Level::Warning);
        assert!(
            text.contains("rollover") && !text.contains("open"),
            "{text}"
        );
        let week = UnixMs(NOW.0 - 7 * TONIGHT_MS);
        let check = of(&used(), &[session(PlanStage::Unspecified)], week);
        assert_eq!(check.level, Level::Ok, "{}", check.found);
    }

    #[test]
    fn standing_grants_are_reported_only_when_shadow_drills_would_stop() {
        let standing = |act: ScriptAct, state: GrantState, end_time, used_count| Grant {
            terms: Some(GrantTerms {
                script: "drill".to_owned(),
                acts: vec![act.into(), ScriptAct::Canary.into()],
                end_time,
                run_count: 2,
                ..GrantTerms::default()
            }),
            state: state.into(),
            used_count,
            ..Grant::default()
        };
        let check = |grants: Vec<Grant>| found(grants, PlanStage::Unspecified);
        let valid = standing(ScriptAct::Shadow, GrantState::Open, after(15 * 24), 0);
        let used_up = standing(ScriptAct::SwitchOver, GrantState::Open, after(48), 2);
        let (level, text) = check(vec![valid.clone(), used_up]);
        assert_eq!(level, Level::Ok, "{text}");
        assert!(text.starts_with("no scripted"), "{text}");
        assert!(text.ends_with("standing grants in force: 1"), "{text}");
        for (state, hours, why) in [
            (GrantState::Open, 5, "expires within 24 hours"),
            (GrantState::Over, 0, "has expired"),
        ] {
            let ending = standing(ScriptAct::Shadow, state, after(hours), 0);
            let (level, text) = check(vec![ending.clone()]);
            assert_eq!(level, Level::Warning);
            assert_eq!(
                text,
                format!("standing grant of shadow to drill: the grant {why}")
            );
            assert_eq!(check(vec![ending, valid.clone()]).0, Level::Ok);
        }
    }

    #[test]
    fn a_window_that_ends_before_the_session_is_too_short_to_roll_over() {
        let mut short = grant(GrantState::Coming);
        if let Some(terms) = &mut short.terms {
            terms.end_time = after(5);
        }
        let (level, text) = found(vec![short], PlanStage::Unspecified);
        assert_eq!(level, Level::Warning);
        assert!(
            text.contains("rollover") && !text.contains("open"),
            "{text}"
        );
    }

    #[test]
    fn standing_grant_without_a_successor_is_reported_in_its_last_14_days_or_last_third() {
        let backup = |state: GrantState, from: u64, until: u64| Grant {
            terms: Some(GrantTerms {
                acts: vec![ScriptAct::Backup.into()],
                start_time: after(from * 24),
                end_time: after(until * 24),
                ..GrantTerms::default()
            }),
            state: state.into(),
            ..Grant::default()
        };
        let level = |grants: &[Grant], day: u64| of(grants, &[], NOW.plus(day * TONIGHT_MS)).level;
        for (end, first_day) in [(365, 351), (9, 6)] {
            let current = || backup(GrantState::Open, 0, end);
            assert_eq!(level(&[current()], first_day - 1), Level::Ok);
            assert_eq!(level(&[current()], first_day), Level::Warning);
            for (start, expected) in [(end, Level::Ok), (end + 1, Level::Warning)] {
                let next = backup(GrantState::Coming, start, 700);
                assert_eq!(level(&[current(), next], first_day), expected);
            }
        }
    }
}
