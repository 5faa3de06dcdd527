//! The authorization endpoint (OpenID Connect Core, section 3.1.2).
//!
//! An error goes to the redirect URI only after the client, the issuer and that URI are verified.
//! Before that, the front end shows it on a page.

use credential::jose::opaque::OpaqueToken;
use data_encoding::BASE64URL_NOPAD;
use domain::audit::help_desk::Reference;
use domain::auth::factor::{Factor, Method};
use domain::auth::token::Token;
use domain::directory::account::Class;
use domain::directory::account::login_name::LoginName;
use domain::sso::access::{Denial, LOGIN_SCOPE};
use domain::sso::authorization::{AuthorizationId, NONCE_BYTES_MAX, NewAuthorization, Request};
use domain::sso::client_login::Sid;
use domain::sso::subject::SubjectId;
use domain::{Command, Digest, Rejection, UnixMs, sso};
use proto::oidc::v1 as wire;
use proto::oidc::v1::authorize_response::Next;
use proto::oidc::v1::refusal::Cause;

use super::claims::{self, PHISHING_RESISTANT};
use super::confirmation;
use super::error::{Failure, ProtocolError};
use super::parameters::{Parameters, QUERY_BYTES_MAX, encode, with_query};
use super::provider::{FrontEnd, KnownClient, Provider, browser_token};
use crate::convert;
use crate::convert::status::Refusal;
use crate::edge::Edge;
use crate::edge::request::RpcCall;

const METHODS: [Method; 2] = [Method::Otp, Method::Smartcard];

pub(super) async fn authorize(
    edge: &Edge,
    call: RpcCall<wire::AuthorizeRequest>,
) -> Result<wire::AuthorizeResponse, Refusal> {
    let (front_end, body) = FrontEnd::from_call(call)?;
    let parameters = Parameters::parse(&body.parameters, QUERY_BYTES_MAX);
    let prompt = parameters
        .as_ref()
        .ok()
        .and_then(|all| all.list("prompt").ok());
    let (provider, closed) = match prompt.is_some_and(|values| values.contains(&"none")) {
        true => Provider::read_at_any_hour(edge, front_end, &body.origin).await?,
        false => (Provider::read(edge, front_end, &body.origin).await?, None),
    };
    let verified = match &parameters {
        Ok(parameters) => VerifiedRequest::new(&provider, parameters),
        Err(error) => Err(error.clone()),
    };
    let next = match (verified, closed) {
        (Ok(request), Some(_)) => {
            request.error_response(&ProtocolError::new("login_required", "no session is open"))
        }
        (Err(_), Some(closed)) => return Err(closed),
        (Ok(request), None) => match request.serve(&body).await {
            Ok(next) => next,
            Err(Failure::Protocol(error)) => request.error_response(&error),
            Err(Failure::Unserved(refusal)) => return Err(*refusal),
        },
        (Err(error), None) => Next::Refusal(wire::Refusal {
            cause: Cause::BadRequest.into(),
            detail: error.description,
            ..wire::Refusal::default()
        }),
    };
    Ok(wire::AuthorizeResponse { next: Some(next) })
}

/// The client's demands on the person's login.
#[derive(Debug, PartialEq, Eq)]
struct LoginDemands {
    /// Whether the person must not see any page.
    is_silent: bool,
    /// The greatest age of the login. Zero demands a new one.
    max_age_ms: Option<u64>,
    /// The acceptable methods.
    methods: Vec<Method>,
    /// Whether only a passkey or a card is acceptable.
    phishing_resistant: bool,
}

