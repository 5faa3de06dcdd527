//! Chooses the landing option for `login`.

use client::rpc;
use domain::auth::portal::LandingOption as PresetOption;
use proto::account::v1::{self as account, Method};
use proto::auth::v1::auth_service_client::AuthServiceClient;
use proto::auth::v1::{LandingOption, ListLandingOptionsRequest, Scope};

use super::args::Portal;
use super::{FrontEnd, failure};
use crate::exit::Failure;
use crate::render::local_time;

/// Returns the first option with a one-time code that matches the flags. Also adopts the cluster's
/// time zone, which only this response reports to a front end.
pub(super) async fn choose(front: &FrontEnd<'_>) -> Result<LandingOption, Failure> {
    let call = rpc!(AuthServiceClient::list_landing_options);
    let message = ListLandingOptionsRequest::default();
    let listed = front.pool.send(message, call).await;
    let listed = listed.map_err(|error| failure(&error, ""))?;
    let mut options = listed.options;
    options.retain(|option| option.method() == Method::Otp);

    let flags = front.flags;
    let institution = listed.institution.unwrap_or_default();
    local_time::set_zone(&institution.time_zone);
    let scopes = institution.scopes;
    let audience = flags.portal.unwrap_or_else(|| default_audience(&scopes));
    let (portal, preset, application) = match audience {
        Portal::Users => (account::Portal::Ccms, PresetOption::OtpOnline, "ccms"),
        Portal::Administrators => (account::Portal::Dms, PresetOption::OtpSecurity, "dms"),
    };
    let is_preset = scopes.iter().any(|one| one.application == application);
    if options.is_empty() && is_preset && flags.option.is_none() && flags.application.is_none() {
        // The method is off. BeginLogin reports since when, and audits the attempt.
        return Ok(LandingOption {
            option: preset.id().to_owned(),
            portal: portal.into(),
            ..LandingOption::default()
        });
    }
    let chosen = options
        .iter()
        .find(|option| match (&flags.option, &flags.application) {
            (Some(id), _) => option.option == *id,
            (None, Some(id)) => option.application == *id,
            (None, None) => option.portal() == portal,
        });
    chosen.cloned().ok_or_else(|| not_offered(&options))
}

/// Users, unless the institution has applications only for delegated administrators.
fn default_audience(scopes: &[Scope]) -> Portal {
    let is_administrative = |scope: &Scope| scope.portal() == account::Portal::Dms;
    if scopes.iter().all(is_administrative) {
        Portal::Administrators
    } else {
        Portal::Users
    }
}

fn not_offered(options: &[LandingOption]) -> Failure {
    if options.is_empty() {
        return Failure::pre_check("the cluster offers no login with a code")
            .next("check `tidemark method show` and `tidemark institution show`");
    }
    let offered: Vec<String> = options
        .iter()
        .map(|option| format!("{} (application {})", option.option, option.application))
        .collect();
    Failure::usage("the cluster offers no such login with a code")
        .next(format!("pass --option with one of: {}", offered.join(", ")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_default_audience_is_one_that_the_institution_has() {
        let [users, administrators] =
            [account::Portal::Ccms, account::Portal::Dms].map(|portal| Scope {
                portal: portal.into(),
                ..Scope::default()
            });
        let both = [administrators.clone(), users];
        assert_eq!(default_audience(&both), Portal::Users);
        assert_eq!(default_audience(&[administrators]), Portal::Administrators);
    }
}
