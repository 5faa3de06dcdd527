//! A parsed call: caller, token, metadata and message.
//!
//! Only the form of a request id is checked here. `domain` checks its age by the line's clock, so
//! that a node with a wrong clock does not refuse a valid request.

use std::net::IpAddr;
use std::ops::Deref;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use consensus::cluster::session::reconcile::SecondaryOnly;
use credential::keys::keyring::Keyring;
use credential::secret::Token;
use domain::access::update::ClientRules;
use domain::apply::request::Key;
use domain::auth::token::{self, TokenId};
use domain::primitives::id::RequestId;
use domain::{State, UnixMs};
use proto::Wire;
use tokio::time::Instant;
use tonic::Extensions;
use tonic::metadata::MetadataMap;

use crate::admission::client_address::{self, rate_limit_key};
use crate::admission::hashing::Lane;
use crate::convert::status::{Field, Refusal};
use crate::identity::Caller;
use crate::transport::dev_hooks::DevHooks;
use crate::transport::gate::{CallContext, ReadConsistency};
use crate::transport::grpc_web::ProxiedAddress;
use crate::transport::method_table::Rpc;

/// The header in which an operator gives the reason for a change, if the request message has no
/// `reason` field.
pub const REASON_HEADER: &str = "tidemark-reason-bin";
/// Maximum length of a reason, in bytes.
pub const REASON_BYTES_MAX: usize = domain::schedule::session::REASON_BYTES_MAX;

/// The header that a gRPC library adds when its retry policy repeats a call.
const PREVIOUS_ATTEMPTS: &str = "grpc-previous-rpc-attempts";
const SPARE_TIME: Duration = Duration::from_secs(10);
const BEARER: &str = "Bearer ";

/// A request message with its caller and metadata.
#[derive(Debug)]
pub struct RpcCall<B> {
    /// Everything but the message.
    pub head: CallHead,
    /// The request message.
    pub body: B,
}

impl<B> Deref for RpcCall<B> {
    type Target = CallHead;

    fn deref(&self) -> &CallHead {
        &self.head
    }
}

/// A call's caller and metadata. Code that needs no message takes this, and so is compiled once.
#[derive(Debug)]
pub struct CallHead {
    /// The authenticated caller.
    pub caller: Caller,
    /// The registered key with which it was authenticated. A node has none.
    pub(crate) caller_key: Option<domain::topology::cluster::KeyPin>,
    /// The RPC's entry in the method table.
    pub rpc: Arc<Rpc>,
    /// Whether the call is for the branch of a shadow drill, which runs beside production.
    pub(crate) is_shadow: bool,
    /// The hash of the person's bearer token, if the call has a well-formed one.
    pub token: Option<TokenId>,
    /// The reason from `REASON_HEADER`, if present.
    pub reason: Option<String>,
    /// The rules version that the client knows; `None` if it names none, or one that is too old.
    pub(crate) client_rules: Option<ClientRules>,
    /// The caller's deadline, from the `grpc-timeout` header.
    pub deadline: Option<Instant>,
    /// Whether the caller's gRPC library has sent this call before.
    pub(crate) is_repeated: bool,
    /// For a front end of `tidemark dev`: the hooks, and the machine's time at the call's arrival.
    pub(crate) dev: Option<(DevHooks, UnixMs)>,
    /// The person's address as reported by the proxy, for gRPC-Web calls.
    pub proxied_address: Option<IpAddr>,
    /// The person's address, set by `client_address`.
    pub(crate) address: OnceLock<IpAddr>,
    /// The reference of the call's first refusal that has an audit record.
    pub(crate) reference: Arc<OnceLock<domain::audit::help_desk::Reference>>,
    /// Whether the leader confirmed the call's first `view_main` read. If not, the `gate`
    /// middleware marks the response as unconfirmed.
    pub(crate) read_consistency: Arc<OnceLock<ReadConsistency>>,
    /// The safeguards that the call's change weakens. The `gate` middleware reports them.
    pub(crate) lowered: Arc<OnceLock<Vec<String>>>,
    /// Set if only the secondary has the call's removal of access. The `gate` middleware reports it.
    pub(crate) secondary_only: Arc<OnceLock<SecondaryOnly>>,
}

impl CallHead {
    /// Reads the caller and the metadata of a tonic request.
    ///
    /// # Errors
    /// `Internal` if the call bypassed the `gate` middleware; `MALFORMED_REASON` or
    /// `MALFORMED_RULES` for a bad header.
    pub fn parse(metadata: &MetadataMap, extensions: &Extensions) -> Result<Self, Refusal> {
        let CallContext {
            caller,
            key,
            rpc,
            is_shadow,
            read_consistency,
            lowered,
            secondary_only,
        } = call_context(extensions)?;
        Ok(Self {
            caller,
            caller_key: key,
            rpc: rpc.ok_or_else(|| {
                Refusal::Internal("the method is missing from the method table".to_owned())
            })?,
            is_shadow,
            token: token(metadata),
            reason: reason(metadata)?,
            client_rules: client_rules(metadata)?,
            deadline: deadline(metadata),
            is_repeated: metadata.contains_key(PREVIOUS_ATTEMPTS),
            dev: None,
            proxied_address: extensions
                .get::<ProxiedAddress>()
                .map(|ProxiedAddress(address)| *address),
            address: OnceLock::new(),
            reference: Arc::default(),
            read_consistency,
            lowered,
            secondary_only,
        })
    }

