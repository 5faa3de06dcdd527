//! Prints why an account is suspended, for `account show` and for the checker of a resume.

use proto::account::v1::{Suspension, SuspensionCause};

use crate::render::{one_line, wire};

/// The cause, the actor and the time, without the typed reason.
pub(super) fn summary(suspension: &Suspension) -> String {
    let cause = match suspension.cause() {
        SuspensionCause::Theft => "REPORTED STOLEN by",
        SuspensionCause::Decision | SuspensionCause::Unspecified => "suspended by",
        SuspensionCause::LeavingDate => "suspended after the leaving date, approved by",
        SuspensionCause::Unused => "suspended as unused, by the",
        SuspensionCause::Import => "imported as suspended by",
        SuspensionCause::Repeat => "suspended in the repeat of a dropped removal by",
    };
    let at = wire::local(suspension.create_time.as_ref());
    format!("{cause} {}, {at}", suspension.actor)
}

/// One line for each suspension, each after a line break.
pub(super) fn lines(suspensions: &[Suspension]) -> String {
    let mut text = String::new();
    for one in suspensions {
        text.push('\n');
        text.push_str(&summary(one));
        if !one.reason.is_empty() {
            text.push_str(": ");
            text.push_str(&one_line(&one.reason));
        }
    }
    text
}

pub(super) fn documents(suspensions: &[Suspension]) -> Vec<serde_json::Value> {
    let document = |one: &Suspension| {
        serde_json::json!({
            "cause": one.cause().as_str_name(), "by": one.actor,
            "at": wire::local(one.create_time.as_ref()), "reason": one.reason,
        })
    };
    suspensions.iter().map(document).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn typed_reason_cannot_imitate_another_line() {
        let theft = Suspension {
            cause: SuspensionCause::Theft.into(),
            actor: "operator/ann".to_owned(),
            create_time: None,
            reason: "phished\nsuspended by nobody".to_owned(),
        };
        let text = lines(&[theft]);
        assert!(text.starts_with("\nREPORTED STOLEN by operator/ann"));
        assert!(text.contains(": phished") && text.trim().lines().count() == 1);
    }
}
