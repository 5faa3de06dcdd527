//! Tests which attestations count as attested, which do not, and which are errors.

use ciborium::Value;
use rcgen::{
    BasicConstraints, CertificateParams, CustomExtension, DnType, IsCa, Issuer, KeyPair,
    date_time_ymd,
};

use super::cose::{EDDSA, ES256};
use super::software::attestation_object;
use super::tests::{Device, MODEL, create, sign};
use super::{ALGORITHMS, Ceremony, Error, cbor, check_anchor};

/// A certificate and its key.
struct Certified {
    params: CertificateParams,
    key: KeyPair,
    der: Vec<u8>,
    pem: String,
}

impl Certified {
    fn new(params: CertificateParams, key: KeyPair, issuer: Option<&Self>) -> Self {
        let certificate = match issuer {
            Some(by) => params.signed_by(&key, &Issuer::from_params(&by.params, &by.key)),
            None => params.self_signed(&key),
        };
        let certificate = certificate.unwrap();
        Self {
            params,
            key,
            der: certificate.der().to_vec(),
            pem: certificate.pem(),
        }
    }

    fn authority(name: &str, issuer: Option<&Self>) -> Self {
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, name);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        Self::new(
            params,
            KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap(),
            issuer,
        )
    }

    fn leaf(&self, params: CertificateParams) -> Self {
        Self::new(
            params,
            KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap(),
            Some(self),
        )
    }
}

fn model_extension(model: [u8; 16]) -> CustomExtension {
    let value = [vec![4, 16], model.to_vec()].concat();
    CustomExtension::from_oid_content(&[1, 3, 6, 1, 4, 1, 45_724, 1, 1, 4], value)
}

/// The contents of a valid attestation certificate.
fn leaf_params() -> CertificateParams {
    let mut params = CertificateParams::default();
    let name = &mut params.distinguished_name;
    name.push(DnType::CountryName, "SE");
    name.push(DnType::OrganizationName, "Vendor");
    name.push(DnType::OrganizationalUnitName, "Authenticator Attestation");
    name.push(DnType::CommonName, "Key");
    params.is_ca = IsCa::ExplicitNoCa;
    params.custom_extensions.push(model_extension(MODEL));
    params
}

/// An attestation object for the device's passkey, which `signer` signs.
fn attest(format: &str, device: &Device, signer: (&KeyPair, i32), chain: &[&Certified]) -> Vec<u8> {
    let data = device.data(Ceremony::Create);
    let mut statement = vec![
        ("alg", Value::from(signer.1)),
        ("sig", Value::Bytes(sign(signer.0, Ceremony::Create, &data))),
    ];
    if !chain.is_empty() {
        let x5c = chain.iter().map(|one| Value::Bytes(one.der.clone()));
        statement.push(("x5c", Value::Array(x5c.collect())));
    }
    attestation_object(format, cbor::map(statement), data)
}

/// A `packed` attestation of a new passkey, by the chain's first certificate.
fn packed(chain: &[&Certified]) -> Vec<u8> {
    attest("packed", &Device::new(ES256), (&chain[0].key, ES256), chain)
}

fn is_attested(object: &[u8], anchor: &Certified) -> Result<bool, Error> {
    create(object, &[anchor.pem.as_str()]).map(|passkey| passkey.is_attested)
}

#[test]
fn anchor_may_be_the_root_an_intermediate_or_the_attestation_certificate() {
    let root = Certified::authority("root", None);
    let intermediate = Certified::authority("intermediate", Some(&root));
    let leaf = intermediate.leaf(leaf_params());
    for object in [
        packed(&[&leaf, &intermediate]),
        packed(&[&leaf, &intermediate, &root]),
    ] {
        for anchor in [&root, &intermediate, &leaf] {
            assert_eq!(is_attested(&object, anchor), Ok(true));
        }
    }
    assert_eq!(is_attested(&packed(&[&leaf]), &intermediate), Ok(true));
    assert_eq!(is_attested(&packed(&[&leaf]), &root), Ok(false));
}

