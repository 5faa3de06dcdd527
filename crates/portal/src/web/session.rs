//! The two login areas, and the cookie that holds a login.

use proto::account::v1::{Channel, Method, Portal};
use proto::auth::v1::Institution;
use proto::line::v1::CarryForward;
use proto::token::v1::Introspection;
use serde::{Deserialize, Serialize};

use super::cookies::CookieJar;
use super::format;
use crate::keys::{CookieKeys, fingerprint};

/// The scope that every live login has. It is the only one of a login for an OpenID Connect client.
pub(crate) const LOGIN_SCOPE: &str = "openid";

/// The users' pages at `/`, or the delegated administrators' at `/dms`. Each has its own login.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Area {
    Ccms,
    Dms,
}

impl Area {
    pub(crate) fn from_path(path: &str) -> Self {
        if path == "/dms" || path.starts_with("/dms/") {
            Self::Dms
        } else {
            Self::Ccms
        }
    }

    pub(crate) fn from_portal(portal: Portal) -> Option<Self> {
        [Self::Ccms, Self::Dms]
            .into_iter()
            .find(|area| area.portal() == portal)
    }

    /// Returns the area whose logins can have the scope, or `None` if the cluster has no such scope.
    pub(crate) fn from_scope(scope: &str, institution: Option<&Institution>) -> Option<Self> {
        let mut scopes = institution?.scopes.iter();
        Self::from_portal(scopes.find(|known| known.scope == scope)?.portal())
    }

    /// The prefix of the area's paths.
    pub(crate) fn base(self) -> &'static str {
        self.pick("", "/dms")
    }

    /// The landing page.
    pub(crate) fn home(self) -> &'static str {
        self.pick("/", "/dms")
    }

    /// The page that follows a login.
    pub(crate) fn start(self) -> &'static str {
        self.pick("/account", "/dms/home")
    }

    pub(crate) fn portal(self) -> Portal {
        self.pick(Portal::Ccms, Portal::Dms)
    }

    pub(super) fn cookie(self) -> &'static str {
        self.pick("ccms", "dms")
    }

    pub(super) fn pick<T>(self, ccms: T, dms: T) -> T {
        match self {
            Self::Ccms => ccms,
            Self::Dms => dms,
        }
    }
}

/// What the browser holds of a login. Only the cluster knows whether it is still active.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct LoginCookie {
    pub(crate) token: String,
    /// The account's resource name.
    pub(crate) account: String,
    pub(crate) scopes: Vec<String>,
    pub(crate) needs_setup: bool,
    /// The person's and the firm's name at the time of the login.
    pub(crate) name: String,
    pub(crate) firm: String,
    /// The name by which the person knows the account: the login name, or else the user id.
    pub(crate) user_name: String,
}

impl LoginCookie {
    /// Whether a typed name is this account's user id or login name.
    pub(crate) fn has_name(&self, typed: &str) -> bool {
        let names = [format::last_segment(&self.account), &self.user_name];
        names
            .iter()
            .any(|name| name.to_uppercase() == typed.to_uppercase())
    }

    pub(crate) fn read(jar: &CookieJar, keys: &CookieKeys, area: Area) -> Option<Self> {
        keys.decrypt(area.cookie(), jar.get(area.cookie())?)
    }

    pub(crate) fn fingerprint(&self) -> String {
        fingerprint(&[self.token.as_bytes()])
    }
}

/// A login that the cluster has just confirmed.
pub(crate) struct Login {
    pub(crate) token: String,
    /// The account's resource name.
    pub(crate) account: String,
    pub(crate) scopes: Vec<String>,
    pub(crate) needs_setup: bool,
    pub(crate) name: String,
    pub(crate) firm: String,
    /// See `LoginCookie::user_name`.
    pub(crate) known_name: String,
    /// Whether this administrator's account must not administer: an auditor, or hotline staff.
    pub(crate) is_staff: bool,
    /// The roles in the application whose scope was checked.
    pub(crate) roles: Vec<String>,
    pub(crate) by_card: bool,
    pub(crate) by_passkey: bool,
    /// False after a connectivity-test login.
    pub(crate) functions_open: bool,
    pub(crate) on_branch: bool,
    /// When the login ends at the latest.
    pub(crate) ends: Option<prost_types::Timestamp>,
}

impl Login {
    pub(crate) fn new(cookie: LoginCookie, token: Introspection) -> Self {
        Self {
            known_name: cookie.user_name,
            is_staff: token.staff,
            token: cookie.token,
            needs_setup: cookie.needs_setup,
            name: cookie.name,
            firm: cookie.firm,
            by_card: token.method() == Method::Smartcard,
            by_passkey: token.channel() == Channel::Passkey,
            functions_open: token.function_status.is_empty(),
            on_branch: token.carry_forward() == CarryForward::DiscardedAtRollover,
            ends: token.expire_time,
            account: token.account,
            scopes: token.scopes,
            roles: token.roles,
        }
    }

    pub(crate) fn user_id(&self) -> &str {
        format::last_segment(&self.account)
    }

    pub(crate) fn participant_id(&self) -> &str {
        self.account.split('/').nth(1).unwrap_or_default()
    }

    /// The resource name of the person's firm.
    pub(crate) fn participant(&self) -> String {
        format!("participants/{}", self.participant_id())
    }
}
