//! Removed access stays removed after a promotion with loss (I13).

use client::rpc;
use domain::removal::{AccessTarget, RemovedAccess};
use proto::token::v1::token_service_client::TokenServiceClient;
use tests::calls::send;
use tests::cast::{CARD, CHAN, LAU, LEE, NG, TAM, WONG};
use tests::cluster::{EAST, WEST};
use tests::login::By;

use super::harness::*;
use crate::cluster::{Cluster, PRIMARY, SECONDARY, until, until_ok};
use crate::exit::LOSS;
use crate::failover::killed::{PrimaryState, promote};
use crate::grpc_clients::GrpcClients;

const GAP: &str = "may work again";

pub(super) fn degrade(cluster: &mut Cluster) {
    cluster.wait_until_protected();
    cluster.kill(&SECONDARY);
    suspend_without_secondary(cluster);
}

fn suspend_without_secondary(cluster: &Cluster) {
    change(cluster, &format!("account suspend {} --node 1", CHAN.id));
}

fn approve(cluster: &Cluster, who: &str, primary: PrimaryState) -> String {
    let mut printed = String::new();
    until_ok("the promotion is approved", || {
        let (code, text) = cluster.operator(&promote(who, primary));
        printed.clone_from(&text);
        [0, LOSS].contains(&code).then_some(()).ok_or(text)
    });
    printed
}

pub(super) fn promote_west(cluster: &Cluster, second: &str) -> String {
    for node in SECONDARY {
        wait_for(cluster, &format!("status --nodes --node {node}"), "epoch 1");
    }
    approve(cluster, "alice", PrimaryState::Dead);
    approve(cluster, second, PrimaryState::Dead)
}

pub(super) fn fail_over(cluster: &mut Cluster, second: &str) {
    cluster.kill(&PRIMARY);
    cluster.spawn(&SECONDARY);
    let text = promote_west(cluster, second);
    assert!(
        text.contains(GAP) && text.contains("--audit FILE"),
        "{text}"
    );
}

fn role_works(grpc: &GrpcClients) -> bool {
    let front = grpc.cluster.front_at(WEST);
    let login = grpc
        .cluster
        .log_in_at(&front, &LAU, LAU.card_option(), CARD, By::Card);
    let Ok(token) = grpc.runtime.block_on(login) else {
        return false;
    };
    let back: Vec<_> = grpc
        .cluster
        .back()
        .iter()
        .filter(|at| at.node == 4)
        .cloned()
        .collect();
    let message = token.introspection_request(token.scope(), false);
    let response = send(&back, &message, rpc!(TokenServiceClient::introspect_token));
    format!("{:?}", grpc.runtime.block_on(response)).contains("viewer")
}

