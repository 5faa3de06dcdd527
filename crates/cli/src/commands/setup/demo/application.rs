//! The OpenID Connect client that `demo --serve` and `dev` register.

use domain::State;
use domain::sso::application::Settings;
use proto::account::v1::Portal;
use proto::operator::v1::{ApplicationSettings, ClientSettings};
use server::convert::application::read_settings;

use crate::exit::Failure;

/// The usual callbacks of oauth2-proxy, Apache and Spring Security on a developer's machine.
const REDIRECT_URIS: [&str; 5] = [
    "http://localhost:4180/oauth2/callback",
    "http://127.0.0.1:4180/oauth2/callback",
    "http://localhost/protected/redirect_uri",
    "http://localhost:8080/protected/redirect_uri",
    "http://localhost:8080/login/oauth2/code/tidemark",
];

/// Returns the client's settings. They are validated here, before any node starts.
pub(crate) fn settings(issuer: String, own_uris: &[String]) -> Result<Settings, Failure> {
    let own = own_uris.iter().cloned();
    let usual = REDIRECT_URIS.map(str::to_owned).into_iter();
    let message = ApplicationSettings {
        application: "demo-app".to_owned(),
        label: "Demo application".to_owned(),
        portal: Portal::Ccms.into(),
        roles: vec!["approver".to_owned(), "viewer".to_owned()],
        client: Some(ClientSettings {
            issuer,
            redirect_uris: own
                .chain(usual.filter(|uri| !own_uris.contains(uri)))
                .collect(),
            waive_pkce: true,
            allow_drills: true,
            ..ClientSettings::default()
        }),
        ..ApplicationSettings::default()
    };
    let invalid = |problem: String| Failure::usage(problem).next("correct --redirect-uri");
    let settings = read_settings(&message).map_err(invalid)?;
    match settings.problems(&State::default()).as_slice() {
        [] => Ok(settings),
        problems => Err(invalid(problems.join("\n  "))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_demo_client_takes_a_valid_redirect_uri_and_refuses_another() {
        let with = |uri: &str| settings("http://localhost:8400".to_owned(), &[uri.to_owned()]);
        let client = with("http://localhost:3000/back").unwrap().client.unwrap();
        assert_eq!(client.redirect_uris[0], "http://localhost:3000/back");
        assert_eq!(client.redirect_uris[1..], REDIRECT_URIS);
        let failure = with("http://app.example/back").unwrap_err();
        assert!(failure.what.contains("must use https"), "{failure}");
    }
}
