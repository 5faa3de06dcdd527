//! `AuthService`: maps its RPCs to handlers, and serves the landing page and a person's own tokens.

pub(super) mod authenticators;
mod browser;
pub(super) mod canary;
pub(crate) mod change;
pub(crate) mod initiation;
pub(crate) mod login;
mod passwordless;
pub(crate) mod rehash;

use consensus::replication::line::Error as LineError;
use credential::secret::PASSWORD_LENGTH_MAX;
use domain::auth::attempts;
use domain::auth::factor::Method;
use domain::auth::institution::Offer;
use domain::auth::migration;
use domain::auth::portal::{LandingOption, Portal, SINGLE_SIGN_ON_OPTIONS};
use domain::auth::revocation;
use domain::auth::token::{Command, LogoutScope, Token};
use domain::sso::access;
use domain::{Answer, LineId, State, UnixMs};
use proto::auth::v1 as auth;
use texts::Languages;

use super::{paging, service};
use crate::convert;
use crate::convert::status::{Field, Refusal};
use crate::convert::text::{carry_notice, configured, translated};
use crate::edge::monitor::service::Service;
use crate::edge::request::RpcCall;
use crate::edge::veto::MainLineVeto;
use crate::edge::{self, Edge};
use crate::identity::Caller;

const PAGE_DEFAULT: usize = 50;
const PAGE_MAX: usize = 200;

service! {
    unary: [
        landing_options,
        login::begin,
        login::verify,
        login::resend,
        logout,
        initiation::request,
        initiation::begin,
        initiation::confirm,
        change::begin_step_up,
        change::verify_step_up,
        change::password,
        change::begin_replacement,
        change::confirm_replacement,
        own_tokens,
        end_own_tokens,
    ],
}

fn landing_option(languages: &Languages, offer: Offer<'_>) -> auth::LandingOption {
    let Offer {
        application,
        definition,
    } = offer;
    auth::LandingOption {
        option: definition.id.into(),
        portal: convert::portal(application.portal()).into(),
        method: convert::method(definition.method).into(),
        scopes: definition.scopes.clone(),
        label: Some(configured(
            languages,
            &format!("option-{}", String::from(definition.id)),
            &definition.label,
            &definition.label_zh_hant,
        )),
        application: application.id.clone(),
    }
}

/// Builds an option for a user's login to an OpenID Connect client, if its method is offered.
fn client_option(
    languages: &Languages,
    state: &State,
    option: LandingOption,
) -> Option<auth::LandingOption> {
    let settings = state.policy().institution();
    let scopes = settings.scopes(option);
    (!scopes.is_empty()).then(|| auth::LandingOption {
        option: option.id().to_owned(),
        portal: convert::portal(option.portal()).into(),
        method: convert::method(option.method()).into(),
        scopes: scopes.to_vec(),
        label: Some(match settings.name.as_str() {
            "" => translated(languages, &|t| t.applications.to_owned()),
            name => configured(languages, "name", name, &settings.name_zh_hant),
        }),
        application: String::new(),
    })
}

fn institution(languages: &Languages, state: &State) -> auth::Institution {
    let settings = state.policy().institution();
    let scopes = settings.applications.iter().flat_map(|application| {
        application.scopes.iter().map(move |scope| auth::Scope {
            scope: scope.id.clone(),
            application: application.id.clone(),
            portal: convert::portal(application.portal()).into(),
            label: Some(configured(
                languages,
                &format!("scope-{}", scope.id),
                &scope.label,
                &scope.label_zh_hant,
            )),
        })
    });

    auth::Institution {
        name: (!settings.name.is_empty())
            .then(|| configured(languages, "name", &settings.name, &settings.name_zh_hant)),
        languages: settings.languages.clone(),
        time_zone: state.calendar().zone.name().to_owned(),
        scopes: scopes.collect(),
    }
}

