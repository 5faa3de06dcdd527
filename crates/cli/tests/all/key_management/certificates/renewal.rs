//! Follows the runbooks for renewal, CA rotation and expired certificates.

use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;

use credential::pki::authority::{Authority, Validity};
use credential::pki::certificate;
use credential::pki::key::PublicKey;
use credential::pki::subject::Subject;
use domain::UnixMs;

use super::{Client, NODES, expect, read, reload, run, wait_for_log, wait_until_healthy};
use crate::cluster::{Cluster, repository};
use crate::exit::{ALREADY, PRE_CHECK, USAGE};

const PROFILE: &str = "cluster/profile.toml";
pub(super) const DAY_MS: u64 = 86_400_000;
/// Each CA, its anchor file, and the certificates that it signs.
const CAS: [(&str, &str, &[&str]); 5] = [
    ("peer", "peer", &["nodes/1/node", "nodes/2/node"]),
    ("front", "front", &["front-ends/web-1"]),
    ("back", "back", &["back-ends/ccms-1"]),
    (
        "operator",
        "operator",
        &["operators/alice", "operators/bob"],
    ),
    ("card", "cards", &[]),
];

pub(super) fn initialise() -> Cluster {
    Cluster::initialise_with(&repository("deploy/demo/timetable.toml"), &["--nodes", "1"])
}

/// The `tidemark certificate` commands of a runbook, in order.
fn runbook<const N: usize>(name: &str) -> [String; N] {
    let page = read(repository(&format!("docs/runbooks/{name}.md")));
    let lines = page.lines().map(str::trim);
    let commands = lines.filter_map(|line| line.strip_prefix("tidemark certificate "));
    let commands: Vec<String> = commands.map(|rest| format!("certificate {rest}")).collect();
    commands.try_into().unwrap()
}

pub(super) fn now() -> UnixMs {
    UnixMs(u64::try_from(jiff::Timestamp::now().as_millisecond()).unwrap())
}

fn expiry(cluster: &Cluster, file: &str) -> UnixMs {
    let chain = certificate::from_pem(&read(cluster.path(file))).unwrap();
    certificate::not_after(&chain[0]).unwrap()
}

/// The contents of every certificate, CA and anchor file of the cluster.
fn certificate_files(cluster: &Cluster) -> BTreeMap<PathBuf, String> {
    let mut names = Vec::new();
    for (ca, anchor, leaves) in CAS {
        names.push(format!("ca/{ca}"));
        names.extend(NODES.map(|node| format!("nodes/{node}/anchors/{anchor}")));
        names.extend(leaves.iter().map(|leaf| (*leaf).to_owned()));
    }
    let paths = names
        .iter()
        .map(|name| cluster.path(&format!("{name}.pem")));
    paths.map(|path| (path.clone(), read(path))).collect()
}

/// Reissues all CAs and certificates to expire in the same second, as release 0.1.0 issued them.
fn expire_all_at(cluster: &Cluster, not_after: UnixMs) {
    let validity = Validity {
        not_before: not_after.minus(730 * DAY_MS),
        not_after,
    };
    let write = |name: String, text: &str| fs::write(cluster.path(&name), text).unwrap();
    for (name, anchor, leaves) in CAS {
        let ca = Authority::create(name, validity).unwrap();
        write(format!("ca/{name}.pem"), ca.certificate_pem());
        write(format!("ca/{name}.key"), ca.key_pem());
        for node in NODES {
            let path = format!("nodes/{node}/anchors/{anchor}.pem");
            write(path, ca.certificate_pem());
        }
        for leaf in leaves {
            let path = format!("{leaf}.pem");
            let old = certificate::from_pem(&read(cluster.path(&path))).unwrap();
            let subject = Subject::from_certificate(&old[0]).unwrap();
            let key = PublicKey::from_certificate(&old[0]).unwrap();
            write(path, &ca.certify(&subject, &key, validity).unwrap());
        }
    }
}