    /// How much longer than usual the node may try to learn a write's outcome. A stock channel does
    /// not retry `OUTCOME_UNKNOWN`, and has a long deadline. A pool gives each attempt a short one.
    pub(crate) fn spare_time(&self) -> Duration {
        let is_patient = |deadline: Instant| deadline > Instant::now() + 2 * SPARE_TIME;
        if matches!(self.caller, Caller::FrontEnd(..)) && self.deadline.is_some_and(is_patient) {
            SPARE_TIME
        } else {
            Duration::ZERO
        }
    }

    /// Returns the hash of the person's token.
    ///
    /// # Errors
    /// `TokenExpired` if the call has none.
    pub fn token(&self) -> Result<TokenId, Refusal> {
        self.token.ok_or(Refusal::TokenExpired)
    }

    /// The token that authorises an administrative command. Operators and scripts need none.
    pub(crate) fn admin_token(&self) -> Result<Option<TokenId>, Refusal> {
        match &self.caller {
            Caller::Operator(_) | Caller::Script(_) => Ok(None),
            Caller::FrontEnd(..) | Caller::BackEnd(_) | Caller::Node(_) => self.token().map(Some),
        }
    }

    /// The call's token, if it is live and was issued through the calling front end.
    pub(crate) fn live_token<'a>(
        &self,
        state: &'a State,
        now: UnixMs,
    ) -> Result<&'a token::Token, Refusal> {
        let token = state.tokens().get(&self.token()?, now);
        token
            .filter(|token| now < token.idle_until)
            .filter(
                |token| matches!(&self.caller, Caller::FrontEnd(id, _) if token.front_end == *id),
            )
            .ok_or(Refusal::TokenExpired)
    }

    /// Admits only operators and scripts. The `gate` middleware has already refused any write that
    /// a script may not make.
    pub(crate) fn require_operator(&self, why: &str) -> Result<(), Refusal> {
        match self.caller {
            Caller::Operator(_) | Caller::Script(_) => Ok(()),
            Caller::FrontEnd(..) | Caller::BackEnd(_) | Caller::Node(_) => {
                Err(Refusal::NotAllowed {
                    why: why.to_owned(),
                })
            }
        }
    }

    /// Validates the message's `reason` field. If it is empty, returns the reason in the header.
    pub(crate) fn reason(&self, field: &str) -> Result<String, Refusal> {
        if field.len() > REASON_BYTES_MAX {
            let should_be = format!("at most {REASON_BYTES_MAX} bytes");
            return Err(Refusal::malformed(Field::Other("reason"), &should_be));
        }
        check_display_text("reason", field)?;
        Ok(match field {
            "" => self.reason.clone().unwrap_or_default(),
            field => field.to_owned(),
        })
    }

    /// The person's address: the one that the proxy reported, else the message's `client_address`.
    pub(crate) fn client_address(&self, field: &str) -> Result<Option<IpAddr>, Refusal> {
        let malformed = || {
            Refusal::malformed(
                Field::Other("client_address"),
                "one IP address, with or without a port",
            )
        };
        let address = match self.proxied_address {
            Some(seen) => seen,
            None if field.is_empty() => return Ok(None),
            None => client_address::parse(field).ok_or_else(malformed)?,
        };
        let _already_set = self.address.set(address);
        Ok(Some(address))
    }

    /// Returns the key under which the call waits in the password-hashing queue. The queue is
    /// shared fairly by caller, address and person.
    #[must_use]
    pub fn lane(&self, address: Option<IpAddr>, person: &str) -> Lane {
        Lane {
            caller: self.caller.actor().to_string(),
            address: address
                .map_or_else(String::new, |address| rate_limit_key(address).to_string()),
            person: person.to_owned(),
        }
    }

    /// As [`RpcCall::key`], for an encoded message. This lets a caller leave out the
    /// operator's approval, whose signature changes on a retry.
    ///
    /// # Errors
    /// As `key`.
    pub fn key_of(&self, id: &str, body: Vec<u8>, keyring: &Keyring) -> Result<Key, Refusal> {
        let body = zeroize::Zeroizing::new(body);
        let should_be = "a UUIDv7 generated for this request";
        let malformed = || Refusal::malformed(Field::Other("request_id"), should_be);
        let id: RequestId = id.parse().map_err(|_| malformed())?;
        let dev = self.dev.as_ref();
        let id = dev.map_or(id, |(hooks, now)| hooks.redate(id, *now));
        let minted = id.minted_at().ok_or_else(malformed)?;
        let mut bytes =
            zeroize::Zeroizing::new(Vec::with_capacity(body.len() + self.rpc.path.len() + 33));
        bytes.extend_from_slice(self.rpc.path.as_bytes());
        bytes.push(0);
        // The same message with a different token is a different request.
        bytes.extend_from_slice(&self.token.map_or([0; 32], |token| token.0));
        bytes.extend_from_slice(&body);
        // Use the key active at the id's timestamp, so a retry still matches after key rotation.
        let body = keyring.digest_at(minted, "request", &bytes).digest;
        Ok(Key { id, body })
    }
}

