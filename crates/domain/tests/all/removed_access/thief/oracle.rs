//! I13: access that was removed stays removed until it is granted again or the removal is waived.
//!
//! The oracle knows only the steps that succeeded. It reads no audit record, item or hold.

use domain::auth::authenticator::AuthenticatorId;
use domain::{SessionId, UnixMs};

use super::{Change, ChannelKind, Digest, Method, TokenId};

/// A credential or a right.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Access {
    /// The account is not suspended.
    Account,
    /// Neither the account nor its firm is deleted.
    Existence,
    /// The firm is not suspended.
    Firm,
    Method(Method),
    FirmMethod(Method),
    Password(Method, String),
    Authenticator(ChannelKind, AuthenticatorId),
    Address(String),
    Card(String),
    Serial(u8),
    Code(Digest),
    Token(TokenId),
    Role(&'static str),
    Secret(Digest),
    CallerKey(u8),
    Grant,
    /// The policy allows recovery codes.
    RecoveryCodes,
    /// The application admits people without a role.
    WithoutRole,
    /// Another firm's administrator manages its users.
    Administers,
}

#[derive(Debug, Clone)]
pub(super) struct RemovalInForce {
    access: Access,
    change: Change,
    made_at: UnixMs,
    /// The dropped history and the time by which operators can waive it.
    listed: Option<(SessionId, UnixMs)>,
}

#[derive(Debug, Clone, Default)]
pub(super) struct Oracle {
    pub(super) in_force: Vec<RemovalInForce>,
    ended_tokens: Vec<Access>,
    ever_removed: Vec<Access>,
    has_wide_removal: bool,
    has_dropped: bool,
}

impl Oracle {
    pub(super) fn remove(&mut self, change: Change, all: Vec<Access>, now: UnixMs) {
        use Change::{RemoveOwn, RemoveRole, Revoke, ToggleDeclaredRole};
        for access in all {
            self.has_wide_removal |= !matches!(
                change,
                Revoke(_) | RemoveOwn(_) | RemoveRole | ToggleDeclaredRole
            );
            self.ever_removed.push(access.clone());
            self.in_force.push(RemovalInForce {
                access,
                change,
                made_at: now,
                listed: None,
            });
        }
    }

    /// Puts in force on this line what the other one removed at this time.
    pub(super) fn copy_removals(&mut self, other: &[RemovalInForce], at: UnixMs) {
        let new = other.iter().filter(|one| one.made_at == at);
        self.in_force.extend(new.cloned());
    }

    pub(super) fn is_removed(&self, access: &Access) -> bool {
        self.in_force.iter().any(|one| one.access == *access)
    }

    pub(super) fn is_removed_by(&self, access: &Access, change: Change) -> bool {
        let mut all = self.in_force.iter();
        all.any(|one| one.access == *access && one.change == change)
    }

    /// An import loses all its credentials with any one of them.
    pub(super) fn note_import(&mut self) {
        let mut removed = self.ever_removed.iter();
        self.has_wide_removal |= removed.any(|one| matches!(one, Access::Authenticator(..)));
    }

    /// The thief set `gained` with `used`, so each removal of `used` that is not `kept` covers it too.
    pub(super) fn extend(&mut self, kept: &[RemovalInForce], used: &Access, gained: &Access) {
        let is_dropped = |one: &&RemovalInForce| {
            one.access == *used && kept.iter().all(|kept| kept.made_at != one.made_at)
        };
        let dropped: Vec<_> = self.in_force.iter().filter(is_dropped).cloned().collect();
        self.in_force
            .extend(dropped.into_iter().map(|one| RemovalInForce {
                access: gained.clone(),
                ..one
            }));
    }

    pub(super) fn grant(&mut self, access: &Access) {
        self.in_force.retain(|one| one.access != *access);
    }

    /// Goes back to the point at which `kept` was in force. Later grants and waivers are lost, but
    /// later removals are not. Returns whether one of those was dropped before.
    pub(super) fn drop_history(&mut self, kept: Vec<RemovalInForce>, id: &SessionId) -> bool {
        let mut later = std::mem::replace(&mut self.in_force, kept);
        later.retain(|one| self.in_force.iter().all(|kept| kept.made_at != one.made_at));
        let is_nested = later.iter().any(|one| one.listed.is_some());
        self.in_force
            .extend(later.into_iter().map(|one| RemovalInForce {
                listed: Some((id.clone(), one.made_at)),
                ..one
            }));
        self.has_dropped = true;
        is_nested
    }

    /// A rollover repeats a revocation list by storing it again, which is a change with its own time.
    pub(super) fn store_list_again(&mut self, id: &SessionId, now: UnixMs) {
        for one in &mut self.in_force {
            let is_listed = one.listed.as_ref().is_some_and(|(own, _)| own == id);
            if is_listed && one.change == Change::RevokeSerial {
                one.made_at = now;
            }
        }
    }

    /// Waives the changes that the history lists for this time.
    pub(super) fn waive(&mut self, id: &SessionId, at: UnixMs) {
        use Change::{ReplaceChannel, RevokeSerial, SetPassword};
        let listed_at = |one: &RemovalInForce| {
            one.listed
                .as_ref()
                .filter(|(own, _)| own == id)
                .map(|(_, at)| *at)
        };
        // A series of these changes is listed once, under its latest time.
        let waived = self
            .in_force
            .iter()
            .filter(|one| listed_at(one) == Some(at));
        let series: Vec<_> = waived
            .map(|one| one.change)
            .filter(|one| matches!(one, SetPassword(..) | ReplaceChannel(_) | RevokeSerial))
            .collect();
        self.in_force.retain(|one| {
            !listed_at(one)
                .is_some_and(|own| own == at || (own < at && series.contains(&one.change)))
        });
    }

    /// A token ends for good with any access that its login used.
    pub(super) fn end_tokens(&mut self, tokens: &[(TokenId, Vec<Access>)]) {
        for (token, uses) in tokens {
            let token = Access::Token(*token);
            if self.first_removed(uses).is_some() && !self.ended_tokens.contains(&token) {
                self.ended_tokens.push(token);
            }
        }
    }

    /// Returns the first of these that is removed, and whether its removal was dropped.
    pub(super) fn first_removed<'a>(&self, uses: &'a [Access]) -> Option<(&'a Access, bool)> {
        uses.iter().find_map(|access| {
            let found = self.in_force.iter().find(|one| one.access == *access);
            let ended = self.ended_tokens.contains(access).then_some(false);
            Some((access, found.map(|one| one.listed.is_some()).or(ended)?))
        })
    }

    /// Dropping routine changes, and removals of single authenticators or roles, blocks nothing else.
    pub(super) fn must_work(&self, uses: &[Access]) -> bool {
        self.has_dropped
            && !self.has_wide_removal
            && !uses.iter().any(|one| self.ever_removed.contains(one))
    }
}