/// Commits a change. Exit code 0 shows that it also reached the other centre.
fn write_through(cluster: &Cluster, number: u64) {
    let create = format!("participant create C{number:05} Firm --profile {PROFILE}");
    expect(cluster, &create, 0, "");
}

fn connect(clients: &[Client; 3]) -> [bool; 3] {
    clients.each_ref().map(Client::connects)
}

#[test]
fn every_ca_is_rotated_while_the_cluster_serves() {
    let cluster = Cluster::start_nodes(&NODES, initialise);
    wait_until_healthy(&cluster, PROFILE);
    let [begin, renew, finish, finish_cards] = runbook("rotate-ca");
    let original = certificate_files(&cluster);
    let mut writes = 0;
    let mut reload_each = |clients: &[Client; 3]| {
        for node in NODES {
            reload(&cluster, node);
            writes += 1;
            write_through(&cluster, writes);
            assert_eq!(connect(clients), [true; 3], "after reload {writes}");
        }
    };

    let untouched = Client::copy_all(&cluster);
    expect(&cluster, &begin, 0, "new card CA: added");
    reload_each(&untouched);
    let begun = certificate_files(&cluster);
    expect(&cluster, &begin, 0, "added earlier");
    expect(&cluster, &finish, PRE_CHECK, "node/1 node/2 operator/alice");
    assert_eq!(certificate_files(&cluster), begun);

    let not_renewed = Client::copy_all(&cluster);
    expect(&cluster, &renew, 0, "back-end/ccms-1");
    reload_each(&not_renewed);

    expect(&cluster, &finish, 0, "old card CA: kept");
    expect(&cluster, &finish_cards, 0, "old card CA: removed");
    reload_each(&Client::copy_all(&cluster));
    expect(&cluster, &finish, ALREADY, "no CA rotation");

    for (path, text) in certificate_files(&cluster) {
        let old = certificate::from_pem(&original[&path]).unwrap();
        let new = certificate::from_pem(&text).unwrap();
        assert!(new.len() == 1 && new != old, "{}", path.display());
    }
    assert_eq!(connect(&not_renewed), [false; 3]);
    wait_for_log(&cluster, 1, "certificate is not in anchors.front");
    assert_eq!(connect(&untouched), [false; 3]);
    wait_for_log(&cluster, 1, "does not trust the issuer of this node's");
    assert!(!cluster.log(2).contains("handshake failed"));
}

#[test]
fn a_cluster_whose_certificates_and_cas_have_expired_recovers_with_its_data() {
    let mut cluster = Cluster::start_nodes(&NODES, initialise);
    wait_until_healthy(&cluster, PROFILE);
    write_through(&cluster, 1);
    cluster.kill(&NODES);
    expire_all_at(&cluster, now().minus(DAY_MS));
    cluster.spawn(&NODES);
    for node in NODES {
        wait_for_log(&cluster, node, "this node's certificate has expired");
    }
    let doctor = format!("doctor --profile {PROFILE}");
    let report = expect(&cluster, &doctor, PRE_CHECK, "certificate rotate-ca begin");
    assert!(report.contains("tidemark certificate renew operator/alice"));

    let [renew, begin, renew_again, finish] = runbook("expired-certificates");
    expect(&cluster, &renew, PRE_CHECK, "the peer CA expired");
    expect(&cluster, &begin, 0, "");
    expect(&cluster, &renew_again, 0, "");
    expect(&cluster, &finish, 0, "old card CA: removed");
    reload(&cluster, 1);
    cluster.kill_and_start(&[2]);
    wait_until_healthy(&cluster, PROFILE);

    cluster.expect(&["participant", "show", "C00001"], 0, &["Firm"]);
    assert_eq!(connect(&Client::copy_all(&cluster)), [true; 3]);
    let issue = "certificate issue script/new --dir cluster";
    expect(&cluster, issue, 0, "");
    let script = cluster.path("scripts/new.pem");
    let register = ["caller", "register", script.to_str().unwrap()];
    cluster.expect_two_approvals(
        &[&register[..], &["--reason", "test"]].concat(),
        0,
        "2 of 2",
    );
}

