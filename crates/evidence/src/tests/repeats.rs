//! Tests of the claims about must-repeat items.

use domain::drill::repeats::RepeatFindings;
use domain::removal::Reply;
use domain::removal::ledger::Gap;

use super::fixture::{Drill, START};
use super::{claim_of, result_of};
use crate::Verdict;

fn repeated(findings: Option<RepeatFindings>) -> Drill {
    let mut drill = Drill::with_accounts(1);
    for reply in drill.final_record().replies.values_mut() {
        *reply = Reply::Repeated;
    }
    drill.repeats = findings;
    drill
}

fn one_repeat() -> RepeatFindings {
    RepeatFindings {
        repeated: 1,
        ..RepeatFindings::default()
    }
}

#[test]
fn a_repeat_that_no_node_checked_verifies_but_is_not_tested() {
    for findings in [None, Some(RepeatFindings::default())] {
        let report = repeated(findings).assess();
        assert_eq!(result_of(&report, "I13"), Verdict::NotTested);
        assert_eq!(report.verdict().1, "Completed; repeats not checked");
        assert_eq!(report.severity(), None);
    }
    assert_eq!(repeated(Some(one_repeat())).assess().verdict().1, "Passed");
}

#[test]
fn unlisted_items_count_as_unanswered_until_the_node_reports_their_answers() {
    for (waived, result, detail) in [
        (0, Verdict::Fail, "1 of 4 items"),
        (3, Verdict::Pass, "4 of 4 items"),
    ] {
        let mut drill = repeated(Some(RepeatFindings {
            waived,
            ..one_repeat()
        }));
        drill.final_record().evidence.as_mut().unwrap().unlisted = 3;
        let report = drill.assess();
        let claim = claim_of(&report, "must-repeat");
        assert_eq!((claim.result, claim.detail.as_str()), (result, detail));
        assert!(report.contents.notes.concat().contains("does not list: 3"));
    }
}

#[test]
fn the_report_states_the_period_of_a_gap() {
    let gap = Some(Gap {
        from: START,
        until: None,
    });
    let report = repeated(Some(RepeatFindings {
        gap,
        ..one_repeat()
    }))
    .assess();
    let expected = "from 2023-06-10 15:00:00+01:00 on may be missing. Nobody has accepted";
    assert!(report.contents.notes.concat().contains(expected));
}
