//! Parses form-encoded parameters and the `Authorization` header, and builds redirect URLs.

use std::borrow::Cow;

use data_encoding::BASE64_NOPAD;
use url::form_urlencoded;

use super::error::ProtocolError;

/// Maximum size of the parameters that a browser sends, in bytes.
pub const QUERY_BYTES_MAX: usize = 8_192;
/// Maximum size of the body that a client sends, in bytes.
pub const BODY_BYTES_MAX: usize = 16_384;
const BASIC_BYTES_MAX: usize = 2_048;

/// A request's parameters (RFC 6749, section 3.1). One without a value counts as absent, and one
/// that is never read is ignored. They may hold secrets, so there is no `Debug`.
pub struct Parameters<'a>(Vec<(Cow<'a, str>, Cow<'a, str>)>);

impl<'a> Parameters<'a> {
    /// Decodes a query or a form.
    ///
    /// # Errors
    /// `invalid_request` if the text is longer than `bytes_max`.
    pub fn parse(text: &'a str, bytes_max: usize) -> Result<Self, ProtocolError> {
        if text.len() > bytes_max {
            let problem = format!("the parameters must be at most {bytes_max} bytes");
            return Err(ProtocolError::invalid_request(problem));
        }
        let pairs = form_urlencoded::parse(text.as_bytes());
        Ok(Self(pairs.filter(|(_, value)| !value.is_empty()).collect()))
    }

    /// Returns the value of an optional parameter.
    ///
    /// # Errors
    /// `invalid_request` if it is repeated.
    pub fn get(&self, name: &str) -> Result<Option<&str>, ProtocolError> {
        let mut found = self.0.iter().filter(|(key, _)| key == name);
        let first = found.next().map(|(_, value)| &**value);
        if found.next().is_some() {
            let problem = format!("the parameter {name} is repeated");
            return Err(ProtocolError::invalid_request(problem));
        }
        Ok(first)
    }

    pub(super) fn required(&self, name: &str) -> Result<&str, ProtocolError> {
        let missing = || ProtocolError::invalid_request(format!("the parameter {name} is missing"));
        self.get(name)?.ok_or_else(missing)
    }

    /// Returns the items of a space-separated list.
    pub(super) fn list(&self, name: &str) -> Result<Vec<&str>, ProtocolError> {
        let text = self.get(name)?.unwrap_or_default();
        Ok(text.split_ascii_whitespace().collect())
    }
}

/// Returns the header's credentials if it has this scheme, in any case.
fn credentials<'a>(header: &'a str, scheme: &str) -> Option<&'a str> {
    let (given, rest) = header.split_once(' ').unwrap_or((header, ""));
    given.eq_ignore_ascii_case(scheme).then(|| rest.trim())
}

/// Returns the token of a `Bearer` header (RFC 6750, section 2.1).
#[must_use]
pub fn bearer_token(header: &str) -> Option<&str> {
    credentials(header, "Bearer").filter(|token| !token.is_empty())
}

/// Returns the client id and the secret of a `Basic` header (RFC 6749, section 2.3.1), or `None`
/// for any other scheme.
///
/// # Errors
/// `invalid_client` if the credentials are malformed.
pub fn basic_credentials(header: &str) -> Result<Option<(String, String)>, ProtocolError> {
    let Some(encoded) = credentials(header, "Basic") else {
        return Ok(None);
    };
    let decoded = Some(encoded.trim_end_matches('='))
        .filter(|encoded| encoded.len() <= BASIC_BYTES_MAX)
        .and_then(|encoded| BASE64_NOPAD.decode(encoded.as_bytes()).ok())
        .and_then(|bytes| String::from_utf8(bytes).ok());
    let Some((id, secret)) = decoded.as_deref().and_then(|text| text.split_once(':')) else {
        let problem = "a Basic header must hold client_id:client_secret in base64";
        return Err(ProtocolError::invalid_client(problem));
    };
    Ok(Some((form_decode(id), form_decode(secret))))
}

/// Decodes one value. The library decodes only whole forms, in which `&` would end the value.
fn form_decode(text: &str) -> String {
    let form = format!("={}", text.replace('&', "%26"));
    let pairs = form_urlencoded::parse(form.as_bytes());
    pairs.map(|(_, value)| value).collect()
}

