//! An egress proxy, and the servers that are reached without it.

use std::fmt;
use std::net::IpAddr;

use data_encoding::BASE64;
use http::HeaderValue;
use ipnet::IpNet;
use url::{Host, Url};
use zeroize::Zeroizing;

const EXCEPTIONS_MAX: usize = 256;

/// An invalid proxy setting. No message quotes a value, which may hold a password.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum SettingError {
    /// The URL has another form.
    #[error(
        "proxy.url must be http://HOST:PORT; put a login in proxy.user and proxy.password_file"
    )]
    Url,
    /// The exception at this position, counted from 1, is malformed.
    #[error(
        "entry {0} of proxy.except must be one domain, address or network, without a port, such as \
         bank.example or 10.0.0.0/8"
    )]
    Exception(usize),
    /// The list is too long.
    #[error("proxy.except must have at most {EXCEPTIONS_MAX} entries")]
    TooManyExceptions,
    /// Basic authentication cannot carry the login (RFC 7617).
    #[error(
        "proxy.user must be a name without a colon, and proxy.password_file must hold one line"
    )]
    Login,
}

/// An HTTP proxy. It is displayed as its host and port.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Proxy {
    url: Url,
    exceptions: Vec<Exception>,
    /// Marked as sensitive, so `Debug` hides it.
    authorization: Option<HeaderValue>,
}

impl Proxy {
    /// Validates the proxy's URL, and the domains, addresses and networks that bypass it.
    pub fn new(url: &str, except: &[String]) -> Result<Self, SettingError> {
        let is_origin = |url: &Url| {
            let server = url.authority();
            url.as_str() == format!("http://{server}/")
                && !server.contains('@')
                && url.port() != Some(0)
                // reqwest silently ignores a proxy whose URL this parser refuses.
                && url.as_str().parse::<http::Uri>().is_ok()
        };
        let url = Url::parse(url).ok().filter(is_origin);
        if except.len() > EXCEPTIONS_MAX {
            return Err(SettingError::TooManyExceptions);
        }
        let exceptions = except.iter().zip(1..).map(|(text, position)| {
            Exception::parse(text).ok_or(SettingError::Exception(position))
        });
        Ok(Self {
            url: url.ok_or(SettingError::Url)?,
            exceptions: exceptions.collect::<Result<_, _>>()?,
            authorization: None,
        })
    }

    /// Adds Basic authentication.
    pub fn with_login(mut self, user: &str, password: &str) -> Result<Self, SettingError> {
        let is_line = |text: &str| !text.is_empty() && !text.contains(char::is_control);
        if user.contains(':') || !is_line(user) || !is_line(password) {
            return Err(SettingError::Login);
        }
        let login = Zeroizing::new([user, password].join(":"));
        let header = HeaderValue::try_from(format!("Basic {}", BASE64.encode(login.as_bytes())));
        let mut header = header.map_err(|_| SettingError::Login)?;
        header.set_sensitive(true);
        self.authorization = Some(header);
        Ok(self)
    }

    pub(crate) fn applies_to(&self, url: &Url) -> bool {
        url.host()
            .is_none_or(|host| !self.exceptions.iter().any(|it| it.covers(&host)))
    }

    pub(crate) fn to_reqwest(&self) -> reqwest::Result<reqwest::Proxy> {
        let proxy = reqwest::Proxy::all(self.url.clone())?;
        Ok(match &self.authorization {
            Some(header) => proxy.custom_http_auth(header.clone()),
            None => proxy,
        })
    }
}

impl fmt::Display for Proxy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.url.authority())
    }
}

/// Not reqwest's `NoProxy`: that accepts any text, and does not report which route a request took.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Exception {
    /// A domain and its subdomains.
    Domain(String),
    Network(IpNet),
}

impl Exception {
    fn parse(text: &str) -> Option<Self> {
        let text = text.trim();
        let address = text.trim_matches(['[', ']']).parse::<IpAddr>();
        if let Ok(network) = address.map(IpNet::from).or_else(|_| text.parse()) {
            return Some(Self::Network(network));
        }
        let name = text.strip_prefix("*.").unwrap_or(text).trim_matches('.');
        let Host::Domain(name) = Host::parse(name).ok()? else {
            return None;
        };
        let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b".-_".contains(&byte);
        name.bytes().all(is_plain).then_some(Self::Domain(name))
    }

    fn covers(&self, host: &Host<&str>) -> bool {
        match (self, host) {
            (Self::Domain(domain), Host::Domain(name)) => {
                let rest = name.trim_end_matches('.').strip_suffix(domain.as_str());
                rest.is_some_and(|rest| rest.is_empty() || rest.ends_with('.'))
            }
            (Self::Network(network), Host::Ipv4(address)) => {
                network.contains(&IpAddr::V4(*address))
            }
            (Self::Network(network), Host::Ipv6(address)) => {
                network.contains(&address.to_canonical())
            }
            _ => false,
        }
    }
}

/// These tests open no connection.
#[cfg(test)]
mod tests {
    use super::*;

    fn proxy(exception: &str) -> Result<Proxy, SettingError> {
        Proxy::new("http://proxy.example:3128", &[exception.to_owned()])
    }

    #[test]
    fn proxy_exception_covers_subdomains_and_networks_but_no_similar_name() {
        for (exception, direct, proxied) in [
            ("bank.example", "bank.example:8443", "otherbank.example"),
            (".Bank.example", "CRL.bank.example.", "bank.example.test"),
            ("*.bank.example", "a.b.bank.example", "example"),
            ("192.0.2.0/25", "192.0.2.127", "192.0.2.128"),
            ("192.0.2.1", "192.0.2.1", "192.0.2.1.example"),
            ("[2001:db8::1]", "[2001:db8::1]", "[2001:db8::2]"),
        ] {
            let proxy = proxy(exception).unwrap();
            let applies = |host| proxy.applies_to(&format!("https://{host}/").parse().unwrap());
            assert!(!applies(direct) && applies(proxied), "{exception}");
        }
    }

    #[test]
    fn malformed_proxy_settings_are_refused() {
        for exception in [
            "",
            "*",
            "a,b",
            "a b",
            "a:80",
            "http://a",
            "10.*",
            "10.1",
            "10.0.0.0/33",
        ] {
            assert_eq!(
                proxy(exception),
                Err(SettingError::Exception(1)),
                "{exception}"
            );
        }
        for url in [
            "p:3128",
            "socks5://p:1",
            "https://p",
            "http://u:s@p",
            "http://p/a.pac",
            "http://p{",
        ] {
            assert_eq!(Proxy::new(url, &[]), Err(SettingError::Url), "{url}");
        }
        for (user, password) in [("a:b", "c"), ("a", ""), ("a", "b\nc")] {
            assert_eq!(
                proxy("a").unwrap().with_login(user, password),
                Err(SettingError::Login)
            );
        }
    }

    #[test]
    fn proxy_is_printed_without_its_login() {
        let proxy = proxy("a").unwrap().with_login("user", "hush").unwrap();
        let text = format!("{proxy} {proxy:?}");
        assert!(!text.contains("hush") && !text.contains("Basic"), "{text}");
    }
}
