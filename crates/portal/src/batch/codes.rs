//! Issues the spoken codes of several users, and carries them to the page that shows them.

use proto::admin::v1::{IssueActivationCodeRequest, IssueActivationCodeResponse};
use serde::{Deserialize, Serialize};

use crate::web::{Failure, Login, Visit, format, unix_seconds};

/// The most accounts that the cluster lets one step-up cover.
pub(crate) const CODES_MAX: usize = 20;
/// The page that checks the selected users.
pub(crate) const CHECK_PATH: &str = "/dms/users/codes";
/// The page that shows their codes.
pub(crate) const ISSUED_PATH: &str = "/dms/users/issued-codes";
const COOKIE: &str = "spoken-codes";
/// The cookie only has to last for one redirect.
const COOKIE_SECONDS: i64 = 60;

pub(crate) fn check_url(user_ids: &[String]) -> String {
    format::url(CHECK_PATH, &[("users", &user_ids.join(" "))])
}

pub(crate) fn account_names(login: &Login, user_ids: &[String]) -> Vec<String> {
    let name = |id| format!("{}/users/{id}", login.participant());
    user_ids.iter().map(name).collect()
}

/// Issues the codes, or only asks which users would be refused.
pub(crate) async fn call(
    v: &Visit,
    login: &Login,
    user_ids: &[String],
    validate_only: bool,
) -> Result<IssueActivationCodeResponse, Failure> {
    let request = IssueActivationCodeRequest {
        names: account_names(login, user_ids),
        validate_only,
        ..Default::default()
    };
    v.call_as(&login.token, request).await
}

/// New codes, in an encrypted cookie. A step-up with a card must end in a redirect, and the cache
/// of double clicks must not hold a page with codes.
#[derive(Serialize, Deserialize)]
pub(crate) struct IssuedCodes {
    /// The administrator's resource name.
    issuer: String,
    saved: i64,
    /// When the codes expire, formatted.
    pub(crate) expires: String,
    /// Each user id, with its code.
    pub(crate) codes: Vec<(String, String)>,
}

impl IssuedCodes {
    /// Issues the codes, and keeps them for the next page.
    pub(crate) async fn issue(v: &Visit, login: &Login, users: &[String]) -> Result<(), Failure> {
        let issued = call(v, login, users, false).await?;
        let codes = issued.codes.into_iter().map(|code| code.second_half);
        let codes = Self {
            issuer: login.account.clone(),
            saved: unix_seconds(),
            expires: v.time(issued.expire_time),
            codes: users.iter().cloned().zip(codes).collect(),
        };
        v.store(COOKIE, &codes, Some(COOKIE_SECONDS))
    }

    /// Returns the codes that this administrator has just issued, and removes the cookie.
    pub(crate) fn take(v: &Visit, login: &Login) -> Option<Self> {
        let codes: Option<Self> = v.load(COOKIE);
        v.jar().remove(COOKIE);
        codes.filter(|codes| {
            codes.issuer == login.account
                && unix_seconds().saturating_sub(codes.saved) <= COOKIE_SECONDS
        })
    }
}
