//! A person's own authenticators: the list, renaming, and the start of every other change.

pub(super) mod change;
pub(super) mod forgotten;
pub(super) mod holds;
pub(super) mod keep;
pub(super) mod last_method;
pub(super) mod passkey;
pub(super) mod recovery;

use askama::Template;
use axum::extract::Path;
use proto::account::v1::{Authenticator, Channel, Method, RecoveryCodes};
use proto::auth::v1::{
    ListOwnAuthenticatorsRequest, ListOwnAuthenticatorsResponse, RenameAuthenticatorRequest,
};
use proto::line::v1::CarryForward;
use proto::{ErrorReason, RequestField};

use super::flow::{AuthenticatorChange, Operation};
use super::setup::chosen_channel;
use super::step_up;
use crate::i18n::{AuthenticatorTexts, UserTexts};
use crate::web::{Failure, Login, Reply, Visit, Width, format};

/// The cluster's limits, so that the pages can explain them before a step-up.
const AUTHENTICATORS_MAX: usize = 10;
const NAME_CHARS_MAX: usize = 40;

/// The features that this portal can offer now.
#[derive(Clone, Copy, Default)]
pub(super) struct Features {
    /// Whether passkeys work at this portal's origin.
    pub(super) passkeys: bool,
    pub(super) recovery_codes: bool,
    pub(super) self_service_reset: bool,
    /// On a branch, passkeys cannot be created, and recovery codes neither created nor used.
    pub(super) on_branch: bool,
    /// Whether the policy requires a passkey or a card of everybody in this area.
    pub(super) refuses_codes: bool,
}

impl Features {
    pub(super) async fn read(v: &Visit) -> Self {
        let Some(info) = v.info().await else {
            return Self::default();
        };
        Self {
            passkeys: info.passkey_origins.contains(&v.config().origin()),
            recovery_codes: info.recovery_codes_enabled,
            self_service_reset: info.self_service_reset && !info.for_drills,
            on_branch: info.session.as_ref().is_some_and(|session| {
                session.open && session.carry_forward() == CarryForward::DiscardedAtRollover
            }),
            refuses_codes: info.phishing_resistant_administrators && v.is_dms(),
        }
    }

    /// The login knows its line, whereas the service information can be a second old.
    async fn for_login(v: &Visit, login: &Login) -> Self {
        Self {
            on_branch: login.on_branch,
            ..Self::read(v).await
        }
    }
}

#[derive(Template)]
#[template(path = "user/authenticators.html")]
struct ListPage<'a> {
    v: &'a Visit,
    t: &'a UserTexts,
    p: &'a AuthenticatorTexts,
    can: Features,
    rows: Vec<Row>,
    holds: Vec<holds::HoldNote>,
    is_full: bool,
    has_email: bool,
    needs_half: bool,
    codes: RecoveryCodes,
    codes_created: String,
}

#[derive(Template)]
#[template(path = "user/authenticator.html")]
struct ItemPage<'a> {
    v: &'a Visit,
    t: &'a UserTexts,
    p: &'a AuthenticatorTexts,
    title: &'a str,
    row: Row,
    is_removal: bool,
    /// Why it cannot be removed.
    obstacle: Option<&'static str>,
    /// Whether rollover repeats a removal.
    is_repeated: bool,
}

struct Row {
    url: String,
    /// The name that the person chose; it may be empty.
    title: String,
    name: String,
    kind: &'static str,
    added: String,
    last_used: String,
}

impl Row {
    fn new(v: &Visit, one: &Authenticator) -> Self {
        let kind = format::method(v.common(), Method::Otp, one.channel());
        Self {
            url: format!("{}/{}", list_url(v), one.authenticator_id),
            title: one.title.clone(),
            name: match one.title.as_str() {
                "" => kind.to_owned(),
                title => title.to_owned(),
            },
            kind,
            added: v.time(one.create_time),
            last_used: v.time(one.last_use_time),
        }
    }
}

pub(super) fn list_url(v: &Visit) -> String {
    format!("{}/account/authenticators", v.base())
}

