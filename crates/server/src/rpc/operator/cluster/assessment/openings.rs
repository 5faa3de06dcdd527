//! Checks that somebody may open each of the secondary's sessions of the next 24 hours.

use domain::access::registration::CallerId;
use domain::access::script::Grant;
use domain::schedule::calendar::{Session, interrupts_business};
use domain::schedule::session::{unattended, withdrawn};
use domain::{ScriptId, State};
use proto::health::Code;
use proto::operator::v1::FindingImpact as Impact;

use super::finding::{Finding, Findings, Step};
use super::survey::Survey;

const HOUR_MS: u64 = 3_600_000;
const LOOK_AHEAD_MS: u64 = 24 * HOUR_MS;
/// The CLI's approvals last 25 minutes, so one from this long before a session still opens it.
const APPROVAL_LEAD_MS: u64 = 20 * 60_000;
/// The suggested grant outlasts the session by this much, for a rollover that has to wait.
const GRANT_MARGIN_MS: u64 = 3 * HOUR_MS;
const FINDINGS_MAX: usize = 10;

pub(super) fn check(survey: &Survey<'_>, findings: &mut Findings) {
    let (state, now, primary) = (survey.state, survey.now, survey.primary());
    if survey.superseded.is_some() {
        return;
    }
    // Other findings cover a session that is due, and a centre without nodes.
    let awaits_opening = |session: &&Session| {
        session.centre != *primary
            && now < session.opens
            && state.nodes_of(&session.centre).next().is_some()
            && state.plan(&session.id).is_none()
            && (survey.edge.node().order_store().order(&session.id)).is_none()
    };
    let upcoming = (state.calendar()).sessions_between(now, now.plus(LOOK_AHEAD_MS), primary);
    let waiting = upcoming.iter().filter(awaits_opening);
    let found = waiting.filter_map(|session| unapproved(survey, session));
    findings.all.extend(found.take(FINDINGS_MAX));
}

fn unapproved(survey: &Survey<'_>, session: &Session) -> Option<Finding> {
    let (state, id) = (survey.state, &session.id);
    let interrupts = interrupts_business(state, session, session.opens);
    // The secondary may still act on the approvals of the old window, which has its own finding.
    let is_kept = withdrawn::kept(state).any(|window| window.session.id == *id);
    if is_kept || unattended::is_approved(state, session) {
        return None;
    }
    let observed = format!(
        "{id} is due at {} at {}, but no grant or approval lets anybody open it",
        session.centre,
        survey.short_time(session.opens)
    );
    let step = grant_step(state, session).or_else(|| approval_step(survey, session));
    // A warning that nobody can end would teach operators to ignore warnings. It is never an
    // error, so it stops no drill's pre-check.
    let finding = if interrupts && step.is_some() {
        let mut nodes = survey.views.iter();
        let lacks_witness = nodes.any(|node| node.is_reachable() && node.lacks_witness());
        let effect = match unattended::skips_unapproved(state, session) && !lacks_witness {
            true => "the primary will skip it just before that time",
            false => "the primary may stop for it, and log everybody out",
        };
        Finding::new(Code::DrillUnapproved, Impact::Attention, observed).effect(effect)
    } else {
        Finding::upkeep(Code::DrillUnapproved, Impact::Note, observed)
    };
    let step = step.unwrap_or_else(|| {
        let from = survey.short_time(session.opens.minus(APPROVAL_LEAD_MS));
        let text = format!("wait until {from}, because approvals expire; then approve its opening");
        Step::wait(text).or_run(&format!("session approve {id}"))
    });
    Some(finding.step(step.by_operators(survey.operators())))
}

/// The script of the latest grant for a session or, failing that, for shadow drills.
fn known_runner(state: &State) -> Option<&ScriptId> {
    let is_registered = |grant: &&Grant| {
        let caller = CallerId::Script(grant.terms.script.clone());
        state.registered(&caller).is_some()
    };
    let for_drills = (state.grants())
        .filter(|grant| grant.terms.opens_sessions() || grant.terms.is_shadow())
        .filter(is_registered);
    let latest = for_drills.max_by_key(|grant| (grant.terms.opens_sessions(), grant.granted_at))?;
    Some(&latest.terms.script)
}

/// A registered script without any grant, which may be waiting for its first drill.
fn ungranted_script(state: &State) -> Option<&ScriptId> {
    state.registrations().find_map(|known| {
        let CallerId::Script(script) = &known.holder else {
            return None;
        };
        let has_grant = state.grants().any(|grant| grant.terms.script == *script);
        // The manual gives the status page a script of this name, which must stay read-only.
        (!has_grant && script.as_str() != "status" && state.registered(&known.holder).is_some())
            .then_some(script)
    })
}

/// Grants the session to the script that most likely runs the drills, if there is one.
fn grant_step(state: &State, session: &Session) -> Option<Step> {
    let known = known_runner(state);
    let script = known.or_else(|| ungranted_script(state))?;
    let id = &session.id;
    let until = (state.calendar().zone).format(session.closes.plus(GRANT_MARGIN_MS));
    let until = until.get(..16)?.replace(' ', "T");
    let step = Step::command(
        format!("grant it to script/{script}, unless operators will open it by hand"),
        &format!(
            "script grant {script} {id} --act open --act rollover --act canary --until {until}"
        ),
    )
    .reason(format!("drill {id}"));
    Some(match known {
        Some(_) => step,
        None => step.check_first(format!("script/{script} is the one that runs the drills")),
    })
}

/// Approves the opening, once an approval would last until then.
fn approval_step(survey: &Survey<'_>, session: &Session) -> Option<Step> {
    (session.opens.since(survey.now) <= APPROVAL_LEAD_MS).then(|| {
        Step::command(
            "approve its opening, or remove it from the timetable",
            &format!("session approve {}", session.id),
        )
    })
}
