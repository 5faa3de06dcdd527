//! Checks the responses in `fixtures.toml`, which `fixtures.py` generates.
#![allow(clippy::unwrap_used, reason = "a test may fail loudly")]

use data_encoding::BASE64;
use serde::Deserialize;

use super::*;

const HASH: [u8; 32] = [7; 32];
const NONCE: u64 = 0x8000_0000_0000_0001;

#[derive(Deserialize)]
struct Fixtures {
    request: String,
    case: Vec<Case>,
}

#[derive(Deserialize)]
struct Case {
    name: String,
    response: String,
    anchor: String,
    at: Option<u64>,
    error: Option<String>,
}

impl Case {
    fn check(&self, response: &[u8]) -> Result<Timestamp, Error> {
        let token = token_from_response(response, &HASH, NONCE)?;
        verify(&token, &HASH, &[decode(&self.anchor).into()])
    }
}

fn fixtures() -> Fixtures {
    toml::from_str(include_str!("fixtures.toml")).unwrap()
}

fn decode(text: &str) -> Vec<u8> {
    BASE64.decode(text.as_bytes()).unwrap()
}

#[test]
fn request_equals_the_one_that_openssl_accepted() {
    assert_eq!(request(&HASH, NONCE), decode(&fixtures().request));
}

#[test]
fn valid_tokens_verify_with_their_time_and_signer() {
    let mut cases = fixtures().case;
    cases.retain(|case| case.error.is_none());
    assert!(!cases.is_empty());
    for case in cases {
        let expected = Timestamp {
            at: UnixMs(case.at.unwrap()),
            authority: "CN=TSA".to_owned(),
        };
        let result = case.check(&decode(&case.response));
        assert_eq!(result, Ok(expected), "{}", case.name);
    }
}

#[test]
fn each_faulty_response_is_rejected_with_its_reason() {
    let mut cases = fixtures().case;
    cases.retain(|case| case.error.is_some());
    assert!(!cases.is_empty());
    for case in cases {
        let result = case.check(&decode(&case.response));
        let message = result.err().map(|error| error.to_string());
        let (name, message) = (case.name, message.unwrap_or_default());
        assert!(message.contains(&case.error.unwrap()), "{name}: {message}");
        assert!(!message.contains(char::is_control), "{name}");
    }
}

#[test]
fn inspection_needs_no_anchor_but_checks_the_hash() {
    let case = fixtures().case.remove(0);
    let token = token_from_response(&decode(&case.response), &HASH, NONCE).unwrap();
    assert_eq!(inspect(&token, &HASH).unwrap().at.0, case.at.unwrap());
    assert_eq!(inspect(&token, &[8; 32]), Err(Error::Imprint));
    let untrusted = Error::Untrusted("CN=TSA".to_owned());
    assert_eq!(verify(&token, &HASH, &[]), Err(untrusted));
}

#[test]
fn truncated_or_altered_response_never_gives_another_timestamp() {
    let case = fixtures().case.remove(0);
    let response = decode(&case.response);
    let original = case.check(&response).unwrap();
    for (index, byte) in response.iter().enumerate() {
        assert!(case.check(response.get(..index).unwrap()).is_err());
        let mut altered = response.clone();
        *altered.get_mut(index).unwrap() = byte ^ 1;
        // Some fields of the envelope are not signed, and have no effect.
        if let Ok(timestamp) = case.check(&altered) {
            assert_eq!(timestamp, original, "byte {index}");
        }
    }
}
