//! Fuzzes passkeys' client data, attestation objects, authenticator data, signatures and anchors.
//! Only the one attested passkey of the corpus may count as attested, and only its one signed login
//! may verify.

use std::sync::LazyLock;

use credential::webauthn::{self, Ceremony, ClientData, Error, Response};
use domain::auth::authenticator::AuthenticatorId;
use domain::auth::authenticator::passkey::{Passkey, PasskeySettings};

use crate::certificates::NOW;

const CREATION_CLIENT: &[u8] = include_bytes!("../corpus/webauthn/01");
const ATTESTATION: &[u8] = include_bytes!("../corpus/webauthn/02");
const ANCHOR: &str = include_str!("../corpus/webauthn/03");
const LOGIN_CLIENT: &[u8] = include_bytes!("../corpus/webauthn/04");
const LOGIN_DATA: &[u8] = include_bytes!("../corpus/webauthn/05");
const SIGNATURE: &[u8] = include_bytes!("../corpus/webauthn/06");

static ATTESTED: LazyLock<Passkey> = LazyLock::new(|| create(ATTESTATION).unwrap());

pub(crate) fn read(bytes: &[u8]) -> bool {
    assert!(ATTESTED.is_attested);
    let created = create(bytes).ok();
    if let Some(passkey) = &created {
        assert!(!passkey.is_attested || *passkey == *ATTESTED, "{passkey:?}");
        // A key that was enrolled must be readable at login.
        let login = log_in(passkey, LOGIN_CLIENT, LOGIN_DATA, SIGNATURE);
        let is_signer = passkey.public_key == ATTESTED.public_key;
        assert!(login.is_ok() || (login == Err(Error::Signature) && !is_signer));
    }
    let logins = [
        (
            log_in(&ATTESTED, bytes, LOGIN_DATA, SIGNATURE),
            LOGIN_CLIENT,
        ),
        (
            log_in(&ATTESTED, LOGIN_CLIENT, bytes, SIGNATURE),
            LOGIN_DATA,
        ),
        (
            log_in(&ATTESTED, LOGIN_CLIENT, LOGIN_DATA, bytes),
            SIGNATURE,
        ),
    ];
    for (login, signed) in logins {
        assert_eq!(login.is_ok(), bytes == signed);
    }
    created.is_some()
        || ClientData::parse(bytes, Ceremony::Create).is_ok()
        || webauthn::check_anchor(&String::from_utf8_lossy(bytes)).is_ok()
}

fn create(object: &[u8]) -> Result<Passkey, Error> {
    let settings = PasskeySettings {
        rp_id: "example.org".to_owned(),
        attestation_anchors: vec![ANCHOR.to_owned()],
        ..PasskeySettings::default()
    };
    let client = ClientData::parse(CREATION_CLIENT, Ceremony::Create)?;
    webauthn::verify_creation(&client, object, &settings, [0; 16], NOW)
}

fn log_in(passkey: &Passkey, client: &[u8], data: &[u8], signature: &[u8]) -> Result<(), Error> {
    let client = ClientData::parse(client, Ceremony::Get)?;
    let response = Response {
        authenticator_data: data,
        signature,
        user_handle: &[],
    };
    webauthn::verify_assertion(&client, &response, (AuthenticatorId(1), passkey)).map(drop)
}
