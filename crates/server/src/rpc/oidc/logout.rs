//! Ends a browser's login: at a client's request (RP-Initiated Logout), or after a new login.

use credential::jose::Jwt;
use domain::auth::portal::Portal;
use domain::auth::token::{self, LogoutScope, Token};
use domain::sso::client_login::{self, ClientLogin};
use domain::{Command, Rejection, State, UnixMs, sso};
use proto::oidc::v1 as wire;

use super::claims;
use super::error::{Failure, ProtocolError};
use super::parameters::{Parameters, QUERY_BYTES_MAX, with_query};
use super::provider::{FrontEnd, KnownClient, Provider, browser_token};
use crate::convert;
use crate::convert::status::Refusal;
use crate::edge::Edge;
use crate::edge::request::RpcCall;
use crate::edge::veto::MainLineVeto;
use crate::transport::gate::ReadConsistency;

/// The verified parts of a logout request.
#[derive(Default)]
struct LogoutRequest<'a> {
    known: Option<KnownClient<'a>>,
    /// Set only if the whole request is valid.
    hint: Option<Jwt>,
    redirect_url: String,
}

impl<'a> LogoutRequest<'a> {
    /// Verifies the parameters. The client is kept even after an error, because it selects the
    /// portal.
    fn read(&mut self, provider: &'a Provider<'_>, text: &str) -> Result<(), ProtocolError> {
        let parameters = Parameters::parse(text, QUERY_BYTES_MAX)?;
        let hint = claims::id_token_hint(provider, &parameters);
        let audience = hint
            .as_ref()
            .ok()
            .and_then(|hint| hint.as_ref()?.text("aud"));
        let client_id = parameters.get("client_id")?.or(audience);
        let known = client_id.map(|id| provider.client(id)).transpose();
        self.known = known.map_err(ProtocolError::invalid_client)?;
        if audience.is_some() && audience != client_id {
            let problem = "the id_token_hint was issued to another client than client_id";
            return Err(ProtocolError::invalid_request(problem));
        }
        let (hint, state) = (hint?, parameters.get("state")?);
        let name = "post_logout_redirect_uri";
        if let Some(uri) = parameters.get(name)? {
            let problem = "a post_logout_redirect_uri needs an id_token_hint or a client_id";
            self.known
                .ok_or_else(|| ProtocolError::invalid_request(problem))?
                .check_uri(&provider.state, (name, uri), |client| {
                    client.post_logout_uris.as_slice()
                })
                .map_err(ProtocolError::invalid_request)?;
            self.redirect_url = with_query(uri, &[("state", state)]);
        }
        self.hint = hint;
        Ok(())
    }

    /// Returns the client login that the hint names, if it has not ended.
    fn hinted<'s>(&self, state: &'s State) -> Option<&'s ClientLogin> {
        client_login::with_sid(state, self.hint.as_ref()?.text("sid")?)
    }

    /// Whether the hint has expired. Old ID tokens are found in logs and browser histories.
    fn is_expired(&self, now: UnixMs) -> bool {
        let expiry = self
            .hint
            .as_ref()
            .and_then(|hint| hint.claims().get("exp")?.as_u64());
        expiry.is_none_or(|seconds| seconds <= now.0 / 1_000)
    }

    /// Whether the hint proves that the request comes from one of this login's clients.
    fn is_about(&self, state: &State, login: &Token) -> bool {
        let sid = self.hint.as_ref().and_then(|hint| hint.text("sid"));
        let is_named = |one: &ClientLogin| sid == Some(one.sid.to_string().as_str());
        client_login::of_login(state, &login.id).any(is_named)
    }
}

pub(super) async fn check(
    edge: &Edge,
    call: RpcCall<wire::CheckLogoutRequest>,
) -> Result<wire::CheckLogoutResponse, Refusal> {
    let (front_end, body) = FrontEnd::from_call(call)?;
    let (router, call) = (edge.router(), &front_end.call);
    let line = match call.is_shadow.then(|| router.shadow_line(call)) {
        None => router.serving_line(),
        // Between drills a drill's front end has no logins, but its clients are still known.
        Some(Err(Refusal::ShadowClosed { .. })) => edge.node().main(),
        Some(branch) => branch?,
    };
    let view = router.view(&line).await;
    // A stale or paused line may lack a login that is live.
    let is_certain =
        view.consistency == ReadConsistency::Confirmed && view.state.header().paused_for.is_none();
    let (served, veto) = ((line, view.state), MainLineVeto::default());
    let provider = Provider::new(edge, front_end, &body.origin, served, veto);
    let mut request = LogoutRequest::default();
    let error = request.read(&provider, &body.parameters).err();
    let token_at = |portal: Portal| browser_token(body.logins.as_ref(), portal);
    let portal = match request.known {
        Some(known) => known.settings.portal,
        None if token_at(Portal::Ccms).is_empty() && !token_at(Portal::Dms).is_empty() => {
            Portal::Dms
        }
        None => Portal::Ccms,
    };
    let own = provider.own_login(token_at(portal));
    let is_elsewhere = own.is_none() && request.hinted(&provider.state).is_some();
    let confirm = match own {
        Some(login) => !request.is_about(&provider.state, login),
        None if is_elsewhere
            && request.is_expired(provider.now.minus(provider.edge.client_clock_lag_ms())) =>
        {
            true
        }
        None => !is_certain && !token_at(portal).is_empty(),
    };
    Ok(wire::CheckLogoutResponse {
        portal: convert::portal(portal).into(),
        confirm,
        is_elsewhere,
        problem: error.map(|error| error.description).unwrap_or_default(),
        label: convert::text_or_empty(request.known.map(|known| &known.settings.label)),
        redirect_url: request.redirect_url,
    })
}

/// Ends the login that a valid request's hint names. A browser can lose the portal's cookie, for
/// example at a restart, and keep the client's.
pub(super) async fn end_hinted(provider: &Provider<'_>, text: &str) -> Result<String, Failure> {
    let mut request = LogoutRequest::default();
    request.read(provider, text)?;
    let hinted = request.hinted(&provider.state);
    if let Some(login) =
        hinted.and_then(|one| provider.state.tokens().get(&one.login, provider.now))
    {
        let command = token::Command::End {
            token: login.id,
            which: LogoutScope::This,
        };
        provider.propose(Command::Token(command)).await?;
    }
    Ok(String::new())
}

/// Ends the browser's previous login. It is no error if that has already ended.
pub(super) async fn continue_login(
    edge: &Edge,
    call: RpcCall<wire::ContinueLoginRequest>,
) -> Result<wire::ContinueLoginResponse, Refusal> {
    let (front_end, body) = FrontEnd::from_call(call)?;
    let provider = Provider::read(edge, front_end, "").await?;
    let new = provider.usable_login(&body.access_token);
    let to = new.ok_or(Refusal::TokenExpired)?.id;
    let old = provider.own_login(&body.previous_token);
    let Some(from) = old.map(|old| old.id).filter(|from| *from != to) else {
        return Ok(wire::ContinueLoginResponse {});
    };
    // A login without clients ends with a plain logout.
    let has_clients = client_login::of_login(&provider.state, &from)
        .next()
        .is_some();
    let command = match has_clients {
        true => Command::Sso(sso::Command::Continue { from, to }),
        false => Command::Token(token::Command::End {
            token: from,
            which: LogoutScope::This,
        }),
    };
    match provider.propose(command).await {
        Err(refusal) if !refusal.is(&Rejection::TokenEnded) => Err(refusal),
        Ok(_) | Err(_) => Ok(wire::ContinueLoginResponse {}),
    }
}