#[test]
fn five_removals_are_held_once_one_old_node_returns_and_outlast_reinstatement_i13() {
    let (mut cluster, grpc) = start();
    grpc.runtime.block_on(grpc.cluster.sets_up_app(&WONG));
    let clients = ["trading", "wiki"].map(|id| register_client(&cluster, id));
    approve_twice(&cluster, "application register ccms --role viewer");
    let roles = save(
        &cluster,
        "roles.csv",
        format!("user_id,role\n{},ccms/viewer\n", LAU.id),
    );
    approve_twice(&cluster, &format!("account import-roles {roles}"));
    let shown = run(&cluster, &format!("account show {}", WONG.id));
    let app = shown["account"]["authenticators"][0]["id"]
        .as_str()
        .unwrap();

    degrade(&mut cluster);
    change(
        &cluster,
        &format!("account remove-role {} ccms/viewer", LAU.resource()),
    );
    change(
        &cluster,
        &format!("account revoke-authenticator {} {app}", WONG.resource()),
    );
    change(&cluster, "application retire trading");
    approve_twice(&cluster, "application update wiki --new-secret");
    for person in [&LEE, &NG] {
        change(
            &cluster,
            &format!("account suspend {} --as carol", person.id),
        );
    }
    change(&cluster, "caller retire operator/carol");
    wait_for(&cluster, "audit list --node 1", "CallerRetired");
    // The old primary must stop, although it has retired one of the signers.
    fail_over(&mut cluster, "carol");
    let tried = || {
        [
            card_works(&grpc, WEST, &CHAN),
            role_works(&grpc),
            app_works(&grpc, WEST, &WONG),
            secret_works(&grpc, WEST, &clients[0]),
            secret_works(&grpc, WEST, &clients[1]),
        ]
    };
    until("west serves", || card_works(&grpc, WEST, &TAM));
    assert_eq!(tried(), [true; 5], "the gap is real");
    assert_prints(&cluster, "status", GAP);
    assert_prints(&cluster, "doctor", GAP);
    let (_, answer) = history(&cluster, "promotion");
    approve_twice(&cluster, &format!("{answer} --accept-gap"));
    assert!(!printed(&cluster, "status").contains(GAP));

    cluster.spawn(&[1]);
    wait_for(
        &cluster,
        "status --nodes --node 4",
        "operator/carol is on hold",
    );
    assert_eq!(tried(), [false; 5]);
    assert!(card_works(&grpc, WEST, &WONG), "only the app is held");
    assert!(
        history(&cluster, "promotion").0["gap"].is_object(),
        "one node is no majority"
    );
    cluster.operator(&words(&format!("{answer} --repeat-all --as carol")));
    assert_eq!(history(&cluster, "promotion").0["held"], 8);

    cluster.spawn(&[2, 3]);
    for node in PRIMARY {
        wait_for(
            &cluster,
            &format!("status --nodes --node {node}"),
            "this node has stopped",
        );
    }
    until("the gap closes", || {
        history(&cluster, "promotion").0["gap"].is_null()
    });
    let reinstate = "centre reinstate --centre east --node 4 --confirm east --reason test";
    assert_prints(
        &cluster,
        reinstate,
        "8 dropped removals of access are on hold",
    );
    run(&cluster, &format!("{reinstate} --as bob"));

    let waive = format!("{answer} --waive-all --actor operator/carol");
    change(&cluster, &waive);
    assert!(!card_works(&grpc, WEST, &LEE));
    assert_eq!(
        change(&cluster, &format!("{waive} --as bob"))["answered"],
        2
    );
    assert!(card_works(&grpc, WEST, &LEE));
    assert_eq!(run(&cluster, &format!("{answer} --repeat-all"))["held"], 0);
    assert_eq!(tried(), [false; 5]);
    assert!(!printed(&cluster, "status --nodes --node 4").contains("on hold"));

    // The signed report counts the waived items too, and checks the effect of each repeat.
    let report = crate::drill_runs::evidence::centre_report(&cluster, &["--node", "4"], LOSS);
    for (id, detail) in [("must-repeat", "8 of 8 items"), ("I13", "6 repeats")] {
        let mut claims = report["claims"].as_array().unwrap().iter();
        let claim = claims.find(|claim| claim["id"] == id).unwrap();
        assert_eq!(claim["detail"], detail);
        assert_eq!(claim["result"], "PASS");
    }
    cluster.expect(&words("audit verify --node 4"), 0, &[]);
}

#[test]
fn removals_of_a_fenced_primary_are_held_when_the_promotion_returns_i13() {
    let (cluster, grpc) = start();
    cluster.wait_until_protected();
    approve(&cluster, "alice", PrimaryState::Alive);
    suspend_without_secondary(&cluster);
    let text = approve(&cluster, "bob", PrimaryState::Alive);
    assert!(
        text.contains("1 dropped removals") && !text.contains(GAP),
        "{text}"
    );
    until("west serves", || card_works(&grpc, WEST, &TAM));
    assert!(!card_works(&grpc, WEST, &CHAN));
}

