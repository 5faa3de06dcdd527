//! Findings about the front ends, back ends and jobs that the nodes refuse.

use std::fs;

use credential::pki::authority::{Authority, Validity};
use credential::pki::certificate;
use credential::pki::key::PrivateKey;
use credential::pki::subject::Subject;
use domain::UnixMs;
use proto::health::Code;

use super::outages::start_without_witness;
use super::reader::READER;
use crate::cluster::{Cluster, code_and_text, tidemark, with};
use crate::exit::{DONE, LOSS};
use crate::failover::witness::harness::{as_bob, succeed};

const CERTIFICATE: &str = "front-ends/web-1.pem";
const KEY: &str = "front-ends/web-1.key";

fn with_people() -> Cluster {
    let cluster = start_without_witness();
    crate::cluster::until("all is well", || READER.status(&cluster)["verdict"] == "OK");
    cluster.import();
    cluster
}

/// Calls the nodes as the profile's front end. Only the connection matters, not the login.
fn call_as_front_end(cluster: &Cluster) {
    let _refused = crate::audit::history::call_as(cluster, "front-ends/web-1");
}

/// Gives the front end a certificate from its CA, for `key`. Returns the certificate that it had.
fn certify(cluster: &Cluster, key: &PrivateKey, not_after: u64) -> String {
    let read = |path| fs::read_to_string(cluster.path(path)).unwrap();
    let authority = Authority::load(&read("ca/front.pem"), &read("ca/front.key")).unwrap();
    let former = read(CERTIFICATE);
    let identity = certificate::peer(&certificate::from_pem(&former).unwrap()[0])
        .unwrap()
        .identity;
    let validity = Validity {
        not_before: UnixMs(1_600_000_000_000),
        not_after: UnixMs(not_after),
    };
    let subject = Subject::new(Some(identity.cluster), identity.holder);
    let pem = authority.certify(&subject, key.public(), validity).unwrap();
    fs::write(cluster.path(CERTIFICATE), pem).unwrap();
    former
}

#[track_caller]
fn assert_nobody_can_log_in(cluster: &Cluster) {
    cluster.expect(&["status"], LOSS, &["No: east serves, but"]);
    assert_eq!(READER.status(cluster)["answers"]["login"]["state"], "no");
    assert_eq!(
        cluster.operator(&["doctor"]).0,
        LOSS,
        "a warning stops no drill"
    );
}

#[test]
fn expired_certificate_of_the_only_front_end_is_an_outage_until_its_next_good_call() {
    let cluster = with_people();
    let key = PrivateKey::from_pem(&fs::read_to_string(cluster.path(KEY)).unwrap()).unwrap();
    let valid = certify(&cluster, &key, 1_700_000_000_000);
    call_as_front_end(&cluster);
    // `doctor` reads the profile's files too.
    fs::write(cluster.path(CERTIFICATE), valid).unwrap();
    let missing = READER
        .sees_with(&cluster, Code::FrontEndMissing, "has expired")
        .advises("physical", "tidemark certificate renew front-end/web-1");
    assert_nobody_can_log_in(&cluster);

    call_as_front_end(&cluster);
    missing.goes(&cluster);
    cluster.expect(&["status"], DONE, &["Yes, at east."]);
}

#[test]
fn front_end_that_also_reaches_the_back_listener_is_named_in_the_first_answer() {
    let cluster = with_people();
    let config = server::Config::read(&cluster.path("nodes/1/node.toml")).unwrap();
    let back = config.listen.back.to_string();
    crate::cluster::until("some of its connections are refused", || {
        crate::audit::history::call_at(&cluster, "front-ends/web-1", &back).unwrap_err();
        call_as_front_end(&cluster);
        let answer = READER.status(&cluster)["answers"]["login"]["text"].to_string();
        answer.contains("Yes, at east. But not always through front-end/web-1.")
    });
    let cause = "connects to a listener for other callers";
    let refused = READER
        .sees_with(&cluster, Code::CallerRefused, cause)
        .advises("physical", "correct the port");
    let status = READER.status(&cluster).to_string();
    assert!(status.contains("partly refused"), "{status}");
    refused.goes(&cluster);
}

