//! Compares the portal's settings with those of the cluster.

use axum::http::StatusCode;
use proto::ErrorReason;
use proto::account::v1::{Method, Portal};
use proto::auth::v1::{Institution, ListLandingOptionsRequest, ListLandingOptionsResponse};
use proto::oidc::v1::GetKeySetRequest;

use super::Review;
use crate::cluster::{Deadline, is_closed};
use crate::config::Config;

pub(super) async fn review(config: &Config, review: &mut Review) {
    let (cluster, deadline) = (&config.cluster, Deadline::for_page());
    let origin = config.origin();
    let (landing, keys, back_end) = tokio::join!(
        Box::pin(cluster.read(ListLandingOptionsRequest::default(), deadline)),
        Box::pin(cluster.read(GetKeySetRequest { origin }, deadline)),
        Box::pin(cluster.check_back_end(deadline)),
    );
    // These are only warnings, because a portal is installed before its callers are registered.
    if let Err(error) = &back_end
        && error.is(ErrorReason::CallerNotRegistered)
    {
        review.warning("back_end", error.message());
    }
    let landing = match landing {
        Ok(landing) => landing,
        Err(error) => {
            let cause = error.message();
            let problem = format!("{cause}. So the settings were not compared with the cluster's");
            return review.warning("front_end", problem);
        }
    };
    if let Err(error) = &back_end
        && !error.is(ErrorReason::CallerNotRegistered)
        && !is_closed(error)
    {
        review.warning("back_end", error.message());
    }
    compare(config, &landing, review);
    // A portal for drills is an issuer of its own.
    if let Ok(keys) = keys
        && !landing.for_drills
    {
        issuers(config, &keys.client_issuers, review);
    }
    apis(config, review).await;
}

/// Checks a request without a token, which gets 401 from every registered API.
async fn apis(config: &Config, review: &mut Review) {
    let deadline = Deadline::for_page();
    for protected in &config.apis {
        let (id, api) = (&protected.id, &protected.api);
        let request = protected.check_request(config.origin(), "");
        let reply = Box::pin(config.cluster.read(request, deadline)).await;
        if reply.is_ok_and(|reply| reply.status == u32::from(StatusCode::BAD_REQUEST.as_u16())) {
            let problem = format!(
                "\"{id}\": the cluster has no API \"{api}\" for this portal, so every request \
                 would get 503; see `tidemark application list`"
            );
            review.mistake("application", problem);
        }
    }
}

pub(super) fn compare(config: &Config, landing: &ListLandingOptionsResponse, review: &mut Review) {
    if let Some(institution) = &landing.institution {
        scopes(config, institution, review);
        languages(config, institution, review);
    }
    let origin = config.origin();
    let origins = &landing.passkey_origins;
    if !origins.is_empty() && !origins.contains(&origin) {
        let effect = if landing.phishing_resistant_administrators {
            "nobody can use a passkey here, and administrators without a card cannot log in"
        } else {
            "nobody can use a passkey here"
        };
        let problem = format!("the policy's passkeys.origins lacks {origin}, so {effect}");
        review.warning("public_url", problem);
    }
    cards(config, landing, review);
    let registered = Vec::from_iter(landing.front_end_portals());
    for (portal, people) in [(Portal::Ccms, "users"), (Portal::Dms, "administrators")] {
        if !registered.contains(&portal) {
            let problem = format!(
                "its registration does not let {people} log in; see `tidemark caller list`"
            );
            review.warning("front_end", problem);
        }
    }
}

fn scopes(config: &Config, institution: &Institution, review: &mut Review) {
    for application in &config.applications {
        let (id, scope) = (&application.id, &application.scope);
        if !institution.scopes.iter().any(|known| known.scope == *scope) {
            let problem = format!(
                "\"{id}\": the cluster has no scope \"{scope}\", so every request would get 503; \
                 see `tidemark institution show`"
            );
            review.mistake("application", problem);
        }
    }
}

fn languages(config: &Config, institution: &Institution, review: &mut Review) {
    let catalogues = &config.brand.languages;
    for tag in &institution.languages {
        if !catalogues
            .iter()
            .any(|one| one.tag().eq_ignore_ascii_case(tag))
        {
            let problem =
                format!("the institution's language {tag} is left out: it has no {tag}.ftl");
            review.warning("texts", problem);
        }
    }
    // A browser that asks for no language gets the default.
    let default = catalogues.negotiate("").tag();
    if !(institution.languages.iter()).any(|tag| tag.eq_ignore_ascii_case(default)) {
        let problem =
            format!("{default} is not among the institution's languages, so it is never shown");
        review.mistake("brand.language", problem);
    }
}

fn cards(config: &Config, landing: &ListLandingOptionsResponse, review: &mut Review) {
    let is_offered = (landing.options.iter()).any(|option| option.method() == Method::Smartcard);
    let expected = format!("{}/card/return", config.origin());
    let Some(url) = landing.card_return_url.as_deref().filter(|_| is_offered) else {
        return;
    };
    if url
        .parse::<url::Url>()
        .is_ok_and(|url| url.as_str() == expected)
    {
        return;
    }
    let found = if url.is_empty() { "nothing" } else { url };
    let problem = format!(
        "smartcard logins cannot end here: a node's card_login.return_urls has {found} for this \
         front end, and needs {expected}"
    );
    review.warning("front_end", problem);
}

pub(super) fn issuers(config: &Config, issuers: &[String], review: &mut Review) {
    let origin = config.origin();
    if !issuers.is_empty() && !issuers.contains(&origin) {
        let problem = format!(
            "no OpenID Connect client can use this portal: their issuer is {}, not {origin}",
            issuers.join(" or ")
        );
        review.warning("public_url", problem);
    }
}
