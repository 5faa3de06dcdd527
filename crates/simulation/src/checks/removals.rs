//! Checks that removed access stays removed (I13).
//!
//! The check knows only which removals were acknowledged, and which waivers were sent. It reads no
//! item and no hold. Instead, each leaver tries to log in with the old card, on a copy of the main
//! line's state. The account is resumed first, unless the removal was its suspension.

use domain::access::approval::{Act, Signed};
use domain::apply::outcome;
use domain::auth::factor::{CardProof, Method, Verdict};
use domain::auth::login::{self, Proof, Subject};
use domain::auth::portal::LandingOption;
use domain::directory::change_request;
use domain::removal::ledger;
use domain::{
    AccountId, Actor, Answer, CardNumber, ChangeRequestId, Command, Digest, Envelope, FrontEndId,
    LineId, LogId, LoginId, OperatorId, State,
};

use crate::client::name_of;
use crate::operator::approval;
use crate::operator::leavers::{self, AcknowledgedRemoval};
use crate::world::World;

/// The id of the entries that are applied to a copy. No run gets that far.
const LAST_ENTRY: LogId = LogId {
    term: 1 << 32,
    node: 1,
    index: 1 << 32,
};

/// Checks the removals whose line has been dropped. Nothing is required while the main line reports
/// a gap, or serves no logins.
///
/// # Errors
/// The violated invariant.
pub(crate) fn dropped_removals(world: &World) -> Result<(), String> {
    let Some(state) = world.shared.latest() else {
        return Ok(());
    };
    if ledger::histories(&state).any(|one| one.gap.is_some()) || !serves(&state) {
        return Ok(());
    }
    let removals = world.shared.operators().leavers.removals.clone();
    for removal in removals {
        let is_dropped = match &removal.line.line {
            LineId::Main => removal.line.epoch < state.header().epoch,
            LineId::Branch { session, .. } => state
                .plan(session)
                .is_some_and(|plan| plan.final_record.is_some()),
        };
        if is_dropped {
            check(world, &state, &removal)?;
            world.shared.count("removals:checked-during-the-run");
        }
    }
    Ok(())
}

/// Checks every removal once the cluster has recovered. Every old primary is back by then, so a
/// promotion's gap excuses nothing.
///
/// # Errors
/// The violated invariant.
pub(crate) fn all_removals(world: &World) -> Result<(), String> {
    let state = world.shared.latest().ok_or("no node is running")?;
    if !serves(&state) {
        return Err("an account that lost no access cannot log in".to_owned());
    }
    let removals = world.shared.operators().leavers.removals.clone();
    for removal in removals {
        let result = check(world, &state, &removal)?;
        let account = state.account(&removal.account);
        let is_untouched = account
            .is_some_and(|one| one.active() && one.card.is_some() && one.methods.untouched());
        let origin = match removal.line.line {
            LineId::Branch { .. } => "on-a-branch",
            LineId::Main if removal.line.epoch < state.header().epoch => "before-a-promotion",
            LineId::Main => "on-the-main-line",
        };
        let result = result.unwrap_or(if is_untouched { "held" } else { "removed" });
        world.shared.count(&format!("removals:{origin}:{result}"));
    }
    Ok(())
}

/// Returns `None` if the access is gone, or else the reason why it may be back.
fn check(
    world: &World,
    state: &State,
    removal: &AcknowledgedRemoval,
) -> Result<Option<&'static str>, String> {
    let (account, mut copy) = (&removal.account, state.clone());
    if removal.outlasts_resume && state.account(account).is_some_and(|one| !one.active()) {
        resume(&mut copy, account).map_err(|why| format!("cannot resume {account}: {why}"))?;
    }
    if log_in(&mut copy, account).is_none() {
        return Ok(None);
    }
    if let LineId::Branch { session, .. } = &removal.line.line {
        if world
            .shared
            .operators()
            .leavers
            .waived
            .contains(account.as_str())
        {
            return Ok(Some("waived"));
        }
        if ledger::history(state, session).is_some_and(|one| one.gap.is_some()) {
            return Ok(Some("in-a-reported-gap"));
        }
    }
    let line = name_of(&removal.line);
    Err(format!(
        "I13: {account} logs in with the access that {line} removed"
    ))
}

fn serves(state: &State) -> bool {
    let control = AccountId::parse(&leavers::name(0));
    control.is_ok_and(|control| log_in(&mut state.clone(), &control).is_some())
}

fn apply(copy: &mut State, actor: Actor, command: Command) -> Result<Answer, String> {
    let envelope = Envelope {
        // A request to resume must be later than the suspension.
        at: copy.header().clock.plus(1),
        actor,
        line: LineId::Main,
        request: None,
        command,
        address: None,
    };
    match domain::apply(copy, &LineId::Main, LAST_ENTRY, &envelope)
        .outcome
        .result
    {
        outcome::Result::Done(answer) => Ok(answer),
        outcome::Result::FailedAttempt(answer) => Err(format!("{answer:?}")),
        outcome::Result::Rejected(rejection) => Err(format!("{rejection:?}")),
    }
}

/// Returns `Some` if the imported card and its password, which nobody changes, get a token.
fn log_in(copy: &mut State, account: &AccountId) -> Option<()> {
    let front_end = Actor::FrontEnd(FrontEndId::parse("web").ok()?);
    let version = copy.account(account)?.password(Method::Smartcard)?.version;
    let login = LoginId([13; 16]);
    let begin = login::Command::Begin {
        login,
        subject: Subject::Known(account.clone()),
        option: LandingOption::SmartcardSecurity,
        address: None,
        verdict: Verdict::Right { version },
        code: None,
        nonce: [13; 16],
    };
    apply(copy, front_end.clone(), Command::Login(begin)).ok()?;
    let card = CardProof::bare(CardNumber::parse(&format!("K-{account}")).ok()?);
    let verify = login::Command::Verify {
        login,
        proof: Proof::Card(Some(card)),
        codes: 1,
        token: Digest([13; 32]),
        browser: None,
    };
    let answer = apply(copy, front_end, Command::Login(verify)).ok()?;
    matches!(answer, Answer::TokenIssued(_)).then_some(())
}

/// Leavers are administrators, so two operators resume them.
fn resume(copy: &mut State, account: &AccountId) -> Result<(), String> {
    let id = ChangeRequestId([13; 16]);
    let make = change_request::Command::Make {
        id,
        account: account.clone(),
        act: change_request::Act::Resume,
        verifier: None,
        reason: "is back".to_owned(),
        change_reason: Default::default(),
        token: None,
        seen: None,
    };
    let approve = change_request::Command::Approve { id, token: None };
    for (name, command) in [("op1", make), ("op2", approve)] {
        let operator = OperatorId::parse(name).map_err(|error| error.to_string())?;
        let mut command = Command::ChangeRequest(command);
        if let Some(act) = Act::from_command(copy, &command) {
            let approval = approval(
                copy,
                copy.header().clock,
                LAST_ENTRY.index - 1,
                &operator,
                &act,
            )?;
            command = Command::Signed(Box::new(Signed { approval, command }));
        }
        apply(copy, Actor::Operator(operator), command)?;
    }
    Ok(())
}
