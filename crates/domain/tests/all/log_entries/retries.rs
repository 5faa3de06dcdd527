//! A refusal that invites a retry is not remembered, so the same request runs later.

use crate::failover::centre;
use crate::world::*;
use domain::apply::outcome::Result as ApplyResult;
use domain::apply::request::Key;
use domain::apply::rules;
use domain::auth::login;
use domain::auth::portal::LandingOption;
use domain::{Command, Envelope, Rejection};

/// A `BeginLogin` that can be sent several times.
struct Login(Key, Command);

impl Login {
    fn new(world: &mut World) -> Self {
        let option = LandingOption::SmartcardOnlineAndReports;
        let command = Command::Login(login::Command::Begin {
            login: domain::LoginId(world.next_id()),
            subject: world.subject("AU1"),
            option,
            address: None,
            verdict: world.verdict("AU1", option.method(), "wrong"),
            code: None,
            nonce: [1; 16],
        });
        Self(world.key("begin AU1"), command)
    }

    fn send(&self, world: &mut World) -> ApplyResult {
        let envelope = Envelope {
            at: world.now,
            actor: front(),
            line: world.line.clone(),
            request: Some(self.0),
            command: self.1.clone(),
            address: None,
        };
        world.propose(envelope).outcome.result
    }
}

/// Sends a login during a switchover and again after it, and returns the second result.
fn retry_after_switchover(version: u32) -> ApplyResult {
    let mut world = World::in_session_1_under(version);
    world.done(&operator("ann"), centre::start("west"));
    let login = Login::new(&mut world);
    assert!(is_switching(&login.send(&mut world)));
    world.done(&node(), centre::done("west"));
    login.send(&mut world)
}

/// The password is wrong, so a login that runs counts as a failed attempt.
fn is_executed(result: &ApplyResult) -> bool {
    matches!(result, ApplyResult::FailedAttempt(_))
}

fn is_switching(result: &ApplyResult) -> bool {
    matches!(
        result,
        ApplyResult::Rejected(Rejection::CentreSwitching { .. })
    )
}

#[test]
fn write_refused_during_a_switchover_runs_when_it_is_retried() {
    let result = retry_after_switchover(rules::V7);
    assert!(is_executed(&result), "{result:?}");
}

#[test]
fn rules_version_6_still_replays_the_remembered_refusal() {
    assert!(is_switching(&retry_after_switchover(rules::V6)));
}

#[test]
fn rate_limited_write_runs_once_when_it_is_retried_after_the_wait() {
    let mut world = World::in_session_1();
    let limited = (0..20).find_map(|_| {
        let login = Login::new(&mut world);
        let before = world.state.digests().account;
        let ApplyResult::Rejected(Rejection::RateLimited { until }) = login.send(&mut world) else {
            return None;
        };
        assert_eq!(world.state.digests().account, before);
        Some((login, until))
    });
    let (login, until) = limited.expect("wrong passwords cause a wait");
    world.at(until);
    let first = login.send(&mut world);
    assert!(is_executed(&first), "{first:?}");
    let counted = world.state.digests().account;
    assert_eq!(login.send(&mut world), first);
    assert_eq!(world.state.digests().account, counted);
}