impl LoginDemands {
    fn parse(parameters: &Parameters<'_>) -> Result<Self, ProtocolError> {
        let prompt = parameters.list("prompt")?;
        let is_silent = prompt.contains(&"none");
        if is_silent && prompt.iter().any(|value| *value != "none") {
            let problem = "prompt=none cannot be combined with another value";
            return Err(ProtocolError::invalid_request(problem));
        }
        let max_age = parameters.get("max_age")?.map(str::parse::<u64>);
        let max_age = max_age.transpose().map_err(|_| {
            ProtocolError::invalid_request("max_age must be a whole number of seconds")
        })?;
        let max_age_ms = match prompt.contains(&"login") || prompt.contains(&"select_account") {
            true => Some(0),
            false => max_age.map(|seconds| seconds.saturating_mul(1_000)),
        };
        let acr_values = parameters.list("acr_values")?;
        let mut named = vec![Factor::Code, Factor::Card, Factor::Passkey];
        named.retain(|factor| {
            acr_values.contains(&claims::acr(*factor))
                || (factor.resists_phishing() && acr_values.contains(&PHISHING_RESISTANT))
        });
        // A passkey also meets a demand for a one-time password: the person may have nothing else.
        let mut methods = METHODS.to_vec();
        if !named.is_empty() {
            methods.retain(|method| named.iter().any(|factor| factor.method() == *method));
        }
        Ok(Self {
            is_silent,
            max_age_ms,
            methods,
            phishing_resistant: named.contains(&Factor::Passkey) && !named.contains(&Factor::Code),
        })
    }

    fn accepts(&self, factor: Factor) -> bool {
        self.methods.contains(&factor.method())
            && (factor.resists_phishing() || !self.phishing_resistant)
    }
}

/// Refuses every flow but the code flow, with its parameters in the request itself.
fn check_flow(parameters: &Parameters<'_>) -> Result<(), ProtocolError> {
    for (name, code) in [
        ("request", "request_not_supported"),
        ("request_uri", "request_uri_not_supported"),
        ("registration", "registration_not_supported"),
    ] {
        if parameters.get(name)?.is_some() {
            let problem = format!("the parameter {name} is not supported");
            return Err(ProtocolError::new(code, problem));
        }
    }
    // These are used elsewhere or have no effect, but must not be repeated either.
    for name in ["state", "login_hint", "ui_locales", "display"] {
        parameters.get(name)?;
    }
    if parameters.required("response_type")? != "code" {
        let problem = "the only response_type is code";
        return Err(ProtocolError::new("unsupported_response_type", problem));
    }
    if !matches!(
        parameters.get("response_mode")?,
        None | Some("query" | "form_post")
    ) {
        let problem = "the response_mode must be query or form_post";
        return Err(ProtocolError::invalid_request(problem));
    }
    if !parameters.list("scope")?.contains(&LOGIN_SCOPE) {
        let problem = "the scope must include openid";
        return Err(ProtocolError::new("invalid_scope", problem));
    }
    Ok(())
}

/// Returns the PKCE challenge (RFC 7636). A challenge without a method would mean `plain`.
fn read_challenge(
    parameters: &Parameters<'_>,
    is_waived: bool,
) -> Result<Option<Digest>, ProtocolError> {
    let method = parameters.get("code_challenge_method")?;
    let problem = match (parameters.get("code_challenge")?, method) {
        (None, None) if is_waived => return Ok(None),
        (None, _) => {
            "the parameter code_challenge is missing; enable PKCE with S256 in the application, \
             or register a confidential client with --waive-pkce"
        }
        (Some(text), Some("S256")) => {
            let bytes = BASE64URL_NOPAD.decode(text.as_bytes()).unwrap_or_default();
            if let Ok(hash) = <[u8; 32]>::try_from(bytes) {
                return Ok(Some(Digest(hash)));
            }
            "the code_challenge must be a SHA-256 hash in base64url, without padding"
        }
        (Some(_), _) => "the code_challenge_method must be S256",
    };
    Err(ProtocolError::invalid_request(problem))
}

/// A request whose client, issuer and redirect URI are the registered ones.
struct VerifiedRequest<'a> {
    provider: &'a Provider<'a>,
    parameters: &'a Parameters<'a>,
    known: KnownClient<'a>,
    redirect_uri: &'a str,
}