/// Form-encodes the parameters that have a value.
pub(super) fn encode(parameters: &[(&str, Option<&str>)]) -> String {
    let present = parameters.iter();
    let present = present.filter_map(|(name, value)| value.map(|value| (*name, value)));
    form_urlencoded::Serializer::new(String::new())
        .extend_pairs(present)
        .finish()
}

/// Appends the parameters that have a value to a registered URI, and keeps its own query.
#[must_use]
pub fn with_query(uri: &str, parameters: &[(&str, Option<&str>)]) -> String {
    let query = encode(parameters);
    match (query.is_empty(), uri.contains('?')) {
        (true, _) => uri.to_owned(),
        (false, true) => format!("{uri}&{query}"),
        (false, false) => format!("{uri}?{query}"),
    }
}

#[cfg(test)]
mod tests {
    use data_encoding::BASE64;

    use super::*;

    fn basic(text: &str) -> Option<(String, String)> {
        basic_credentials(&format!("Basic {}", BASE64.encode(text.as_bytes()))).unwrap()
    }

    #[test]
    fn parameter_is_decoded_absent_if_empty_and_an_error_if_repeated() {
        let text = "scope=openid+email%20x&state=&nonce=&nonce=n&code=1&c%6Fde=1&other=1&other=2";
        let parameters = Parameters::parse(text, QUERY_BYTES_MAX).unwrap();
        assert_eq!(parameters.list("scope").unwrap(), ["openid", "email", "x"]);
        assert_eq!(parameters.get("state"), Ok(None));
        assert_eq!(parameters.get("nonce"), Ok(Some("n")));
        assert_eq!(parameters.get("code").unwrap_err().code, "invalid_request");
        let missing = parameters.required("state").unwrap_err();
        assert_eq!(missing.description, "the parameter state is missing");
    }

    #[test]
    fn parameters_over_the_limit_are_refused() {
        assert!(Parameters::parse("a=12", 4).is_ok());
        assert!(Parameters::parse("a=123", 4).is_err());
    }

    #[test]
    fn basic_header_is_form_decoded_and_split_at_the_first_colon() {
        let pair = |id: &str, secret: &str| Some((id.to_owned(), secret.to_owned()));
        assert_eq!(basic("my%2Dapp:a+b%3A"), pair("my-app", "a b:"));
        assert_eq!(basic("app:a:b&c=d"), pair("app", "a:b&c=d"));
        assert_eq!(basic("app:"), pair("app", ""));
        assert_eq!(basic_credentials("bASIC  YTpiYw"), Ok(pair("a", "bc")));
    }

    #[test]
    fn malformed_basic_header_is_an_invalid_client_and_another_scheme_is_ignored() {
        let long = format!("Basic {}", "YTpi".repeat(BASIC_BYTES_MAX));
        for header in [
            "Basic",
            "Basic !",
            "Basic YQ==",
            "Basic /zph",
            long.as_str(),
        ] {
            let error = basic_credentials(header).unwrap_err();
            assert_eq!(error.code, "invalid_client", "{header}");
        }
        for header in ["", "Bearer YTpi", "Basically YTpi"] {
            assert_eq!(basic_credentials(header), Ok(None), "{header}");
        }
    }

    #[test]
    fn bearer_scheme_ignores_case_and_needs_a_token() {
        assert_eq!(bearer_token("bearer abc"), Some("abc"));
        for header in ["", "Bearer", "Bearer ", "Bearerabc", "Basic abc"] {
            assert_eq!(bearer_token(header), None, "{header}");
        }
    }

    #[test]
    fn redirect_keeps_the_registered_query_and_encodes_values() {
        let state = [("code", None), ("state", Some("a&b=#\r\n"))];
        let url = with_query("https://a/cb?x=%7e", &state);
        assert_eq!(url, "https://a/cb?x=%7e&state=a%26b%3D%23%0D%0A");
        let url = with_query("com.example:/cb", &[("code", Some("1"))]);
        assert_eq!(url, "com.example:/cb?code=1");
        assert_eq!(with_query("https://a/", &[("state", None)]), "https://a/");
    }
}