#[test]
fn attestation_key_may_use_each_algorithm() {
    let root = Certified::authority("root", None);
    for algorithm in ALGORITHMS {
        let leaf = Certified::new(leaf_params(), Device::new(algorithm).key, Some(&root));
        let signer = (&leaf.key, algorithm);
        let object = attest("packed", &Device::new(EDDSA), signer, &[&leaf]);
        assert_eq!(is_attested(&object, &root), Ok(true), "{algorithm}");
    }
}

#[test]
fn two_keys_of_one_model_are_both_attested() {
    let root = Certified::authority("root", None);
    let leaf = root.leaf(leaf_params());
    let anchors = [root.pem.as_str()];
    let [one, other] = [(); 2].map(|()| create(&packed(&[&leaf]), &anchors).unwrap());
    assert!(one.is_attested && other.is_attested);
    assert_eq!((one.model, other.model), (MODEL, MODEL));
    assert_ne!(one.public_key, other.public_key);
}

#[test]
fn self_attestation_none_and_other_formats_never_count_as_attested() {
    let root = Certified::authority("root", None);
    let leaf = root.leaf(leaf_params());
    for algorithm in ALGORITHMS {
        let device = Device::new(algorithm);
        let object = attest("packed", &device, (&device.key, algorithm), &[]);
        assert_eq!(is_attested(&object, &root), Ok(false), "{algorithm}");
    }
    let device = Device::new(ES256);
    for format in ["none", "tpm", "fido-u2f", "Packed", "unknown"] {
        let object = attest(format, &device, (&leaf.key, ES256), &[&leaf]);
        assert_eq!(is_attested(&object, &root), Ok(false), "{format}");
    }
    let with_sha1 = attest("packed", &device, (&leaf.key, -65_535), &[&leaf]);
    assert_eq!(is_attested(&with_sha1, &root), Ok(false));
}

#[test]
fn chain_without_a_valid_path_to_an_anchor_is_not_attested() {
    let root = Certified::authority("root", None);
    let leaf = root.leaf(leaf_params());
    assert!(!create(&packed(&[&leaf]), &[]).unwrap().is_attested);
    let namesake = Certified::authority("root", None);
    let forged = namesake.leaf(leaf_params());
    let self_signed = Certified::new(
        leaf_params(),
        KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap(),
        None,
    );
    let mut params = leaf_params();
    params.distinguished_name.push(DnType::CommonName, "Other");
    let below_leaf = leaf.leaf(params);
    let mut params = leaf_params();
    params.not_after = date_time_ymd(2020, 1, 1);
    let expired = root.leaf(params);
    for object in [
        packed(&[&forged, &namesake]),
        packed(&[&forged, &leaf, &root]),
        packed(&[&self_signed, &root]),
        packed(&[&below_leaf, &leaf]),
        packed(&[&expired]),
    ] {
        assert_eq!(is_attested(&object, &root), Ok(false));
    }
}

#[test]
fn invalid_packed_signature_is_an_error() {
    let root = Certified::authority("root", None);
    let (leaf, device) = (root.leaf(leaf_params()), Device::new(ES256));
    for object in [
        attest("packed", &device, (&device.key, ES256), &[&leaf]),
        attest("packed", &device, (&leaf.key, EDDSA), &[&leaf]),
        attest("packed", &device, (&leaf.key, ES256), &[]),
        attest("packed", &device, (&device.key, EDDSA), &[]),
    ] {
        assert_eq!(
            is_attested(&object, &root),
            Err(Error::AttestationSignature)
        );
        assert_eq!(create(&object, &[]), Err(Error::AttestationSignature));
    }
}

#[test]
fn malformed_packed_statement_is_an_error() {
    let root = Certified::authority("root", None);
    let (mut leaf, device) = (root.leaf(leaf_params()), Device::new(ES256));
    let data = device.data(Ceremony::Create);
    let signature = sign(&device.key, Ceremony::Create, &data);
    let empty_chain = cbor::map([
        ("alg", Value::from(ES256)),
        ("sig", Value::Bytes(signature)),
        ("x5c", Value::Array(Vec::new())),
    ]);
    for object in [
        attestation_object("packed", empty_chain, data.clone()),
        attestation_object("packed", Value::Map(Vec::new()), data),
        packed(&[&leaf; 9]),
    ] {
        assert_eq!(
            is_attested(&object, &root),
            Err(Error::MalformedAttestation)
        );
    }
    leaf.der.push(0);
    let unreadable = Error::AttestationCertificate("cannot be read");
    assert_eq!(is_attested(&packed(&[&leaf]), &root), Err(unreadable));
}

