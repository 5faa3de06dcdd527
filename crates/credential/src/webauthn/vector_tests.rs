//! Runs the test vectors in the source of the W3C's WebAuthn specification, `index.bs`.

use data_encoding::{BASE64, HEXLOWER};

use super::attestation::AttestationObject;
use super::tests::{HANDLE, ID, NOW, ORIGIN, RP_ID, settings};
use super::*;

/// Each vector's expected result: whether the passkey is attested, or the reason for its refusal.
const EXPECTED: [(&str, Result<bool, Error>); 15] = [
    ("none-es256", Ok(false)),
    ("packed-self-es256", Ok(false)),
    ("none-es256-crossOrigin", Err(Error::CrossOrigin)),
    ("none-es256-topOrigin", Err(Error::CrossOrigin)),
    ("none-es256-long-credential-id", Ok(false)),
    ("packed-es256", Ok(true)),
    ("packed-es384", Err(Error::Algorithm(-35))),
    ("packed-es512", Err(Error::Algorithm(-36))),
    ("packed-rs256", Ok(true)),
    ("packed-eddsa", Ok(true)),
    ("packed-ed448", Err(Error::Algorithm(-53))),
    ("tpm-es256", Ok(false)),
    ("android-key-es256", Ok(false)),
    ("apple-es256", Ok(false)),
    ("fido-u2f-es256", Ok(false)),
];

/// Returns the first value that the text assigns to `name`, in a line like `name = h'00ff'`.
fn value(text: &str, name: &str) -> Vec<u8> {
    let (_, rest) = text.split_once(&format!("\n{name} = h'")).unwrap();
    let (digits, _) = rest.split_once('\'').unwrap();
    HEXLOWER.decode(digits.as_bytes()).unwrap()
}

fn client_data(text: &str, ceremony: Ceremony) -> Result<ClientData, Error> {
    let client = ClientData::parse(&value(text, "clientDataJSON"), ceremony)?;
    assert_eq!(client.challenge, value(text, "challenge"));
    assert_eq!(client.origin, ORIGIN);
    Ok(client)
}

fn register(text: &str, anchors: &[&str]) -> Result<Passkey, Error> {
    let client = client_data(text, Ceremony::Create)?;
    let object = value(text, "attestationObject");
    let passkey = verify_creation(&client, &object, &settings(anchors), HANDLE, NOW)?;
    assert_eq!(passkey.credential_id, value(text, "credential_id"));
    assert_eq!(passkey.model.to_vec(), value(text, "aaguid"));
    Ok(passkey)
}

/// Builds the stored passkey without verifying it, so that refused vectors are tried at login too.
fn unverified_passkey(text: &str) -> Passkey {
    let object = AttestationObject::parse(&value(text, "attestationObject")).unwrap();
    let data = AuthenticatorData::parse(&object.authenticator_data, Ceremony::Create).unwrap();
    let credential = data.credential.unwrap();
    Passkey {
        credential_id: credential.id.to_vec(),
        public_key: credential.public_key.to_vec(),
        rp_id: RP_ID.to_owned(),
        user_handle: HANDLE.to_vec(),
        counter: 0,
        verifies_user: false,
        is_syncable: false,
        model: credential.model,
        is_attested: false,
        attested_by: Vec::new(),
    }
}

fn authenticate(text: &str, passkey: &Passkey, signature: &[u8]) -> Result<(), Error> {
    let client = client_data(text, Ceremony::Get)?;
    let data = value(text, "authenticatorData");
    let response = Response {
        authenticator_data: &data,
        signature,
        user_handle: &[],
    };
    verify_assertion(&client, &response, (ID, passkey)).map(drop)
}

#[test]
#[ignore = "needs the W3C's file: scripts/webauthn-vectors"]
#[allow(clippy::print_stdout, reason = "the script shows each vector's result")]
fn w3c_test_vectors_give_the_expected_results() {
    let path = std::env::var_os("TIDEMARK_WEBAUTHN_SPEC").expect("set TIDEMARK_WEBAUTHN_SPEC");
    let source = std::fs::read_to_string(path).unwrap();
    let root = BASE64.encode(&value(&source, "attestation_ca_cert"));
    let root = format!("-----BEGIN CERTIFICATE-----\n{root}\n-----END CERTIFICATE-----\n");
    // The introduction and the root certificate precede the vectors.
    let sections = source.split("{#sctn-test-vectors-").skip(2);
    let vectors: Vec<_> = sections.map(|one| one.split_once('}').unwrap()).collect();
    let names: Vec<&str> = vectors.iter().map(|vector| vector.0).collect();
    assert_eq!(names, EXPECTED.map(|vector| vector.0));

    for ((name, text), (_, expected)) in vectors.into_iter().zip(EXPECTED) {
        let (creation, login) = text.split_once("|Authentication=]").unwrap();
        let created = register(creation, &[root.as_str()]);
        let is_attested = created.clone().map(|passkey| passkey.is_attested);
        assert_eq!(is_attested, expected, "{name}");
        let without_anchor = register(creation, &[]).map(|passkey| passkey.is_attested);
        assert_eq!(without_anchor, expected.map(|_| false), "{name}");

        let passkey = created.unwrap_or_else(|_| unverified_passkey(creation));
        let mut signature = value(login, "signature");
        let verified = authenticate(login, &passkey, &signature);
        assert_eq!(verified, expected.map(drop), "{name}");
        *signature.last_mut().unwrap() ^= 1;
        let altered = authenticate(login, &passkey, &signature);
        assert_eq!(altered, expected.and(Err(Error::Signature)), "{name}");
        match expected {
            Ok(true) => println!("{name}: accepted, attested"),
            Ok(false) => println!("{name}: accepted, not attested"),
            Err(error) => println!("{name}: refused: {error}"),
        }
    }
}
