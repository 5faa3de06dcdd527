//! Suspends accounts that nobody uses, after a warning (accounts.md, "Unused accounts").
//!
//! A login must stay cheap, so there is no index by last use. The main line's leader reads a copy of
//! the state once a day, and proposes the accounts that it finds. `apply` checks each of them again.

use serde::{Deserialize, Serialize};

use super::suspension::{self, Suspension, SuspensionCause};
use super::{Account, By, Class, Command, Status, leaving};
use crate::access::policy::Policy;
use crate::apply::envelope::Actor;
use crate::apply::outcome::{Answer, Rejection};
use crate::apply::{Context, Effect};
use crate::audit::help_desk::right;
use crate::audit::{Event, Facts, Kind, RepeatReason};
use crate::auth::login;
use crate::directory::{notice, participant};
use crate::primitives::id::{AccountId, ParticipantId};
use crate::primitives::time::UnixMs;
use crate::removal::AccessTarget;
use crate::schedule::calendar::Day;
use crate::state::State;

/// A warning leaves this many whole days for a login.
pub const WARNING_DAYS: u32 = 14;
/// One log entry warns or suspends at most this many accounts.
pub const ACCOUNTS_PER_ENTRY: usize = 64;
/// Warnings and suspensions wait while this many notices are queued, so that they never evict one.
pub const NOTICES_ROOM: usize = notice::REMINDERS_ROOM / 2;
/// A warning that has not led to a suspension this long after its last day must be given again.
const LAPSES_AFTER_MS: u64 = 7 * 24 * 3_600_000;
/// Two administrators are needed to resume an account.
const ADMINISTRATORS_SPARED: usize = 2;
/// A firm's summary names at most this many accounts.
const NAMED_MAX: usize = 20;

/// The times, apart from the last login, that decide whether an account is unused. They are stored
/// from rules version 8 on.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Usage {
    /// When the account was created, imported or recovered.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub created_at: Option<UnixMs>,
    /// When it was last resumed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub resumed_at: Option<UnixMs>,
    /// Its latest warning, which may be void. Read it with `standing_warning`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub warning: Option<Box<Warning>>,
}

impl Usage {
    pub(super) fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    pub(crate) fn created_now(state: &State) -> Self {
        let is_stored = state.rules().suspends_unused_accounts();
        Self {
            created_at: is_stored.then_some(state.header.clock),
            ..Self::default()
        }
    }

    pub(crate) fn note_resume(&mut self, state: &State) {
        if state.rules().suspends_unused_accounts() {
            self.resumed_at = Some(state.header.clock);
            self.warning = None;
        }
    }
}

/// The announcement that an account will be suspended unless it is used.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Warning {
    /// When it was given.
    pub at: UnixMs,
    /// The last day on which a login prevents the suspension.
    pub last_day: Day,
    /// The end of that day.
    pub ends_at: UnixMs,
    /// `Header::warning_generation` at that time.
    generation: u64,
    /// `Participant::endings` at that time. Nobody can log in while their firm is suspended.
    firm_endings: u64,
}

/// The mail to a firm's administrators about one day's warnings.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Summary {
    /// The number of accounts that were warned.
    pub count: u32,
    /// The first of them. Machines come first, because they have no mailbox.
    pub named: Vec<AccountId>,
    /// Their last day.
    pub last_day: Day,
}

/// Returns the latest of the account's creation, its last resume and its last login. An older
/// account that has none of them counts from the upgrade; before that, the result is `None`.
#[must_use]
pub fn last_use(state: &State, account: &Account) -> Option<UnixMs> {
    stored_use(account).or(state.header.usage_stored_from)
}

/// Like `last_use`, but `None` for every account that counts from the upgrade.
#[must_use]
pub fn stored_use(account: &Account) -> Option<UnixMs> {
    let usage = &account.usage;
    account
        .last_login
        .max(usage.created_at)
        .max(usage.resumed_at)
}

/// Returns the account's warning, unless it is void or the account is spared.
#[must_use]
pub fn standing_warning<'a>(
    state: &State,
    account: &'a Account,
    now: UnixMs,
) -> Option<&'a Warning> {
    let warning = account.usage.warning.as_deref()?;
    let endings = state.firm(&account.participant)?.endings;
    let stands = state.policy.suspend_unused_days.is_some()
        && warning.generation == state.header.warning_generation
        && warning.firm_endings == endings
        && last_use(state, account) < Some(warning.at)
        && now < warning.ends_at.plus(LAPSES_AFTER_MS)
        && is_subject(state, account);
    stands.then_some(warning)
}

