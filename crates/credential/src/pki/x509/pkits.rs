//! Runs NIST's X.509 test suite (PKITS) against path validation and revocation checking.
//!
//! Each S/MIME message of the suite holds one test's certificates and lists. The tests run with
//! the suite's default policy settings and with `revocation_list_required`. The checks that are
//! specific to cards (usage, identity, challenge) are left out: PKITS certificates are not cards.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use domain::UnixMs;
use domain::access::policy::Policy;
use domain::auth::revocation::ListSet;

use super::certificate::ParsedCertificate;
use super::der::{CONTEXT_0, DerElement};
use super::path::PathBuilder;
use crate::pki::card::{Anchors, CHAIN_MAX};
use crate::pki::revocation;

/// 10 June 2023. The suite's certificates are valid from 2010 to 2030.
const NOW: UnixMs = UnixMs(1_686_391_200_000);

/// The section numbers of PKITS, with keywords. A test is counted in the first section that has a
/// keyword in the test's name.
const SECTIONS: [(u8, &str); 16] = [
    (15, "deltacrl"),
    (
        14,
        "distributionpoint onlycontains onlysomereasons indirectcrl crlissuertest",
    ),
    (13, "nameconstraints"),
    (12, "inhibitanypolicy"),
    (11, "inhibitpolicymapping"),
    (10, "mapping"),
    (9, "requireexplicitpolicy"),
    (8, "polic qualifier"),
    (7, "keyusage"),
    (6, "basicconstraints cafalse pathlen"),
    (5, "basicselfissued"),
    (4, "crl revoked serialnumber"),
    (16, "certificateextension"),
    (3, "namechaining attributetypes utf8string"),
    (2, "date"),
    (1, "signature dsa"),
];

/// Tests that must fail although their names do not start with `Invalid`.
const ALSO_INVALID: [&str; 7] = [
    "MissingCRLTest1",
    "DifferentPoliciesTest4",
    "DifferentPoliciesTest5",
    "DifferentPoliciesTest7",
    "DifferentPoliciesTest8",
    "DifferentPoliciesTest9",
    "DifferentPoliciesTest12",
];

/// The valid paths that tidemark deliberately refuses. docs/rules/security.md gives the reasons.
const REFUSED: [&str; 10] = [
    // DSA is not supported.
    "ValidDSAParameterInheritanceTest5",
    "ValidDSASignaturesTest4",
    // Serial numbers are compared as unsigned.
    "ValidNegativeSerialNumberTest14",
    // Indirect revocation lists are not supported.
    "ValidIDPwithindirectCRLTest22",
    "ValidIDPwithindirectCRLTest24",
    "ValidIDPwithindirectCRLTest25",
    "ValidcRLIssuerTest28",
    "ValidcRLIssuerTest29",
    "ValidcRLIssuerTest30",
    "ValidcRLIssuerTest33",
];

/// Whether the certificate that signed the message has current revocation lists and is not revoked.
/// Returns `None` if it has no valid chain.
fn check_signer(message: &str, anchors: &Anchors) -> Option<bool> {
    let after_headers = message.rsplit("filename=\"smime.p7s\"").next().unwrap();
    let base64: String = after_headers
        .split("--")
        .next()
        .unwrap()
        .split_whitespace()
        .collect();
    let der = data_encoding::BASE64.decode(base64.as_bytes()).unwrap();
    let content = DerElement::parse(&der).unwrap().children().unwrap()[1];
    let fields = content.children().unwrap()[0].children().unwrap();
    let tagged = |tag| {
        let field = fields.iter().find(|field| field.tag == tag);
        field.map_or_else(Vec::new, |field| field.children().unwrap())
    };
    let certificates = tagged(CONTEXT_0);
    assert!(certificates.len() <= CHAIN_MAX);
    let certificates: Vec<_> = certificates
        .iter()
        .map(|der| ParsedCertificate::parse(der.raw).unwrap())
        .collect();
    let signer_info = fields.last().unwrap().children().unwrap()[0];
    let signer = signer_info.children().unwrap()[1].children().unwrap();
    let is_signer = |one: &&ParsedCertificate| {
        one.issuer.raw == signer[0].raw && one.serial == signer[1].content
    };
    let target = certificates.iter().find(is_signer).unwrap();

    let builder = PathBuilder {
        anchors: anchors.certificates(),
        intermediates: &certificates,
    };
    let path = builder.find(target, |path| path.validate(NOW)).ok()?;
    let lists: Vec<_> = tagged(CONTEXT_0 + 1)
        .iter()
        .filter_map(|list| revocation::read_der(list.raw, anchors, &certificates, Some(NOW)).ok())
        .collect();
    let lists = ListSet::new(lists.iter());
    let policy = Policy {
        revocation_list_required: true,
        ..Policy::default()
    };
    let good = path.for_revocation().unwrap().iter().all(|certificate| {
        lists.check_current(certificate, &policy, NOW).is_ok() && !lists.revokes(certificate)
    });
    Some(good)
}

fn test_name(file: &Path) -> &str {
    file.file_stem()
        .unwrap()
        .to_str()
        .unwrap()
        .trim_start_matches("Signed")
}

#[test]
#[ignore = "needs NIST's files: scripts/pkits"]
#[allow(clippy::print_stdout, reason = "the table is the test's report")]
fn nist_pkits_certificate_validation_results_differ_only_in_the_documented_cases() {
    let folder = PathBuf::from(std::env::var_os("TIDEMARK_PKITS").expect("set TIDEMARK_PKITS"));
    let anchor = std::fs::read(folder.join("certs/TrustAnchorRootCertificate.crt")).unwrap();
    let anchors = Anchors::from_certificates(&[anchor.into()]).unwrap();
    let mut sections: BTreeMap<u8, (usize, usize)> = BTreeMap::new();
    let (mut accepted, mut refused) = (Vec::new(), Vec::new());
    for entry in std::fs::read_dir(folder.join("smime")).unwrap() {
        let file = entry.unwrap().path();
        let name = test_name(&file);
        let lowercase = name.to_lowercase();
        let has_word = |words: &str| words.split(' ').any(|word| lowercase.contains(word));
        let (section, _) = SECTIONS
            .iter()
            .find(|(_, words)| has_word(words))
            .expect(name);
        let expected = !name.starts_with("Invalid") && !ALSO_INVALID.contains(&name);
        let result = check_signer(&std::fs::read_to_string(&file).unwrap(), &anchors);
        // Path validation must accept every valid case except DSA. Any other wrong rejection must
        // come from the revocation check.
        assert!(
            result.is_some() || !expected || name.contains("DSA"),
            "{name}"
        );
        if matches!(section, 1..=3 | 6 | 8..=13 | 16) {
            assert!(result.is_none() || expected, "{name}");
        }
        let valid = result == Some(true);
        let (passed, all) = sections.entry(*section).or_default();
        *all += 1;
        if valid == expected {
            *passed += 1;
        } else if valid {
            accepted.push(name.to_owned());
        } else {
            refused.push(name.to_owned());
        }
    }
    for (section, (passed, all)) in &sections {
        println!("4.{section}: {passed} of {all}");
    }
    let total: usize = sections.values().map(|(_, all)| all).sum();
    refused.sort();
    let passed = total - accepted.len() - refused.len();
    println!("in all: {passed} of {total}");
    println!("invalid paths that are accepted: {accepted:#?}");
    println!("valid paths that are refused: {refused:#?}");
    assert_eq!(total, 224);
    assert!(accepted.is_empty(), "invalid paths are accepted");
    let mut documented = REFUSED;
    documented.sort_unstable();
    assert_eq!(refused, documented);
}
