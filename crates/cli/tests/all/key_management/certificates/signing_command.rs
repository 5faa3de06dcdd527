//! Renews certificates with `--sign-with`. `scripts/vault` tests the timer, with a real CA.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;

use credential::pki::authority::{Authority, Validity};
use credential::pki::certificate::{self, Holder};
use credential::pki::key::PublicKey;
use credential::pki::subject::Subject;
use domain::{NodeId, UnixMs};

use super::renewal::{DAY_MS, initialise, now};
use super::{expect, read};
use crate::cluster::Cluster;
use crate::exit::{DONE, PRE_CHECK};

const NODE: &str = "nodes/1/node.pem";
const RENEW: &str = "certificate renew cluster/nodes/1/node.pem --sign-with sign --if-due";

/// Reissues a certificate for these days, counted from now.
pub(crate) fn reissue(
    cluster: &Cluster,
    file: &str,
    ca: &str,
    days: [i64; 2],
    edit: fn(&mut Subject),
) -> String {
    let part = |kind| read(cluster.path(&format!("ca/{ca}.{kind}")));
    let ca = Authority::load(&part("pem"), &part("key")).unwrap();
    let old = certificate::from_pem(&read(cluster.path(file))).unwrap();
    let mut subject = Subject::from_certificate(&old[0]).unwrap();
    edit(&mut subject);
    let time = |days: i64| UnixMs(now().0.saturating_add_signed(days * DAY_MS.cast_signed()));
    let [not_before, not_after] = days.map(time);
    let key = PublicKey::from_certificate(&old[0]).unwrap();
    ca.certify(
        &subject,
        &key,
        Validity {
            not_before,
            not_after,
        },
    )
    .unwrap()
}

pub(crate) fn set_lifetime(cluster: &Cluster, days: [i64; 2]) -> String {
    let pem = reissue(cluster, NODE, "peer", days, |_| ());
    fs::write(cluster.path(NODE), &pem).unwrap();
    pem
}

/// Installs a signing command that records its call, and prints `output`.
fn sign_with(cluster: &Cluster, output: &str) {
    let path = cluster.parent().join("sign");
    fs::write(
        &path,
        format!("#!/bin/sh\n(echo \"$1\"; cat) >call\necho '{output}'\n"),
    )
    .unwrap();
    fs::set_permissions(path, fs::Permissions::from_mode(0o755)).unwrap();
}

#[test]
fn signing_command_is_called_only_in_the_last_third_of_the_lifetime() {
    let cluster = initialise();
    let new = reissue(&cluster, NODE, "peer", [0, 90], |_| ());
    sign_with(&cluster, &format!("Issued:\n{}", new.replace('\n', "\r\n")));
    set_lifetime(&cluster, [-59, 31]);
    expect(&cluster, RENEW, DONE, "no certificate is due");
    let call = cluster.parent().join("call");
    for days in [[-61, 29], [-91, -1]] {
        set_lifetime(&cluster, days);
        expect(&cluster, &format!("{RENEW} --dry-run"), DONE, "node/1");
        assert!(!call.exists());
        expect(&cluster, RENEW, DONE, "node/1");
        assert_eq!(read(cluster.path(NODE)), new);
        assert!(read(&call).starts_with("node/1\n-----BEGIN CERTIFICATE REQUEST"));
        fs::remove_file(&call).unwrap();
    }
}

#[test]
fn unusable_output_of_the_signing_command_leaves_the_certificate_unchanged() {
    let cluster = initialise();
    let old = set_lifetime(&cluster, [-80, 10]);
    let edited = |edit| reissue(&cluster, NODE, "peer", [0, 90], edit);
    for (output, cause) in [
        ("awaiting approval".to_owned(), "no usable certificate"),
        (read(cluster.path("nodes/2/node.pem")), "another key"),
        (
            edited(|it| it.holder = Holder::Node(NodeId(2))),
            "another holder",
        ),
        (edited(|it| it.names.clear()), "lacks the name"),
        (edited(|it| it.addresses.clear()), "lacks the address"),
        (
            reissue(&cluster, NODE, "front", [0, 90], |_| ()),
            "anchors/peer.pem",
        ),
        (
            reissue(&cluster, NODE, "peer", [1, 90], |_| ()),
            "valid only from",
        ),
        (old.clone(), "expires no later"),
    ] {
        sign_with(&cluster, &output);
        expect(&cluster, RENEW, PRE_CHECK, cause);
        assert_eq!(read(cluster.path(NODE)), old, "{cause}");
    }
}

#[test]
fn one_refused_certificate_does_not_stop_the_renewal_of_the_others() {
    let (cluster, file) = (initialise(), "back-ends/ccms-1.pem");
    let new = reissue(&cluster, file, "back", [0, 90], |_| ());
    sign_with(&cluster, &new);
    let renew = "certificate renew --all --dir cluster --sign-with sign";
    expect(&cluster, renew, PRE_CHECK, "node/1 keeps its certificate");
    assert_eq!(read(cluster.path(file)), new);
}
