//! Fuzzes the parameters, `Authorization` headers and opaque tokens of OpenID Connect requests.

use credential::SeededEntropy;
use credential::jose::opaque::OpaqueToken;
use data_encoding::BASE64;
use domain::sso::authorization::AuthorizationId;
use server::rpc::oidc::parameters::{
    Parameters, QUERY_BYTES_MAX, basic_credentials, bearer_token, with_query,
};
use url::Url;

use crate::Run;

const QUERY: &str = "state=a%26b+%E4%B8%AD%0D%0A&client_id=app&scope=openid+email&nonce=&State=2";
const CREDENTIALS: &str = "my%2Dapp:se+cret%3A&=";

pub(crate) fn fuzz_oidc(run: &mut Run) {
    let token = OpaqueToken::generate(AuthorizationId([1; 16]), &SeededEntropy::new(1));
    let basic = |bytes: &[u8]| format!("Basic {}", BASE64.encode(bytes));
    while run.should_continue() {
        let mutate =
            |text: &str| String::from_utf8_lossy(&run.rng.mutate(text.as_bytes())).into_owned();
        let accepted = [
            read_query(&mutate(QUERY)),
            read_header(&mutate(&basic(CREDENTIALS.as_bytes()))),
            read_header(&basic(&run.rng.mutate(CREDENTIALS.as_bytes()))),
            read_header(&mutate(&format!("Bearer {}", token.reveal()))),
            read_token(&mutate(&token.reveal()), &token),
        ];
        for is_accepted in accepted {
            run.count(is_accepted);
        }
    }
}

/// Any `state` must return to the client unchanged, and change nothing else in the redirect.
fn read_query(text: &str) -> bool {
    let parameters = Parameters::parse(text, QUERY_BYTES_MAX).unwrap();
    let Ok(Some(state)) = parameters.get("state") else {
        return false;
    };
    assert!(!state.is_empty(), "an empty value must count as absent");
    let url = with_query("https://app.example/cb?own=1", &[("state", Some(state))]);
    assert!(url.bytes().all(|byte| byte.is_ascii_graphic()), "{url}");
    let url = Url::parse(&url).unwrap();
    let pairs: Vec<(String, String)> = url.query_pairs().into_owned().collect();
    let expected = [("own", "1"), ("state", state)];
    assert_eq!(
        pairs,
        expected.map(|(name, value)| (name.to_owned(), value.to_owned()))
    );
    true
}

fn read_header(header: &str) -> bool {
    let bearer = bearer_token(header);
    match basic_credentials(header) {
        Ok(basic) => {
            assert!(
                basic.is_none() || bearer.is_none(),
                "a header has one scheme"
            );
            basic.is_some() || bearer.is_some()
        }
        Err(error) => {
            assert_eq!(error.code, "invalid_client");
            false
        }
    }
}

/// A token has exactly one spelling, so an altered one must not have the original's hash.
fn read_token(text: &str, original: &OpaqueToken) -> bool {
    let Some(token) = OpaqueToken::parse(text) else {
        return false;
    };
    assert_eq!(token.reveal(), text);
    assert_eq!(
        token.digest() == original.digest(),
        text == original.reveal()
    );
    true
}
