//! Shows the record behind an argument that is a digest, once it is known to have that digest.
//!
//! The other digests are computed by the operation's own command, from a file or from the rows that
//! it prints.

use domain::access::approval::Act;
use domain::access::policy::Policy;
use domain::auth::change::Reason;
use domain::auth::factor::Method;
use domain::directory::account::Class;
use domain::directory::change_request::{self, ChangeRequest};
use domain::directory::participant::Participant;
use domain::primitives::encoding;
use domain::schedule::calendar::{Initiation, Purpose, Session};
use domain::schedule::session::Plan;
use domain::{Digest, ParticipantId};
use serde::de::DeserializeOwned;

use super::entry::row;
use crate::exit::Failure;
use crate::render::{local_time, one_line};

/// Returns the lines that describe the content. They are empty if the operation has none.
pub(super) fn checked(act: &Act, content: &[u8]) -> Result<String, Failure> {
    match act {
        Act::Session(_, plan) => session(content, *plan),
        Act::Grant(terms) if !terms.is_standing() => session(content, terms.plan),
        Act::Participant(act) => act.seen.map_or(Ok(String::new()), |etag| {
            participant(content, &act.participant, etag)
        }),
        Act::ChangeRequest(..) => {
            let is_signed = |found: &ChangeRequest| found.approved_as() == *act;
            Ok(request(&read(content, "change request", is_signed)?))
        }
        Act::Policy(new, replaced) => policy(content, new, *replaced),
        Act::Promotion(_) => Ok(note("the logs' positions and digests are the nodes' word")),
        Act::Nodes(change) if change.tail.is_some() => {
            Ok(note("the list of lost writes is the node's word"))
        }
        Act::Grant(_)
        | Act::Nodes(_)
        | Act::Migration(_)
        | Act::Import(_)
        | Act::Register(_)
        | Act::DeleteCaller(_)
        | Act::Application(..)
        | Act::Client(_)
        | Act::Witness(_)
        | Act::Waiver(_)
        | Act::Recovery(_)
        | Act::Retention(_) => Ok(String::new()),
    }
}

fn note(text: &str) -> String {
    format!("\nnote: {text}")
}

fn read<T: DeserializeOwned>(
    content: &[u8],
    name: &str,
    is_signed: impl FnOnce(&T) -> bool,
) -> Result<T, Failure> {
    let found = encoding::decode::<T>(content).ok().filter(is_signed);
    found.ok_or_else(|| {
        let what =
            format!("the node's {name} is not the one that was approved; nothing was signed");
        Failure::pre_check(what).next("if it has changed, the first operator must approve it again")
    })
}

fn heading(name: &str) -> String {
    format!("\nthe {name}, checked against its digest")
}

fn session(content: &[u8], plan: Digest) -> Result<String, Failure> {
    let found: Session = read(content, "session", |found| Plan::digest_of(found) == plan)?;
    let purpose = match found.purpose {
        Purpose::Business => "business",
        Purpose::ConnectivityTest => "connectivity test",
        Purpose::Drill => "drill",
    };
    let word = |is_so: bool| if is_so { "yes" } else { "no" };
    let rules = format!(
        "business functions: {}; only enrolled firms: {}; two-factor set-up: {}",
        word(found.business_functions_open),
        word(found.enrolled_only),
        word(found.initiation == Initiation::Allow)
    );
    let rows = [
        ("session", Some(format!("{} at {}", found.id, found.centre))),
        ("purpose", Some(purpose.to_owned())),
        ("opens", Some(local_time::format(found.opens))),
        ("closes", Some(local_time::format(found.closes))),
        ("rules", Some(rules)),
        ("enrol by", found.enrol_by.map(|day| day.to_string())),
        ("title", found.title),
        ("source", found.source),
        ("refusal", found.not_enrolled_text),
        ("refusal", found.not_enrolled_text_zh_hant),
    ];
    Ok(table("session", rows))
}

fn table<const N: usize>(name: &str, rows: [(&str, Option<String>); N]) -> String {
    let rows = rows.into_iter();
    let rows = rows.filter_map(|(name, value)| Some(row(name, &value?)));
    std::iter::once(heading(name)).chain(rows).collect()
}

