//! People: each sets up a second factor, logs in, changes the password and logs out again, through
//! a front end that asks any node of the centre that serves; and a back end looks at their tokens.
//! Now and then somebody types what must not work: a wrong password, a code twice, or what only a
//! branch knew.
//!
//! They have a host of their own, which never fails, so that what they know stays known.

use std::sync::Arc;

use domain::auth::portal::LandingOption;
use domain::directory::account::Class;
use domain::schedule::calendar::Session;
use domain::schedule::session::Plan;
use domain::{CentreName, State, UnixMs};
use futures::future::join_all;
use proto::account::v1::Portal;

use crate::world::{EAST, Shared, WEST, World};

mod ask;
mod person;
mod record;

use person::Person;
pub(crate) use record::{Accepted, Event, On, Record, Secrets};

/// The host that they ask from.
pub(crate) const HOST: &str = "people";
/// The firm that they are of.
pub(crate) const FIRM: &str = "PEOPLE";
/// The password of everybody's smartcard.
pub(crate) const CARD_PASSWORD: &str = "neap tide at noon";
/// Pause of a person between two things, at least and at most.
const PAUSE_MS: (u64, u64) = (300, 2_500);
/// How much of a session must be left for people to come to it.
const SESSION_LEFT_MS: u64 = 20 * 60_000;

/// Where somebody's codes come from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Codes {
    App,
    Mail,
}

/// Somebody with an account.
#[derive(Debug)]
pub(crate) struct Who {
    pub(crate) id: &'static str,
    pub(crate) codes: Codes,
    pub(crate) class: Class,
}

const fn who(id: &'static str, codes: Codes) -> Who {
    Who {
        id,
        codes,
        class: Class::User,
    }
}

/// Everybody. The last one is there to be suspended.
pub(crate) static ALL: [Who; 6] = [
    Who {
        class: Class::DelegatedAdmin,
        ..who("ADMIN", Codes::Mail)
    },
    who("ADA", Codes::Mail),
    who("BEN", Codes::App),
    who("CLEO", Codes::Mail),
    who("DORA", Codes::App),
    who("EMIL", Codes::Mail),
];

/// Whose account is suspended in the course of a run.
pub(crate) const SUSPENDED: &str = "EMIL";

impl Who {
    fn portal(&self) -> Portal {
        match self.class {
            Class::User => Portal::Ccms,
            Class::DelegatedAdmin => Portal::Dms,
        }
    }

    /// What they choose on the landing page, and what their tokens are good for then.
    fn choice(&self) -> (LandingOption, &'static str) {
        match self.class {
            Class::User => (LandingOption::OtpOnline, "online-functions"),
            Class::DelegatedAdmin => (LandingOption::OtpSecurity, "security-management"),
        }
    }

    pub(crate) fn email(&self) -> String {
        format!("{}@people.example", self.id.to_lowercase())
    }
}

/// Everybody does one thing after the other.
pub(crate) async fn run(shared: Arc<Shared>) -> turmoil::Result {
    let people = ALL.iter().zip(1..);
    let people = people.map(|(who, number)| Person::new(who, number, Arc::clone(&shared)).run());
    join_all(people).await;
    Ok(())
}

/// The places of a centre's nodes.
fn places(centre: &str) -> [u64; 3] {
    match centre {
        "east" => EAST,
        _ => WEST,
    }
}

/// Whether every node knows of the people.
///
/// # Errors
/// Which one does not.
pub(crate) fn are_known(world: &World) -> Result<(), String> {
    let mut nodes = world.shared.nodes().into_iter();
    let unaware = nodes.find(|(_, node)| node.main().state().accounts_count() == 0);
    unaware.map_or(Ok(()), |(id, _)| Err(format!("node {id} knows nobody")))
}

/// Time passes until people can log in at the primary for a while, with codes that nobody has used.
pub(crate) fn come(world: &World) {
    let shared = &world.shared;
    shared.pass_until(shared.time().plus(domain::auth::totp::STEP_MS));
    let Some(state) = shared.latest() else {
        return;
    };
    let now = shared.time();
    let enough = |session: &Session| now.plus(SESSION_LEFT_MS) <= session.closes;
    if state
        .open_session(now)
        .is_ok_and(|open| enough(&open.session))
    {
        return;
    }
    let Some(primary) = state.primary().map(|primary| &primary.name) else {
        return;
    };
    if let Some(session) = next_at(&state, primary, now) {
        shared.pass_until(session.opens.plus(1_000));
    }
}

fn next_at(state: &State, primary: &CentreName, mut after: UnixMs) -> Option<Session> {
    loop {
        let session = state.calendar().next_session(after, primary)?;
        // One that was given up as a drill is not held, though the primary's role came to its centre.
        let plan = state.plan(&session.id);
        let is_held = plan.is_none_or(Plan::goes_on_without_its_branch);
        if session.centre == *primary && is_held {
            return Some(session);
        }
        after = session.opens;
    }
}
