//! Logs a person in with a passkey alone: one read, one signature check and one log entry.
//!
//! Every login page needs a challenge, so unused ones are not stored. A challenge carries its
//! expiry and a MAC, and `apply` records its use.

use std::sync::Arc;

use consensus::Line;
use credential::keys::keyring::Keyring;
use credential::secret::Token;
use domain::auth::authenticator::passkey::{Assertion, UsedChallenge};
use domain::auth::factor::Method;
use domain::auth::login::{Command, PasskeyLogin};
use domain::primitives::encoding::encode;
use domain::{AccountId, Answer, Digest, State, UnixMs};
use proto::auth::v1 as auth;

use super::login::{self, LoginLines};
use crate::convert;
use crate::convert::status::{Field, Refusal};
use crate::edge::Edge;
use crate::edge::passkey::{self, PasskeyResponse};
use crate::edge::request::{CallHead, RpcCall};
use crate::edge::veto::MainLineVeto;

const MAC_CONTEXT: &str = "passkey challenge";
/// Replaces a challenge that was not issued here. `apply` refuses it as expired.
const EXPIRED: UsedChallenge = UsedChallenge {
    nonce: [0; 16],
    ends_at: UnixMs(0),
};

/// Writes and reads the challenges of one front end on one line.
struct ChallengeCodec<'a> {
    keyring: &'a Keyring,
    /// The front end, the line and its generation. The MAC covers them.
    scope: Vec<u8>,
}

impl<'a> ChallengeCodec<'a> {
    fn new(edge: &'a Edge, call: &CallHead, line: &Line, state: &State) -> Self {
        let front_end = call.caller.actor().to_string();
        Self {
            keyring: edge.keyring(),
            scope: encode(&(front_end, line.reference(), state.header().generation)),
        }
    }

    fn write(&self, challenge: UsedChallenge) -> Vec<u8> {
        let mut bytes = challenge.nonce.to_vec();
        bytes.extend(challenge.ends_at.0.to_be_bytes());
        let covered = [bytes.as_slice(), self.scope.as_slice()].concat();
        bytes.extend(self.keyring.digest(MAC_CONTEXT, &covered).digest.0);
        bytes
    }

    /// Returns the challenge if `write` produced these bytes, even before a key rotation.
    fn read(&self, bytes: &[u8]) -> Option<UsedChallenge> {
        let (nonce, rest) = bytes.split_first_chunk::<16>()?;
        let (ends_at, mac) = rest.split_first_chunk::<8>()?;
        let covered = [nonce.as_slice(), ends_at.as_slice(), self.scope.as_slice()].concat();
        // Compare hashes, so that the comparison's duration reveals nothing about the right MAC.
        let presented = Digest::of(MAC_CONTEXT, &[mac]);
        let matches = |right: Digest| Digest::of(MAC_CONTEXT, &[right.0.as_slice()]) == presented;
        let is_valid = matches(self.keyring.digest(MAC_CONTEXT, &covered).digest) || {
            let former = self.keyring.former_digests(MAC_CONTEXT, &covered);
            former.iter().any(|keyed| matches(keyed.digest))
        };
        is_valid.then_some(UsedChallenge {
            nonce: *nonce,
            ends_at: UnixMs(u64::from_be_bytes(*ends_at)),
        })
    }
}

/// Issues a challenge. This node's state is recent enough, because the login checks it again.
pub(super) async fn challenge(
    edge: &Edge,
    call: RpcCall<auth::GetPasskeyChallengeRequest>,
) -> Result<auth::GetPasskeyChallengeResponse, Refusal> {
    let mut line = edge.router().line(&call)?;
    let mut state = line.state();
    if state.policy().passkeys.is_none() {
        // Operators may have turned passkeys on a moment ago.
        (line, state) = edge.router().read_latest(&call).await?;
    }
    let now = edge.now(&state);
    let settings = passkey::settings(&state, now)?;
    let mut nonce = [0_u8; 16];
    edge.entropy().fill(&mut nonce);
    let ends_at = now.plus(state.policy().login_life_ms);
    let codec = ChallengeCodec::new(edge, &call, &line, &state);
    let bytes = codec.write(UsedChallenge { nonce, ends_at });
    Ok(auth::GetPasskeyChallengeResponse {
        challenge: Some(passkey::offer(settings, &bytes)),
        expire_time: Some(convert::time(ends_at)),
    })
}

