//! Translates between the cluster's passkey messages and the forms that `passkey.js` fills in.
//!
//! The portal verifies nothing. Binary values travel as unpadded base64url.

use axum::http::StatusCode;
use axum::http::header::CONTENT_TYPE;
use axum::response::{IntoResponse, Response};
use data_encoding::BASE64URL_NOPAD;
use proto::auth::v1::{
    GetPasskeyChallengeRequest, PasskeyAssertion, PasskeyAttestation, PasskeyChallenge,
    PasskeyCreation,
};
use proto::{ErrorReason, RequestField};
use serde_json::{Value, json};

use super::Features;
use crate::i18n::AuthenticatorTexts;
use crate::user::client_request::ClientRequest;
use crate::web::{Failure, Visit, format};

pub(in crate::user) const CHALLENGE_PATH: &str = "/passkey/challenge";
/// The users' option that no application can refuse.
pub(in crate::user) const ACCOUNT_OPTION: &str = "openid:otp";
/// The options wait in a flow's cookie. A passkey that is missing from the exclusions can only be created
/// twice on one device; it is not overwritten, because each has its own user handle.
const LISTED_BYTES_MAX: usize = 900;
const REFUSED_COOKIE: &str = "refused-passkey";
const REFUSED_SECONDS: i64 = 60;
/// The reasons which prove that a new passkey was not stored. `PROCEDURE_ENDED` does not: it is also
/// the response to a form that is sent again after its first response was lost.
const DEFINITE_REFUSALS: [ErrorReason; 6] = [
    ErrorReason::CredentialsRejected,
    ErrorReason::PasskeyInvalid,
    ErrorReason::PasskeyNotAllowed,
    ErrorReason::PasskeyOriginRefused,
    ErrorReason::Malformed(RequestField::Passkey),
    ErrorReason::AuthenticatorLimit,
];

/// The notice that only a passkey or a card will do.
pub(in crate::user) struct Requirement {
    pub(in crate::user) text: &'static str,
    /// Where to add a passkey; empty if the person cannot do that alone.
    pub(in crate::user) add_url: String,
}

impl Requirement {
    /// Returns the requirement of the policy or of the login's client. `is_known` is set if another
    /// application has already refused a code.
    pub(in crate::user) fn for_login(v: &Visit, can: Features, is_known: bool) -> Option<Self> {
        let p = AuthenticatorTexts::get(v.language());
        if can.refuses_codes {
            return Some(Self {
                text: p.required_by_policy,
                add_url: String::new(),
            });
        }
        let client = ClientRequest::from_destination(v);
        let is_required = is_known || client.is_some_and(|client| client.phishing_resistant);
        let list = super::list_url(v);
        is_required.then(|| Self {
            text: p.required_by_application,
            add_url: if !can.passkeys || v.is_for_drills() {
                String::new()
            } else if v.is_dms() || v.login_cookie().is_some() {
                list
            } else {
                format::url("/login", &[("option", ACCOUNT_OPTION), ("next", &list)])
            },
        })
    }
}

/// Serves the options for a login without a password. The script fetches them, so the login page
/// does not depend on this call.
pub(in crate::user) async fn serve_challenge(v: Visit) -> Response {
    let response = match v.read(GetPasskeyChallengeRequest::default()).await {
        Ok(response) => response,
        Err(failure) => {
            failure.log();
            return StatusCode::SERVICE_UNAVAILABLE.into_response();
        }
    };
    let expires = response.expire_time.map_or(0, |at| at.seconds);
    let expires_ms = u64::try_from(expires).unwrap_or(0).saturating_mul(1000);
    let life_ms = expires_ms.saturating_sub(v.config().cluster.request_ids().now_ms());
    // A portal whose clock is wrong must still give the person time.
    let timeout_ms = life_ms.clamp(30_000, 600_000);
    let challenge = response.challenge.unwrap_or_default();
    match get_options(host(&v), &challenge, "required", timeout_ms) {
        Some(options) => {
            ([(CONTENT_TYPE, "application/json")], options.to_string()).into_response()
        }
        None => StatusCode::NOT_FOUND.into_response(),
    }
}

/// Returns the options for a passkey as the second factor, if it can work at this portal.
pub(in crate::user) async fn request_options(
    v: &Visit,
    challenge: Option<PasskeyChallenge>,
) -> Option<Value> {
    let challenge = challenge?;
    let mut options = get_options(host(v), &challenge, "preferred", 300_000)?;
    if !challenge.imported_credential_ids.is_empty() {
        let ids = encode_ids(&challenge.imported_credential_ids);
        options
            .as_object_mut()?
            .insert("imported".to_owned(), ids.into());
    }
    Features::read(v).await.passkeys.then_some(options)
}

fn host(v: &Visit) -> &str {
    v.config().public_url.host_str().unwrap_or_default()
}

fn get_options(
    host: &str,
    challenge: &PasskeyChallenge,
    verification: &str,
    timeout_ms: u64,
) -> Option<Value> {
    let rp_id = challenge.rp_ids.iter().find(|rp_id| {
        let rest = host.strip_suffix(rp_id.as_str());
        rest.is_some_and(|rest| rest.is_empty() || rest.ends_with('.'))
    })?;
    Some(json!({
        "challenge": BASE64URL_NOPAD.encode(&challenge.challenge),
        "rpId": rp_id,
        "userVerification": verification,
        "timeout": timeout_ms,
    }))
}