impl<'a> VerifiedRequest<'a> {
    fn new(
        provider: &'a Provider<'a>,
        parameters: &'a Parameters<'a>,
    ) -> Result<Self, ProtocolError> {
        let known = provider.client(parameters.required("client_id")?);
        let known = known.map_err(ProtocolError::invalid_client)?;
        let redirect_uri = parameters.required("redirect_uri")?;
        known
            .check_uri(&provider.state, ("redirect_uri", redirect_uri), |client| {
                client.redirect_uris.as_slice()
            })
            .map_err(ProtocolError::invalid_request)?;
        Ok(Self {
            provider,
            parameters,
            known,
            redirect_uri,
        })
    }

    async fn serve(&self, body: &wire::AuthorizeRequest) -> Result<Next, Failure> {
        let (provider, known) = (self.provider, &self.known);
        let (state, now) = (&*provider.state, provider.now);
        let mut request = self.read_request()?;
        let demands = self.read_demands()?;
        let hint = claims::id_token_hint(provider, self.parameters)?;
        if !provider.serves(known) {
            let detail = match sso::access::is_real_day(state) {
                true => {
                    "the secondary centre is serving, and the client is not registered with \
                     --real-days; two operators can run tidemark application admit"
                }
                false => {
                    "this is a drill or a session with closed business functions, and the \
                     client is not registered with --allow-drills"
                }
            };
            return Ok(self.refuse(&demands, Cause::Drill, detail, None));
        }
        let start_time = body.start_time.as_ref().and_then(convert::read_time);
        let log_in = || self.require_login(&demands, start_time.unwrap_or(now));
        let token = browser_token(body.logins.as_ref(), known.settings.portal);
        let login = provider.usable_login(token);
        let Some(login) = login.filter(|login| login.portal() == known.settings.portal) else {
            return Ok(log_in());
        };
        // A login that was made for this request meets any `max_age`, or the person would loop.
        let is_new = start_time.is_some_and(|start| login.issued_at >= start);
        let is_too_old = |limit: u64| limit == 0 || now.since(login.issued_at) > limit;
        if !is_new && demands.max_age_ms.is_some_and(is_too_old) {
            return Ok(log_in());
        }
        if let (Some(hint), Some(account)) = (hint, state.account(&login.account))
            && hint.text("sub")
                != Some(SubjectId::from_account(state, account).to_string().as_str())
        {
            let problem = "the person who logged in is not the subject of the id_token_hint";
            return match is_new {
                true => Err(ProtocolError::new("login_required", problem).into()),
                false => Ok(log_in()),
            };
        }
        // The values are in the client's order of preference.
        let met = [claims::acr(login.factor()), PHISHING_RESISTANT];
        let mut wanted = self.parameters.list("acr_values")?.into_iter();
        request.reports_phr = wanted.find(|one| met.contains(one)) == Some(PHISHING_RESISTANT);
        request.is_silent = demands.is_silent;
        let admitted = known.settings.admit_login(state, login, now);
        let mut reference = None;
        if matches!(
            admitted,
            Err(Denial::Participant | Denial::NoRole | Denial::Method | Denial::Phishable)
        ) && !demands.is_silent
        {
            reference = self.record_denial(login, request.clone()).await;
        }
        match admitted.and(known.latest.settings.admit_login(state, login, now)) {
            Err(Denial::Participant) => {
                let detail = "the application is not open to the person's participant";
                Ok(self.refuse(&demands, Cause::Participant, detail, reference))
            }
            Err(Denial::NoRole) => {
                let detail = "the person holds none of the application's roles";
                Ok(self.refuse(&demands, Cause::NoRole, detail, reference))
            }
            Ok(()) if demands.accepts(login.factor()) => {
                // Even a new login is no confirmation: it may have been made for another request.
                if !known.satisfies(|client| !client.needs_confirmation(self.redirect_uri)) {
                    let expected =
                        confirmation::expected(&provider.issuer, &body.parameters, token);
                    if demands.is_silent || body.confirmation != expected {
                        return Ok(self.require_confirmation(&demands, expected));
                    }
                }
                match self.issue_code(login, request).await {
                    Err(refusal) if refusal.is(&Rejection::TokenEnded) => Ok(log_in()),
                    issued => Ok(issued?),
                }
            }
            Ok(()) | Err(Denial::Method | Denial::Phishable | Denial::LoginTooOld) => Ok(log_in()),
        }
    }