/// Returns the landing page's content. It is the same for all users.
async fn landing_options(
    edge: &Edge,
    call: RpcCall<auth::ListLandingOptionsRequest>,
) -> Result<auth::ListLandingOptionsResponse, Refusal> {
    let portal = convert::read_portal(call.body.portal)?;
    let (line, is_between_drills) = match call.is_shadow.then(|| edge.router().shadow_line(&call)) {
        None => (edge.router().serving_line(), false),
        // A drill's front end needs the institution's name and languages for its closed page.
        Some(Err(Refusal::ShadowClosed { .. })) => (edge.node().main(), true),
        Some(branch) => (branch?, false),
    };
    // If a promotion has made this node's main line obsolete, its landing page would be out of
    // date.
    if edge.router().superseded().is_some() {
        return Err(edge.router().line_error(&line, LineError::Stopped));
    }
    let state = line.state();
    let now = edge.now(&state);
    let service = match call.is_shadow {
        true => {
            let plan = state.open_session(now).ok().filter(|_| !is_between_drills);
            plan.map_or(Service::Closed(None), |plan| {
                Service::Served(plan.session.clone())
            })
        }
        false => Service::current(edge),
    };
    // Hide the login methods that are off for the whole service. Ignore per-account settings, which
    // this public page must not reveal.
    let anchors = edge.parts().anchors.get();
    let mut anchors = anchors.issuers().iter();
    let cards = anchors.any(|anchor| revocation::admit(&state, &anchor.id, now).is_ok());
    let is_shown = |option: LandingOption| {
        let method = option.method();
        !is_between_drills
            && portal.is_none_or(|portal| option.portal() == portal)
            && (cards || method != Method::Smartcard)
            && migration::admit(&state, method, now).is_ok()
    };
    let languages = &edge.parts().languages;
    let for_client = call.body.for_client;
    let offers = state.policy().institution().offers();
    let offers = offers
        .filter(|offer| !for_client || offer.application.portal() != Portal::Ccms)
        .filter(|offer| is_shown(offer.option()))
        .map(|offer| landing_option(languages, offer));
    let options = SINGLE_SIGN_ON_OPTIONS
        .into_iter()
        .filter(|option| for_client && is_shown(*option))
        .filter_map(|option| client_option(languages, &state, option))
        .chain(offers)
        .collect();
    let links = state.calendar().links_released(now, portal);
    let links = links.map(|link| auth::Link {
        link: link.id.to_string(),
        text: Some(configured(
            languages,
            &format!("link-{}", link.id),
            &link.text,
            link.text_zh_hant.as_deref().unwrap_or(&link.text),
        )),
        url: link.url.to_string(),
    });
    let support = edge.support();
    let policy = state.policy();
    let passkeys = policy.passkeys.as_deref();
    let (card_return_url, portals) = if let Caller::FrontEnd(id, portals) = &call.caller {
        let urls = edge.parts().card_urls.as_ref();
        (urls.and_then(|urls| urls.return_urls.get(id)), &portals[..])
    } else {
        (None, &[][..])
    };
    Ok(auth::ListLandingOptionsResponse {
        card_return_url: Some(card_return_url.cloned().unwrap_or_default()),
        front_end_portals: Vec::from_iter(
            portals.iter().map(|one| i32::from(convert::portal(*one))),
        ),
        options,
        session: session_window(languages, &state, &service),
        password_rules: Some(password_rules(languages, &state)),
        support: Some(auth::SupportContact {
            text: Some(configured(
                languages,
                "support",
                &support.english,
                &support.chinese,
            )),
        }),
        links: links.collect(),
        institution: Some(institution(languages, &state)),
        for_drills: call.is_shadow,
        passkey_origins: passkeys.map_or_else(Vec::new, |settings| settings.origins.clone()),
        self_service_reset: policy.self_service_reset,
        leaving_dates_enabled: true,
        recovery_codes_enabled: policy.recovery_codes,
        phishing_resistant_administrators: policy.phishing_resistant_administrators,
    })
}

fn password_rules(languages: &Languages, state: &State) -> auth::PasswordRules {
    let (min, max) = (
        crate::edge::factor::password_length_min(state),
        PASSWORD_LENGTH_MAX,
    );
    let history = state.policy().password_history;
    let text = translated(languages, &|t| {
        let rules = t.password_rules(&max.to_string(), &min.to_string());
        match history {
            0 => rules,
            1 => t
                .language
                .sentences(&[rules.as_str(), t.password_not_current]),
            _ => t
                .language
                .sentences(&[rules, t.password_history(&history.to_string())]),
        }
    });
    auth::PasswordRules {
        length_min: u32::try_from(min).unwrap_or_default(),
        length_max: u32::try_from(max).unwrap_or_default(),
        text: Some(text),
        history_count: history,
        failures_before_wait: attempts::FREE_FAILURES,
        first_wait: Some(convert::duration(attempts::first_wait_ms(state.policy()))),
    }
}

