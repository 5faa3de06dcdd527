//! Validates the `--repeat` and `--waive` decisions for must-repeat items.

use proto::operator::v1::{Answer, MustRepeat, MustRepeatAnswer};

use super::reason_required;
use crate::exit::Failure;
use crate::render::refusal::DECIDE_ITEMS;
use crate::render::sessions::unanswered_failure;

/// The flags that decide must-repeat items.
#[derive(Debug, Clone, Copy)]
pub(super) struct DecisionFlags<'f> {
    pub(super) repeat: &'f [String],
    pub(super) waive: &'f [String],
    pub(super) reason: Option<&'f str>,
}

/// Converts the flags to decisions. Every item needs one, and unknown items are refused.
pub(super) fn answers(
    pending: &[MustRepeat],
    flags: DecisionFlags<'_>,
) -> Result<Vec<MustRepeatAnswer>, Failure> {
    let items: Vec<&str> = pending.iter().map(|item| item.item.as_str()).collect();
    for given in flags.repeat.iter().chain(flags.waive) {
        if !items.contains(&given.as_str()) {
            return Err(Failure::usage(format!(
                "there is no pending item {given}; choose one from the ITEM column above"
            )));
        }
        if flags.repeat.contains(given) && flags.waive.contains(given) {
            return Err(Failure::usage(format!(
                "item {given} cannot be both repeated and waived; remove one of the flags"
            )));
        }
    }
    if !flags.waive.is_empty() && flags.reason.is_none() {
        return Err(reason_required("--waive"));
    }
    let unanswered: Vec<&str> = items
        .iter()
        .copied()
        .filter(|item| {
            let given = |list: &[String]| list.iter().any(|given| given == item);
            !given(flags.repeat) && !given(flags.waive)
        })
        .collect();
    if !unanswered.is_empty() {
        let waiting = pending
            .iter()
            .filter(|item| unanswered.contains(&item.item.as_str()));
        let what = format!(
            "undecided items: {}; nothing was changed",
            unanswered.join(", ")
        );
        return Err(unanswered_failure(what, waiting).next(DECIDE_ITEMS));
    }
    let why = flags.reason.unwrap_or_default();
    Ok(flags
        .repeat
        .iter()
        .map(|item| one(item, Answer::Repeat, ""))
        .chain(flags.waive.iter().map(|item| one(item, Answer::Waive, why)))
        .collect())
}

pub(super) fn one(item: &str, answer: Answer, reason: &str) -> MustRepeatAnswer {
    MustRepeatAnswer {
        item: item.to_owned(),
        answer: answer.into(),
        reason: reason.to_owned(),
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a test may fail loudly")]
mod tests {
    use clap::Parser as _;
    use serde_json::json;

    use super::*;
    use crate::commands::sessions::session::args::Rollover;
    use crate::exit::Exit;

    #[derive(clap::Parser)]
    struct CommandLine {
        #[command(flatten)]
        rollover: Rollover,
    }

    fn flags(more: &[&str]) -> Rollover {
        let given = ["rollover", "S2", "--profile", "p"];
        CommandLine::parse_from(given.iter().chain(more)).rollover
    }

    fn answers(flags: &Rollover, pending: &[MustRepeat]) -> Result<Vec<MustRepeatAnswer>, Failure> {
        let given = DecisionFlags {
            repeat: &flags.repeat,
            waive: &flags.waive,
            reason: flags.change.reason.as_deref(),
        };
        super::answers(pending, given)
    }

    fn preview() -> Vec<MustRepeat> {
        let item = |item: &str| MustRepeat {
            item: item.to_owned(),
            ..MustRepeat::default()
        };
        vec![item("7"), item("9")]
    }

    #[test]
    fn an_undecided_item_is_exit_3() {
        let refused = answers(&flags(&["--repeat", "7"]), &preview()).unwrap_err();
        assert_eq!(refused.exit, Exit::PreCheck);
        assert!(refused.what.contains("undecided items: 9"));
        assert_eq!(refused.reason.as_deref(), Some("MUST_REPEAT_UNANSWERED"));
        let details = json!(refused.details);
        assert_eq!(details.pointer("/items/0/item"), Some(&json!("9")));
        assert_eq!(details.pointer("/items/1"), None);
    }

    #[test]
    fn a_waiver_requires_a_reason() {
        let waive = ["--repeat", "7", "--waive", "9"];
        let refused = answers(&flags(&waive), &preview()).unwrap_err();
        assert_eq!(refused.exit, Exit::Usage);
        let given = answers(
            &flags(&[&waive[..], &["--reason", "found again"]].concat()),
            &preview(),
        );
        let given = given.unwrap();
        assert_eq!(given.len(), 2);
        assert!(given.iter().any(|answer| answer.reason == "found again"));
    }

    #[test]
    fn an_unknown_item_or_one_both_repeated_and_waived_is_refused() {
        for wrong in [
            &["--repeat", "8"][..],
            &["--repeat", "7", "--waive", "7", "--reason", "x"][..],
        ] {
            let refused = answers(&flags(wrong), &preview()).unwrap_err();
            assert_eq!(refused.exit, Exit::Usage);
        }
    }

    #[test]
    fn without_items_nothing_needs_an_answer() {
        assert!(answers(&flags(&[]), &[]).unwrap().is_empty());
    }
}