#[test]
fn files_replace_a_destroyed_primary_and_forged_records_gain_nothing_i13() {
    let (mut cluster, grpc) = start();
    approve_twice(&cluster, "application register ccms --role viewer,payer");
    degrade(&mut cluster);
    approve_twice(&cluster, "application update ccms --role viewer");
    skip(&grpc, EAST, 1);
    change(&cluster, "caller retire operator/carol");
    let mut lines = feed(&cluster, &["CallerRetired"]);
    let signed = export(&cluster, "old.audit");
    fail_over(&mut cluster, "bob");
    // West has missed that minute, and rejects request ids from its future.
    skip(&grpc, WEST, 1);
    until("west serves", || card_works(&grpc, WEST, &CHAN));
    let (before, answer) = history(&cluster, "promotion");

    let mut altered = std::fs::read(&signed).unwrap();
    *altered.last_mut().unwrap() ^= 1;
    let mut holed = lines.clone();
    holed.retain(|line| !line.contains("AccountSuspended"));
    for (file, why) in [
        (save(&cluster, "empty", ""), "neither an audit export"),
        (
            save(&cluster, "altered", altered),
            "not signed by a trusted key",
        ),
        (
            save(
                &cluster,
                "edited",
                lines.join("\n").replace(CHAN.id, LEE.id),
            ),
            "does not match its hash",
        ),
        (
            save(&cluster, "holed", holed.join("\n")),
            "missing or altered",
        ),
        (save(&cluster, "early", &lines[0]), "does not continue"),
        (export(&cluster, "new.audit"), "of the new main line"),
        (
            save(
                &cluster,
                "renamed",
                lines.join("\n").replace(":\"main\"", ":\"7\""),
            ),
            "no event in the file",
        ),
        ("absent".to_owned(), "cannot read"),
    ] {
        assert_prints(&cluster, &format!("{answer} --audit {file}"), why);
    }
    assert_eq!(
        run(&cluster, &format!("{answer} --audit {signed} --dry-run"))["added"],
        3
    );
    assert_eq!(history(&cluster, "promotion").0, before);

    let mut forged = record(
        lines
            .iter()
            .find(|line| line.contains("CallerRetired"))
            .unwrap(),
    );
    forged.removed = Some(Box::new(RemovedAccess {
        at: None,
        of: AccessTarget::Caller("operator/bob".parse().unwrap()),
        removals: vec![domain::removal::Removal::Caller(None)],
    }));
    forge(&mut lines, forged);
    // A crash leaves half a line, and the restarted feed repeats events.
    let (all, torn) = (lines.join("\r\n"), &lines[1][..40]);
    let messy = save(
        &cluster,
        "messy",
        format!("\u{feff}watching node 1\n{torn}{all}\n{all}\n{torn}"),
    );
    assert_prints(
        &cluster,
        &format!("{answer} --audit {messy}"),
        "operator/bob is NOT held",
    );
    assert!(!card_works(&grpc, WEST, &CHAN));
    assert_eq!(history(&cluster, "promotion").0["gap"], before["gap"]);
    let list = format!("{answer} --list --as bob");
    let listed = run(&cluster, &list);
    let mut items = listed["items"].as_array().unwrap().iter();
    let role = items.find(|one| one["blocked"].to_string().contains("ccms/payer"));
    // That change took two operators, so one cannot make it permanent from an unsigned file.
    let repeat = format!(
        "{answer} --repeat {}",
        role.unwrap()["item"].as_str().unwrap()
    );
    assert_prints(&cluster, &repeat, "cannot be repeated");

    let supplied = run(&cluster, &format!("{answer} --audit {signed}"));
    assert_eq!(supplied["added"], 1);
    assert!(
        supplied["history"]["gap"]["from"].as_str() > before["gap"]["from"].as_str(),
        "{supplied}"
    );
    assert_prints(&cluster, &list, "ccms/payer");
    assert_prints(&cluster, "status", GAP);
}

#[test]
fn machine_that_was_believed_lost_reports_its_removals_after_it_is_wiped_i13() {
    let (mut cluster, grpc) = start();
    degrade(&mut cluster);
    wait_for(&cluster, "audit list --node 1", "AccountSuspended");
    cluster.terminate(1);
    cluster.spawn(&[1]);
    fail_over(&mut cluster, "bob");
    until("west serves", || card_works(&grpc, WEST, &CHAN));
    let config = server::Config::read(&cluster.path("nodes/1/node.toml")).unwrap();
    approve_twice(
        &cluster,
        &format!(
            "node add 1001 --centre east --node 4 --address {}",
            config.listen.peer
        ),
    );
    cluster.spawn(&[1]);
    wait_for(&cluster, "status --nodes --node 4", "is on hold");
    assert!(card_works(&grpc, WEST, &TAM) && !card_works(&grpc, WEST, &CHAN));
}

#[test]
fn confirmation_that_a_promotion_loses_is_open_again_and_in_no_report() {
    let (mut cluster, grpc) = start();
    degrade(&mut cluster);
    let made = change(&cluster, "account review --administrators --node 1");
    let request = made["request"].as_str().unwrap();
    run(&cluster, &format!("request approve {request} --as bob"));
    assert!(reviewed_accounts(&cluster, "old.csv") > 0);
    let trail = export(&cluster, "old.audit");
    fail_over(&mut cluster, "bob");
    until("west serves", || card_works(&grpc, WEST, &TAM));

    let (_, answer) = history(&cluster, "promotion");
    run(&cluster, &format!("{answer} --audit {trail}"));
    run(&cluster, &format!("{answer} --repeat-all"));
    assert!(
        !card_works(&grpc, WEST, &CHAN),
        "the dropped records were read"
    );
    assert_eq!(reviewed_accounts(&cluster, "new.csv"), 0);
    let listed = run(&cluster, "account reviews --access");
    let groups = listed["access_reviews"].as_array().unwrap();
    assert!(!groups.is_empty() && groups.iter().all(|one| one["state"] == "open"));
}
