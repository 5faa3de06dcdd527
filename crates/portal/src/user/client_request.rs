//! An OpenID Connect client's authorization request, while the person logs in for it.
//!
//! The request travels encrypted in the login's destination. So the portal keeps no state, tabs do
//! not disturb each other, and nobody can move a start time to other parameters.

use proto::account::v1::Method;
use proto::auth::v1::{ListLandingOptionsRequest, ListLandingOptionsResponse};
use serde::{Deserialize, Serialize};

use crate::config::RESUME_PATH;
use crate::web::{Area, Failure, Visit};

const PURPOSE: &str = "authorization request";

/// An authorization request, and the login that the cluster requires for it.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct ClientRequest {
    /// The client's parameters, form-encoded. Only the cluster validates them.
    pub(crate) parameters: String,
    /// The application's area. This and the other fields are empty until the cluster reports them.
    pub(crate) area: Option<Area>,
    pub(crate) label: String,
    /// The only acceptable login method, if there is one.
    pub(crate) method: i32,
    /// Whether only a passkey or a card is acceptable.
    pub(crate) phishing_resistant: bool,
    pub(crate) login_hint: String,
    /// The cluster's time of the request's first arrival, in seconds and nanoseconds.
    pub(crate) start_time: Option<(i64, i32)>,
    /// The portal's time when the login was required, in seconds since 1970.
    pub(crate) issued: i64,
    /// The fingerprint of the browser's login at that time, which did not satisfy the request.
    pub(crate) refused_login: Option<String>,
}

impl ClientRequest {
    /// Decrypts the `request` parameter of a URL from `url`.
    pub(crate) fn decrypt(v: &Visit, text: &str) -> Option<Self> {
        v.config().cookie_keys.decrypt(PURPOSE, text)
    }

    /// Returns the request that the page's `next` parameter resumes, if any.
    pub(super) fn from_destination(v: &Visit) -> Option<Self> {
        let prefix = format!("{}{RESUME_PATH}?request=", v.base());
        Self::decrypt(v, v.destination().strip_prefix(&prefix)?)
    }

    pub(crate) fn area(&self) -> Area {
        self.area.unwrap_or(Area::Ccms)
    }

    /// Returns the page that sends this request to the cluster again.
    pub(crate) fn url(&self, v: &Visit) -> Result<String, Failure> {
        let text = v.config().cookie_keys.encrypt(PURPOSE, self);
        let text = text.ok_or(Failure::Internal("a request could not be encrypted"))?;
        Ok(format!(
            "{}{RESUME_PATH}?request={text}",
            self.area().base()
        ))
    }

    /// Whether the browser still has the login that did not satisfy the request.
    pub(super) fn has_refused_login(&self, v: &Visit) -> bool {
        v.login_cookie()
            .is_some_and(|cookie| self.refused_login == Some(cookie.fingerprint()))
    }

    /// Fetches the landing page's content, with only the options that the client accepts.
    pub(super) async fn landing_options(
        &self,
        v: &Visit,
    ) -> Result<ListLandingOptionsResponse, Failure> {
        let request = ListLandingOptionsRequest {
            portal: self.area().portal().into(),
            for_client: true,
        };
        let mut info = v.read(request).await?;
        if self.method != i32::from(Method::Unspecified) {
            info.options.retain(|option| option.method == self.method);
        }
        Ok(info)
    }
}
