//! Waits for the nodes' password hashing on a person's behalf, and shows them a page meanwhile.
//!
//! The form's handler keeps running in this process, with the password. The browser gets only a
//! random id, and reloads the waiting page until the handler's response is ready. No connection stays
//! open, so a rush takes none from the token checks of people who are already logged in.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use askama::Template;
use axum::http::header::REFRESH;
use axum::http::{HeaderMap, HeaderValue};
use axum::response::{IntoResponse, Redirect, Response};
use serde::{Deserialize, Serialize};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout_at};

use super::cookies::CookieJar;
use super::failure::Reply;
use super::format;
use super::layout::{Notice, Tone, Width};
use super::submissions::{Outcome, Submissions};
use super::turns::{Admission, Arrival, Turn, Turns};
use super::visit::Visit;
use crate::cluster::Route;
use crate::i18n::CommonTexts;

/// How long a call may wait in all.
const WAIT_MAX: Duration = Duration::from_secs(120);
/// A shorter wait needs no page.
const PAGE_AFTER: Duration = Duration::from_secs(1);
const PAUSE_MIN: Duration = Duration::from_millis(250);
/// An attempt can count against the person's rate limit, so there must be few.
const PAUSE_MAX: Duration = Duration::from_secs(4);
const PARAMETER: &str = "turn";
const COOKIE_SECONDS: i64 = 300;
/// A reload can reach another instance, which does not know the wait. After this many in a row, the
/// instance that knew it has probably stopped.
const MISSES_MAX: u8 = 30;
/// Browsers together reload about this often per second, or less.
const RELOADS_PER_SECOND: usize = 250;

/// The submissions in progress at one portal. Clones share them, so they can outlast a reload.
#[derive(Debug, Clone, Default)]
pub struct WaitingRoom {
    pub(super) submissions: Submissions,
    turns: Turns,
    turned_away: Arc<AtomicU64>,
}

impl WaitingRoom {
    /// The number of waiting places that are taken.
    pub(crate) fn places(&self) -> usize {
        self.turns.places()
    }

    /// The number of calls that found no place, or waited too long.
    pub(crate) fn turned_away(&self) -> u64 {
        self.turned_away.load(Ordering::Relaxed)
    }

    /// Waits for a turn. Returns `None` if the call is turned away.
    pub(super) async fn enter<'a>(
        &'a self,
        arrival: Arrival,
        signal: &'a WaitSignal,
    ) -> Option<Attempts<'a>> {
        let deadline = Instant::now() + WAIT_MAX;
        let admission = self.turns.join(arrival);
        let has_queued = matches!(admission, Admission::Later(_));
        let turn = match admission {
            Admission::Now(turn) => Some(turn),
            Admission::Later(receiver) => {
                signal.0.notify_one();
                timeout_at(deadline, receiver)
                    .await
                    .ok()
                    .and_then(Result::ok)
            }
        };
        if turn.is_none() {
            self.turn_away();
        }
        Some(Attempts {
            room: self,
            signal,
            turn: turn?,
            has_queued,
            deadline,
            refusals: 0,
            pause: PAUSE_MIN,
        })
    }

    fn turn_away(&self) {
        let count = self.turned_away.fetch_add(1, Ordering::Relaxed) + 1;
        if count.is_power_of_two() {
            tracing::warn!(
                count,
                "people were turned away, because the nodes cannot hash their passwords in time"
            );
        }
    }
}

/// The attempts of one call during its turn.
pub(super) struct Attempts<'a> {
    room: &'a WaitingRoom,
    signal: &'a WaitSignal,
    turn: Turn,
    has_queued: bool,
    deadline: Instant,
    refusals: usize,
    pause: Duration,
}

impl Attempts<'_> {
    /// Each attempt starts at the next node, because each node has a hashing queue of its own.
    pub(super) fn route(&self) -> Route {
        let node = self.turn.node() + self.refusals;
        Route {
            node,
            is_rush: self.has_queued || node > 0 || self.room.places() > 0,
        }
    }

    /// Pauses after a failed attempt, and keeps the turn. Returns whether to try again.
    pub(super) async fn pause(&mut self) -> bool {
        if Instant::now() + self.pause >= self.deadline {
            self.room.turn_away();
            return false;
        }
        self.signal.0.notify_one();
        sleep(self.pause).await;
        self.pause = (self.pause * 2).min(PAUSE_MAX);
        self.refusals += 1;
        true
    }
}

/// Reports that a request's handler has begun to wait.
#[derive(Debug, Default)]
pub(super) struct WaitSignal(Notify);

