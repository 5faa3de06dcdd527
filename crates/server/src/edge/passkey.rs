//! Builds WebAuthn challenges, and verifies a passkey's response to one.
//!
//! Errors that depend only on the browser's client data are specific. Every other failure looks the
//! same and takes as long, so it does not reveal whether an account has a passkey (S23).

use credential::webauthn::{self, Ceremony, ClientData};
use domain::auth::authenticator::allow_list;
use domain::auth::authenticator::passkey::{self, Assertion, Passkey, PasskeySettings};
use domain::directory::account::{Account, login_name, transfer};
use domain::primitives::encoding::encode;
use domain::{Digest, LineRef, LoginId, ProcedureId, Rejection, State, UnixMs};
use proto::auth::v1 as auth;

use crate::convert::status::{Field, Refusal};
use crate::edge::Edge;

/// The lengths of the credential ids that every login is offered. People often have two security keys.
const USUAL_ID_BYTES: [usize; 9] = [16, 20, 32, 32, 48, 64, 64, 96, 128];

/// The operation that a challenge belongs to. It can succeed only once, so the challenge can too.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Purpose {
    /// The second factor of a login, with its nonce.
    Login(LoginId, [u8; 16]),
    /// A step-up, with its nonce.
    StepUp(ProcedureId, [u8; 16]),
    /// The set-up of a password after its reset.
    NewPassword(ProcedureId),
    /// The creation of a passkey.
    Creation(ProcedureId),
}

impl Purpose {
    /// Derives the challenge for the operation on this line.
    pub(crate) fn challenge(self, line: &LineRef) -> Digest {
        let (name, id, nonce) = match self {
            Self::Login(id, nonce) => ("login", id.0, nonce),
            Self::StepUp(id, nonce) => ("step-up", id.0, nonce),
            Self::NewPassword(id) => ("new password", id.0, [0; 16]),
            Self::Creation(id) => ("creation", id.0, [0; 16]),
        };
        let line = encode(line);
        let parts: [&[u8]; 4] = [name.as_bytes(), &line, &id, &nonce];
        Digest::of("tidemark passkey challenge", &parts)
    }
}

/// Returns the policy's settings for passkeys, or `PASSKEYS_OFF`.
pub(crate) fn settings(state: &State, now: UnixMs) -> Result<&PasskeySettings, Refusal> {
    let settings = state.policy().passkeys.as_deref();
    settings.ok_or_else(|| Refusal::rejected(Rejection::PasskeysOff, now))
}

/// Returns the settings if a passkey can be created on this line, or else the reason why not.
pub(crate) fn check_enrolment(state: &State, now: UnixMs) -> Result<&PasskeySettings, Refusal> {
    passkey::check_enrolment(state).map_err(|rejection| Refusal::rejected(rejection, now))
}

/// Converts a challenge to a message.
pub(crate) fn offer(settings: &PasskeySettings, challenge: &[u8]) -> auth::PasskeyChallenge {
    auth::PasskeyChallenge {
        challenge: challenge.to_vec(),
        rp_ids: settings.rp_ids().map(str::to_owned).collect(),
        imported_credential_ids: Vec::new(),
    }
}

fn imported_ids(account: &Account) -> Vec<Vec<u8>> {
    transfer::passkeys(account)
        .map(|key| key.credential_id.clone())
        .collect()
}

/// Lists the imported keys for a login that has proved nothing yet. They appear only under the
/// first login name, or else the user id: the same ids under two identifiers would link them.
pub(crate) fn disguised_ids(edge: &Edge, state: &State, typed: &str) -> Vec<Vec<u8>> {
    if !transfer::has_passkeys(state) {
        return Vec::new();
    }
    let owner = login_name::find_person(state, typed).filter(|one| {
        let name = one.login_name().unwrap_or(one.id.as_str());
        name.to_uppercase() == typed
    });
    let seed = edge
        .keyring()
        .digest("decoy credential ids", typed.as_bytes())
        .digest;
    with_decoys(owner.map(imported_ids).unwrap_or_default(), seed)
}

/// Fills the list up to `USUAL_ID_BYTES`, with ids that stay the same for a seed.
fn with_decoys(mut real: Vec<Vec<u8>>, seed: Digest) -> Vec<Vec<u8>> {
    let mut all = Vec::new();
    for (length, slot) in USUAL_ID_BYTES.into_iter().zip(0..=u8::MAX) {
        let bytes = (0..=u8::MAX)
            .flat_map(|block| Digest::of("tidemark decoy", &[&seed.0, &[slot, block]]).0);
        let decoy = bytes.take(length).collect();
        all.push(
            real.iter()
                .position(|id| id.len() == length)
                .map_or(decoy, |at| real.remove(at)),
        );
    }
    // Unusual ids come first, in case a front end must shorten the list.
    real.extend(all);
    real
}