    fn read_request(&self) -> Result<Request, ProtocolError> {
        let parameters = self.parameters;
        check_flow(parameters)?;
        let nonce = parameters.get("nonce")?;
        if nonce.is_some_and(|nonce| nonce.len() > NONCE_BYTES_MAX) {
            let problem = format!("the nonce must be at most {NONCE_BYTES_MAX} bytes");
            return Err(ProtocolError::invalid_request(problem));
        }
        let is_waived = self.known.satisfies(|client| client.waive_pkce);
        Ok(Request {
            client: self.known.settings.id.clone(),
            redirect_uri: self.redirect_uri.to_owned(),
            scopes: claims::read_scopes(&parameters.list("scope")?),
            nonce: nonce.map(str::to_owned),
            challenge: read_challenge(parameters, is_waived)?,
            is_silent: false,
            reports_phr: false,
        })
    }

    /// Reads the client's demands, and keeps only the methods that the application accepts too.
    fn read_demands(&self) -> Result<LoginDemands, ProtocolError> {
        let mut demands = LoginDemands::parse(self.parameters)?;
        let (settings, latest) = (self.known.settings, &self.known.latest.settings);
        for required in [settings.method, latest.method].into_iter().flatten() {
            demands.methods.retain(|method| *method == required);
        }
        let policy = self.provider.state.policy();
        let is_for_administrators = settings.portal.class() == Class::DelegatedAdmin;
        demands.phishing_resistant |= settings.phishing_resistant
            || latest.phishing_resistant
            || (is_for_administrators && policy.phishing_resistant_administrators);
        // Otherwise the person would be sent to a login that can never meet the demand.
        if demands.phishing_resistant && policy.passkeys.is_none() {
            demands.methods.retain(|method| *method != Method::Otp);
        }
        let mut offers = policy.institution().offers();
        let is_possible = offers.any(|offer| {
            offer.application.portal() == settings.portal
                && demands.methods.contains(&offer.definition.method)
        });
        let code = "unmet_authentication_requirements";
        let problem =
            "no offered login method meets both acr_values and the application's settings";
        is_possible
            .then_some(demands)
            .ok_or_else(|| ProtocolError::new(code, problem))
    }

    fn new_code(&self, login: &Token, request: Request) -> (OpaqueToken, sso::Command) {
        let entropy = self.provider.edge.entropy();
        let (mut id, mut sid) = (AuthorizationId([0; 16]), Sid([0; 16]));
        entropy.fill(&mut id.0);
        entropy.fill(&mut sid.0);
        let code = OpaqueToken::generate(id, entropy);
        let command = sso::Command::Authorize(Box::new(NewAuthorization {
            id,
            code: code.digest(),
            login: login.id,
            sid,
            issuer: self.provider.issuer.clone(),
            request,
            // `serve` has checked it. A code for a denied login is refused in any case.
            is_confirmed: self.known.client.needs_confirmation(self.redirect_uri),
        }));
        (code, command)
    }

    /// Proposes a code that `apply` will refuse, only for the audit record. Nobody gets the code.
    async fn record_denial(&self, login: &Token, request: Request) -> Option<Reference> {
        let (code, command) = self.new_code(login, request);
        let result = self.provider.propose(Command::Sso(command)).await;
        let Err(Refusal::Rejected {
            rejection: Rejection::ApplicationDenied,
            clock,
        }) = result
        else {
            return None;
        };
        Some(Reference::new(clock, &code.digest().0))
    }

    async fn issue_code(&self, login: &Token, request: Request) -> Result<Next, Refusal> {
        let (code, command) = self.new_code(login, request);
        self.provider.propose(Command::Sso(command)).await?;
        Ok(self.response(("code", code.reveal().as_str()), None))
    }

