//! `application register` and `application update`: one operator's approval of new settings.

use domain::access::approval::Act;
use domain::sso::application::Settings;
use proto::operator::v1::{
    ApplicationSettings, RegisterApplicationRequest, RegisterApplicationResponse,
};
use serde_json::json;
use server::convert::application::to_message;

use super::args::{Program, Register, Update};
use super::paste::ClientConfig;
use super::registry::{Entry, Registry};
use super::{edit, not_registered};
use crate::args::{Change, Connection};
use crate::commands::signing::progress;
use crate::commands::would;
use crate::exit::{Exit, Failure};
use crate::operator::Operator;
use crate::profile::Profile;
use crate::render::Output;

/// Approves the settings. With `update`, the flags change the registered ones.
pub(super) async fn run(
    flags: &Register,
    update: Option<&Update>,
    output: Output,
) -> Result<(), Failure> {
    let (id, change) = (flags.id.as_str(), &flags.change);
    let reason = change.required_reason()?;
    let node = Operator::connect(&flags.connection).await?;
    let seen = node.seen().await?;
    let registry = Registry::read(&node).await?;
    let known = registry.registered(id);
    let settings = new_settings(&registry, flags, update)?;
    let overlap_s = update.and_then(|update| update.overlap).map(edit::seconds);
    if let Some(program) = flags.print {
        ClientConfig::printable(&settings, program)?;
    }
    let new_secret = update.is_some_and(|update| update.new_secret);
    let act = settings.act(new_secret, overlap_s);
    if let Some(waiting) = registry.waiting(id).filter(|waiting| waiting.act() != act) {
        check_start_over(waiting, &act, flags, output)?;
    }
    show_changes(known, &settings, new_secret, overlap_s, output);
    let message = RegisterApplicationRequest {
        settings: Some(to_message(&settings)),
        new_secret,
        overlap_seconds: overlap_s.unwrap_or_default(),
        reason,
        ..Default::default()
    };
    let response = node.approve(message, (&act, &seen), change, output).await;
    let response = response.map_err(|failure| {
        let has_secret = settings.has_secret();
        match has_secret && failure.exit == Exit::Already && failure.next.is_none() {
            true => failure.next(format!(
                "if the secret is lost: tidemark application update {id} --new-secret --reason TEXT"
            )),
            false => failure,
        }
    })?;
    let verb = if update.is_some() {
        "update"
    } else {
        "register"
    };
    if change.dry_run {
        return would(output, &format!("approve: {verb} {id}"));
    }
    let operation = format!("{verb} {id}");
    report(&operation, &act, &settings, &response, flags.print, output)
}

/// Approves settings that another operator has approved, for `approval sign`.
pub(crate) async fn sign(
    settings: &Settings,
    new_secret: bool,
    overlap_s: Option<u32>,
    connection: &Connection,
    change: &Change,
    output: Output,
) -> Result<(), Failure> {
    let node = Operator::connect(connection).await?;
    let seen = node.seen().await?;
    let registry = Registry::read(&node).await?;
    let known = registry.registered(settings.id.as_str());
    show_changes(known, settings, new_secret, overlap_s, output);
    let act = settings.act(new_secret, overlap_s);
    let message = RegisterApplicationRequest {
        settings: Some(to_message(settings)),
        new_secret,
        overlap_seconds: overlap_s.unwrap_or_default(),
        reason: change.required_reason()?,
        ..Default::default()
    };
    let response = node.approve(message, (&act, &seen), change, output).await?;
    let verb = known.map_or("register", |_| "update");
    let operation = format!("{verb} {}", settings.id);
    if change.dry_run {
        return would(output, &format!("approve: {operation}"));
    }
    report(&operation, &act, settings, &response, None, output)
}

/// Prints the differences from the registered settings, and warns of their effects.
fn show_changes(
    known: Option<&Entry>,
    settings: &Settings,
    new_secret: bool,
    overlap_s: Option<u32>,
    output: Output,
) {
    let (id, act) = (&settings.id, settings.act(new_secret, overlap_s));
    if let Some(known) = known.filter(|known| known.act() != act) {
        output.note(&format!("changes to {id}:{}", known.differences(&act)));
    }
    let ends_secret = new_secret && overlap_s.is_none();
    for warning in edit::warnings(known.map(|known| &known.settings), settings, ends_secret) {
        output.note(&format!("warning: {warning}"));
    }
    if new_secret && known.is_some_and(|known| known.record.overlap_end_time.is_some()) {
        output.note("warning: the secret of the running overlap stops working at once");
    }
    if let Some(note) = edit::idle_note(settings) {
        output.note(&note);
    }
}

