//! Identifier types. Every value has been validated by parsing.

use std::fmt;

use ecow::EcoString;
use serde::de::{Deserializer, Visitor};
use serde::{Deserialize, Serialize};

pub use crate::primitives::card_number::CardNumber;
use crate::primitives::time::UnixMs;

/// Maximum length of an identifier.
pub const NAME_BYTES_MAX: usize = 48;

/// The reserved id of the canaries' participant and front end, and the prefix of their user ids.
/// `parse` rejects it, so no ordinary id can equal it and no input can name it.
pub const CANARY: &str = "_CANARY";

fn is_canary(text: &str) -> bool {
    text.starts_with(CANARY) && text.strip_prefix('_').is_some_and(well_formed)
}

/// The error for text that is not a valid identifier.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "{kind} must be 1 to {NAME_BYTES_MAX} letters, digits, '-', '_' or '.', starting with a letter or digit"
)]
pub struct Malformed {
    kind: &'static str,
}

pub(crate) fn well_formed(text: &str) -> bool {
    let first_is_plain = text
        .bytes()
        .next()
        .is_some_and(|b| b.is_ascii_alphanumeric());
    first_is_plain
        && text.len() <= NAME_BYTES_MAX
        && text
            .bytes()
            .all(|b| b.is_ascii_alphanumeric() || matches!(b, b'-' | b'_' | b'.'))
}

/// Parses an identifier from a borrowed string. Avoiding the copy matters, because a state holds
/// millions of identifiers.
struct IdVisitor<T>(fn(&str) -> Result<T, Malformed>);

impl<T> Visitor<'_> for IdVisitor<T> {
    type Value = T;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an identifier")
    }

    fn visit_str<E: serde::de::Error>(self, text: &str) -> Result<T, E> {
        (self.0)(text).map_err(E::custom)
    }
}

// Ids of up to 15 bytes are stored inline, so parsing, cloning and comparing them touch no heap.
macro_rules! name {
    ($(#[$doc:meta])* $name:ident, $kind:literal, $fold:expr $(, $reserved:ident)?) => {
        $(#[$doc])*
        #[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize)]
        #[serde(transparent)]
        pub struct $name(EcoString);

        impl $name {
            /// Parses the text, and normalises its case if this type of id ignores case.
            ///
            /// # Errors
            /// `Malformed` if the text is empty, too long or has an invalid character.
            pub fn parse(text: &str) -> Result<Self, Malformed> {
                if !well_formed(text) {
                    return Err(Malformed { kind: $kind });
                }
                let fold: fn(&str) -> EcoString = $fold;
                Ok(Self(fold(text)))
            }

            /// Like `parse`, but also accepts the ids reserved for canaries. Use it only to load
            /// stored data or to look something up.
            ///
            /// # Errors
            /// As `parse`.
            pub fn from_stored(text: &str) -> Result<Self, Malformed> {
                $(if $reserved(text) {
                    return Ok(Self(EcoString::from(text)));
                })?
                Self::parse(text)
            }

            $(/// Whether the id is reserved for canary accounts.
            #[must_use]
            pub fn $reserved(&self) -> bool {
                $reserved(&self.0)
            })?

            /// Returns the id as text.
            #[must_use]
            pub fn as_str(&self) -> &str {
                &self.0
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(&self.0)
            }
        }

        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(&self.0)
            }
        }

        impl<'de> Deserialize<'de> for $name {
            fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
                from.deserialize_str(IdVisitor(Self::from_stored))
            }
        }

        impl std::str::FromStr for $name {
            type Err = Malformed;
            fn from_str(text: &str) -> Result<Self, Malformed> {
                Self::parse(text)
            }
        }
    };
}

fn as_is(text: &str) -> EcoString {
    EcoString::from(text)
}
fn upper(text: &str) -> EcoString {
    match text.bytes().any(|byte| byte.is_ascii_lowercase()) {
        true => EcoString::from(text.to_ascii_uppercase()),
        false => EcoString::from(text),
    }
}
fn lower(text: &str) -> EcoString {
    match text.bytes().any(|byte| byte.is_ascii_uppercase()) {
        true => EcoString::from(text.to_ascii_lowercase()),
        false => EcoString::from(text),
    }
}

name!(
    /// The id of a participant (a member firm). Case is ignored.
    ParticipantId,
    "a participant id",
    upper,
    is_canary
);
name!(
    /// A person's user id, unique across users and delegated administrators. Case is ignored.
    AccountId,
    "a user id",
    upper,
    is_canary
);
name!(
    /// The id of an operator, who authenticates with a client certificate.
    OperatorId,
    "an operator id",
    lower
);
name!(
    /// The id of a registered web server that logs people in.
    FrontEndId,
    "a front end id",
    lower,
    is_canary
);
name!(
    /// The id of a registered service that checks tokens.
    BackEndId,
    "a back end id",
    lower
);
name!(
    /// The id of a registered script, which runs drills and other approved operations unattended.
    ScriptId,
    "a script id",
    lower
);
name!(
    /// The id of a session in the timetable (R15).
    SessionId,
    "a session id",
    as_is
);
name!(
    /// The id of a help link on the landing pages (R7).
    LinkId,
    "a link id",
    as_is
);
name!(
    /// The name of a data centre.
    CentreName,
    "a centre name",
    lower
);
name!(
    /// The id of an application, and the `client_id` of its OpenID Connect client. Case matters.
    ApplicationId,
    "an application id",
    as_is
);
name!(
    /// The name of a role within its application. Case matters.
    RoleName,
    "a role name",
    as_is
);

