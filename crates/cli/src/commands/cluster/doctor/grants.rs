//! Whether scripts may do tonight what is still to come of what they were granted. Nobody is awake
//! when a timer is refused.

use std::collections::BTreeMap;

use domain::UnixMs;
use proto::operator::v1::{Grant, GrantState, GrantTerms, PlanStage, ScriptAct, Session};

use super::{Check, Level};
use crate::commands::access::script;
use crate::commands::sessions::session;
use crate::drill::words;
use crate::exit::Failure;
use crate::operator::Operator;

/// How far ahead is looked: a session that opens later is another evening's.
const TONIGHT_MS: u64 = 86_400_000;

pub(super) async fn check(node: &Operator, now: UnixMs) -> Result<Vec<Check>, Failure> {
    let grants = script::all(node, None).await?;
    let entries = session::entries(node).await?;
    let sessions = entries.into_iter().filter_map(|entry| entry.session);
    let sessions: Vec<Session> = sessions.collect();
    Ok(vec![of(&grants, &sessions, now)])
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
            if !is_to_come(act, (grant, terms), session, now) {
                continue;
            }
            let why = refused(act, (grant, terms), session);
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
        Some(format!("{act} of {session} by {script}: {why}"))
    });
    let refused: Vec<String> = refused.collect();
    if refused.is_empty() {
        let found = match acts.len() {
            0 => "scripts have nothing to do tonight".to_owned(),
            acts => format!("{acts} acts of scripts are to come tonight, and granted"),
        };
        return Check::ok(NAME, found);
    }
    let next = "tidemark script list; two operators grant it anew, or approve what waits";
    Check::not(Level::Warning, NAME, refused.join("; "), next)
}

/// Whether the script can still be about to do it tonight. What was taken back it is not meant to.
fn is_to_come(
    act: ScriptAct,
    (grant, terms): (&Grant, &GrantTerms),
    session: Option<&Session>,
    now: UnixMs,
) -> bool {
    let between = |from: Option<&prost_types::Timestamp>,
                   until: Option<&prost_types::Timestamp>| {
        words::unix_ms(from) < now.plus(TONIGHT_MS) && now < words::unix_ms(until)
    };
    if grant.state() == GrantState::Withdrawn {
        return false;
    }
    let Some(session) = session else {
        // The timetable has it no more; when it would have been is told by the window alone.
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
        ScriptAct::RollOver => false,
        // There and back: its runs alone say whether it is over.
        ScriptAct::SwitchOver => grant.state() == GrantState::Used,
        ScriptAct::Unspecified => true,
    };
    goes_on && !is_done
}

/// Why the script will be refused, if it will.
fn refused(
    act: ScriptAct,
    (grant, terms): (&Grant, &GrantTerms),
    session: Option<&Session>,
) -> Option<&'static str> {
    if grant.plan_differs {
        return Some("the plan is not the one that was granted");
    }
    match grant.state() {
        GrantState::Waiting => Some("another operator has to approve the grant"),
        GrantState::Used => Some("its runs are used up"),
        GrantState::Over => Some("its window is over"),
        GrantState::Withdrawn => Some("it was withdrawn"),
        GrantState::Coming | GrantState::Open | GrantState::Unspecified => {
            let closes = session.and_then(|session| session.close_time.as_ref());
            let until = words::unix_ms(terms.end_time.as_ref());
            let is_short = act == ScriptAct::RollOver && until <= words::unix_ms(closes);
            is_short.then_some("its window ends before the session does")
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
        Some(words::timestamp(NOW.plus(hours * HOUR_MS)))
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
    fn a_grant_that_will_be_refused_tonight_is_told_of_with_why() {
        let planned = PlanStage::Unspecified;
        let good = grant(GrantState::Coming);
        assert_eq!(found(vec![good.clone()], planned).0, Level::Ok);
        let of_another_plan = Grant {
            plan_differs: true,
            ..good.clone()
        };
        let (level, told) = found(vec![of_another_plan.clone()], planned);
        assert_eq!(level, Level::Warning);
        assert!(told.contains("open of S2 by saturday: the plan"), "{told}");
        for (state, why) in [
            (GrantState::Waiting, "another operator"),
            (GrantState::Used, "used up"),
            (GrantState::Over, "window is over"),
        ] {
            let (level, told) = found(vec![grant(state)], planned);
            assert_eq!(level, Level::Warning);
            assert!(told.contains(why), "{told}");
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
        let (level, told) = found(used(), PlanStage::Closed);
        assert_eq!(level, Level::Warning);
        assert!(
            told.contains("rollover") && !told.contains("open"),
            "{told}"
        );
        let week = UnixMs(NOW.0 - 7 * TONIGHT_MS);
        let check = of(&used(), &[session(PlanStage::Unspecified)], week);
        assert_eq!(check.level, Level::Ok, "{}", check.found);
    }

    #[test]
    fn a_window_that_ends_before_the_session_is_too_short_to_roll_over() {
        let mut short = grant(GrantState::Coming);
        if let Some(terms) = &mut short.terms {
            terms.end_time = after(5);
        }
        let (level, told) = found(vec![short], PlanStage::Unspecified);
        assert_eq!(level, Level::Warning);
        assert!(
            told.contains("rollover") && !told.contains("open"),
            "{told}"
        );
    }
}
