//! Keeps the stored fields that an update's client does not know.
//!
//! Suppose that a release adds a policy key. An older CLI neither sends nor signs that key, so its
//! update would reset it. A client therefore names the rules version that it knows, and `apply`
//! takes every later field from the stored record. The audit record names those fields. A node
//! refuses such an update from a client below `ClientRules::OLDEST`. The rows for earlier versions
//! remain, because old entries replay with them.
//!
//! A caller's restrictions are kept in the same way, but for every client: replacing a key must not
//! widen its access by omission.
//!
//! A new field of a record that an update replaces needs a row in a table here. It must be left out
//! of the encoding and of the signed arguments while it has its type's default.

use serde::{Deserialize, Serialize};

use super::approval::Act;
use super::policy::Policy;
use super::registration::{self, RegistrationTerms, Restriction};
use crate::apply::Effect;
use crate::apply::envelope::Command;
use crate::apply::outcome;
use crate::apply::rules::{V6, V7, V8};
use crate::audit::Kind;
use crate::auth::authenticator::passkey::PasskeySettings;
use crate::sso;
use crate::sso::application::Settings;
use crate::sso::options::ClientOptions;
use crate::state::State;
use crate::topology::witness;

/// The rules version that a client knows.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClientRules(u32);

impl ClientRules {
    /// The oldest version whose updates a node accepts.
    pub const OLDEST: u32 = V8;

    /// A client that knows this version.
    #[must_use]
    pub fn new(version: u32) -> Self {
        Self(version)
    }

    /// Returns the policy as this client can parse it, and the keys that were left out.
    #[must_use]
    pub fn visible_policy(self, policy: &Policy) -> (Policy, Vec<&'static str>) {
        let mut visible = policy.clone();
        let hidden = self
            .unknown(POLICY)
            .filter(|field| (field.clear)(&mut visible));
        let hidden = hidden.map(|field| field.name).collect();
        (visible, hidden)
    }

    /// Marks the command as a partial update, if it would reset something unknown to this client.
    #[must_use]
    pub fn mark(self, state: &State, command: Command) -> Command {
        match self.complete(state, &command) {
            Some((completed, _)) if completed != command => {
                let client = self;
                Command::Partial(Box::new(PartialUpdate { client, command }))
            }
            Some(_) | None => command,
        }
    }

    fn unknown<T>(self, fields: &[Field<T>]) -> impl Iterator<Item = &Field<T>> {
        fields.iter().filter(move |field| field.since > self.0)
    }

    fn keep<T: Clone>(self, fields: &[Field<T>], sent: &mut T, stored: &T) -> Vec<&'static str> {
        let mut stored = stored.clone();
        let kept = self
            .unknown(fields)
            .filter(|field| (field.keep)(sent, &mut stored));
        kept.map(|field| field.name).collect()
    }

    /// Returns the command with the fields that it keeps, or `None` if it can keep none.
    fn complete(self, state: &State, command: &Command) -> Option<(Command, Vec<&'static str>)> {
        if let Command::SetPolicy { policy, seen } = command {
            let (stored, mut policy) = (state.policy(), policy.clone());
            let kept = self.keep(POLICY, &mut policy, stored);
            // The client's etag is the digest of the policy that it was shown.
            let is_current = *seen == Some(self.visible_policy(stored).0.digest());
            let seen = is_current.then(|| stored.digest()).or(*seen);
            return Some((Command::SetPolicy { policy, seen }, kept));
        }
        if let Command::Registration(registration::Command::Register {
            registering,
            reason,
        }) = command
        {
            // Even a retired caller keeps its restrictions.
            let stored = state.registrations.get(&registering.holder)?;
            let (mut registering, reason) = (registering.clone(), reason.clone());
            let kept = if state.rules().keeps_caller_restrictions() {
                let kept = registering.keep_restrictions(stored);
                kept.into_iter().map(Restriction::name).collect()
            } else {
                let stored = RegistrationTerms {
                    limited: stored.limited,
                    ..registering.clone()
                };
                self.keep(REGISTRATION, &mut registering, &stored)
            };
            let update = registration::Command::Register {
                registering,
                reason,
            };
            return Some((Command::Registration(update), kept));
        }
        let Command::Sso(update @ sso::Command::Register { settings, .. }) = command else {
            return None;
        };
        // Registering a retired client again revives none of its access.
        let stored = state.sso.application(&settings.id);
        let stored = stored.filter(|stored| stored.retired.is_none());
        let stored = stored.map(|stored| &stored.settings);
        let (mut update, mut kept) = (update.clone(), Vec::new());
        if let sso::Command::Register { settings, .. } = &mut update {
            if let Some(stored) = stored {
                kept = self.keep(APPLICATION, &mut **settings, stored);
            }
            // A caller that does not know the setting cannot have chosen to do without it.
            if self.0 < V7
                && state.rules().confirms_native_logins()
                && let Some(new) = &mut settings.client
                && new.lacks_confirmation()
                && new.confirms_by_default(stored.and_then(|old| old.client.as_ref()))
            {
                new.options.confirms_logins = true;
                kept.push("confirms_logins (default)");
            }
        }
        Some((Command::Sso(update), kept))
    }
}

/// Whether the command replaces a whole record, so that its meaning depends on the fields that its
/// client knows.
#[must_use]
pub fn replaces_record(command: &Command) -> bool {
    if let Command::Witness(command) = command {
        return matches!(
            **command,
            witness::Command::Change {
                change: witness::Change::Set(_),
                ..
            }
        );
    }
    matches!(
        command,
        Command::SetPolicy { .. }
            | Command::Registration(registration::Command::Register { .. })
            | Command::Sso(sso::Command::Register { .. })
    )
}