fn new_settings(
    registry: &Registry,
    flags: &Register,
    update: Option<&Update>,
) -> Result<Settings, Failure> {
    let id = flags.id.as_str();
    let known = registry.registered(id);
    // An existing client keeps its choice, so that repeating its registration changes nothing.
    let existing = known
        .filter(|known| !known.is_retired())
        .and_then(|known| known.settings.client.as_ref());
    let real_days = existing.is_none_or(|client| client.options.real_days);
    let apply_flags = |base: ApplicationSettings| -> Result<Settings, Failure> {
        let mut settings = edit::apply(base, flags, &registry.issuers(), real_days)?;
        if flags.client.confirm_logins.is_none()
            && let Some(client) = &mut settings.client
        {
            client.options.confirms_logins = client.confirms_by_default(existing)
                || existing.is_some_and(|old| old.options.confirms_logins);
        }
        Ok(settings)
    };
    let Some(update) = update else {
        let settings = apply_flags(edit::defaults(id))?;
        // Registering replaces every setting, so a forgotten flag would drop a rule.
        if let Some(known) = known.filter(|known| !known.is_retired() && known.settings != settings)
        {
            let differences = known.differences(&Act::Application(Box::new(settings), false));
            let problem = format!("{id} is already registered with other settings:{differences}");
            return Err(Failure::pre_check(problem).next(format!(
                "name only the changes: tidemark application update {id} FLAGS"
            )));
        }
        return Ok(settings);
    };
    let known = known.ok_or_else(|| not_registered(id))?;
    if known.is_retired() {
        let problem = format!("the client of {id} is retired, and an update would enable it again");
        return Err(Failure::pre_check(problem).next(format!(
            "to enable it, give all its settings: tidemark application register {id} FLAGS"
        )));
    }
    let mut settings = to_message(&known.settings);
    for setting in &update.clear {
        edit::clear(&mut settings, *setting);
    }
    apply_flags(settings)
}

/// Approving other settings discards the waiting approvals. An operator may correct their own
/// without a flag.
fn check_start_over(
    waiting: &Entry,
    act: &Act,
    flags: &Register,
    output: Output,
) -> Result<(), Failure> {
    let profile = Profile::read(&flags.connection.profile)?;
    let own = profile.operator(flags.connection.operator.as_deref())?.0;
    let approvers = &waiting.record.approvers;
    let problem = format!(
        "your settings (+) differ from those that {} approved (-):{}",
        approvers.join(", "),
        waiting.differences(act)
    );
    if !flags.start_over && approvers.iter().any(|by| by != own.as_str()) {
        return Err(Failure::pre_check(problem)
            .next("use the same settings, or add --start-over to discard that approval"));
    }
    output.note(&format!("{problem}\nthe count of approvals starts again"));
    Ok(())
}

fn report(
    operation: &str,
    act: &Act,
    settings: &Settings,
    response: &RegisterApplicationResponse,
    print: Option<Program>,
    output: Output,
) -> Result<(), Failure> {
    let (have, need) = (response.approval_count, response.needed_count);
    let is_done = have >= need;
    let config = ClientConfig::new(settings, &response.client_secret).filter(|_| is_done);
    let mut verdict = format!("{operation}: {}", progress(act, (have, need), &[]));
    if is_done && !response.client_secret.is_empty() {
        verdict.push_str(". The secret is shown only this once.");
    }
    let lines = config
        .as_ref()
        .zip(print)
        .map(|(config, program)| config.lines(program));
    let mut document = config
        .as_ref()
        .map_or_else(|| json!({}), |config| json!(config));
    if let Some(fields) = document.as_object_mut() {
        let own = [
            ("application", json!(settings.id)),
            ("approval_count", json!(have)),
            ("needed_count", json!(need)),
            ("done", json!(is_done)),
            ("approval_id", json!(act.id())),
            ("configuration", json!(lines)),
        ];
        fields.extend(own.map(|(key, value)| (key.to_owned(), value)));
    }
    if print.is_some() && !output.json() {
        // Stdout may be a configuration file.
        output.note(&verdict);
        return lines.map_or(Ok(()), |lines| output.data(&document, || lines));
    }
    output.data(&document, || match &config {
        Some(config) => format!("{verdict}\n{}", config.text()),
        None => verdict,
    })
}