pub(super) async fn list(
    v: &Visit,
    login: &Login,
) -> Result<ListOwnAuthenticatorsResponse, Failure> {
    let request = ListOwnAuthenticatorsRequest::default();
    v.call_as(&login.token, request).await
}

fn has(own: &ListOwnAuthenticatorsResponse, channel: Channel) -> bool {
    let mut all = own.authenticators.iter();
    all.any(|one| one.channel() == channel)
}

/// Returns the advice to create recovery codes; empty if there is none to give.
pub(super) async fn reminder(
    v: &Visit,
    login: &Login,
    own: &ListOwnAuthenticatorsResponse,
) -> &'static str {
    let can = Features::for_login(v, login).await;
    if !can.recovery_codes || can.on_branch || login.needs_setup {
        return "";
    }
    let p = AuthenticatorTexts::get(v.language());
    match own.recovery_codes.unwrap_or_default() {
        codes if codes.voided => p.codes_voided,
        codes if codes.unused_count == 0 && !own.authenticators.is_empty() => p.codes_none,
        _ => "",
    }
}

pub(super) async fn show(v: Visit) -> Reply {
    let login = v.login().await?;
    if login.needs_setup {
        // That page leads to the set-up.
        return Ok(v.redirect(&format!("{}/account", v.base())));
    }
    let (can, own) = (
        Features::for_login(&v, &login).await,
        list(&v, &login).await?,
    );
    let p = AuthenticatorTexts::get(v.language());
    let (has_email, has_passkey) = (has(&own, Channel::Email), has(&own, Channel::Passkey));
    let codes = own.recovery_codes.unwrap_or_default();
    let rows = own.authenticators.iter().map(|one| Row::new(&v, one));
    let page = ListPage {
        v: &v,
        t: UserTexts::get(v.language()),
        p,
        can,
        rows: rows.collect(),
        holds: holds::HoldNote::list(&v, &own.holds, &own.authenticators),
        is_full: own.authenticators.len() >= AUTHENTICATORS_MAX,
        has_email,
        needs_half: own.phishing_resistant_required && !login.by_card && !has_passkey,
        codes_created: v.time(codes.create_time),
        codes,
    };
    v.page(p.title, Width::Wide, &page).await
}

/// Starts adding an authenticator. Foreseeable refusals come before the step-up.
pub(super) async fn start_addition(v: Visit) -> Reply {
    let (login, channel) = (v.login().await?, chosen_channel(&v));
    let can = Features::for_login(&v, &login).await;
    let (own, p) = (
        list(&v, &login).await?,
        AuthenticatorTexts::get(v.language()),
    );
    let is_passkey = channel == Channel::Passkey;
    let refusals = [
        (is_passkey && !can.passkeys, p.passkeys_off),
        (is_passkey && can.on_branch, p.passkey_on_branch),
        (channel == Channel::Email && has(&own, channel), p.exists),
        (own.authenticators.len() >= AUTHENTICATORS_MAX, p.limit),
    ];
    if let Some((_, text)) = refusals.into_iter().find(|(applies, _)| *applies) {
        return Err(Failure::Invalid(text));
    }
    let change = AuthenticatorChange::Add {
        channel: channel.into(),
        is_guarded: is_passkey && own.phishing_resistant_required,
    };
    begin(&v, &login, change).await
}

pub(super) async fn start_recovery_codes(v: Visit) -> Reply {
    let login = v.login().await?;
    if let Some(text) = recovery::refusal(&v, Features::for_login(&v, &login).await) {
        return Err(Failure::Invalid(text));
    }
    begin(&v, &login, AuthenticatorChange::CreateRecoveryCodes).await
}

pub(super) async fn start_removal(v: Visit, Path(id): Path<String>) -> Reply {
    let login = v.login().await?;
    let (_, obstacle) = find(&v, &login, &id).await?;
    if let Some(text) = obstacle {
        return Err(Failure::Invalid(text));
    }
    begin(&v, &login, AuthenticatorChange::Remove { id }).await
}

