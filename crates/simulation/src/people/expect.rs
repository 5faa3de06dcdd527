//! The conditions under which a token must stay active and an unused one-time code must be
//! accepted.

use domain::schedule::session::Plan;
use domain::{State, UnixMs};

use crate::world::CLOCK_MARGIN_MS;

/// Whether nothing between `since` and `now` can have ended a main-line token or login, such as a
/// session change or the idle timeout. This ignores promotions. It also ignores shadow drills,
/// because the main line keeps serving during them.
pub(super) fn has_served_throughout(main: &State, since: UnixMs, now: UnixMs) -> bool {
    let has_ended_tokens = |plan: &Plan| {
        let forked_at = plan.boundary.map(|_| plan.opened_at);
        let finalised_at = plan.final_record.as_ref().map(|record| record.at);
        let mut times = [forked_at, plan.closed_at, finalised_at]
            .into_iter()
            .flatten();
        plan.shadow.is_none() && times.any(|at| since <= at.plus(CLOCK_MARGIN_MS))
    };
    let latest = now.max(main.header().clock).plus(CLOCK_MARGIN_MS);
    main.header().clock_repaired_from.is_none()
        && latest.since(since) < main.policy().token_idle_ms
        && main.open_session(latest).is_ok()
        && !main.plans().any(has_ended_tokens)
}
