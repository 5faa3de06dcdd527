//! The morning after a drill: failures that a discarded change explains.

use domain::audit::help_desk::discards::{self, MissingChange};
use domain::audit::help_desk::{Advice, remedy};
use domain::auth::change::Reason;
use domain::directory::account::suspension;
use domain::directory::notice;
use domain::removal::{Reply, ledger};

use super::*;

/// The main line after a drill, and the changes that its rollover discarded.
struct Morning {
    world: World,
    missing: Vec<MissingChange>,
    /// The number of the main line's records before the rollover.
    start: usize,
}

impl Morning {
    /// `AU1` had an app before the drill. Unless `is_waived`, removals stay on hold.
    fn after(is_waived: bool, change: impl FnOnce(&mut World)) -> Self {
        let (mut world, mut branch) = drill();
        let before = branch.rows.len();
        tick(&mut branch);
        change(&mut branch);
        close_both(&mut world, &mut branch);
        let (evidence, start) = (branch.evidence(), world.rows.len());
        let replies = if is_waived {
            waive(&evidence)
        } else {
            let items = evidence.must_repeat.iter();
            items.map(|item| (item.sequence, Reply::Held)).collect()
        };
        let rolled = world.roll_over(evidence, replies);
        assert!(is_done(&rolled.result), "{rolled:?}");
        let since = world.now;
        world.start("S3", SATURDAY_2300);
        world.at(world.now.plus(20 * MINUTE));
        let rows = branch.rows[before..].iter().filter(|row| row.is_change());
        let missing = rows.map(|row| MissingChange {
            row: row.clone(),
            history: session("S2"),
            cause: ledger::Cause::Branch,
            since,
        });
        let missing = missing.collect();
        Self {
            world,
            missing,
            start,
        }
    }

    /// An operator repeats every removal that is on hold.
    fn repeat(&mut self) {
        let history = session("S2");
        let items = ledger::items(&self.world.state, &history, 0);
        let items = items.map(|item| item.change.sequence).collect();
        let command = domain::removal::Command::Repeat { history, items };
        self.world.done(&operator("ann"), Command::Removal(command));
    }

    /// Fails a login, and returns the discarded change that explains it.
    fn explain(&mut self, who: &str, password: &str) -> Option<Cause> {
        let world = &mut self.world;
        world.begin_login(who, OtpOnline, password);
        assert_eq!(world.verify_login(NO_CODE).result, WRONG);
        let rows = [world.rows.last().unwrap().clone()];
        let account = world.state.account(&id(who));
        let attempt = history::summarise(&rows, account, world.now)[0];
        let mut kept = world.rows[self.start..].to_vec();
        kept.retain(domain::audit::Row::is_change);
        let all = discards::list(&world.state, account, &self.missing, &kept);
        let found = all.iter().find(|one| one.explains(&attempt, account));
        found.map(discards::Discard::cause)
    }
}

fn change_password(world: &mut World, reason: Reason) {
    assert!(issued(&world.login("AU1", OtpOnline, PASSWORD)));
    let token = *world.tokens.last().unwrap();
    assert!(is_done(
        &world.change_password(token, PASSWORD, "new", reason).result
    ));
}

#[test]
fn discarded_password_is_the_cause_until_the_password_changes_again() {
    let mut morning = Morning::after(true, |branch| change_password(branch, Reason::Routine));
    assert_eq!(
        morning.explain("AU1", "new"),
        Some(Cause::DiscardedPassword)
    );
    assert_eq!(morning.explain("AU1", PASSWORD), None);
    change_password(&mut morning.world, Reason::Routine);
    assert_eq!(morning.explain("AU1", "wrong"), None);
    let state = &morning.world.state;
    let account = state.account(&id("AU1")).unwrap();
    let (advice, _) = remedy::fit(state, account, Cause::WrongPassword);
    assert_eq!(advice, [Advice::AlsoNewPassword]);
}

#[test]
fn earlier_password_is_not_advised_while_it_is_on_hold() {
    for (is_waived, cause) in [
        (false, Cause::DiscardedPasswordHeld),
        (true, Cause::DiscardedPassword),
    ] {
        let compromised = |branch: &mut World| change_password(branch, Reason::LostOrCompromised);
        let mut morning = Morning::after(is_waived, compromised);
        assert_eq!(morning.explain("AU1", "new"), Some(cause));
    }
}