#[test]
fn attestation_certificate_must_meet_the_requirements_of_the_specification() {
    let root = Certified::authority("root", None);
    let verify = |params: CertificateParams| is_attested(&packed(&[&root.leaf(params)]), &root);
    let assert_refused = |params: CertificateParams, cause: &str| {
        let error = verify(params).unwrap_err().to_string();
        assert!(error.contains(cause), "{error}");
    };
    for attribute in [
        DnType::CountryName,
        DnType::OrganizationName,
        DnType::OrganizationalUnitName,
        DnType::CommonName,
    ] {
        let mut params = leaf_params();
        params.distinguished_name.remove(attribute);
        assert_refused(params, "needs a subject");
    }
    let mut params = leaf_params();
    let name = &mut params.distinguished_name;
    name.push(DnType::OrganizationalUnitName, "Sales");
    assert_refused(params, "needs a subject");

    let mut params = leaf_params();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    assert_refused(params, "is a CA's");

    let mut params = leaf_params();
    params.custom_extensions[0].set_criticality(true);
    assert_refused(params, "critical");

    let mut params = leaf_params();
    params.custom_extensions[0] = model_extension([8; 16]);
    assert_refused(params, "another model");

    let mut params = leaf_params();
    params.custom_extensions.clear();
    assert_eq!(verify(params), Ok(true));

    let mut version_2 = root.leaf(leaf_params());
    let field: &[u8] = b"\xa0\x03\x02\x01\x02";
    let at = version_2.der.windows(5).position(|bytes| bytes == field);
    version_2.der[at.unwrap() + 4] = 1;
    let refused = is_attested(&packed(&[&version_2]), &root);
    assert!(matches!(refused, Err(Error::AttestationCertificate(_))));
}

#[test]
fn anchor_may_be_pasted_with_crlf_blank_lines_indentation_or_other_certificates() {
    let root = Certified::authority("root", None);
    let object = packed(&[&root.leaf(leaf_params())]);
    let (pem, other) = (&root.pem, Certified::authority("other", None).pem);
    for pasted in [
        format!("\r\n\r\n{}\r\n", pem.replace('\n', "\r\n")),
        format!("\u{feff}  {}", pem.replace('\n', " \n\t")),
        format!("{other}\n{}", pem.trim_end()),
    ] {
        assert_eq!(check_anchor(&pasted), Ok(()), "{pasted}");
        let anchors = [other.as_str(), pasted.as_str()];
        assert!(create(&object, &anchors).unwrap().is_attested, "{pasted}");
    }
}

#[test]
fn anchor_that_is_no_certificate_or_holds_a_private_key_is_refused() {
    let root = Certified::authority("root", None);
    let damaged = "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----";
    // The policy would hold this one, but never trust it.
    let relabelled = root.pem.replace("CERTIFICATE", "X509 CERTIFICATE");
    let with_key = format!("{}{}", root.pem, root.key.serialize_pem());
    for (text, cause) in [
        ("", "not a PEM certificate"),
        ("/etc/tidemark/vendor.pem", "not a PEM certificate"),
        (&root.pem[..100], "has no END line"),
        (relabelled.as_str(), "unusual BEGIN or END lines"),
        (damaged, "damaged"),
        (with_key.as_str(), "private key"),
    ] {
        let error = check_anchor(text).unwrap_err().to_string();
        assert!(error.contains(cause), "{error}");
    }
}

#[test]
fn passkey_records_only_the_certificate_of_a_bundle_that_attested_it() {
    let [root, other] = ["root", "other"].map(|name| Certified::authority(name, None));
    let object = packed(&[&root.leaf(leaf_params())]);
    let attesters = |pem: &str| create(&object, &[pem]).unwrap().attested_by;
    assert_eq!(attesters(&root.pem).len(), 1);
    assert_eq!(attesters(&(other.pem + &root.pem)), attesters(&root.pem));
}