    fn require_login(&self, demands: &LoginDemands, start_time: UnixMs) -> Next {
        if demands.is_silent {
            let problem = match demands.phishing_resistant {
                true => "the person must log in with a passkey or a card",
                false => "the person must log in",
            };
            let error = ProtocolError::new("login_required", problem);
            return self.error_response(&error);
        }
        let settings = self.known.settings;
        let only_method = demands
            .methods
            .first()
            .filter(|_| demands.methods.len() == 1);
        let hint = self.parameters.get("login_hint").unwrap_or_default();
        let hint = hint.filter(|hint| LoginName::parse(hint).is_ok());
        Next::Login(wire::LoginRequired {
            portal: convert::portal(settings.portal).into(),
            application: settings.id.to_string(),
            label: settings.label.clone(),
            method: only_method.map_or(0, |method| convert::method(*method).into()),
            login_hint: hint.unwrap_or_default().to_owned(),
            start_time: Some(convert::time(start_time)),
            phishing_resistant: demands.phishing_resistant,
        })
    }

    /// It is a refusal, so that a front end that cannot ask the person still explains itself.
    fn require_confirmation(&self, demands: &LoginDemands, confirmation: String) -> Next {
        if demands.is_silent {
            let problem = "the person must confirm each login to this client (confirm-logins)";
            return self.error_response(&ProtocolError::new("consent_required", problem));
        }
        let detail = "the person did not confirm the login";
        let mut next = self.refuse(demands, Cause::Unconfirmed, detail, None);
        if let Next::Refusal(refusal) = &mut next {
            refusal.confirmation = confirmation;
        }
        next
    }

    fn refuse(
        &self,
        demands: &LoginDemands,
        cause: Cause,
        detail: &str,
        reference: Option<Reference>,
    ) -> Next {
        let (return_url, return_form) =
            match self.error_response(&ProtocolError::new("access_denied", detail)) {
                Next::RedirectUrl(url) if !demands.is_silent => (url, None),
                Next::FormPost(form) if !demands.is_silent => (String::new(), Some(form)),
                next @ (Next::RedirectUrl(_)
                | Next::FormPost(_)
                | Next::Login(_)
                | Next::Refusal(_)) => return next,
            };
        Next::Refusal(wire::Refusal {
            cause: cause.into(),
            label: self.known.settings.label.clone(),
            detail: detail.to_owned(),
            return_url,
            return_form,
            reference: convert::text_or_empty(reference.as_ref()),
            portal: convert::portal(self.known.settings.portal).into(),
            confirmation: String::new(),
        })
    }

    fn error_response(&self, error: &ProtocolError) -> Next {
        self.response(("error", error.code), Some(error.description.as_str()))
    }

    /// Every response has the request's `state`, and names the issuer (RFC 9207).
    fn response(&self, (name, value): (&str, &str), description: Option<&str>) -> Next {
        let parameters = [
            (name, Some(value)),
            ("error_description", description),
            ("state", self.parameters.get("state").unwrap_or_default()),
            ("iss", Some(self.provider.issuer.as_str())),
        ];
        match wants_form_post(self.parameters) {
            true => Next::FormPost(wire::FormPost {
                url: self.redirect_uri.to_owned(),
                parameters: encode(&parameters),
            }),
            false => Next::RedirectUrl(with_query(self.redirect_uri, &parameters)),
        }
    }
}

