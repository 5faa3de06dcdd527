//! The token endpoint: exchanges a code or a refresh token. `machine` serves the third grant.
//!
//! A code or refresh token with the right hash from the right client is proposed even if it is
//! spent, because `apply` then ends the tokens that came from it.

use credential::jose;
use credential::jose::opaque::OpaqueToken;
use domain::sso::authorization::{ACCESS_LIFE_MS, Active, Redemption};
use domain::sso::signing_key::{self, SigningKey};
use domain::{ApplicationId, sso};
use serde_json::json;

use super::claims::{self, Claims};
use super::client_authentication::authenticate;
use super::error::{Failure, ProtocolError};
use super::machine;
use super::parameters::Parameters;
use super::provider::Provider;
use crate::convert::status::Refusal;

const UNKNOWN_CODE: &str = "the code is unknown, is another client's, or its login has ended";
const UNKNOWN_REFRESH_TOKEN: &str =
    "the refresh token is unknown, revoked or another client's, or its login has ended";

/// The result of a valid grant.
struct IssuedTokens<'a> {
    active: Active<'a>,
    access: OpaqueToken,
    refresh: OpaqueToken,
    nonce: Option<&'a str>,
}

pub(super) async fn exchange(
    provider: &Provider<'_>,
    header: &str,
    parameters: &Parameters<'_>,
    retry_key: &[u8],
) -> Result<String, Failure> {
    if parameters.get("grant_type") == Ok(Some(machine::GRANT_TYPE))
        && let Some(body) = machine::exchange(provider, header, parameters, retry_key).await?
    {
        return Ok(body);
    }
    let known = authenticate(provider, header, parameters).await?;
    // Check this first, so that no code is used up without a response.
    let key = signing_key::current(&provider.state, provider.now).ok_or_else(|| {
        let problem = "the cluster is still generating its signing key; retry in a few seconds";
        ProtocolError::new("temporarily_unavailable", problem)
    })?;
    let issued = match parameters.required("grant_type")? {
        "authorization_code" => redeem(provider, &known.settings.id, parameters).await?,
        "refresh_token" => refresh(provider, &known.settings.id, parameters).await?,
        _ => {
            let problem = "a client's grant_type must be authorization_code or refresh_token; only machines use client_credentials";
            return Err(ProtocolError::new("unsupported_grant_type", problem).into());
        }
    };
    Ok(response(provider, key, &issued)?)
}

/// Whether the text is a PKCE verifier (RFC 7636, section 4.1). Plain base64 is accepted too,
/// because git-credential-oauth 0.4 sends it, and only the hash is used.
fn is_verifier(text: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-._~+/=".contains(&byte);
    (43..=128).contains(&text.len()) && text.bytes().all(is_allowed)
}

async fn redeem<'a>(
    provider: &'a Provider<'_>,
    client: &ApplicationId,
    parameters: &Parameters<'_>,
) -> Result<IssuedTokens<'a>, Failure> {
    let code = OpaqueToken::parse(parameters.required("code")?);
    let redirect_uri = parameters.required("redirect_uri")?;
    let verifier = parameters.get("code_verifier")?;
    let active = code.and_then(|code| {
        let active = provider.active(&code)?;
        let is_own = active.client_login.client == *client;
        (is_own && active.authorization.code == code.digest()).then_some(active)
    });
    let active = active.ok_or_else(|| ProtocolError::invalid_grant(UNKNOWN_CODE))?;
    let (found, request) = (active.authorization, &active.authorization.request);
    if !found.is_redeemed() && verifier.is_some_and(|verifier| !is_verifier(verifier)) {
        let problem = "the code_verifier must be 43 to 128 letters, digits or any of -._~";
        return Err(ProtocolError::invalid_grant(problem).into());
    }
    let verifier = verifier.map(jose::sha256);
    let is_same_uri = redirect_uri == request.redirect_uri;
    let access = OpaqueToken::generate(found.id, provider.edge.entropy());
    let refresh = OpaqueToken::generate(found.id, provider.edge.entropy());
    let command = sso::Command::Redeem(Box::new(Redemption {
        id: found.id,
        client: client.clone(),
        code: found.code,
        // Keep arbitrary text out of the log.
        redirect_uri: String::from(if is_same_uri { redirect_uri } else { "" }),
        verifier,
        access: access.digest(),
        refresh: refresh.digest(),
    }));
    if provider.present(command).await? {
        return Ok(IssuedTokens {
            active,
            access,
            refresh,
            nonce: request.nonce.as_deref(),
        });
    }
    let problem = match (is_same_uri, verifier == request.challenge) {
        (false, _) => "the redirect_uri differs from that of the authentication request",
        (true, false) => "the code_verifier does not match the request's code_challenge",
        (true, true) => "the code has expired or has been used",
    };
    Err(ProtocolError::invalid_grant(problem).into())
}