/// The session that is open, interrupted or next.
fn session_window(
    languages: &Languages,
    state: &State,
    service: &Service,
) -> Option<auth::SessionWindow> {
    let (session, primary) = (service.session()?, &state.primary()?.name);
    let carry = if session.centre == *primary {
        LineId::Main.carry()
    } else {
        domain::Carry::DiscardedAtRollover
    };

    Some(auth::SessionWindow {
        session: session.id.to_string(),
        centre: session.centre.to_string(),
        open_time: Some(convert::time(session.opens)),
        close_time: Some(convert::time(session.closes)),
        open: service.served().is_some(),
        interrupted: matches!(service, Service::Changing(_) | Service::Down(..)),
        carry_forward: convert::carry(carry).into(),
        notice: Some(translated(languages, &|t| {
            carry_notice(t, carry).to_owned()
        })),
    })
}

/// Ends the caller's token (R29).
async fn logout(
    edge: &Edge,
    call: RpcCall<auth::LogoutRequest>,
) -> Result<auth::LogoutResponse, Refusal> {
    let (key, _) = edge.begin_write(&call, &call.body.request_id, &call.body.client_address)?;
    let token = call.token()?;
    let line = edge.router().line(&call)?;
    let command = Command::End {
        token,
        which: LogoutScope::This,
    };
    edge.propose(&call, &line, Some(key), domain::Command::Token(command))
        .await?;
    Ok(auth::LogoutResponse {})
}

fn own_token(state: &State, token: &Token, current: bool, now: UnixMs) -> auth::OwnToken {
    let expiry = token.expiry(state);
    auth::OwnToken {
        token_id: token.id.to_string(),
        portal: convert::portal(token.option.portal()).into(),
        method: convert::method(token.method()).into(),
        channel: convert::channel(token.channel).into(),
        scopes: access::scopes(state, token, now),
        create_time: Some(convert::time(token.issued_at)),
        expire_time: Some(convert::time(expiry)),
        idle_expire_time: Some(convert::time(expiry.min(token.idle_until))),
        client_address: convert::text_or_empty(token.address),
        browser: token.browser.clone().unwrap_or_default(),
        current,
    }
}

async fn own_tokens(
    edge: &Edge,
    call: RpcCall<auth::ListOwnTokensRequest>,
) -> Result<auth::ListOwnTokensResponse, Refusal> {
    let size = convert::page_size(call.body.page_size, PAGE_DEFAULT, PAGE_MAX)?;
    let current_id = call.token()?;
    let (_, state) = edge.router().read_latest(&call).await?;
    let now = edge.now(&state);
    let current = call.live_token(&state, now)?;
    let veto = MainLineVeto::read(edge, &call).await?;
    if !veto.allows(&state, (&current.account, current.method()), now) {
        return Err(Refusal::TokenExpired);
    }
    let after = match call.body.page_token.as_str() {
        "" => None,
        text => Some(convert::read_digest(text, "page_token")?),
    };
    let mut tokens: Vec<&Token> = state.tokens().for_account(&current.account, now).collect();
    tokens.sort_by_key(|token| token.id);
    let matching = tokens
        .into_iter()
        .filter(|token| after.is_none_or(|after| token.id > after))
        .map(|token| own_token(&state, token, token.id == current_id, now));
    let (page, next_page_token) = paging::take(matching, size, |token| token.token_id.clone());
    let account = Some(current.account.clone());
    edge.reads()
        .record_for_account(&call, &state, "own", page.len(), account)?;
    Ok(auth::ListOwnTokensResponse {
        tokens: page,
        next_page_token,
    })
}

async fn end_own_tokens(
    edge: &Edge,
    call: RpcCall<auth::EndOwnTokensRequest>,
) -> Result<auth::EndOwnTokensResponse, Refusal> {
    let (key, _) = edge.begin_write(&call, &call.body.request_id, &call.body.client_address)?;
    let token = call.token()?;
    let which = match call.body.token_id.as_str() {
        "" => LogoutScope::All,
        text => {
            let id = convert::read_digest(text, "token_id");
            LogoutScope::One(id.map_err(|_| {
                Refusal::malformed(Field::Other("token_id"), "an id returned by ListOwnTokens")
            })?)
        }
    };
    let line = edge.router().line(&call)?;
    let command = Command::End { token, which };
    let command = domain::Command::Token(command);
    let applied = edge.propose(&call, &line, Some(key), command).await?;
    let Answer::TokensEnded { count } = applied.answer else {
        return Err(edge::unexpected(&applied.answer));
    };
    Ok(auth::EndOwnTokensResponse { ended_count: count })
}