impl<B> RpcCall<B> {
    /// Replaces the message, and keeps the caller and metadata.
    pub fn map<T>(self, body: T) -> RpcCall<T> {
        RpcCall {
            head: self.head,
            body,
        }
    }
}

impl<B: Wire> RpcCall<B> {
    /// Returns a write's idempotency key: the request id, and a hash of the RPC, token and message.
    /// The hash uses a secret key, because it is stored in the log and the message may hold a
    /// password.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT` with `MALFORMED_REQUEST_ID` if the id is not a UUIDv7.
    pub fn key(&self, id: &str, keyring: &Keyring) -> Result<Key, Refusal> {
        self.key_of(id, self.body.to_wire(), keyring)
    }
}

/// Rejects characters in a name or reason that could mislead an operator who is about to sign.
///
/// # Errors
/// `INVALID_ARGUMENT`, naming the field.
pub fn check_display_text(field: &'static str, text: &str) -> Result<(), Refusal> {
    if text.contains(domain::primitives::text::is_misleading) {
        let should_be = "one line, without control characters or marks of direction";
        return Err(Refusal::malformed(Field::Other(field), should_be));
    }
    Ok(())
}

fn call_context(extensions: &Extensions) -> Result<CallContext, Refusal> {
    extensions.get::<CallContext>().cloned().ok_or_else(|| {
        Refusal::Internal("the call reached a handler without passing the gate".to_owned())
    })
}

fn token(metadata: &MetadataMap) -> Option<TokenId> {
    let header = metadata.get("authorization")?.to_str().ok()?;
    let token = Token::parse(header.strip_prefix(BEARER)?).ok()?;
    Some(token.digest())
}

fn reason(metadata: &MetadataMap) -> Result<Option<String>, Refusal> {
    let malformed = || {
        let should_be = format!("UTF-8 of at most {REASON_BYTES_MAX} bytes");
        Refusal::malformed(Field::Other("reason"), &should_be)
    };
    let Some(value) = metadata.get_bin(REASON_HEADER) else {
        return Ok(None);
    };
    let bytes = value.to_bytes().map_err(|_| malformed())?;
    if bytes.len() > REASON_BYTES_MAX {
        return Err(malformed());
    }
    let text = std::str::from_utf8(&bytes).map_err(|_| malformed())?;
    check_display_text("reason", text)?;
    Ok(Some(text.to_owned()))
}

fn client_rules(metadata: &MetadataMap) -> Result<Option<ClientRules>, Refusal> {
    let Some(value) = metadata.get(proto::header::RULES) else {
        return Ok(None);
    };
    let version: Option<u32> = value.to_str().ok().and_then(|text| text.parse().ok());
    let version = version.ok_or_else(|| {
        let should_be = format!("a version number, such as {}", ClientRules::OLDEST);
        Refusal::malformed(Field::Other("rules"), &should_be)
    })?;
    Ok((version >= ClientRules::OLDEST).then(|| ClientRules::new(version)))
}

/// Parses the `grpc-timeout` header, which is a number followed by a unit letter.
fn deadline(metadata: &MetadataMap) -> Option<Instant> {
    let text = metadata.get("grpc-timeout")?.to_str().ok()?;
    let (digits, unit) = text.split_at_checked(text.len().checked_sub(1)?)?;
    let count: u32 = digits.parse().ok()?;
    let one = match unit {
        "H" => Duration::from_secs(3_600),
        "M" => Duration::from_secs(60),
        "S" => Duration::from_secs(1),
        "m" => Duration::from_millis(1),
        "u" => Duration::from_micros(1),
        "n" => Duration::from_nanos(1),
        _ => return None,
    };
    Instant::now().checked_add(one.checked_mul(count)?)
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a test may fail loudly")]
mod tests {
    use super::*;

    #[test]
    fn grpc_timeout_header_is_parsed_with_its_unit() {
        let left = |text: &str| {
            let mut metadata = MetadataMap::new();
            metadata.insert("grpc-timeout", text.parse().unwrap());
            deadline(&metadata).map(|at| at.saturating_duration_since(Instant::now()))
        };
        for (text, seconds) in [("2H", 7_200), ("3M", 180), ("30S", 30), ("30000m", 30)] {
            let left = left(text).unwrap();
            assert!(left <= Duration::from_secs(seconds), "{text}");
            assert!(left > Duration::from_secs(seconds - 1), "{text}");
        }
        for bad in ["", "S", "30", "30x", "-1S", "99999999999999S"] {
            assert!(left(bad).is_none(), "{bad}");
        }
    }
}