/// Whether the rule applies to the account. One that is blocked already could not answer a warning.
fn is_subject(state: &State, account: &Account) -> bool {
    may_log_in(state, account) && !is_spared(state, account)
}

fn may_log_in(state: &State, account: &Account) -> bool {
    login::may_log_in(state, account) && participant::allows_login(state, account)
}

/// Whether it is a canary, or one of the two administrators whom the firm can least do without:
/// those who have a credential, and then the most recently used.
fn is_spared(state: &State, account: &Account) -> bool {
    if account.class != Class::DelegatedAdmin || !right::may_administer(state, account) {
        return account.id.is_canary();
    }
    let rank = |one: &Account| {
        let has_credential = one.card.is_some() || one.is_initiated();
        (has_credential, last_use(state, one), one.id.clone())
    };
    let own = rank(account);
    state
        .active_admins(&account.participant, &[])
        .filter(|other| rank(other) > own && may_log_in(state, other))
        .nth(ADMINISTRATORS_SPARED - 1)
        .is_none()
}

/// Voids every warning. Call it wherever the login that answered one may have been lost.
pub(crate) fn void_warnings(state: &mut State) {
    // Without the key there is none, because turning the key off voids them too.
    if state.policy.suspend_unused_days.is_some() {
        state.header.warning_generation = state.header.warning_generation.saturating_add(1);
    }
}

/// Voids the warnings of an account or a firm whose logins a hold has blocked.
pub(crate) fn void_warnings_of(state: &mut State, target: &AccessTarget) {
    let accounts: Vec<&Account> = if let AccessTarget::Participant(firm) = target {
        state.accounts_of(firm, &AccountId::first()).collect()
    } else if let AccessTarget::Account(id) = target {
        state.account(id).into_iter().collect()
    } else {
        return;
    };
    let warned = accounts
        .into_iter()
        .filter(|one| one.usage.warning.is_some());
    for mut account in warned.cloned().collect::<Vec<_>>() {
        account.usage.warning = None;
        state.put_account(account);
    }
}

/// Voids every warning if the new policy allows more time than they announced.
pub(crate) fn follow_policy(state: &mut State, policy: &Policy) {
    if (policy.suspend_unused_days).is_none_or(|days| is_longer_limit(state, days)) {
        void_warnings(state);
    }
}

fn is_longer_limit(state: &State, days: u32) -> bool {
    Some(days) > state.policy.suspend_unused_days
}

/// Sets back the times that a wrong clock wrote, which would keep an unused account active.
pub(crate) fn repair_clock(state: &mut State, to: UnixMs) {
    if !state.rules().suspends_unused_accounts() {
        return;
    }
    void_warnings(state);
    let set_back = |time: &mut Option<UnixMs>| *time = time.map(|at| at.min(to));
    set_back(&mut state.header.usage_stored_from);
    let ahead = state.accounts().filter(|one| stored_use(one) > Some(to));
    for mut account in ahead.cloned().collect::<Vec<_>>() {
        set_back(&mut account.last_login);
        set_back(&mut account.usage.created_at);
        set_back(&mut account.usage.resumed_at);
        state.put_account(account);
    }
}

/// The step that is due for an account.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Step {
    Warn,
    Suspend,
}

/// The policy's limit, as it applies on one local day.
#[derive(Debug, Clone, Copy)]
pub struct UnusedRule<'a> {
    state: &'a State,
    now: UnixMs,
    /// An account that was last used before this time reaches the limit within `WARNING_DAYS`.
    warned_before: UnixMs,
    /// An account that was last used before this time is past the limit.
    overdue_before: UnixMs,
    /// The last day of a warning that is given today.
    last_day: Day,
    /// Whether it previews a longer limit than the policy's, which would void every warning.
    voids_warnings: bool,
}

impl<'a> UnusedRule<'a> {
    /// Returns the rule of the state's policy; `None` if it has none.
    #[must_use]
    pub fn in_force(state: &'a State, now: UnixMs) -> Option<Self> {
        Self::new(state, state.policy.suspend_unused_days?, now)
    }

