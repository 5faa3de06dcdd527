//! The history of access: who had which account, login method and role at any past time.
//!
//! `facts` reduces the state to the facts that decide access. `recorder` compares them before and
//! after each main-line entry, so no command has to declare its effect. [`AccessReplay`] starts from
//! the current state and undoes those changes, so archiving older records never alters a result.

mod from_trail;
pub(crate) mod recorder;
mod replay;
mod report;

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

pub use self::from_trail::TrailAccess;
pub use self::replay::{AccessReplay, Origin};
pub use self::report::{AccessLine, AccessReport, AccountAccess};
use super::{Facts, Kind, Row, Verdict};
use crate::auth::authenticator::AuthenticatorId;
use crate::auth::factor::{Card, ChannelKind, Method, Otp, Reset};
use crate::auth::migration::{GoLive, Methods, Switch};
use crate::directory::access_review::{LastReview, ReviewMark};
use crate::directory::account::leaving::LeavingDate;
use crate::directory::account::{Account, Status};
use crate::machine::key::MachineKey;
use crate::primitives::digest::Digest;
use crate::primitives::id::SessionId;
use crate::primitives::time::UnixMs;
use crate::removal::hold::{self, Credential};
use crate::removal::{AccessTarget, Removal};
use crate::sso::role::Role;
use crate::state::State;

/// A credential or a role of an account.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Entitlement {
    /// The smartcard whose number has this short digest.
    Card(String),
    /// The authenticator that was added at this time.
    Authenticator(AuthenticatorId, ChannelKind, UnixMs),
    /// A role in an application.
    Role(Role),
    /// The machine's key with this id, which expires at this time.
    MachineKey(Digest, UnixMs),
}

/// One fact about an account, a participant, an application or the service.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum AccessFact {
    /// It exists, and is not deleted.
    Exists,
    /// It is not suspended.
    Active,
    /// It is suspended.
    Suspended,
    /// Its leaving date is over at this time.
    Leaves(UnixMs),
    /// A hold blocks all its logins.
    Held,
    /// It has this credential or role.
    Has(Entitlement),
    /// A hold blocks this credential or role.
    OnHold(Entitlement),
    /// Its 2FA password was reset, and no new one is set.
    PasswordReset,
    /// The method is switched off from the first time until the second.
    SwitchedOff(Method, UnixMs, Option<UnixMs>),
    /// This is its last access review. It needs rules version 8.
    Reviewed(Box<LastReview>),
}

/// The operation behind a change, and the people behind the operation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Authority {
    /// The operation.
    pub event: Kind,
    /// The maker of the request, the first operator who signed, or whoever acted alone.
    pub requested_by: String,
    /// The checker, or all operators who signed. Empty if no approval was needed.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub approved_by: Vec<String>,
}

/// The difference that a log entry made to one target's facts.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AccessChange {
    /// The target.
    pub of: AccessTarget,
    /// The facts that began to hold.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub added: Vec<AccessFact>,
    /// The facts that ceased to hold.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub ended: Vec<AccessFact>,
    /// Who caused it.
    pub authority: Authority,
}

/// A period in which another line may have served changes that the main line lacks.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DroppedPeriod {
    /// The branch's session, or `promotion-N`.
    pub history: SessionId,
    /// Its start.
    pub from: UnixMs,
    /// Its end; `None` if an old primary may have gone on serving.
    pub until: Option<UnixMs>,
    /// Set for a promotion that accepted no loss, which counts only if a loss is found later. Also
    /// set for a branch without changes, which counts only once the main line has changed beside it.
    pub is_lossless: bool,
}

/// The part of an audit record that the access report reads.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum AccessRecord {
    /// Access changed.
    Changed(AccessChange),
    /// Another line's changes were dropped.
    Dropped(DroppedPeriod),
}

/// Whether the access report needs the record. One without a participant concerns all of them.
#[must_use]
pub fn is_relevant(row: &Row) -> bool {
    let is_marker = matches!(
        row.kind,
        Kind::AccessBaseline | Kind::ClockRepaired | Kind::LossFound
    );
    row.verdict == Verdict::Done && (row.access.is_some() || is_marker || is_reinstatement(row))
}

fn is_reinstatement(row: &Row) -> bool {
    matches!(row.facts.as_deref(), Some(Facts::Reinstatement { .. }))
}

/// Returns the target's own facts. They never depend on the clock, because only a log entry can
/// record a change.
fn facts(state: &State, of: &AccessTarget) -> BTreeSet<AccessFact> {
    let mut facts = BTreeSet::new();
    match of {
        AccessTarget::Account(id) if !id.is_canary() => {
            if let Some(account) = state.account(id) {
                add_account(&mut facts, state, account);
            }
        }
        AccessTarget::Participant(id) if !id.is_canary() => {
            let firm = state.participant(id).into_iter();
            facts.extend(firm.flat_map(|firm| status_facts(&firm.status)));
            let terms = state.terms(id).into_iter();
            facts.extend(terms.flat_map(|terms| switch_facts(terms.methods)));
        }
        AccessTarget::Service => {
            let migration = state.migration();
            facts.extend(method_off(Method::Otp, migration.otp));
            facts.extend(migration.go_live.iter().flat_map(|it| cards_off(state, it)));
        }
        AccessTarget::Application(_) => {}
        AccessTarget::Account(_)
        | AccessTarget::Participant(_)
        | AccessTarget::Cards
        | AccessTarget::Caller(_)
        | AccessTarget::Grant(_) => return facts,
    }
    // Not `hold::blocks_all`: with a held leaving date, that depends on the clock.
    let is_held = hold::on(state, of)
        .any(|(_, held)| matches!(held, Removal::Suspension | Removal::Deletion));
    facts.extend(is_held.then_some(AccessFact::Held));
    facts.extend(hold::stored(state, of).filter_map(|held| match (held, of) {
        (Removal::Method(method, switch), _) => method_off(*method, *switch),
        (Removal::Leaving(date), _) => Some(AccessFact::Leaves(date.ends_at)),
        (Removal::GoLive(go_live), _) => cards_off(state, go_live),
        (Removal::Role(role), _) => Some(AccessFact::OnHold(Entitlement::Role(role.clone()))),
        _ => None,
    }));
    facts
}