impl WaitSignal {
    /// Completes when it is time for the waiting page.
    pub(super) async fn needs_page(&self) {
        self.0.notified().await;
        sleep(PAGE_AFTER).await;
    }
}

/// The cookie with which one browser collects the response to its form.
#[derive(Serialize, Deserialize)]
struct Ticket {
    submission: String,
    misses: u8,
}

#[derive(Template)]
#[template(path = "waiting.html")]
struct WaitingPage<'a> {
    c: &'a CommonTexts,
    minutes: String,
    url: String,
}

fn cookie_name(tab: &str) -> String {
    format!("{PARAMETER}-{tab}")
}

/// Leads from a submitted form to its waiting page. That has the form's own URL with one more
/// parameter, so a later visit, as from the browser's history, shows the form.
pub(super) fn redirect(visit: &Visit, submission: String) -> Response {
    // Only the cookie has the whole id, because a URL can reach logs and other people.
    let tab: String = submission.chars().take(8).collect();
    let ticket = Ticket {
        submission,
        misses: 0,
    };
    // The handler still uses the visit's jar, whose cookies belong to its own response.
    let (config, name) = (visit.config(), cookie_name(&tab));
    let jar = CookieJar::from_headers(&HeaderMap::new(), config.cookie_security);
    let text = config.cookie_keys.encrypt(&name, &ticket);
    jar.set(&name, text.unwrap_or_default(), Some(COOKIE_SECONDS));
    let page = visit.submitted().map_or(visit.home(), |form| &form.page);
    let mut response = Redirect::to(&format::url(page, &[(PARAMETER, &tab)])).into_response();
    jar.write_to(response.headers_mut());
    response
}

/// Returns the waiting page or the awaited response. `None` if this browser does not wait here.
pub(super) async fn poll(visit: &Visit, room: &WaitingRoom) -> Option<Reply> {
    let cookie = cookie_name(visit.query(PARAMETER));
    let mut ticket: Ticket = visit.load(&cookie)?;
    let seconds = match room.submissions.find(&ticket.submission) {
        Some(Outcome::Done(response)) => {
            visit.jar().remove(&cookie);
            return Some(Ok(response));
        }
        Some(Outcome::Waiting(_)) => {
            ticket.misses = 0;
            (room.places() / RELOADS_PER_SECOND).clamp(2, 10)
        }
        None if ticket.misses >= MISSES_MAX => {
            visit.jar().remove(&cookie);
            let notice = Notice::new(Tone::Warning, visit.common().wait_interrupted);
            let form = visit.url_without(&["lang", PARAMETER]);
            return Some(Ok(visit.redirect_with(&form, notice)));
        }
        None => {
            ticket.misses += 1;
            1
        }
    };
    Some(match visit.store(&cookie, &ticket, Some(COOKIE_SECONDS)) {
        Ok(()) => page(visit, seconds).await,
        Err(failure) => Err(failure),
    })
}

async fn page(visit: &Visit, reload_seconds: usize) -> Reply {
    let body = WaitingPage {
        c: visit.common(),
        minutes: (WAIT_MAX.as_secs() / 60).to_string(),
        url: visit.url_without_language(),
    };
    let mut response: Response = visit.page(body.c.wait_title, Width::Narrow, &body).await?;
    let headers = response.headers_mut();
    headers.insert(REFRESH, HeaderValue::from(reload_seconds));
    Ok(response)
}

#[cfg(test)]
mod tests {
    use super::*;

    const ARRIVAL: Arrival = Arrival {
        address: std::net::IpAddr::V4(std::net::Ipv4Addr::LOCALHOST),
        bytes: 0,
        was_refused: false,
    };

    #[tokio::test(start_paused = true)]
    async fn retries_move_from_node_to_node_and_end_at_the_limit() {
        let (room, signal) = (WaitingRoom::default(), WaitSignal::default());
        let began = Instant::now();
        let mut attempts = room.enter(ARRIVAL, &signal).await.unwrap();
        while attempts.pause().await {}
        assert!((WAIT_MAX - PAUSE_MAX..WAIT_MAX).contains(&began.elapsed()));
        let route = attempts.route();
        assert!((25..40).contains(&route.node), "{route:?}");
        assert_eq!(room.turned_away(), 1);
    }

    #[tokio::test(start_paused = true)]
    async fn wait_for_a_turn_ends_at_the_limit() {
        let (room, signal) = (WaitingRoom::default(), WaitSignal::default());
        let (began, mut running) = (Instant::now(), Vec::new());
        while let Some(attempts) = room.enter(ARRIVAL, &signal).await {
            running.push(attempts);
        }
        assert_eq!((began.elapsed(), room.turned_away()), (WAIT_MAX, 1));
    }
}
