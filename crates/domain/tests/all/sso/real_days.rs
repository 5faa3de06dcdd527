//! Clients in a business session at the secondary.

use domain::apply::rules::V6;

use super::*;

/// Returns the main line and a branch of this purpose, with open business functions. Only `WIKI`
/// is registered for real days, and no client for drills.
fn lines(purpose: &str) -> (World, World) {
    lines_under(V6, purpose)
}

fn lines_under(version: u32, purpose: &str) -> (World, World) {
    let timetable = TIMETABLE.replace(
        "\"connectivity-test\"",
        &format!("\"{purpose}\"\nbusiness_functions_open = true"),
    );
    let mut main = World::serving(&timetable, version, ("S1", SATURDAY_1800));
    for name in [WIKI, DESK] {
        register(
            &mut main,
            &with_client(name, |one| {
                (one.allow_drills, one.options.real_days) = (false, name == WIKI);
            }),
        );
    }
    let branch = open_branch(&mut main);
    (main, branch)
}

fn admission(name: &str) -> Command {
    Command::Sso(Sso::Admit {
        application: app(DESK),
        session: session(name),
        reason: "test".to_owned(),
    })
}

fn works(world: &mut World, client: &str) -> bool {
    let login = world.card_token("AU1");
    let new = request(world, login, client);
    authorize(world, &new) == DONE
}

#[test]
fn drill_is_no_real_day_even_with_open_business_functions() {
    let (_, mut branch) = lines("drill");
    branch.rejected(&operator("ann"), admission("S2"));
    assert!(!works(&mut branch, WIKI) && !works(&mut branch, DESK));
}

#[test]
fn two_operators_admit_a_client_until_the_rollover() {
    let (mut main, mut branch) = lines("business");
    assert!(works(&mut branch, WIKI));
    main.rejected(&operator("ann"), admission("S2"));
    branch.rejected(&operator("ann"), admission("S1"));
    for who in ["ann", "ann", "ben"] {
        assert!(!works(&mut branch, DESK));
        branch.done(&operator(who), admission("S2"));
    }
    assert!(works(&mut branch, DESK));
    let refused =
        |main: &World| client_login::refused_by_main(&branch.state, &main.state, branch.now).len();
    assert_eq!(refused(&main), 0);
    main.done(&operator("ann"), retirement(DESK));
    assert_eq!(refused(&main), 1);
    close_both(&mut main, &mut branch);
    main.done(&operator("ann"), roll_over(branch.evidence()));
    assert!(main.state.sso().applications().all(|one| !one.is_admitted));
}

#[test]
fn approval_of_an_admission_is_withdrawn_on_the_branch() {
    let (_, mut branch) = lines_under(domain::apply::rules::V8, "business");
    branch.done(&operator("ann"), admission("S2"));
    let act = domain::access::approval::Act::from_command(&branch.state, &admission("S2"));
    let withdrawal = domain::access::approval::Withdrawal {
        id: act.unwrap().id(),
        reason: "a mistake".to_owned(),
    };
    branch.done(&operator("ann"), Command::WithdrawApproval(withdrawal));
    branch.done(&operator("ben"), admission("S2"));
    assert!(!works(&mut branch, DESK));
}