/// Returns the challenge, and the owner and signature if both are valid. Propose the result even if
/// they are not: an earlier attempt may have used the challenge, and a retry must get its result.
pub(super) fn verify(
    edge: &Edge,
    call: &CallHead,
    (line, state): (&Line, &State),
    response: &PasskeyResponse<'_>,
) -> (UsedChallenge, Option<(AccountId, Assertion)>) {
    let challenge = ChallengeCodec::new(edge, call, line, state).read(response.challenge());
    let proof = challenge.and_then(|_| {
        let owner = response.owner();
        // `apply` checks the allow-list, so that the person gets the reason.
        let assertion = response.verify_signature(owner, response.challenge())?;
        Some((owner?.id.clone(), assertion))
    });
    (challenge.unwrap_or(EXPIRED), proof)
}

/// Verifies the passkey and issues a token. In a shadow drill, the main line decides first.
pub(super) async fn log_in(
    edge: &Edge,
    call: RpcCall<auth::LogInWithPasskeyRequest>,
) -> Result<auth::LogInWithPasskeyResponse, Refusal> {
    let body = &call.body;
    let key = call.key(&body.request_id, edge.keyring())?;
    let address = call.client_address(&body.client_address)?;
    let missing = || Refusal::malformed(Field::Required("passkey"), "a passkey's response");
    let message = body.passkey.as_ref().ok_or_else(missing)?;
    let (line, state) = edge.router().read_latest(&call).await?;
    let own_line = (line.clone(), Arc::clone(&state));
    let lines = LoginLines::read(edge, own_line, call.is_shadow).await?;
    let now = edge.now(&lines.state);
    let should_be = "an option with METHOD_OTP, returned by ListLandingOptions";
    let option = login::offered_option(&lines.state, &body.option)
        .filter(|option| option.method() == Method::Otp)
        .ok_or_else(|| Refusal::malformed(Field::Other("option"), should_be))?;
    let response = PasskeyResponse::read(&lines.state, message, now)?;
    edge.throttle().charge(&call, address)?;
    let (challenge, mut proof) = verify(edge, &call, (&line, &state), &response);
    let command = |state: &State, proof, token: &Token| {
        domain::Command::Login(Command::Passkey(Box::new(PasskeyLogin {
            option,
            address,
            challenge,
            generation: state.header().generation,
            proof,
            token: token.digest(),
            browser: super::browser::name(&body.user_agent),
        })))
    };
    if call.is_shadow {
        // The command requires a token, but the main line issues none in a drill.
        let on_main = command(&lines.state, proof.clone(), &Token::random(edge.entropy()));
        let applied = edge
            .propose(&call, &lines.deciding, Some(key), on_main)
            .await?;
        let veto = MainLineVeto::read(edge, &call).await?;
        proof = proof.filter(|(account, _)| {
            applied.answer == Answer::Nothing && veto.allows(&state, (account, Method::Otp), now)
        });
    }
    let token = Token::random(edge.entropy());
    let on_own = command(&state, proof, &token);
    let applied = edge.propose(&call, &line, Some(key), on_own).await?;
    let login = login::complete(
        edge,
        (&call, address),
        (&line, applied),
        &token,
        Some(option),
    )?;
    Ok(auth::LogInWithPasskeyResponse { login: Some(login) })
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a test may fail loudly")]
mod tests {
    use credential::SeededEntropy;
    use credential::keys::key_file;

    use super::*;

    #[test]
    fn challenge_is_accepted_only_unchanged_and_in_its_own_scope() {
        let file = key_file::generate(UnixMs(0), &SeededEntropy::new(1));
        let keyring = Keyring::parse(&file).unwrap();
        let codec = |scope: &str| ChallengeCodec {
            keyring: &keyring,
            scope: scope.as_bytes().to_vec(),
        };
        let challenge = UsedChallenge {
            nonce: [7; 16],
            ends_at: UnixMs(1_000),
        };
        let bytes = codec("main").write(challenge);
        assert_eq!(codec("main").read(&bytes), Some(challenge));
        assert_eq!(codec("branch").read(&bytes), None);
        for position in 0..bytes.len() {
            let mut changed = bytes.clone();
            *changed.get_mut(position).unwrap() ^= 1;
            assert_eq!(codec("main").read(&changed), None, "byte {position}");
            let shortened = bytes.get(..position).unwrap();
            assert_eq!(codec("main").read(shortened), None, "{position} bytes");
        }
    }
}
