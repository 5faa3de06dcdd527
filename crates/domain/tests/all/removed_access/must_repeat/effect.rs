//! The evidence's own check of each repeat's effect (I13).

use super::*;
use domain::drill::repeats::{RepeatCheck, RepeatFindings};
use domain::removal;

fn findings(main: &World) -> RepeatFindings {
    let mut check = RepeatCheck::new(&main.state, &session("S2"));
    main.rows.iter().for_each(|row| check.add(row));
    check.finish()
}

fn repeat_all(main: &mut World, evidence: Evidence) {
    let items = evidence
        .must_repeat
        .iter()
        .map(|item| item.sequence)
        .collect();
    roll_over_automatically(main, evidence);
    assert_eq!(findings(main).unanswered, 1);
    let history = session("S2");
    main.done(
        &operator("ann"),
        Command::Removal(removal::Command::Repeat { history, items }),
    );
}

fn one_repeat() -> RepeatFindings {
    RepeatFindings {
        repeated: 1,
        ..RepeatFindings::default()
    }
}

#[test]
fn check_fails_a_suspension_in_place_of_a_reset_and_passes_the_real_repeat() {
    for act in [
        Act::Delete,
        Act::ResetBoth,
        Act::ResetPassword,
        Act::ResetChannel,
        email(),
    ] {
        for version in [rules::V5, rules::V6] {
            let (mut main, mut branch) = drill_under(version);
            branch.apply_change_for("AU1", act.clone(), Reason::LostOrCompromised);
            close_both(&mut main, &mut branch);
            let evidence = branch.evidence();
            main.suspend(&operator("ann"), None, "AU1");
            if version == rules::V5 {
                let item = evidence.must_repeat[0].sequence;
                main.roll_over(evidence, repeated(item));
            } else {
                repeat_all(&mut main, evidence);
            }
            let suspended = findings(&main);
            let expected = (1, u64::from(version == rules::V5));
            assert_eq!((suspended.repeated, suspended.failed), expected, "{act:?}");
            main.start("day-2023-06-12", MONDAY_0800);
            main.apply_change("AU1", Act::Resume);
            assert_eq!(findings(&main), suspended, "{act:?}");
        }
    }
}

#[test]
fn only_a_resume_after_the_repeat_explains_an_active_account() {
    let (mut main, mut branch) = drill();
    branch.suspend(&operator("ann"), None, "AU1");
    close_both(&mut main, &mut branch);
    repeat_all(&mut main, branch.evidence());
    assert_eq!(findings(&main), one_repeat());
    main.start("day-2023-06-12", MONDAY_0800);
    main.apply_change("AU1", Act::Resume);
    assert_eq!(
        findings(&main),
        RepeatFindings {
            granted_again: 1,
            ..one_repeat()
        }
    );
    main.rows.reverse();
    assert_eq!(findings(&main).failed, 1);
}

#[test]
fn repeated_revocation_list_is_found_in_force() {
    let (mut main, mut branch) = drill();
    let list = Box::new(revocation_list(1, 2, branch.now, &[3]));
    branch.done(&operator("ann"), Command::SetRevocationList(list));
    close_both(&mut main, &mut branch);
    repeat_all(&mut main, branch.evidence());
    assert_eq!(findings(&main), one_repeat());
}
