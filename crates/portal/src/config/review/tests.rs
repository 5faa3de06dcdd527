//! Tests that each setting that cannot work is named, and that working ones are not.

use proto::account::v1::{Method, Portal};
use proto::auth::v1::{Institution, LandingOption, ListLandingOptionsResponse, Scope};

use super::*;
use crate::config::tests::{proxies, with_application};

const APPLICATION: &str = "https://login.example:8443/";

#[track_caller]
fn assert_only(found: &[ConfigError], expected: &str) {
    let found = Vec::from_iter(found.iter().map(ToString::to_string));
    assert_eq!(found.len(), usize::from(!expected.is_empty()), "{found:?}");
    assert!(found.concat().starts_with(expected), "{found:?}");
}

#[test]
fn each_setting_that_cannot_work_is_one_mistake() {
    type Change = fn(&mut Config);
    let cases: [(Change, &str); 12] = [
        (|_| {}, ""),
        (|it| it.health = Some(it.listen), ""),
        (
            |it| (it.health, it.metrics) = ("[::]:9".parse().ok(), "10.0.0.1:9".parse().ok()),
            "metrics.listen: health.listen already uses port 9",
        ),
        (
            |it| it.trusted_proxies = proxies(&["10.0.0.0/8"]),
            "trusted_proxies: `listen` is a loopback",
        ),
        (
            |it| it.trusted_proxies = proxies(&["127.0.0.0/8", "::ffff:10.0.0.1"]),
            "trusted_proxies: ::ffff:10.0.0.1 matches no connection; write 10.0.0.1",
        ),
        (
            |it| it.trusted_proxies = proxies(&["::1", "0.0.0.0"]),
            "trusted_proxies: 0.0.0.0 matches no connection",
        ),
        (
            |it| it.public_url = "https://login.example:10080".parse().unwrap(),
            "public_url: browsers refuse to connect to port 10080",
        ),
        (
            |it| it.public_url = "https://0.0.0.0".parse().unwrap(),
            "public_url: 0.0.0.0 names no host",
        ),
        (
            |it| it.applications[0].url = "https://login.example/account/".parse().unwrap(),
            "application: \"reports\": the portal itself needs /account/",
        ),
        (
            |it| it.applications[0].url = "https://login.example:6000/account/".parse().unwrap(),
            "application: \"reports\": browsers refuse",
        ),
        (
            |it| it.applications[0].name.en.clear(),
            "application: \"reports\": name is empty",
        ),
        (
            |it| it.brand.logo.bytes = "<svg><g/></svg>".into(),
            "brand.logo: no browser can show it: its <svg> element lacks xmlns",
        ),
    ];
    for (change, expected) in cases {
        let mut config = with_application(APPLICATION);
        change(&mut config);
        let review = Review::of_settings(&config);
        assert_only(&review.mistakes, expected);
        assert_only(&review.warnings, "");
    }
}

#[test]
fn translation_without_a_catalogue_is_a_warning() {
    let mut config = with_application(APPLICATION);
    for tag in ["zh-Hant", "zh-HK"] {
        config.brand.name.others.insert(tag.into(), "結算".into());
    }
    let review = Review::of_settings(&config);
    assert_only(&review.warnings, "brand.name: the zh-HK text");
}

fn matching_cluster() -> ListLandingOptionsResponse {
    ListLandingOptionsResponse {
        options: vec![LandingOption {
            method: Method::Smartcard.into(),
            ..LandingOption::default()
        }],
        institution: Some(Institution {
            languages: vec!["en".into()],
            scopes: vec![Scope {
                scope: "online-functions".into(),
                ..Scope::default()
            }],
            ..Institution::default()
        }),
        passkey_origins: vec!["https://login.example".into()],
        card_return_url: Some("https://login.example:443/card/return".into()),
        front_end_portals: vec![Portal::Ccms.into(), Portal::Dms.into()],
        ..ListLandingOptionsResponse::default()
    }
}

#[test]
fn each_feature_that_the_clusters_settings_disable_here_is_one_warning() {
    type Change = fn(&mut ListLandingOptionsResponse);
    let cases: [(Change, &str); 6] = [
        (|_| {}, ""),
        (
            |it| it.passkey_origins[0].push_str(":8443"),
            "public_url: the policy's passkeys.origins lacks https://login.example,",
        ),
        (
            |it| it.card_return_url = Some(String::new()),
            "front_end: smartcard logins cannot end here",
        ),
        (
            |it| it.card_return_url = Some("https://login.example/".into()),
            "front_end: smartcard logins cannot end here",
        ),
        (
            |it| it.front_end_portals.truncate(1),
            "front_end: its registration does not let administrators",
        ),
        (
            |it| it.institution.as_mut().unwrap().languages.push("fr".into()),
            "texts: the institution's language fr is left out",
        ),
    ];
    for (change, expected) in cases {
        let (mut landing, mut review) = (matching_cluster(), Review::default());
        change(&mut landing);
        policy::compare(&with_application(APPLICATION), &landing, &mut review);
        assert_only(&review.warnings, expected);
        assert_only(&review.mistakes, "");
    }
}

#[test]
fn default_language_must_be_one_of_the_institutions() {
    let (mut config, mut review) = (with_application(APPLICATION), Review::default());
    config.brand.languages = config.brand.languages.with_default("zh-Hant").unwrap();
    policy::compare(&config, &matching_cluster(), &mut review);
    assert_only(&review.mistakes, "brand.language: zh-Hant is not among");
}

#[test]
fn portal_that_is_no_clients_issuer_gets_a_warning() {
    for (issuers, expected) in [
        (&[][..], ""),
        (&["https://old.example", "https://login.example"], ""),
        (
            &["https://old.example"],
            "public_url: no OpenID Connect client",
        ),
    ] {
        let mut review = Review::default();
        let issuers = Vec::from_iter(issuers.iter().map(ToString::to_string));
        policy::issuers(&with_application(APPLICATION), &issuers, &mut review);
        assert_only(&review.warnings, expected);
    }
}
