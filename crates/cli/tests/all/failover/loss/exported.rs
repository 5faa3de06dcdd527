//! An export for Keycloak leaves out the credentials that people replaced after the backup.

use serde_json::Value;
use tests::cast::{APP, OTP, OTP_S2, WONG};
use tests::cluster::EAST;
use tests::login::By;

use super::harness::*;
use crate::cluster::tidemark;

#[test]
fn password_that_was_changed_after_the_backup_does_not_move() {
    let (cluster, grpc) = start();
    grpc.runtime.block_on(grpc.cluster.sets_up_app(&WONG));
    let backup = back_up(&cluster);
    let step = domain::auth::totp::step(skip(&grpc, EAST, 1));
    let code = By::Code(grpc.cluster.authenticators().code(&WONG, APP, step));
    grpc.runtime.block_on(async {
        let (clients, option) = (&grpc.cluster, WONG.otp_option());
        let front = clients.front_at(EAST);
        let token = clients.log_in_at(&front, &WONG, option, OTP, code).await;
        let token = token.unwrap();
        clients.change_password(&token, OTP, OTP_S2).await.unwrap();
    });
    let trail = export(&cluster, "later.audit");

    let can_log_in = |out: &str, audit: &str| {
        let output = tidemark(&words(&format!(
            "backup export {} --keys {} --out {} {audit} --recipient {} --output json",
            backup.display(),
            cluster.path("nodes/1/keys.toml").display(),
            cluster.path(out).display(),
            age::pq::Identity::generate().to_public(),
        )));
        let report: Value = serde_json::from_slice(&output.stdout).unwrap();
        let mut differences = report["differences"].as_array().unwrap().iter();
        let replaced = differences.find(|one| one["text"].to_string().contains("was replaced"));
        let count = report["realms"][0]["can_log_in"].as_u64().unwrap();
        (count, replaced.map(|one| one["ids"].clone()))
    };
    let (all, _) = can_log_in("blind", "--without-audit");
    assert_eq!(
        can_log_in("realms", &format!("--audit {trail}")),
        (all - 1, Some([WONG.id].into()))
    );
}