/// The fields of an account that its facts follow from.
#[derive(PartialEq)]
struct AccessFields<'a> {
    status: &'a Status,
    card: &'a Option<Box<Card>>,
    otp: &'a Option<Box<Otp>>,
    methods: &'a Methods,
    roles: &'a BTreeSet<Role>,
    leaving: &'a Option<Box<LeavingDate>>,
    keys: &'a Option<Box<[MachineKey]>>,
    review: &'a Option<Box<ReviewMark>>,
}

impl<'a> AccessFields<'a> {
    fn new(account: &'a Account) -> Self {
        // No `..` in this pattern: a new field must become a fact, or be ignored with a reason.
        let Account {
            status,
            card,
            otp,
            methods,
            roles,
            leaving,
            keys,
            review,
            // These never change, and outlast a deletion.
            id: _,
            participant: _,
            class: _,
            subject: _,
            // A deletion must erase these, so the trail cannot hold them.
            title: _,
            email: _,
            suspensions: _,
            // These grant nothing. A lock only follows from somebody's failed attempts.
            attempts: _,
            passwords_set: _,
            last_login: _,
            usage: _,
            taken_at: _,
            transfer: _,
            last_counters: _,
            lost: _,
            import: _,
            refused_passwords: _,
        } = account;
        Self {
            status,
            card,
            otp,
            methods,
            roles,
            leaving,
            keys,
            review,
        }
    }
}

/// Whether the account certainly has the same facts as its `old` record, as after most logins.
fn keeps_facts(state: &State, old: &Account) -> bool {
    let list = |account| {
        let mut facts = Vec::new();
        add_account(&mut facts, state, account);
        facts
    };
    // The reach of a hold depends on the stored account.
    let targets = || {
        [
            AccessTarget::Account(old.id.clone()),
            AccessTarget::Participant(old.participant.clone()),
        ]
    };
    (state.holds.is_empty() || targets().iter().all(|of| state.holds.get(of).is_none()))
        && state.account(&old.id).is_some_and(|new| {
            AccessFields::new(new) == AccessFields::new(old) || list(new) == list(old)
        })
}

fn add_account(facts: &mut impl Extend<AccessFact>, state: &State, account: &Account) {
    let AccessFields {
        status,
        card,
        otp,
        methods,
        roles,
        leaving,
        keys,
        review,
    } = AccessFields::new(account);
    let review = review.as_deref().and_then(ReviewMark::confirmation);
    facts.extend(review.map(|one| AccessFact::Reviewed(Box::new(one.clone()))));
    facts.extend(status_facts(status).chain(switch_facts(*methods)));
    facts.extend(
        roles
            .iter()
            .cloned()
            .map(Entitlement::Role)
            .map(AccessFact::Has),
    );
    facts.extend(leaving.iter().map(|date| AccessFact::Leaves(date.ends_at)));
    let is_reset = otp
        .as_ref()
        .is_some_and(|otp| otp.reset == Some(Reset::Password));
    facts.extend(is_reset.then_some(AccessFact::PasswordReset));
    let card = card.iter().map(|card| {
        let number = Digest::of("tidemark card", &[card.number.as_str().as_bytes()]);
        (
            Entitlement::Card(number.short()),
            Credential::Password(Method::Smartcard),
        )
    });
    let authenticators = otp.iter().flat_map(|otp| otp.authenticators());
    let authenticators = authenticators.map(|(label, channel)| {
        let one = Entitlement::Authenticator(label.id, channel.kind(), label.created_at);
        (one, Credential::Authenticator(label.id))
    });
    let keys = keys.iter().flatten().map(|key| {
        (
            Entitlement::MachineKey(key.id, key.expires_at),
            Credential::MachineKey(key.id),
        )
    });
    for (one, credential) in card.chain(authenticators).chain(keys) {
        if hold::refusal(state, account, credential).is_some() {
            facts.extend([AccessFact::OnHold(one.clone())]);
        }
        facts.extend([AccessFact::Has(one)]);
    }
}

fn status_facts(status: &Status) -> impl Iterator<Item = AccessFact> {
    let fact = match status {
        Status::Active => Some(AccessFact::Active),
        Status::Suspended { .. } => Some(AccessFact::Suspended),
        Status::Deleted { .. } => None,
    };
    fact.into_iter().flat_map(|fact| [AccessFact::Exists, fact])
}

fn switch_facts(methods: Methods) -> impl Iterator<Item = AccessFact> {
    let both = [Method::Smartcard, Method::Otp].into_iter();
    both.filter_map(move |method| method_off(method, methods.get(method)))
}

fn method_off(method: Method, switch: Switch) -> Option<AccessFact> {
    let (from, until) = match switch {
        Switch::On => return None,
        Switch::Off => (UnixMs(0), None),
        Switch::OffFrom(from) => (from, None),
        Switch::OnFrom(until) => (UnixMs(0), Some(until)),
    };
    Some(AccessFact::SwitchedOff(method, from, until))
}

fn cards_off(state: &State, go_live: &GoLive) -> Option<AccessFact> {
    go_live.approval.as_ref()?;
    let from = state.calendar.zone.start_of(go_live.date)?;
    method_off(Method::Smartcard, Switch::OffFrom(from))
}