fn participant(content: &[u8], id: &ParticipantId, etag: Digest) -> Result<String, Failure> {
    let is_signed = |found: &Participant| found.id == *id && found.etag() == etag;
    let found = read(content, "participant", is_signed)?;
    let state = if found.active() {
        "active"
    } else {
        "suspended"
    };
    let rows = [
        ("state", Some(state.to_owned())),
        ("name", Some(found.title)),
    ];
    Ok(table("participant", rows))
}

/// Shows every setting, because `policy set` compares them with a policy that the node chooses.
fn policy(content: &[u8], new: &Policy, replaced: Option<Digest>) -> Result<String, Failure> {
    if let Some(replaced) = replaced {
        let is_signed = |found: &Policy| found.digest() == replaced;
        read(content, "current policy", is_signed)?;
    }
    let mut text = heading("policy");
    for line in to_toml(new)?.lines().filter(|line| !line.is_empty()) {
        text.push_str(&format!("\n  {}", one_line(line)));
    }
    text.push_str(&note(
        "the changes below are from the policy that the node reports",
    ));
    Ok(text)
}

pub(super) fn to_toml(policy: &Policy) -> Result<String, Failure> {
    toml::to_string(policy).map_err(|error| Failure::internal(error.to_string()))
}

fn describe_key(key: &domain::machine::key::NewKey) -> String {
    let kind = credential::jose::machine_key::type_name(&key.public);
    format!("{} ({kind}, until {})", key.id, key.last_day)
}

fn request(found: &ChangeRequest) -> String {
    use change_request::Act as Change;
    let method = |method: &Method| match method {
        Method::Smartcard => "the smartcard",
        Method::Otp => "two-factor login",
    };
    let change = match &found.act {
        Change::Create(_) => "create the account".to_owned(),
        Change::Resume => "resume the account".to_owned(),
        Change::Unlock(locked) => format!("unlock {}", method(locked)),
        Change::SetEmail(address) => format!("set the e-mail address {address}"),
        Change::RegisterCard { number, .. } => format!("register card {number}"),
        Change::ResetPassword => "reset the password".to_owned(),
        Change::ResetChannel => "reset the authenticators".to_owned(),
        Change::ResetBoth => "reset the password and the authenticators".to_owned(),
        Change::Delete => "delete the account".to_owned(),
        Change::AllowMethod(allowed) => format!("allow {}", method(allowed)),
        Change::GrantRole(role) => format!("grant the role {role}"),
        Change::AddKey(key) => format!("add the key {}", describe_key(key)),
        Change::ConfirmAccess(access) => format!("confirm the access: {}", access.describe()),
        Change::SetLeavingDate(Some(day)) => format!("set the leaving date {day}"),
        Change::SetLeavingDate(None) => "clear the leaving date".to_owned(),
    };
    let class = match found.class {
        Class::User => "user",
        Class::DelegatedAdmin => "delegated administrator",
        Class::Machine => "machine",
    };
    let cause = match found.change_reason {
        Reason::Routine => "routine",
        Reason::LostOrCompromised => "lost or compromised",
    };
    let new = if let Change::Create(new) = &found.act {
        Some(new)
    } else {
        None
    };
    let card = new.and_then(|new| new.card.as_ref());
    let roles = new.filter(|new| !new.roles.is_empty());
    let roles = roles.map(|new| Vec::from_iter(new.roles.iter().map(ToString::to_string)));
    let leaves_on = new.and_then(|new| new.leaves_on);
    let account = format!("{}, {class} of {}", found.account, found.participant);
    let rows = [
        ("account", Some(account)),
        ("change", Some(change)),
        (
            "cause",
            found.act.wants_change_reason().then(|| cause.to_owned()),
        ),
        ("name", new.map(|new| new.title.clone())),
        ("e-mail", new.and_then(|new| new.email.clone())),
        ("card", card.map(|(number, _)| number.to_string())),
        (
            "key",
            new.and_then(|new| new.key.as_deref()).map(describe_key),
        ),
        ("roles", roles.map(|roles| roles.join(" "))),
        ("leaves on", leaves_on.map(|day| day.to_string())),
        ("made by", Some(found.maker.to_string())),
        ("reason", Some(found.reason.clone())),
    ];
    table("change request", rows)
}