    /// Returns the rule for a limit of `days`; `None` if a date cannot be represented.
    #[must_use]
    pub fn new(state: &'a State, days: u32, now: UnixMs) -> Option<Self> {
        let voids_warnings = is_longer_limit(state, days);
        let zone = &state.calendar.zone;
        let (today, days, notice) = (zone.day_of(now)?, i64::from(days), i64::from(WARNING_DAYS));
        Some(Self {
            state,
            now,
            warned_before: zone.start_of(today.plus_days(notice + 1 - days)?)?,
            overdue_before: zone.start_of(today.plus_days(-days)?)?,
            last_day: today.plus_days(notice)?,
            voids_warnings,
        })
    }

    fn was_last_used_before(&self, account: &Account, time: UnixMs) -> bool {
        last_use(self.state, account).is_some_and(|at| at < time)
    }

    fn step(&self, account: &Account) -> Option<Step> {
        if !self.was_last_used_before(account, self.warned_before) {
            return None;
        }
        let warning = standing_warning(self.state, account, self.now);
        let Some(warning) = warning.filter(|_| !self.voids_warnings) else {
            return is_subject(self.state, account).then_some(Step::Warn);
        };
        let is_overdue = self.was_last_used_before(account, self.overdue_before);
        (is_overdue && warning.ends_at <= self.now).then_some(Step::Suspend)
    }

    /// Counts the accounts that are to be warned. It reads every account.
    #[must_use]
    pub fn count_to_warn(&self) -> usize {
        let steps = self.state.accounts().filter_map(|one| self.step(one));
        steps.filter(|step| *step == Step::Warn).count()
    }

    /// Iterates over the accounts that are past the limit, and stay active only because they are
    /// spared. It reads every administrator.
    pub fn spared(&self) -> impl Iterator<Item = &'a Account> {
        let state = self.state;
        let administrators = state.admins.iter().map(|(_, id)| id.clone());
        administrators
            .chain(crate::access::canary::account_ids())
            .filter_map(move |id| state.account(&id))
            .filter(move |one| self.was_last_used_before(one, self.overdue_before))
            .filter(move |one| may_log_in(state, one) && is_spared(state, one))
    }

    /// Returns the commands that are due, suspensions first. It reads every account.
    #[must_use]
    pub fn due_commands(&self) -> Vec<Command> {
        let (mut to_suspend, mut to_warn) = (Vec::new(), Vec::new());
        for account in self.state.accounts() {
            match self.step(account) {
                Some(Step::Suspend) => to_suspend.push(account.id.clone()),
                Some(Step::Warn) => to_warn.push(account),
                None => {}
            }
        }
        let mut commands: Vec<_> = to_suspend
            .chunks(ACCOUNTS_PER_ENTRY)
            .map(|ids| Command::SuspendUnused(ids.to_vec()))
            .collect();
        to_warn.sort_by_key(|one| (&one.participant, one.class != Class::Machine));
        for firm in to_warn.chunk_by(|one, next| one.participant == next.participant) {
            let mut total = Some(u32::try_from(firm.len()).unwrap_or(u32::MAX));
            commands.extend(
                firm.chunks(ACCOUNTS_PER_ENTRY)
                    .map(|part| Command::WarnUnused {
                        accounts: part.iter().map(|one| one.id.clone()).collect(),
                        total: total.take(),
                    }),
            );
        }
        commands
    }
}

/// Whether the leader may propose a warning or a suspension now.
#[must_use]
pub fn may_proceed(state: &State) -> bool {
    leaving::may_change_accounts(state) && state.outbox.len() < NOTICES_ROOM
}

fn check_entry<'a>(
    state: &'a State,
    context: &Context<'_>,
    accounts: &[AccountId],
) -> Result<UnusedRule<'a>, Rejection> {
    if !matches!(context.actor, Actor::Node(_)) {
        return Err(Rejection::NotAllowed);
    }
    if accounts.len() > ACCOUNTS_PER_ENTRY || state.outbox.len() >= NOTICES_ROOM {
        return Err(Rejection::TooMany);
    }
    UnusedRule::in_force(state, context.now)
        .filter(|_| leaving::may_change_accounts(state))
        .ok_or(Rejection::AlreadySo)
}

/// Returns the account if this step is still due. An earlier account of the same entry can change
/// that, by leaving this one among the last administrators.
fn still_due(state: &State, id: &AccountId, step: Step, now: UnixMs) -> Option<Account> {
    let (rule, account) = (UnusedRule::in_force(state, now)?, state.account(id)?);
    (rule.step(account) == Some(step)).then(|| account.clone())
}

