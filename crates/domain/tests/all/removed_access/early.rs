//! The items of an open branch on the main line (I13; removed-access.md, "A removal during a drill").

use crate::world::*;
use domain::Command;
use domain::auth::change::Reason;
use domain::removal::{self, Reply, early, ledger};
use domain::schedule::session::{Act, Command as Step, Fencing};

/// Does what a node of the branch does before it responds.
fn send(main: &mut World, branch: &World) {
    let id = &early::session(&branch.state).unwrap().session.id;
    let rows = branch.rows.iter();
    let items = rows.filter_map(|row| early::missing_item(&main.state, id, row));
    for command in removal::record_commands(id, items.collect(), None) {
        main.done(&node(), command);
    }
}

fn is_held(main: &World) -> bool {
    main.state.is_held(main.state.account(&id("AU1")).unwrap())
}

fn item_count(main: &World) -> usize {
    ledger::items(&main.state, &session("S2"), 0).count()
}

#[test]
fn removal_holds_after_its_branch_is_lost_and_changes_no_account_i2_i13() {
    for version in [domain::apply::rules::V7, domain::state::RULES_VERSION] {
        let (mut main, mut branch) = drill_under(version);
        main.at(branch.now);
        branch.suspend(&operator("ann"), None, "AU1");
        let accounts = main.state.digests().account;
        send(&mut main, &branch);
        assert_eq!(main.state.digests().account, accounts);
        assert_eq!(main.state.holds().count(), 0, "it waits for the rollover");

        main.approve(Act::Resume(session("S2")));
        let resume = Step::Resume {
            session: session("S2"),
            fencing: Fencing::SplitBrainAccepted,
            reason: "west is lost".into(),
        };
        main.done(&operator("ann"), Command::Session(resume));
        assert!(is_held(&main));
        assert_eq!(main.state.holds().count(), 1);
        let history = ledger::history(&main.state, &session("S2")).unwrap();
        assert!(
            history.open_gap().is_some(),
            "later removals may be missing"
        );
    }
}

#[test]
fn rollover_lists_an_early_item_once_and_a_waiver_gives_the_access_back() {
    let (mut main, mut branch) = drill();
    main.at(branch.now);
    branch.suspend(&operator("ann"), None, "AU1");
    send(&mut main, &branch);
    let entries = main.log.len();
    send(&mut main, &branch);
    assert_eq!(main.log.len(), entries, "a stored item is not sent again");

    close_both(&mut main, &mut branch);
    let evidence = branch.evidence();
    let replies = waive(&evidence);
    main.roll_over(evidence, replies);
    assert_eq!(item_count(&main), 1);
    assert!(!is_held(&main));
}

#[test]
fn a_persons_repeated_changes_share_one_early_item() {
    let (mut main, mut branch) = drill();
    for (old, new) in [
        ("first", "second"),
        ("second", "third"),
        ("third", "fourth"),
    ] {
        let option = domain::auth::portal::LandingOption::OtpOnline;
        branch.login_later("AU1", option, old, None);
        let token = *branch.tokens.last().unwrap();
        branch.change_password(token, old, new, Reason::LostOrCompromised);
        main.at(branch.now);
        send(&mut main, &branch);
        assert_eq!(item_count(&main), 1);
    }
    close_both(&mut main, &mut branch);
    let evidence = branch.evidence();
    let replies = waive(&evidence);
    main.roll_over(evidence, replies);
    let id = session("S2");
    let replies: Vec<_> = ledger::items(&main.state, &id, 0)
        .map(|item| &item.reply)
        .collect();
    assert!(
        matches!(replies[..], [Some(Reply::Waived { .. })]),
        "{replies:?}"
    );
    assert_eq!(ledger::history(&main.state, &id).unwrap().unanswered, 0);
    let mut rows = main.state.rows();
    assert!(!rows.any(|row| matches!(row, domain::state::Row::Lasting(_))));
}
