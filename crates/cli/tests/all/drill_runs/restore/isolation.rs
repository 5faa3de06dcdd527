//! The institution's check reaches an open copy, which hands out nothing that it has signed.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt as _;

use proto::oidc::v1::GetKeySetRequest;
use proto::oidc::v1::provider_service_client::ProviderServiceClient;
use tidemark::operator::dial;
use tidemark::profile::{Identity, Profile};

use super::{COPY, WITH_JOBS, approve_jobs, back_up, drill, latest_report, result_of};
use crate::cluster::{Cluster, RunningCommand, code_and_text, repository, tidemark, until};
use crate::exit::{LOSS, REFUSED};
use crate::failover::loss::harness::words;

/// Saves its variables, waits for the test, and fails.
const CHECK: &str = "#!/bin/sh\nenv >variables.new && mv variables.new variables\n\
    until [ -e finish ]; do sleep 0.1; done\nexit 3\n";

#[test]
fn check_gets_a_copy_that_is_open_outside_business_hours_and_refuses_to_sign() {
    // The clock is five minutes before the day's first session.
    let timetable = repository("deploy/demo/timetable.toml");
    let cluster =
        Cluster::start_nodes(&[1, 2], || Cluster::initialise_with(&timetable, &WITH_JOBS));
    cluster.wait_until_protected();
    approve_jobs(&cluster);
    back_up(&cluster);
    fs::write(cluster.path("check"), CHECK).unwrap();
    fs::set_permissions(cluster.path("check"), Permissions::from_mode(0o755)).unwrap();
    let mut running = RunningCommand::start(drill(&cluster, "--check check"));
    running.until("Log the canary in");
    until("the check has started", || {
        cluster.path("variables").exists()
    });
    let variables = fs::read_to_string(cluster.path("variables")).unwrap();
    let variable = |name: &str| {
        let start = format!("TIDEMARK_DRILL_{name}=");
        variables
            .lines()
            .find_map(|line| line.strip_prefix(&start))
            .unwrap()
    };
    assert_eq!((variable("KIND"), variable("STAGE")), ("restore", "during"));
    assert!(variable("FRONT").starts_with("127.0.0.1:"), "{variables}");

    let path = cluster.path(COPY).join("cluster/profile.toml");
    let on_copy = |command: &str| {
        let command = format!("{command} --profile {}", path.display());
        code_and_text(&tidemark(&words(&command)))
    };
    let (_, sessions) = on_copy("session list");
    assert!(sessions.contains("never   open"), "{sessions}");
    let out = cluster.path("signed");
    for command in ["audit export", "backup take --reason test --out"] {
        let (code, output) = on_copy(&format!("{command} {}", out.display()));
        assert_eq!(code, REFUSED, "{output}");
        assert!(
            output.contains("restore drill's copy") && !out.exists(),
            "{output}"
        );
    }
    let front_end = Identity {
        cert: variable("FRONT_CERT").into(),
        key: variable("FRONT_KEY").into(),
    };
    let refusal = tokio::runtime::Runtime::new().unwrap().block_on(async {
        let channel = dial(
            &Profile::read(&path).unwrap(),
            &front_end,
            variable("FRONT"),
        )
        .unwrap();
        let mut provider = ProviderServiceClient::new(channel);
        provider
            .get_key_set(GetKeySetRequest::default())
            .await
            .unwrap_err()
    });
    assert!(refusal.message().contains("no OpenID Connect"), "{refusal}");

    fs::write(cluster.path("finish"), "").unwrap();
    let (code, output) = running.end();
    assert_eq!(code, LOSS, "{output}");
    assert_eq!(result_of(&latest_report(&cluster), "check-during"), "FAIL");
    assert!(!cluster.path(COPY).exists());
}
