//! The choice of the authenticators to keep, in a recovery or after a password was compromised.

use proto::account::v1::{Channel, Method};

use crate::user::flow::ExistingAuthenticator;
use crate::web::{Visit, format};

/// The checkbox for an authenticator that the person may keep.
pub(in crate::user) struct KeepChoice<'a> {
    pub(in crate::user) field: String,
    pub(in crate::user) name: &'a str,
    pub(in crate::user) kind: &'a str,
    pub(in crate::user) added: String,
    pub(in crate::user) is_kept: bool,
}

impl<'a> KeepChoice<'a> {
    pub(in crate::user) fn new(v: &Visit, one: &'a ExistingAuthenticator) -> Self {
        let channel = Channel::try_from(one.channel).unwrap_or(Channel::Unspecified);
        let kind = format::method(v.common(), Method::Otp, channel);
        let seconds = one.added;
        Self {
            field: keep_field(one),
            name: if one.name.is_empty() {
                kind
            } else {
                one.name.as_str()
            },
            kind,
            added: v.time(Some(prost_types::Timestamp { seconds, nanos: 0 })),
            is_kept: one.is_kept || v.is_chosen(&keep_field(one), "yes", ""),
        }
    }
}

fn keep_field(one: &ExistingAuthenticator) -> String {
    format!("keep-{}", one.id)
}

/// Copies the ticks from the submitted form.
pub(in crate::user) fn read_ticks(v: &Visit, existing: &mut [ExistingAuthenticator]) {
    for one in existing {
        one.is_kept = !v.field(&keep_field(one)).is_empty();
    }
}

pub(in crate::user) fn kept_ids(existing: &[ExistingAuthenticator]) -> Vec<String> {
    let kept = existing.iter().filter(|one| one.is_kept);
    kept.map(|one| one.id.clone()).collect()
}
