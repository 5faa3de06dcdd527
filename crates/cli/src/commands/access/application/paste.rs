//! The values that an application needs to reach the provider, ready to paste.

use domain::sso::application::Settings;
use domain::sso::client::{Authentication, Client};
use serde::Serialize;

use super::args::Program;
use crate::exit::Failure;

const SCOPES: &str = "openid profile email";
const RESOURCE_SERVER: &str = "spring.security.oauth2.resourceserver.opaquetoken";
const SECRET_PLACEHOLDER: &str = "PASTE_THE_CLIENT_SECRET";

/// One client's side of the configuration. It has no `Debug`, because it may hold the secret.
#[derive(Serialize)]
pub(crate) struct ClientConfig<'a> {
    issuer: &'a str,
    discovery_url: String,
    client_id: &'a str,
    /// Known only to the command that created it.
    client_secret: Option<&'a str>,
    scopes: &'static str,
    redirect_uris: &'a [String],
    #[serde(skip)]
    client: &'a Client,
}

impl<'a> ClientConfig<'a> {
    /// Returns `None` for an application without a client. An empty `secret` is unknown.
    pub(crate) fn new(settings: &'a Settings, secret: &'a str) -> Option<Self> {
        let client = settings.client.as_ref()?;
        Some(Self {
            issuer: &client.issuer,
            discovery_url: format!("{}/.well-known/openid-configuration", client.issuer),
            client_id: settings.id.as_str(),
            client_secret: (!secret.is_empty()).then_some(secret),
            scopes: SCOPES,
            redirect_uris: &client.redirect_uris,
            client,
        })
    }

    /// Like `new`, for `--print`, whose lines are for a client with a secret.
    pub(super) fn printable(settings: &'a Settings, program: Program) -> Result<Self, Failure> {
        if settings.client.iter().any(|one| one.options.is_api)
            && !matches!(program, Program::Spring)
        {
            return Err(Failure::usage("for an API, --print supports only spring")
                .next("run the command without --print"));
        }
        let config = Self::new(settings, "");
        let config = config.filter(|it| it.client.authentication == Authentication::Secret);
        config.ok_or_else(|| {
            Failure::usage(format!(
                "--print is for a client with a secret, and {} has none",
                settings.id
            ))
            .next("run the command without --print")
        })
    }

    /// The values as a table for people.
    pub(crate) fn text(&self) -> String {
        let secret = self
            .client_secret
            .unwrap_or(match self.client.authentication {
                Authentication::Secret => "(unchanged)",
                Authentication::Keys(_) => "(none; use private_key_jwt)",
                Authentication::None => "(none; a public client)",
            });
        if self.client.options.is_api {
            return format!(
                "introspection  {}/oauth2/introspect\nclient id      {}\nclient secret  {secret}",
                self.issuer, self.client_id
            );
        }
        let pkce = if self.client.waive_pkce {
            "optional"
        } else {
            "required"
        };
        format!(
            "issuer         {}\ndiscovery URL  {}\nclient id      {}\nclient secret  {secret}\n\
             scopes         {SCOPES}\nPKCE           S256, {pkce}\nredirect URIs  {}",
            self.issuer,
            self.discovery_url,
            self.client_id,
            self.redirect_uris.join("\n               "),
        )
    }

    /// The provider's lines in a program's syntax. No value needs escaping: ids, secrets and
    /// registered URLs contain no spaces, quotes or backslashes.
    pub(super) fn lines(&self, program: Program) -> String {
        let (issuer, discovery, id) = (self.issuer, &self.discovery_url, self.client_id);
        let secret = self.client_secret.unwrap_or(SECRET_PLACEHOLDER);
        let usual_path = match program {
            Program::Apache => "/redirect_uri",
            Program::Oauth2Proxy => "/oauth2/callback",
            Program::Spring => "/login/oauth2/code/",
        };
        let usual = self
            .redirect_uris
            .iter()
            .find(|uri| uri.contains(usual_path));
        let redirect = usual
            .or(self.redirect_uris.first())
            .map_or("", String::as_str);
        let provider = "spring.security.oauth2.client.provider.tidemark";
        let registration = "spring.security.oauth2.client.registration.tidemark";
        match program {
            Program::Spring if self.client.options.is_api => format!(
                "{RESOURCE_SERVER}.introspection-uri={issuer}/oauth2/introspect\n\
                 {RESOURCE_SERVER}.client-id={id}\n\
                 {RESOURCE_SERVER}.client-secret={secret}"
            ),
            Program::Apache => format!(
                "OIDCProviderMetadataURL {discovery}\n\
                 OIDCClientID {id}\n\
                 OIDCClientSecret {secret}\n\
                 OIDCRedirectURI {redirect}\n\
                 OIDCScope \"{SCOPES}\"\n\
                 OIDCPKCEMethod S256\n\
                 OIDCRemoteUserClaim sub\n\
                 OIDCSessionType server-cache\n\
                 OIDCRefreshAccessTokenBeforeExpiry 240 logout_on_error"
            ),
            // oauth2-proxy identifies people by its e-mail claim, and `sub` has no domain.
            Program::Oauth2Proxy => format!(
                "provider = \"oidc\"\n\
                 oidc_issuer_url = \"{issuer}\"\n\
                 client_id = \"{id}\"\n\
                 client_secret = \"{secret}\"\n\
                 redirect_url = \"{redirect}\"\n\
                 scope = \"{SCOPES}\"\n\
                 code_challenge_method = \"S256\"\n\
                 oidc_email_claim = \"sub\"\n\
                 email_domains = [\"*\"]\n\
                 oidc_groups_claim = \"roles\"\n\
                 cookie_refresh = \"1m\"\n\
                 cookie_expire = \"15m\""
            ),
            Program::Spring => format!(
                "{provider}.issuer-uri={issuer}\n\
                 {provider}.user-name-attribute=sub\n\
                 {registration}.client-id={id}\n\
                 {registration}.client-secret={secret}\n\
                 {registration}.redirect-uri={redirect}\n\
                 {registration}.scope={}\n\
                 # For refreshes and back-channel logout, see deploy/oidc/spring.\n\
                 # Spring Security 7 sends PKCE S256. Version 6 needs \
                 OAuth2AuthorizationRequestCustomizers.withPkce().",
                SCOPES.replace(' ', ",")
            ),
        }
    }
}