impl ApplicationId {
    /// Returns a value that sorts before every application id, for range queries.
    pub(crate) fn first() -> Self {
        Self(EcoString::from(""))
    }
}

impl ParticipantId {
    /// The participant that canary accounts belong to.
    #[must_use]
    pub fn canary() -> Self {
        Self(EcoString::from(CANARY))
    }
}

impl FrontEndId {
    pub(crate) fn canary() -> Self {
        Self(EcoString::from(CANARY))
    }
}

impl AccountId {
    /// The canary account with this number.
    #[must_use]
    pub fn canary(number: u8) -> Self {
        Self(EcoString::from(format!("{CANARY}-{number:02}")))
    }

    /// The canary account that is reserved for restore drills.
    #[must_use]
    pub fn restore_canary() -> Self {
        Self(EcoString::from(format!("{CANARY}-RESTORE")))
    }

    /// Returns a value that sorts before every user id, for range queries.
    #[must_use]
    pub fn first() -> Self {
        Self(EcoString::from(""))
    }
}

/// The id of a node, which belongs to one centre. A retired id is never reused.
///
/// An id below `NODE_SLOTS` is also the number of a slot: a node's fixed place in certificates and
/// configuration. A node that loses its disk rejoins in the same slot, with its id increased by
/// `NODE_SLOTS`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct NodeId(pub u64);

/// The number of node slots, including the unused slot 0.
pub const NODE_SLOTS: u64 = 1_000;

impl NodeId {
    /// Returns the node's slot, which is the id used in certificates and configuration files.
    #[must_use]
    pub fn slot(self) -> Self {
        Self(self.0 % NODE_SLOTS)
    }

    /// Returns the id for the node that replaces this one in the same slot.
    #[must_use]
    pub fn next_incarnation(self) -> Self {
        Self(self.0.saturating_add(NODE_SLOTS))
    }
}

impl fmt::Display for NodeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0)
    }
}

macro_rules! bytes16 {
    ($(#[$doc:meta])* $name:ident) => {
        $(#[$doc])*
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
        pub struct $name(#[serde(with = "serde_bytes")] pub [u8; 16]);

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                // Use the familiar UUID format of RFC 9562.
                for (index, byte) in self.0.iter().enumerate() {
                    if matches!(index, 4 | 6 | 8 | 10) {
                        f.write_str("-")?;
                    }
                    write!(f, "{byte:02x}")?;
                }
                Ok(())
            }
        }

        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                fmt::Display::fmt(self, f)
            }
        }

        impl std::str::FromStr for $name {
            type Err = Malformed;
            fn from_str(text: &str) -> Result<Self, Malformed> {
                let malformed = Malformed { kind: stringify!($name) };
                let digits: Vec<u8> = text.bytes().filter(|b| *b != b'-').collect();
                if digits.len() != 32 || !matches!(text.len(), 32 | 36) {
                    return Err(malformed);
                }
                let mut bytes = [0_u8; 16];
                for (byte, pair) in bytes.iter_mut().zip(digits.chunks(2)) {
                    let pair = std::str::from_utf8(pair).map_err(|_| malformed.clone())?;
                    *byte = u8::from_str_radix(pair, 16).map_err(|_| malformed.clone())?;
                }
                Ok(Self(bytes))
            }
        }
    };
}

bytes16!(
    /// A cluster's permanent id. Every peer message carries it.
    ClusterId
);
bytes16!(
    /// A request id, chosen by the caller. It is a UUIDv7, so it has a timestamp (replication.md).
    RequestId
);
bytes16!(
    /// The id of a login in progress.
    LoginId
);
bytes16!(
    /// The id of an initiation, channel replacement or step-up in progress.
    ProcedureId
);
bytes16!(
    /// The id of a change request.
    ChangeRequestId
);

impl RequestId {
    /// Returns the timestamp in the id (RFC 9562, 5.7), or `None` if it is not a UUIDv7.
    #[must_use]
    pub fn minted_at(&self) -> Option<UnixMs> {
        let [a, b, c, d, e, f, version, _, variant, ..] = self.0;
        let is_v7 = version >> 4 == 7 && variant >> 6 == 0b10;
        is_v7.then(|| UnixMs(u64::from_be_bytes([0, 0, a, b, c, d, e, f])))
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a test may fail loudly")]
mod tests {
    use super::*;

    #[test]
    fn user_ids_ignore_case_and_reject_invalid_characters() {
        assert_eq!(AccountId::parse("c001user1").unwrap().as_str(), "C001USER1");
        for bad in ["", "-a", "a b", "a/b", "ä", &"a".repeat(NAME_BYTES_MAX + 1)] {
            assert!(AccountId::parse(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn request_id_has_a_timestamp_only_if_it_is_uuid_v7() {
        let id: RequestId = "0188a1f0-0000-7abc-8123-456789abcdef".parse().unwrap();
        assert_eq!(id.minted_at(), Some(UnixMs(0x0188_a1f0_0000)));
        let v4: RequestId = "0188a1f0-0000-4abc-8123-456789abcdef".parse().unwrap();
        assert_eq!(v4.minted_at(), None);
        assert_eq!(id.to_string(), "0188a1f0-0000-7abc-8123-456789abcdef");
    }
}