/// A request object is refused, but it may be the only place that says how to deliver the refusal.
fn wants_form_post(parameters: &Parameters<'_>) -> bool {
    let in_object = || {
        let payload = parameters.get("request").ok()??.split('.').nth(1)?;
        let claims: serde_json::Value =
            serde_json::from_slice(&BASE64URL_NOPAD.decode(payload.as_bytes()).ok()?).ok()?;
        Some(claims.get("response_mode")? == "form_post")
    };
    matches!(parameters.get("response_mode"), Ok(Some("form_post"))) || in_object() == Some(true)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> Parameters<'_> {
        Parameters::parse(text, QUERY_BYTES_MAX).unwrap()
    }

    fn demands(text: &str) -> Result<LoginDemands, ProtocolError> {
        LoginDemands::parse(&parse(text))
    }

    #[test]
    fn only_the_code_flow_with_the_openid_scope_is_accepted() {
        let valid = "response_type=code&scope=email+openid";
        assert_eq!(check_flow(&parse(&format!("{valid}&x=1&x=2"))), Ok(()));
        for (text, code) in [
            ("scope=openid".to_owned(), "invalid_request"),
            (
                "response_type=code+token".to_owned(),
                "unsupported_response_type",
            ),
            (
                "response_type=code&scope=openidx".to_owned(),
                "invalid_scope",
            ),
            (format!("{valid}&response_mode=fragment"), "invalid_request"),
            (format!("{valid}&state=a&state=a"), "invalid_request"),
            ("request=a.b.".to_owned(), "request_not_supported"),
            ("request_uri=urn:a".to_owned(), "request_uri_not_supported"),
        ] {
            assert_eq!(check_flow(&parse(&text)).unwrap_err().code, code, "{text}");
        }
    }

    #[test]
    fn pkce_challenge_must_be_s256_even_if_pkce_is_waived() {
        let challenge = format!("code_challenge={}", BASE64URL_NOPAD.encode(&[7; 32]));
        let valid = format!("{challenge}&code_challenge_method=S256");
        let read = |text: &str, is_waived: bool| read_challenge(&parse(text), is_waived);
        assert_eq!(read(&valid, false), Ok(Some(Digest([7; 32]))));
        assert_eq!(read("", true), Ok(None));
        assert!(read("", false).is_err());
        for text in [
            format!("{challenge}&code_challenge_method=plain"),
            format!("{challenge}A&code_challenge_method=S256"),
            "code_challenge_method=S256".to_owned(),
            challenge,
        ] {
            assert!(read(&text, true).is_err(), "{text}");
        }
    }

    #[test]
    fn prompt_and_max_age_limit_the_age_of_the_login() {
        let limit = |text: &str| demands(text).unwrap().max_age_ms;
        assert_eq!(limit("prompt=consent"), None);
        assert_eq!(limit("max_age=10"), Some(10_000));
        assert_eq!(limit("max_age=10&prompt=consent+login"), Some(0));
        assert_eq!(limit("prompt=select_account"), Some(0));
        assert_eq!(limit(&format!("max_age={}", u64::MAX)), Some(u64::MAX));
        assert!(demands("prompt=none").unwrap().is_silent);
        for text in ["prompt=none+login", "max_age=-1", "max_age=1.5"] {
            assert!(demands(text).is_err(), "{text}");
        }
    }

    #[test]
    fn acr_values_can_demand_a_passkey_or_any_phishing_resistant_login() {
        let factors = [
            Factor::Code,
            Factor::Card,
            Factor::Passkey,
            Factor::PasskeyAlone,
        ];
        for (values, expected) in [
            ("urn:tidemark:acr:passkey", [false, false, true, true]),
            ("phr", [false, true, true, true]),
            ("urn:tidemark:acr:otp", [true, false, true, true]),
            ("phr+urn:tidemark:acr:otp", [true; 4]),
            ("unknown", [true; 4]),
        ] {
            let demanded = demands(&format!("acr_values={values}")).unwrap();
            assert_eq!(
                factors.map(|factor| demanded.accepts(factor)),
                expected,
                "{values}"
            );
        }
    }

    #[test]
    fn known_acr_values_are_demanded_and_unknown_ones_are_ignored() {
        assert_eq!(demands("acr_values=1+2").unwrap().methods, METHODS);
        let card = demands("acr_values=1+urn:tidemark:acr:smartcard").unwrap();
        assert_eq!(card.methods, [Method::Smartcard]);
    }
}