#[test]
fn doctor_names_the_command_that_renews_a_node_without_a_restart() {
    let cluster = Cluster::start_nodes(&NODES, || {
        let cluster = initialise();
        super::signing_command::set_lifetime(&cluster, [-700, 9]);
        cluster
    });
    let [renew] = runbook("certificates");
    let doctor = format!("doctor --profile {PROFILE}");
    let suggests_renewal = || {
        run(&cluster, &doctor)
            .1
            .contains("certificate renew node/1")
    };
    crate::cluster::until("doctor names the command", suggests_renewal);
    let key = read(cluster.path("nodes/1/node.key"));
    expect(&cluster, &renew, 0, "cluster/nodes/1/node.pem");
    assert_eq!(read(cluster.path("nodes/1/node.key")), key);
    reload(&cluster, 1);
    crate::cluster::until("doctor sees the new date", || !suggests_renewal());

    expect(&cluster, &format!("{renew} --new-key"), 0, "");
    assert_ne!(read(cluster.path("nodes/1/node.key")), key);
    reload(&cluster, 1);
    wait_until_healthy(&cluster, PROFILE);
}

#[test]
fn no_certificate_outlives_its_ca_and_a_refused_renewal_writes_nothing() {
    let cluster = initialise();
    let [ca, node] = ["ca/peer.pem", "nodes/1/node.pem"].map(|file| expiry(&cluster, file));
    assert!(ca.since(node) > 7 * 365 * DAY_MS);
    let renew = |arguments: &str| format!("certificate renew --dir cluster {arguments}");
    let long = renew("node/1 --days 9999");
    expect(&cluster, &long, 0, "warning: the peer CA expires");
    assert_eq!(expiry(&cluster, "nodes/1/node.pem"), ca);

    expire_all_at(&cluster, now().plus(20 * DAY_MS));
    let other = initialise();
    let foreign = other.path("nodes/1/node.pem");
    fs::copy(other.path("ca/back.key"), cluster.path("ca/back.key")).unwrap();
    let before = certificate_files(&cluster);
    for (arguments, code, text) in [
        ("--all", PRE_CHECK, "rotate-ca begin"),
        ("node/1 node/9 --days 5", PRE_CHECK, "nodes/9/node.pem"),
        (
            "node/1 back-end/ccms-1 --days 5",
            PRE_CHECK,
            "does not belong",
        ),
        ("node/1 operator/bob --new-key", USAGE, "is for nodes"),
        ("nonsense", USAGE, "ROLE/ID"),
        (foreign.to_str().unwrap(), PRE_CHECK, "another cluster"),
        ("node/1 --days 5 --dry-run", 0, "nothing was written"),
    ] {
        expect(&cluster, &renew(arguments), code, text);
        assert_eq!(certificate_files(&cluster), before, "{arguments}");
    }
}

#[test]
fn ca_rotation_keeps_the_institutions_own_card_anchors() {
    let cluster = initialise();
    let issuer = read(initialise().path("ca/card.pem"));
    let [replaced, extended] = NODES.map(|n| cluster.path(&format!("nodes/{n}/anchors/cards.pem")));
    fs::write(&replaced, &issuer).unwrap();
    fs::write(&extended, read(&extended) + &issuer).unwrap();
    // A CA whose key is missing is rotated only if `--ca` names it.
    fs::remove_file(cluster.path("ca/card.key")).unwrap();
    let (all, before) = (
        "certificate rotate-ca begin --dir cluster",
        certificate_files(&cluster),
    );
    expect(&cluster, all, PRE_CHECK, "may be your own CA");
    assert_eq!(certificate_files(&cluster), before);
    for step in ["begin", "finish"] {
        let rotate = format!("certificate rotate-ca {step} --ca card --dir cluster");
        expect(&cluster, &rotate, 0, "card CA");
    }
    assert_eq!(read(replaced), issuer);
    assert_eq!(read(extended), read(cluster.path("ca/card.pem")) + &issuer);
}