fn event(kind: Kind, state: &State, account: &Account, warning: &Warning) -> Event {
    let since = last_use(state, account).unwrap_or_default();
    let (zone, last_day) = (&state.calendar.zone, warning.last_day);
    let detail = format!(
        "unused since {}; warned at {} to log in by {last_day}",
        zone.format(since),
        zone.format(warning.at)
    );
    Event::for_account(kind, account)
        .facts(Facts::Unused {
            since,
            warned_at: warning.at,
            last_day,
        })
        .because(detail)
}

fn effect(kind: Kind, events: Result<Vec<Event>, Rejection>) -> Effect {
    match events {
        Ok(events) if events.is_empty() => Effect::rejected(Rejection::AlreadySo, Event::new(kind)),
        Ok(events) => Effect {
            events,
            ..Effect::done(Answer::Nothing, Event::new(kind))
        },
        Err(rejection) => Effect::rejected(rejection, Event::new(kind)),
    }
}

/// Warns those of the accounts that are still due. With `total`, their firm gets its summary.
pub(super) fn warn(
    state: &mut State,
    context: &Context<'_>,
    accounts: &[AccountId],
    total: Option<u32>,
) -> Effect {
    let last_day = check_entry(state, context, accounts).map(|rule| rule.last_day);
    let events = last_day.map(|last_day| {
        let (mut events, mut warned) = (Vec::new(), Vec::new());
        for id in accounts {
            let due = still_due(state, id, Step::Warn, context.now);
            let (Some(mut account), Some(ends_at)) = (due, leaving::end_of(state, last_day)) else {
                continue;
            };
            let warning = Warning {
                at: context.now,
                last_day,
                ends_at,
                generation: state.header.warning_generation,
                firm_endings: state.firm(&account.participant).map_or(0, |it| it.endings),
            };
            events.push(event(Kind::UnusedWarned, state, &account, &warning));
            if account.class != Class::Machine {
                state.outbox.note(&account, notice::Kind::Unused(last_day));
            }
            account.usage.warning = Some(Box::new(warning));
            state.put_account(account);
            warned.push(id.clone());
        }
        let first = accounts.first().and_then(|id| state.account(id));
        if let Some((total, first)) = total.zip(first) {
            let used_meanwhile = u32::try_from(accounts.len() - warned.len()).unwrap_or(u32::MAX);
            warned.truncate(NAMED_MAX);
            let summary = Summary {
                count: total.saturating_sub(used_meanwhile),
                named: warned,
                last_day,
            };
            let firm = first.participant.clone();
            if !events.is_empty() {
                notify_administrators(state, &firm, &summary);
            }
        }
        events
    });
    effect(Kind::UnusedWarned, events)
}

fn notify_administrators(state: &mut State, firm: &ParticipantId, summary: &Summary) {
    for admin in state.active_admins(firm, &[]).cloned().collect::<Vec<_>>() {
        let kind = notice::Kind::UnusedSummary(Box::new(summary.clone()));
        state.outbox.note(&admin, kind);
    }
}

/// Suspends those of the accounts that are still due. Two operators set the policy, so none needs a
/// review.
pub(super) fn suspend(state: &mut State, context: &Context<'_>, accounts: &[AccountId]) -> Effect {
    let checked = check_entry(state, context, accounts).map(drop);
    let events = checked.map(|()| {
        let all = accounts.iter();
        all.filter_map(|id| suspend_one(state, id, context.now))
            .collect()
    });
    effect(Kind::AccountSuspended, events)
}

fn suspend_one(state: &mut State, id: &AccountId, at: UnixMs) -> Option<Event> {
    let mut account = still_due(state, id, Step::Suspend, at)?;
    let warning = account.usage.warning.take()?;
    let event = event(Kind::AccountSuspended, state, &account, &warning);
    let why = Suspension::new(SuspensionCause::Unused, at, &By::Policy, "");
    suspension::record(state, &mut account, why);
    account.status = Status::Suspended { at, by: By::Policy };
    account.taken_at = Some(at);
    state.short_lived.tokens.end_for_account(id);
    state.put_account(account.clone());
    let notice = notice::Kind::SuspendedAsUnused;
    state.outbox.note_only(&account, notice);
    Some(event.repeat(RepeatReason::Suspension))
}