/// As `offer`, if the account has a passkey that works. Use it only for an authenticated person.
pub(crate) fn offer_to(
    state: &State,
    account: &Account,
    challenge: Digest,
) -> Option<auth::PasskeyChallenge> {
    let settings = state.policy().passkeys.as_deref()?;
    let passkeys = account.otp.as_deref()?.passkeys();
    passkeys
        .filter(|(_, passkey)| !allow_list::refuses(state.policy(), passkey))
        .any(|(_, passkey)| settings.rp_ids().any(|rp_id| rp_id == passkey.rp_id))
        .then(|| auth::PasskeyChallenge {
            imported_credential_ids: imported_ids(account),
            ..offer(settings, &challenge.0)
        })
}

/// Derives the user handle of the passkey that an operation creates.
fn user_handle(procedure: ProcedureId) -> [u8; 16] {
    let Digest(digest) = Digest::of("tidemark passkey user handle", &[procedure.0.as_slice()]);
    digest.first_chunk::<16>().copied().unwrap_or_default()
}

/// Returns the options with which the browser creates the operation's passkey.
pub(crate) fn creation(
    (line, state): (&LineRef, &State),
    account: &Account,
    procedure: ProcedureId,
) -> Option<auth::PasskeyCreation> {
    let settings = state.policy().passkeys.as_deref()?;
    let institution = state.policy().institution();
    let existing = account.otp.iter().flat_map(|otp| otp.passkeys());
    Some(auth::PasskeyCreation {
        challenge: Purpose::Creation(procedure).challenge(line).0.to_vec(),
        rp_id: settings.rp_id.clone(),
        rp_name: match institution.name.as_str() {
            "" => settings.rp_id.clone(),
            name => name.to_owned(),
        },
        user_handle: user_handle(procedure).to_vec(),
        user_name: account.known_name().to_owned(),
        user_display_name: match account.title.as_str() {
            "" => account.known_name().to_owned(),
            title => title.to_owned(),
        },
        algorithms: webauthn::ALGORITHMS.to_vec(),
        excluded_credential_ids: existing.map(|(_, one)| one.credential_id.clone()).collect(),
        attestation_required: !settings.attestation_anchors.is_empty(),
    })
}

/// Parses the client data, and checks that the policy lists its origin.
fn read_client_data(
    settings: &PasskeySettings,
    json: &[u8],
    ceremony: Ceremony,
) -> Result<ClientData, Refusal> {
    let client = ClientData::parse(json, ceremony).map_err(|error| {
        let should_be = format!("the browser's response, unchanged ({error})");
        Refusal::malformed(Field::Other("passkey"), &should_be)
    })?;
    let is_allowed = match ceremony {
        Ceremony::Create => settings.allows(&client.origin, &settings.rp_id),
        Ceremony::Get => settings.origins.contains(&client.origin),
    };
    if is_allowed {
        return Ok(client);
    }
    let origin = client.origin;
    Err(Refusal::PasskeyOriginRefused { origin })
}

/// Verifies the passkey that a device has created for this operation.
pub(crate) fn verify_creation(
    (line, state): (&LineRef, &State),
    procedure: ProcedureId,
    created: &auth::PasskeyAttestation,
    now: UnixMs,
) -> Result<Passkey, Refusal> {
    let settings = check_enrolment(state, now)?;
    let client = read_client_data(settings, &created.client_data_json, Ceremony::Create)?;
    if client.challenge != Purpose::Creation(procedure).challenge(line).0 {
        let why = "it was created for another challenge".to_owned();
        return Err(Refusal::PasskeyInvalid { why });
    }
    let (object, handle) = (&created.attestation_object, user_handle(procedure));
    let verified = webauthn::verify_creation(&client, object, settings, handle, now);
    verified.map_err(|error| {
        let why = error.to_string();
        Refusal::PasskeyInvalid { why }
    })
}

/// A passkey's response from a permitted origin. Its signature is not verified yet.
pub(crate) struct PasskeyResponse<'a> {
    state: &'a State,
    settings: &'a PasskeySettings,
    client: ClientData,
    message: &'a auth::PasskeyAssertion,
}

impl<'a> PasskeyResponse<'a> {
    /// Fails with `PASSKEYS_OFF`, `MALFORMED_PASSKEY` or `PASSKEY_ORIGIN_REFUSED`.
    pub(crate) fn read(
        state: &'a State,
        message: &'a auth::PasskeyAssertion,
        now: UnixMs,
    ) -> Result<Self, Refusal> {
        let settings = settings(state, now)?;
        Ok(Self {
            state,
            settings,
            client: read_client_data(settings, &message.client_data_json, Ceremony::Get)?,
            message,
        })
    }

    /// The challenge that the response claims to sign.
    pub(crate) fn challenge(&self) -> &[u8] {
        &self.client.challenge
    }

