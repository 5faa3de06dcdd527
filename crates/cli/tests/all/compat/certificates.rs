//! Renews the TLS certificates of an unpacked fixture. TLS validates against the real clock, so the
//! recorded ones expire. The keys stay the same, because the stored state pins them.

use std::fs;
use std::path::Path;

use credential::pki::certificate::{self, Holder};
use rcgen::{CertificateParams, ExtendedKeyUsagePurpose, Issuer, KeyPair, SanType};
use tidemark::profile::Profile;

use super::{files_below, read};

/// Each folder that holds certificates and keys, with the name of the CA that signs them.
const AUTHORITIES: [(&str, &str); 4] = [
    ("nodes", "peer"),
    ("operators", "operator"),
    ("front-ends", "front"),
    ("back-ends", "back"),
];

pub(super) fn renew_all(cluster: &Path) {
    let profile = Profile::read(&cluster.join("profile.toml")).unwrap();
    for (folder, authority) in AUTHORITIES {
        let authority = cluster.join("ca").join(authority);
        let key = KeyPair::from_pem(&read(&authority.with_extension("key"))).unwrap();
        let pem = read(&authority.with_extension("pem"));
        let issuer = Issuer::from_ca_cert_pem(&pem, key).unwrap();
        for path in files_below(&cluster.join(folder)) {
            if path.extension().is_some_and(|extension| extension == "key") {
                renew(&path, &issuer, &profile.file().server_name);
            }
        }
    }
}

fn renew(key_file: &Path, issuer: &Issuer<'_, KeyPair>, server_name: &str) {
    let file = key_file.with_extension("pem");
    let recorded = certificate::from_pem(&read(&file)).unwrap();
    let identity = certificate::peer(&recorded[0]).unwrap().identity;

    // The default validity is from 1975 to 4096.
    let mut params = CertificateParams::default();
    params.subject_alt_names = vec![SanType::URI(identity.to_string().try_into().unwrap())];
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
    if let Holder::Node(node) = identity.holder {
        let names = [server_name.to_owned(), server::peer_name(node)];
        let names = names.map(|name| SanType::DnsName(name.try_into().unwrap()));
        params.subject_alt_names.extend(names);
        let usages = &mut params.extended_key_usages;
        usages.push(ExtendedKeyUsagePurpose::ServerAuth);
    }
    let key = KeyPair::from_pem(&read(key_file)).unwrap();
    fs::write(file, params.signed_by(&key, issuer).unwrap().pem()).unwrap();
}