fn encode_ids(ids: &[Vec<u8>]) -> Vec<String> {
    let (mut listed, mut room) = (Vec::new(), LISTED_BYTES_MAX);
    for id in ids {
        let id = BASE64URL_NOPAD.encode(id);
        if let Some(left) = room.checked_sub(id.len()) {
            room = left;
            listed.push(id);
        }
    }
    listed
}

pub(in crate::user) fn creation_options(creation: PasskeyCreation) -> Value {
    let excluded = encode_ids(&creation.excluded_credential_ids);
    let algorithms = creation.algorithms.iter();
    let algorithms: Vec<Value> = algorithms
        .map(|algorithm| json!({ "type": "public-key", "alg": algorithm }))
        .collect();
    let attestation = match creation.attestation_required {
        true => "direct",
        false => "none",
    };
    json!({
        "challenge": BASE64URL_NOPAD.encode(&creation.challenge),
        "rp": { "id": creation.rp_id, "name": creation.rp_name },
        "user": {
            "id": BASE64URL_NOPAD.encode(&creation.user_handle),
            "name": creation.user_name,
            "displayName": creation.user_display_name,
        },
        "pubKeyCredParams": algorithms,
        "excludeCredentials": excluded,
        "authenticatorSelection": {
            "residentKey": "required",
            "requireResidentKey": true,
            "userVerification": "preferred",
        },
        "attestation": attestation,
    })
}

/// Whether the submitted form is a passkey's.
pub(in crate::user) fn is_submitted(v: &Visit) -> bool {
    !v.field("passkey").is_empty()
}

/// Only the user handle may be empty. Without the script, every field is.
fn bytes(v: &Visit, field: &str) -> Result<Vec<u8>, Failure> {
    let bytes = BASE64URL_NOPAD.decode(v.field(field).as_bytes()).ok();
    let bytes = bytes.filter(|bytes| !bytes.is_empty() || field == "user_handle");
    let text = AuthenticatorTexts::get(v.language()).unsupported;
    bytes.ok_or(Failure::Invalid(text))
}

pub(in crate::user) fn assertion(v: &Visit) -> Result<PasskeyAssertion, Failure> {
    Ok(PasskeyAssertion {
        credential_id: bytes(v, "credential_id")?,
        client_data_json: bytes(v, "client_data")?,
        authenticator_data: bytes(v, "authenticator_data")?,
        signature: bytes(v, "signature")?,
        user_handle: bytes(v, "user_handle")?,
    })
}

pub(in crate::user) fn attestation(v: &Visit) -> Result<PasskeyAttestation, Failure> {
    Ok(PasskeyAttestation {
        client_data_json: bytes(v, "client_data")?,
        attestation_object: bytes(v, "attestation")?,
    })
}

/// If the cluster has certainly not stored the submitted new passkey, the next page has the browser
/// forget it.
pub(in crate::user) fn note_refusal(v: &Visit, failure: &Failure) {
    let is_certain = matches!(failure, Failure::Cluster(error) if !error.outcome_unknown());
    if is_certain
        && DEFINITE_REFUSALS.iter().any(|reason| failure.is(*reason))
        && let Err(failure) = v.store(
            REFUSED_COOKIE,
            &v.field("credential_id"),
            Some(REFUSED_SECONDS),
        )
    {
        failure.log();
    }
}

/// Returns the id that `note_refusal` has recorded, once; empty if there is none.
pub(in crate::user) fn take_refused(v: &Visit) -> String {
    v.jar().remove(REFUSED_COOKIE);
    v.load(REFUSED_COOKIE).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_page_uses_the_first_rp_id_that_its_host_is_at_or_below() {
        let challenge = PasskeyChallenge {
            imported_credential_ids: Vec::new(),
            challenge: vec![0xfb, 0xff],
            rp_ids: vec!["new.example".to_owned(), "old.example".to_owned()],
        };
        let field = |host: &str, name: &str| {
            let options = get_options(host, &challenge, "required", 1)?;
            options.get(name).cloned()
        };
        assert_eq!(field("new.example", "rpId"), Some(json!("new.example")));
        assert_eq!(field("a.old.example", "rpId"), Some(json!("old.example")));
        assert_eq!(field("renew.example", "rpId"), None);
        assert_eq!(field("new.example", "challenge"), Some(json!("-_8")));
        assert_eq!(field("new.example", "allowCredentials"), None);
    }

    #[test]
    fn long_credential_ids_do_not_overflow_the_flows_cookie() {
        let mut ids = vec![vec![1; 1023]];
        ids.extend(vec![vec![2; 64]; 9]);
        let options = creation_options(PasskeyCreation {
            excluded_credential_ids: ids,
            ..Default::default()
        });
        let excluded = options.get("excludeCredentials").and_then(Value::as_array);
        assert_eq!(excluded.map(Vec::len), Some(9));
        assert!(options.to_string().len() < 1300, "{options}");
    }
}