#[test]
fn discarded_app_explains_a_wrong_code_but_not_a_wrong_password() {
    let mut morning = Morning::after(true, |branch| {
        assert!(issued(&branch.login("AU1", OtpOnline, PASSWORD)));
        tick(branch);
        let token = *branch.tokens.last().unwrap();
        assert!(is_done(
            &branch
                .replace_channel(token, PASSWORD, Reason::Routine)
                .result
        ));
    });
    assert_eq!(morning.explain("AU1", PASSWORD), Some(Cause::DiscardedApp));
    assert_eq!(morning.explain("AU1", "wrong"), None);
}

#[test]
fn discarded_reset_explains_the_password_that_it_should_have_replaced() {
    let mut morning = Morning::after(true, |branch| {
        branch.apply_change_for("AU1", Change::ResetPassword, Reason::Routine);
    });
    assert_eq!(
        morning.explain("AU1", "forgotten"),
        Some(Cause::DiscardedReset)
    );
    tick(&mut morning.world);
    assert!(issued(&morning.world.login("AU1", OtpOnline, PASSWORD)));
    tick(&mut morning.world);
    assert_eq!(morning.explain("AU1", "mistyped"), None);
}

#[test]
fn login_that_spans_the_start_of_a_drill_is_interrupted_not_expired() {
    let (_, mut branch) = drill();
    for cause in [Cause::Interrupted, Cause::Expired] {
        // Only a refusal with a request id gets a reference, and so counts as an attempt.
        let envelope = domain::Envelope {
            at: branch.now,
            actor: front(),
            line: branch.line.clone(),
            request: Some(branch.key("verify")),
            command: Command::Login(domain::auth::login::Command::Verify {
                login: domain::LoginId([9; 16]),
                proof: NO_CODE,
                codes: 1,
                token: domain::Digest::ZERO,
                browser: None,
            }),
            address: None,
        };
        branch.propose(envelope);
        let rows = [branch.rows.last().unwrap().clone()];
        let attempt = history::summarise(&rows, None, branch.now)[0];
        assert_eq!(refine::cause(&branch.state, &attempt, &[]), cause);
        branch.at(branch.now.plus(20 * MINUTE));
    }
}

#[test]
fn discarded_resume_does_not_explain_a_later_suspension() {
    let mut morning = Morning::after(true, |branch| {
        let token = branch.card_token("AD1");
        assert!(is_done(
            &branch.suspend(&front(), Some(token), "AU1").result
        ));
        branch.apply_change_for("AU1", Change::Resume, Reason::Routine);
    });
    let suspended = morning.world.suspend(&operator("ann"), None, "AU1");
    assert!(is_done(&suspended.result));
    assert_eq!(morning.explain("AU1", PASSWORD), None);
}

#[test]
fn repeated_loss_is_named_at_the_desk_and_in_the_notice() {
    let mut morning = Morning::after(false, |branch| {
        change_password(branch, Reason::LostOrCompromised)
    });
    morning.repeat();
    let mailed = Vec::from_iter(
        morning
            .world
            .state
            .outbox()
            .iter()
            .map(|one| one.kind.clone()),
    );
    assert!(mailed.contains(&notice::Kind::LossRepeated(session("S2"))));
    assert!(!mailed.contains(&notice::Kind::OtpRevoked));
    assert_eq!(morning.explain("AU1", "new"), Some(Cause::LossRepeated));
}

#[test]
fn repeated_suspension_keeps_its_author_and_session() {
    let mut morning = Morning::after(false, |branch| {
        let token = branch.card_token("AD1");
        assert!(is_done(
            &branch.suspend(&front(), Some(token), "AU1").result
        ));
    });
    morning.repeat();
    let state = &morning.world.state;
    let all = suspension::explain(state, state.account(&id("AU1")).unwrap());
    assert_eq!(
        all[0].by,
        domain::directory::account::By::Account(id("AD1"))
    );
    assert!(all[0].reason.contains("in session S2"), "{all:?}");
    assert_eq!(
        morning.explain("AU1", PASSWORD),
        Some(Cause::SuspensionRepeated)
    );
}

#[test]
fn unapproved_request_explains_only_the_failure_that_it_would_have_ended() {
    let mut morning = Morning::after(true, |branch| {
        let token = Some(branch.card_token("AD1"));
        let (_, made) = branch.make_for(
            &front(),
            token,
            "AU1",
            (Change::ResetChannel, Reason::Routine),
        );
        assert!(is_done(&made.result), "{made:?}");
    });
    assert_eq!(
        morning.explain("AU1", PASSWORD),
        Some(Cause::DiscardedRequest)
    );
    assert_eq!(morning.explain("AU1", "wrong"), None);
}