    /// The account that holds the passkey, if any.
    pub(crate) fn owner(&self) -> Option<&'a Account> {
        self.state.account_of_passkey(&self.message.credential_id)
    }

    /// As `verify_signature`, if the policy permits the passkey's hardware.
    pub(crate) fn verify(&self, account: Option<&Account>, challenge: &[u8]) -> Option<Assertion> {
        let assertion = self.verify_signature(account, challenge)?;
        let (account, id) = (account?, assertion.authenticator);
        let (_, passkey) = account.otp.as_deref()?.passkeys().find(|one| one.0 == id)?;
        if allow_list::refuses(self.state.policy(), passkey) {
            let (account, why) = (account.id.as_str(), "its hardware is not on the allow-list");
            tracing::warn!(account, authenticator = id.0, why, "a passkey was refused");
            return None;
        }
        Some(assertion)
    }

    /// Returns the assertion if one of the account's passkeys has signed `challenge`. `apply`
    /// enforces the rule for the signature counter.
    pub(crate) fn verify_signature(
        &self,
        account: Option<&Account>,
        challenge: &[u8],
    ) -> Option<Assertion> {
        let response = webauthn::Response {
            authenticator_data: &self.message.authenticator_data,
            signature: &self.message.signature,
            user_handle: &self.message.user_handle,
        };
        let found = account.and_then(|account| {
            let mut passkeys = account.otp.as_deref()?.passkeys();
            let stored = passkeys.find(|(_, one)| one.credential_id == self.message.credential_id);
            Some((account, stored?))
        });
        let Some((account, (id, passkey))) = found else {
            webauthn::verify_decoy(&self.client, &response);
            return None;
        };
        // The caller gets no cause, so operators need it here.
        let warn = |why: &str| {
            let account = account.id.as_str();
            tracing::warn!(account, authenticator = id.0, why, "a passkey was refused");
        };
        match webauthn::verify_assertion(&self.client, &response, (id, passkey)) {
            Err(error) => warn(&error.to_string()),
            Ok(_) if self.challenge() != challenge => warn("it signed another challenge"),
            Ok(_) if !self.settings.allows(&self.client.origin, &passkey.rp_id) => {
                warn("the policy does not allow its RP ID at this origin");
            }
            Ok(assertion) => {
                if passkey.counter > 0 && assertion.counter <= passkey.counter {
                    warn("its counter did not advance: a repeated call, or a copied key");
                }
                return Some(assertion);
            }
        }
        None
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a test may fail loudly")]
mod tests {
    use std::collections::BTreeSet;

    use domain::{ClusterId, LineId, SessionId};

    use super::*;

    #[test]
    fn challenge_differs_for_each_purpose_operation_and_line() {
        let line = |line, epoch| LineRef {
            cluster: ClusterId([1; 16]),
            line,
            epoch,
        };
        let branch = LineId::Branch {
            session: SessionId::parse("drill").unwrap(),
            genesis: Digest::ZERO,
        };
        let lines = [
            line(LineId::Main, 1),
            line(LineId::Main, 2),
            line(branch, 1),
        ];
        let id = ProcedureId([2; 16]);
        let purposes = [
            Purpose::Login(LoginId(id.0), [0; 16]),
            Purpose::Login(LoginId(id.0), [3; 16]),
            Purpose::StepUp(id, [0; 16]),
            Purpose::NewPassword(id),
            Purpose::Creation(id),
            Purpose::Creation(ProcedureId([4; 16])),
        ];
        let all = lines
            .iter()
            .flat_map(|line| purposes.map(|one| one.challenge(line)));
        let distinct: BTreeSet<Digest> = all.collect();
        assert_eq!(distinct.len(), lines.len() * purposes.len());
    }

    #[test]
    fn list_with_two_security_keys_has_the_shape_of_an_unknown_users() {
        let real = vec![vec![1; 64], vec![2; 64]];
        let (known, unknown) = (
            with_decoys(real.clone(), Digest::ZERO),
            with_decoys(Vec::new(), Digest([1; 32])),
        );
        assert!(real.iter().all(|id| known.contains(id)));
        assert!(known.iter().map(Vec::len).eq(unknown.iter().map(Vec::len)));
        assert_eq!(BTreeSet::from_iter(known.iter().chain(&unknown)).len(), 18);
        assert!(with_decoys(vec![vec![3; 200]], Digest::ZERO).contains(&vec![3; 200]));
    }

    #[test]
    fn origin_of_a_former_rp_id_can_use_passkeys_but_not_create_them() {
        let (current, former) = ("https://id.example.com", "https://id.example.org");
        let settings = PasskeySettings {
            rp_id: "example.com".to_owned(),
            origins: vec![current.to_owned(), former.to_owned()],
            former_rp_ids: vec!["example.org".to_owned()],
            ..PasskeySettings::default()
        };
        let refusal = |ceremony, kind: &str, origin: &str| {
            let json =
                format!(r#"{{"type":"webauthn.{kind}","challenge":"AAAA","origin":"{origin}"}}"#);
            let result = read_client_data(&settings, json.as_bytes(), ceremony);
            result.err().map(Refusal::reason).unwrap_or_default()
        };
        let refused = "PASSKEY_ORIGIN_REFUSED";
        assert_eq!(refusal(Ceremony::Create, "create", current), "");
        assert_eq!(refusal(Ceremony::Get, "get", former), "");
        assert_eq!(refusal(Ceremony::Create, "create", former), refused);
        assert_eq!(
            refusal(Ceremony::Get, "get", "https://example.com"),
            refused
        );
        assert_eq!(
            refusal(Ceremony::Get, "create", current),
            "MALFORMED_PASSKEY"
        );
    }
}