async fn begin(v: &Visit, login: &Login, change: AuthenticatorChange) -> Reply {
    step_up::begin(v, login, Operation::Authenticators(change), list_url(v)).await
}

/// Returns one of the person's authenticators, and the reason why it cannot be removed, if any.
async fn find(v: &Visit, login: &Login, id: &str) -> Result<(Row, Option<&'static str>), Failure> {
    // Only a card login shows the portal that the person has a card.
    let needs_passkey = Features::read(v).await.refuses_codes && !login.by_card;
    let all = list(v, login).await?.authenticators;
    let found = all.iter().find(|one| one.authenticator_id == id);
    let found = found.ok_or(Failure::NotFound)?;
    let p = AuthenticatorTexts::get(v.language());
    Ok((
        Row::new(v, found),
        removal_obstacle(p, &all, found, needs_passkey),
    ))
}

fn removal_obstacle(
    p: &AuthenticatorTexts,
    all: &[Authenticator],
    one: &Authenticator,
    needs_passkey: bool,
) -> Option<&'static str> {
    if all.len() == 1 {
        return Some(p.last);
    }
    let passkeys = all
        .iter()
        .filter(|other| other.channel() == Channel::Passkey);
    let is_only_passkey = one.channel() == Channel::Passkey && passkeys.count() == 1;
    (needs_passkey && is_only_passkey).then_some(p.last_passkey)
}

pub(super) async fn show_rename(v: Visit, Path(id): Path<String>) -> Reply {
    show_item(&v, &id, false).await
}

pub(super) async fn show_removal(v: Visit, Path(id): Path<String>) -> Reply {
    show_item(&v, &id, true).await
}

async fn show_item(v: &Visit, id: &str, is_removal: bool) -> Reply {
    let login = v.login().await?;
    let (row, obstacle) = find(v, &login, id).await?;
    let p = AuthenticatorTexts::get(v.language());
    let page = ItemPage {
        v,
        t: UserTexts::get(v.language()),
        p,
        title: if is_removal { p.remove_title } else { p.rename },
        row,
        is_removal,
        obstacle,
        is_repeated: login.on_branch && !v.is_for_drills(),
    };
    v.page(page.title, Width::Narrow, &page).await
}

pub(super) async fn rename(v: Visit, Path(id): Path<String>) -> Reply {
    let login = v.login().await?;
    let request = RenameAuthenticatorRequest {
        authenticator_id: id,
        title: chosen_name(&v)?,
        ..Default::default()
    };
    let renamed = v.call_as(&login.token, request).await;
    renamed.map_err(|failure| beside_name(&v, failure))?;
    Ok(v.done(&list_url(&v), AuthenticatorTexts::get(v.language()).renamed))
}

/// Returns the form's name for an authenticator, which may be empty.
pub(super) fn chosen_name(v: &Visit) -> Result<String, Failure> {
    let name = v.field("title").trim();
    if name.chars().count() > NAME_CHARS_MAX {
        let text = AuthenticatorTexts::get(v.language()).bad_name;
        return Err(Failure::field("title", text));
    }
    Ok(name.to_owned())
}

/// Shows the cluster's refusal of a name beside its field.
pub(super) fn beside_name(v: &Visit, failure: Failure) -> Failure {
    if v.field("title").is_empty() {
        return failure;
    }
    let text = AuthenticatorTexts::get(v.language()).bad_name;
    let failure = failure.beside(ErrorReason::Malformed(RequestField::Title), "title", text);
    failure.beside(ErrorReason::BadValues, "title", text)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::i18n::Language;

    #[test]
    fn only_passkey_is_kept_where_codes_are_refused() {
        let p = AuthenticatorTexts::get(Language::english());
        let all = [Channel::Authenticator, Channel::Passkey].map(|channel| Authenticator {
            channel: channel.into(),
            ..Default::default()
        });
        let [app, key] = &all;
        assert_eq!(removal_obstacle(p, &all, key, true), Some(p.last_passkey));
        assert_eq!(removal_obstacle(p, &all, key, false), None);
        assert_eq!(removal_obstacle(p, &all, app, true), None);
    }
}