#[test]
fn rejected_certificate_with_a_front_ends_name_but_another_key_proves_nothing() {
    let cluster = with_people();
    let other = fs::read_to_string(cluster.path("back-ends/ccms-1.key")).unwrap();
    certify(
        &cluster,
        &PrivateKey::from_pem(&other).unwrap(),
        1_700_000_000_000,
    );
    fs::write(cluster.path(KEY), other).unwrap();
    call_as_front_end(&cluster);
    crate::cluster::until("the handshake has failed", || {
        cluster.log(1).contains("a TLS handshake failed")
    });
    let status = READER.status(&cluster);
    assert_eq!(status["answers"]["login"]["state"], "yes");
    assert!(
        !status["findings"].to_string().contains("web-1"),
        "{status}"
    );
}

#[test]
fn retiring_the_last_front_end_or_back_end_warns_first_and_is_an_outage() {
    let cluster = with_people();
    for (caller, file, warning, code) in [
        (
            "front-end/web-1",
            CERTIFICATE,
            "no users can log in",
            Code::FrontEndMissing,
        ),
        (
            "back-end/ccms-1",
            "back-ends/ccms-1.pem",
            "no application can check",
            Code::BackEndMissing,
        ),
    ] {
        let retire = ["caller", "retire", caller, "--reason", "stolen"];
        cluster.expect(&with(&retire, &["--dry-run"]), DONE, &[warning]);
        cluster.expect(&["status"], DONE, &["Yes, at east."]);
        cluster.expect(&retire, DONE, &[warning, "is retired"]);
        let missing = READER.sees_with(&cluster, code, "is retired");
        assert_nobody_can_log_in(&cluster);

        let file = cluster.path(file);
        let register = [
            "caller",
            "register",
            file.to_str().unwrap(),
            "--reason",
            "found",
        ];
        succeed(&cluster, &register);
        succeed(&cluster, &as_bob(&register));
        missing.goes(&cluster);
    }
}

#[test]
fn portal_without_people_is_only_a_note() {
    let cluster = start_without_witness();
    succeed(
        &cluster,
        &["caller", "retire", "front-end/web-1", "--reason", "unused"],
    );
    let note = READER.sees_with(&cluster, Code::FrontEndMissing, "nobody uses it");
    assert_eq!(note.document["impact"], "note");
    cluster.expect(&["status"], DONE, &["Not yet:"]);
    note.stays();
}

#[test]
fn job_without_a_grant_is_reported_when_it_is_refused_and_until_it_gets_one() {
    let cluster = start_without_witness();
    let dir = cluster.path("");
    let issue = [
        "certificate",
        "issue",
        "script/nightly",
        "--dir",
        dir.to_str().unwrap(),
    ];
    assert!(tidemark(&issue).status.success());
    let file = cluster.path("scripts/nightly.pem");
    let register = [
        "caller",
        "register",
        file.to_str().unwrap(),
        "--reason",
        "backups",
    ];
    succeed(&cluster, &register);
    succeed(&cluster, &as_bob(&register));
    let profile = cluster.path("scripts/nightly.profile.toml");
    let out = cluster.path("nightly.backup");
    let take = [
        "backup",
        "take",
        "--out",
        out.to_str().unwrap(),
        "--reason=nightly",
    ];
    let (code, text) = code_and_text(&tidemark(&with(
        &take,
        &["--profile", profile.to_str().unwrap()],
    )));
    assert_ne!(code, DONE, "{text}");
    let refused = READER
        .sees_with(&cluster, Code::CallerRefused, "no grant covers")
        .advises("physical", "tidemark script grant");

    let grant = [
        "script",
        "grant",
        "nightly",
        "--act=backup",
        "--until=2023-07-01T00:00",
        "--reason=backups",
    ];
    succeed(&cluster, &grant);
    succeed(&cluster, &as_bob(&grant));
    refused.goes(&cluster);
}

#[test]
fn turning_off_everybodys_login_method_is_an_outage_until_the_printed_command() {
    let cluster = crate::portal::london::start_with_a_login();
    let off = [
        "method",
        "set",
        "otp",
        "off",
        "--service",
        "--reason=mistake",
    ];
    succeed(&cluster, &off);
    succeed(&cluster, &as_bob(&off));
    let blocked = READER.sees_with(&cluster, Code::LoginsBlocked, "is off");
    assert_nobody_can_log_in(&cluster);
    blocked
        .checks_first("has ended")
        .run_command(&cluster)
        .goes(&cluster);
}