async fn refresh<'a>(
    provider: &'a Provider<'_>,
    client: &ApplicationId,
    parameters: &Parameters<'_>,
) -> Result<IssuedTokens<'a>, Failure> {
    let unknown = || ProtocolError::invalid_grant(UNKNOWN_REFRESH_TOKEN);
    let wanted = claims::read_scopes(&parameters.list("scope")?);
    let presented = OpaqueToken::parse(parameters.required("refresh_token")?);
    let presented = presented.ok_or_else(unknown)?;
    let active = provider.active(&presented);
    let active = active.filter(|active| active.client_login.client == *client);
    let active = active.ok_or_else(unknown)?;
    let found = active.authorization;
    let hash = presented.refresh_digest(found);
    let expiry = found.refresh_expiry(hash).ok_or_else(unknown)?;
    let granted = found.request.scopes;
    let is_wider = (wanted.profile && !granted.profile) || (wanted.email && !granted.email);
    if is_wider && provider.now < expiry {
        let problem = "a refresh cannot add a scope";
        return Err(ProtocolError::new("invalid_scope", problem).into());
    }
    let access = OpaqueToken::generate(found.id, provider.edge.entropy());
    let next = if active.client.is_public() {
        presented.successor(provider.edge.entropy())
    } else {
        presented
    };
    let command = sso::Command::Refresh {
        id: found.id,
        client: client.clone(),
        presented: hash,
        access: access.digest(),
        next: next.digest(),
    };
    if !provider.present(command).await? {
        return Err(unknown().into());
    }
    Ok(IssuedTokens {
        active,
        access,
        refresh: next,
        nonce: None,
    })
}

/// Signs the ID token, and builds the response's body.
fn response(
    provider: &Provider<'_>,
    key: &SigningKey,
    issued: &IssuedTokens<'_>,
) -> Result<String, Refusal> {
    let (active, now) = (&issued.active, provider.now);
    let access_token = issued.access.reveal();
    let mut payload = Claims::for_login(&provider.state, active);
    payload.set_time("iat", now);
    let mut expiry = now.plus(ACCESS_LIFE_MS);
    // Nothing can revoke an ID token, and some servers accept one as a credential.
    if !sso::access::is_ordinary_session(&provider.state) {
        expiry = expiry.min(active.token.expiry(&provider.state));
    }
    payload.set_time("exp", expiry);
    payload.redate(provider.edge.client_clock_lag_ms());
    payload.set("at_hash", jose::at_hash(&access_token));
    payload.set_text("nonce", issued.nonce);
    let (keyring, algorithm) = (provider.edge.keyring(), active.client.algorithm);
    let id_token = jose::sign(keyring, key, algorithm, "JWT", &payload.into_json());
    let id_token = id_token.map_err(Refusal::internal)?;
    // Some clients read an `expires_in` of zero as no expiry.
    let left_ms = active.token.expiry(&provider.state).since(now);
    let expires_in = left_ms.clamp(1_000, ACCESS_LIFE_MS) / 1_000;
    let body = json!({
        "access_token": access_token,
        "token_type": "Bearer",
        "expires_in": expires_in,
        "refresh_token": issued.refresh.reveal(),
        "id_token": id_token,
        "scope": claims::scope_text(active.authorization.request.scopes),
    });
    Ok(body.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pkce_verifier_has_43_to_128_unreserved_or_base64_characters() {
        assert!(is_verifier(&"a".repeat(43)) && is_verifier(&"-._~".repeat(32)));
        assert!(is_verifier(&"a+/=".repeat(11)));
        for text in ["a".repeat(42), "a".repeat(129), " ".repeat(43)] {
            assert!(!is_verifier(&text), "{text}");
        }
    }
}
