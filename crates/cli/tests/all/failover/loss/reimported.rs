//! An import that is run again after a restore brings no removed credential back (I13).

use serde_json::json;
use tests::cast::{APP, Person, TAM, YIP};
use tests::cluster::EAST;
use tests::login::By;

use super::harness::*;
use crate::cluster::{ALL, until};
use crate::grpc_clients::GrpcClients;

const PASSWORD: &str = "imported secret";
const HASH: &str = "{SSHA}zLu+Sb/dOahiNvn4dYqxp35jssJzYWx0c2FsdA==";
const SECRET: &str = "GEZDGNBVGY3TQOJQGEZDGNBVGY3TQOJQ";
static PEOPLE: [Person; 3] = [
    Person {
        id: "STOLEN",
        ..YIP
    },
    Person {
        id: "REVOKED",
        ..YIP
    },
    Person {
        id: "SPARED",
        ..YIP
    },
];

fn logins(grpc: &GrpcClients) -> [bool; 3] {
    let step = domain::auth::totp::step(skip(grpc, EAST, 2));
    let front = grpc.cluster.front_at(EAST);
    PEOPLE.each_ref().map(|person| {
        grpc.cluster.authenticators().enrol_app(person, APP, SECRET);
        let code = By::Code(grpc.cluster.authenticators().code(person, APP, step));
        let login = grpc
            .cluster
            .log_in_at(&front, person, person.otp_option(), PASSWORD, code);
        grpc.runtime.block_on(login).is_ok()
    })
}

#[test]
fn repeated_import_lists_and_leaves_out_the_credentials_that_were_removed_i13() {
    let (mut old, mut grpc) = start();
    let backup = back_up(&old);
    let rows = PEOPLE.each_ref().map(
        |Person {
             id, participant, ..
         }| { format!("{participant},{id},user,{id},{HASH},{SECRET}\n") },
    );
    let file = format!(
        "participant,id,class,name,password_hash,totp_secret\n{}",
        rows.concat()
    );
    let import = format!("account import {}", save(&old, "people.csv", file));
    run(&old, &import);
    assert_eq!(
        run(&old, &format!("{import} --as bob"))["withheld"],
        json!([])
    );
    assert_eq!(logins(&grpc), [true; 3]);
    change(&old, "account stolen STOLEN");
    change(
        &old,
        &format!("account revoke-otp {}", PEOPLE[1].resource()),
    );
    let trail = export(&old, "old.audit");
    old.kill(&ALL);

    let new = restored(
        &old,
        &backup,
        &format!("--by alice --audit {trail}"),
        "2 removals",
    );
    move_people(&mut grpc, &new);
    grpc.runtime.block_on(grpc.cluster.at("2023-06-10 18:20"));
    until("people log in", || card_works(&grpc, EAST, &TAM));
    run(
        &new,
        &format!("{} --repeat-all", history(&new, "restore").1),
    );
    let two_factor = "the password and all authenticators";
    let line = format!("withheld: REVOKED: {two_factor}");
    assert_prints(&new, &format!("{import} --dry-run"), &line);
    run(&new, &import);
    assert_eq!(
        run(&new, &format!("{import} --as bob"))["withheld"],
        json!([
            {"line": 2, "user_id": "STOLEN", "access": [two_factor, "every login"]},
            {"line": 3, "user_id": "REVOKED", "access": [two_factor]},
        ])
    );
    assert_eq!(logins(&grpc), [false, false, true]);
    assert_prints(
        &new,
        &format!("{import} --skip-imported"),
        "all rows are already imported",
    );
}