/// An update from a client that does not know every field of the record.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartialUpdate {
    /// The version that the client knows.
    pub client: ClientRules,
    /// The update, as the operator signed it.
    pub command: Command,
}

/// A partial update with the fields that it keeps.
pub(crate) struct CompletedUpdate {
    /// The command to execute.
    pub(crate) command: Command,
    /// The operation that the operator signed.
    pub(crate) signed: Option<Act>,
    kept: Vec<&'static str>,
}

impl CompletedUpdate {
    /// Completes the command from the state, if it is a partial update.
    pub(crate) fn from_command(state: &State, command: &Command) -> Option<Box<Self>> {
        let (client, sent) = if let Command::Partial(update) = command {
            (update.client, &update.command)
        } else if matches!(
            command,
            Command::Registration(registration::Command::Register { .. })
        ) && state.rules().keeps_caller_restrictions()
        {
            // The caller may have been restricted since the node decided not to mark the command.
            (ClientRules(V8), command)
        } else {
            return None;
        };
        let completed = client.complete(state, sent);
        let (command, kept) = completed.unwrap_or_else(|| (sent.clone(), Vec::new()));
        Some(Box::new(Self {
            command,
            signed: Act::from_command(state, sent),
            kept,
        }))
    }

    /// Names the kept fields in the audit records. The note is for auditors; no program reads it.
    pub(crate) fn annotate(&self, effect: &mut Effect) {
        if self.kept.is_empty() || !matches!(effect.result, outcome::Result::Done(_)) {
            return;
        }
        let note = format!("kept, not signed: {}", self.kept.join(", "));
        for event in &mut effect.events {
            if event.kind != Kind::Repeated {
                let own = event.detail.take().map(|detail| detail + "; ");
                event.detail = Some(own.unwrap_or_default() + note.as_str());
            }
        }
    }
}

/// Iterates over the stored names of all fields that an update can keep.
pub fn keepable_fields() -> impl Iterator<Item = &'static str> {
    let policy = POLICY.iter().map(|field| field.name);
    let application = APPLICATION.iter().map(|field| field.name);
    let registration = REGISTRATION.iter().map(|field| field.name);
    policy.chain(application).chain(registration)
}

/// A field that a later rules version added to a `T`.
struct Field<T> {
    since: u32,
    name: &'static str,
    /// Moves the stored value, the second argument, into the update. Returns whether it did.
    keep: fn(&mut T, &mut T) -> bool,
    /// Resets the field. Returns whether that changed it.
    clear: fn(&mut T) -> bool,
}

/// Declares a field by the struct that holds it. An update that removes that struct removes the
/// field too.
macro_rules! field {
    ($since:ident, $holder:expr, $name:ident) => {
        Field {
            since: $since,
            name: stringify!($name),
            keep: |sent, stored| match ($holder(sent), $holder(stored)) {
                (Some(sent), Some(stored)) => keep_value(&mut sent.$name, &mut stored.$name),
                _ => false,
            },
            clear: |record| $holder(record).is_some_and(|holder| clear_value(&mut holder.$name)),
        }
    };
}

const POLICY: &[Field<Policy>] = &[
    field!(V6, Some, self_service_reset),
    field!(V6, Some, credential_import_closed),
    field!(V6, passkey_settings, enforce_allow_list),
    field!(V7, Some, two_operator_waivers),
    field!(V8, Some, password_min_length),
    field!(V8, Some, password_history),
    field!(V8, Some, password_first_wait_ms),
    field!(V8, Some, suspend_unused_days),
    field!(V8, Some, access_review_days),
    field!(V8, Some, restore_drill_interval_ms),
];

const APPLICATION: &[Field<Settings>] = &[
    field!(V6, client_options, is_api),
    field!(V6, client_options, audiences),
    field!(V6, client_options, real_days),
    field!(V6, client_options, idle_timeout_s),
    field!(V6, client_options, is_passive),
    field!(V7, client_options, confirms_logins),
    field!(V8, client_options, accepts_machines),
];

const REGISTRATION: &[Field<RegistrationTerms>] = &[field!(V7, Some, limited)];

fn passkey_settings(policy: &mut Policy) -> Option<&mut PasskeySettings> {
    policy.passkeys.as_deref_mut()
}

fn client_options(settings: &mut Settings) -> Option<&mut ClientOptions> {
    Some(&mut settings.client.as_mut()?.options)
}

/// A client that sets a field knows it, so only a default is replaced.
fn keep_value<V: Default + PartialEq>(sent: &mut V, stored: &mut V) -> bool {
    let is_kept = *sent == V::default() && *stored != V::default();
    if is_kept {
        std::mem::swap(sent, stored);
    }
    is_kept
}

fn clear_value<V: Default + PartialEq>(value: &mut V) -> bool {
    std::mem::take(value) != V::default()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::topology::witness::{Change, WitnessKey, WitnessMode};

    #[test]
    fn witness_settings_replace_a_record_but_its_removal_does_not() {
        let replaces = |change| {
            replaces_record(&Command::Witness(Box::new(witness::Command::Change {
                change,
                reason: String::new(),
                is_fenced: false,
            })))
        };
        assert!(replaces(Change::Set(witness::Settings {
            key: WitnessKey([1; 32]),
            address: "witness:7450".to_owned(),
            mode: WitnessMode::Manual,
            unattended: false,
            protects_drills: false,
        })));
        assert!(!replaces(Change::Remove(None)));
    }
}
