//! Finds a person's mail and the next code of their app, and issues their spoken code.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use client::rpc;
use credential::keys::associated::AssociatedData;
use credential::otp::app::App;
use domain::auth::factor::Channel;
use domain::auth::{totp as steps, used_steps};
use domain::directory::account::{Account, login_name};
use domain::{AccountId, State, UnixMs};
use proto::admin::v1::IssueActivationCodeRequest;
use proto::admin::v1::account_service_client::AccountServiceClient;

use super::controls::ControlError;
use super::samples;
use crate::commands::setup::demo::mailbox::{self, Mail};
use crate::commands::setup::demo::operators::{Operators, settled};
use crate::exit::Failure;
use crate::poll::Poller;
use crate::profile::Profile;
use drill::scenario;

/// How long a mail may follow the response that promised it.
const MAIL_WAIT: Duration = Duration::from_secs(1);
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// Only this many of the latest mails are searched.
const SEARCHED_MAX: usize = 20_000;
/// The first two operators chose the people's addresses, so they may not issue spoken codes.
const ISSUING_OPERATOR: usize = 3;

/// Looks a person up as a login does: by user id or login name.
pub(super) fn person<'a>(state: &'a State, id: &str) -> Result<&'a Account, ControlError> {
    let found = login_name::find(state, id);
    found.ok_or_else(|| ControlError::not_found(format!("nobody has the user id {id}")))
}

/// A code of an app.
pub(super) struct AppCode {
    pub(super) code: String,
    /// When its time step begins, which may be in the future.
    pub(super) valid_from: UnixMs,
}

/// Returns the first code from `now` on that is neither spent nor paused, if the person has an app.
pub(super) fn next_app_code(
    profile: &Profile,
    state: &State,
    account: &Account,
    now: UnixMs,
) -> Result<Option<AppCode>, Failure> {
    let channels = account.otp.iter().flat_map(|otp| otp.authenticators());
    let apps = channels.filter_map(|(_, channel)| match channel {
        Channel::Authenticator { seed, last_step } => Some((seed, *last_step)),
        Channel::Email | Channel::Passkey(_) => None,
    });
    let (seeds, used): (Vec<_>, Vec<_>) = apps.unzip();
    let Some(seed) = seeds.first() else {
        return Ok(None);
    };
    let floor = used_steps::window_of(state, &account.id, now).floor;
    let spent = used.into_iter().fold(floor, u64::max);
    let step = steps::step(now).max(spent.saturating_add(1));

    let failed = |error: &dyn std::fmt::Display| {
        Failure::internal(format!("cannot compute the code: {error}"))
    };
    let seed = samples::keyring(profile)?.decrypt(seed, &AssociatedData::seed(&account.id));
    let app = App::from_bytes(&seed.map_err(|error| failed(&error))?);
    let code = app.map_err(|error| failed(&error))?.code(step);
    Ok(Some(AppCode {
        code: code.map_err(|error| failed(&error))?.text().to_owned(),
        valid_from: UnixMs(step.saturating_mul(steps::STEP_MS)),
    }))
}

/// Issues a spoken code at the serving centre, under the rules that bind any operator.
pub(super) async fn issue_spoken_code(
    operators: &Operators,
    centre: &str,
    account: &Account,
) -> Result<String, ControlError> {
    let nodes = scenario::pool(operators.connections.operator_number(ISSUING_OPERATOR)?);
    let nodes = nodes.in_centre(centre);
    let issued = settled(|| {
        let message = IssueActivationCodeRequest {
            request_id: operators.clock.request_id(),
            name: server::convert::account_name(&account.participant, account.class, &account.id),
            ..IssueActivationCodeRequest::default()
        };
        nodes.send(message, rpc!(AccountServiceClient::issue_activation_code))
    });
    match issued.await {
        Ok(issued) => Ok(issued.second_half),
        Err(refused) if refused.reason.is_some() => Err(ControlError::conflict(format!(
            "an operator cannot issue a spoken code for {}: {}",
            account.id, refused.what
        ))),
        Err(failure) => Err(failure.into()),
    }
}

/// The kinds of mail that a control looks for.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum MailFilter {
    Any,
    WithCode,
}

/// The mail that each control last returned for each person.
#[derive(Default)]
pub(super) struct Inboxes(BTreeMap<(AccountId, MailFilter), PathBuf>);

impl Inboxes {
    /// Returns the person's last mail. A node writes a mail just after it responds, so this waits
    /// briefly for one that it has not returned before.
    pub(super) async fn last(
        &mut self,
        profile: &Profile,
        account: &Account,
        filter: MailFilter,
    ) -> Result<Mail, ControlError> {
        let id = &account.id;
        let address = account.email.as_ref();
        let address = address.and_then(|email| input::email::wire_form(&email.address));
        let address = address.map(|address| address.to_string());
        let address = address
            .ok_or_else(|| ControlError::not_found(format!("{id} has no e-mail address")))?;
        let folders = profile.file().mailboxes.iter();
        let folders: Vec<PathBuf> = folders.map(|folder| profile.path(folder)).collect();
        let is_wanted = |mail: &Mail| {
            mail.to.trim_matches(['<', '>']) == address
                && (filter == MailFilter::Any || !mail.code.is_empty())
        };
        let key = (id.clone(), filter);
        let (mut poller, mut last) = (Poller::new(MAIL_WAIT, POLL_INTERVAL), None);
        // An older mail may be unread too, so always leave the node a moment.
        tokio::time::sleep(5 * POLL_INTERVAL).await;
        while poller.tick().await {
            let mut mails = mailbox::newest_first(&folders).take(SEARCHED_MAX);
            last = mails.find(is_wanted);
            if last.iter().any(|mail| self.0.get(&key) != Some(&mail.path)) {
                break;
            }
        }
        let mail = last.ok_or_else(|| {
            ControlError::not_found(match filter {
                MailFilter::Any => format!("{id} has no mail"),
                MailFilter::WithCode => format!("{id} has no app, and no code was mailed yet"),
            })
        })?;
        self.0.insert(key, mail.path.clone());
        Ok(mail)
    }
}
