//! Lists the applications that admit a person.

use domain::ApplicationId;
use domain::auth::factor::Factor;
use domain::directory::account::Account;
use domain::sso::access::{self, Denial};
use domain::sso::application::Application;
use proto::oidc::v1 as wire;

use super::provider::{FrontEnd, Provider};
use crate::convert;
use crate::convert::status::Refusal;
use crate::edge::Edge;
use crate::edge::request::RpcCall;

pub(super) async fn list_own(
    edge: &Edge,
    call: RpcCall<wire::ListOwnApplicationsRequest>,
) -> Result<wire::ListOwnApplicationsResponse, Refusal> {
    let (front_end, body) = FrontEnd::from_call(call)?;
    let provider = Provider::read(edge, front_end, "").await?;
    let state = &*provider.state;
    let login = provider.usable_login(&body.access_token);
    let login = login.ok_or(Refusal::TokenExpired)?;
    let account = state.account(&login.account).ok_or(Refusal::TokenExpired)?;
    let describe = |own: &Application| describe(&provider, own, account, login.factor());
    let listed = &state.policy().institution().applications;
    let mut applications = Vec::new();
    for one in listed.iter().filter(|one| one.portal() == login.portal()) {
        let id = ApplicationId::parse(&one.id).ok();
        let entry = match id.and_then(|id| state.sso().application(&id)) {
            Some(own) => describe(own),
            None => Some(wire::OwnApplication {
                application: one.id.clone(),
                available: true,
                ..wire::OwnApplication::default()
            }),
        };
        let scopes = one.scopes.iter().map(|scope| scope.id.clone()).collect();
        applications.extend(entry.map(|entry| wire::OwnApplication { scopes, ..entry }));
    }
    for own in state.sso().applications() {
        let is_listed = listed.iter().any(|one| one.id == own.settings.id.as_str());
        if !is_listed
            && provider
                .latest(own)
                .client()
                .is_some_and(|one| !one.options.is_api)
        {
            applications.extend(describe(own));
        }
    }
    let has_client = state.sso().applications().any(|one| one.client().is_some());
    let email = account.email.as_ref();
    let email = email.filter(|_| has_client && account.confirmed_email().is_none());
    Ok(wire::ListOwnApplicationsResponse {
        applications,
        unconfirmed_email: convert::text_or_empty(email.map(|email| &email.address)),
        email_codes_from_time: email
            .filter(|email| !email.gets_codes(provider.now))
            .map(|email| convert::time(email.codes_from)),
    })
}

/// Describes a registered application, unless no login would get the person in.
fn describe(
    provider: &Provider<'_>,
    own: &Application,
    account: &Account,
    factor: Factor,
) -> Option<wire::OwnApplication> {
    let (settings, latest) = (&own.settings, provider.latest(own));
    let admits = |one: &Application| {
        let admitted = one.settings.admit(&provider.state, account, factor);
        matches!(admitted, Ok(()) | Err(Denial::Method | Denial::Phishable))
    };
    let url = latest.client().and_then(|client| client.url.clone());
    let mut clients = own.client().into_iter().chain(latest.client());
    let roles = access::roles(&provider.state, account, &settings.id);
    (admits(own) && admits(latest)).then(|| wire::OwnApplication {
        application: settings.id.to_string(),
        label: settings.label.clone(),
        url: url.unwrap_or_default(),
        scopes: Vec::new(),
        roles: roles.map(ToString::to_string).collect(),
        available: clients
            .all(|client| access::serves_client(&provider.state, &settings.id, client)),
    })
}
