//! Walks through the portal's login pages like a browser: with cookies, redirects and form tokens.
//!
//! It stays at the portal's origin, so a wrong redirect cannot send a canary's password elsewhere.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use http::header::{ACCEPT_LANGUAGE, CONTENT_TYPE, COOKIE, LOCATION, ORIGIN, SET_COOKIE};
use http::{Request, StatusCode};
use input::file::InputFile;
use outbound::http::{Error as HttpError, HttpClient, Response};
use rustls::RootCertStore;
use url::{Host, Url, form_urlencoded};

use super::secrets::Credentials;
use toolkit::exit::{Failure, file_failure};

/// The limit for one request. The portal itself retries a call to the cluster for ten seconds.
const REQUEST_LIMIT: Duration = Duration::from_secs(15);
const PAGE_BYTES_MAX: usize = 1 << 20;
const REDIRECTS_MAX: usize = 5;
const COOKIES_MAX: usize = 32;
/// The longest text that an error quotes from a page.
const QUOTE_CHARS_MAX: usize = 160;
/// The cookie in which the portal keeps a user's login.
const LOGIN_COOKIE: &str = "__Host-tidemark-ccms";

/// The address of a portal that is registered for drills, with the authorities to trust there.
pub(crate) struct DrillPortal {
    url: Url,
    http: HttpClient,
}

impl DrillPortal {
    /// Parses `--via`. Only a portal on this machine may be reached without TLS.
    pub(crate) fn parse_url(text: &str) -> Result<Url, String> {
        let wrong = || "write the portal's address as https://HOST, or http://localhost".to_owned();
        let url = Url::parse(text).map_err(|error| format!("{error}; {}", wrong()))?;
        let is_local = match url.host().ok_or_else(wrong)? {
            Host::Domain(name) => name == "localhost",
            Host::Ipv4(address) => address.is_loopback(),
            Host::Ipv6(address) => address.is_loopback(),
        };
        let is_private = url.scheme() == "https" || (url.scheme() == "http" && is_local);
        // The address goes into the evidence, which must hold no secret.
        let has_credentials = !url.username().is_empty() || url.password().is_some();
        match is_private && !has_credentials {
            true => Ok(url),
            false => Err(wrong()),
        }
    }

    /// Trusts the certificates in `anchors`, or else the public authorities.
    pub(crate) fn new(url: &Url, anchors: Option<&Path>) -> Result<Self, Failure> {
        let (roots, pinned) = if let Some(path) = anchors {
            let pem = InputFile::Pem.read_text(path);
            let pem = pem.map_err(|error| file_failure("read", path, &error))?;
            outbound::tls::read_anchors(&pem).map_err(|cause| {
                Failure::pre_check(format!("cannot use {}: {cause}", path.display()))
                    .next("give --via-ca the portal's CA")
            })?
        } else {
            let public = webpki_roots::TLS_SERVER_ROOTS.iter().cloned();
            (RootCertStore::from_iter(public), Vec::new())
        };
        let tls = outbound::tls::tls_connector(roots, pinned)
            .map_err(|error| Failure::internal(format!("cannot set up TLS: {error}")))?;
        Ok(Self {
            url: url.clone(),
            http: HttpClient::new(tls, "--via-ca", None),
        })
    }

    pub(super) fn url(&self) -> &Url {
        &self.url
    }
}

/// One visitor of a portal, at the page that it loaded last. Errors are texts for the evidence.
pub(super) struct Browser<'a> {
    portal: &'a DrillPortal,
    cookies: BTreeMap<String, String>,
    url: Url,
    status: StatusCode,
    html: String,
}

impl<'a> Browser<'a> {
    /// Chooses the landing page's first login option, and submits the user id and the password.
    pub(super) async fn begin_login(
        portal: &'a DrillPortal,
        account: &Credentials,
    ) -> Result<Self, String> {
        let mut browser = Self {
            portal,
            cookies: BTreeMap::new(),
            url: portal.url.clone(),
            status: StatusCode::OK,
            html: String::new(),
        };
        browser.open(portal.url.as_str()).await?;
        // The portal lists the options with a one-time password first.
        let option = between(&browser.html, "href=\"/login?option=", "\"").map(unescape);
        let option = option.ok_or_else(|| browser.problem("the page offers no login"))?;
        browser.open(&format!("/login?option={option}")).await?;
        let fields = [
            ("user_id", account.user_id.as_str()),
            ("password", account.password.as_str()),
        ];
        if let Some(next) = browser.submit(&fields).await? {
            browser.open(&next).await?;
        }
        if !browser.html.contains("name=\"code\"") {
            return Err(browser.problem("the portal did not ask for a code"));
        }
        Ok(browser)
    }

    /// Submits the code. The next page is not loaded, because a canary's token opens none.
    pub(super) async fn finish_login(mut self, code: &str) -> Result<(), String> {
        let next = self.submit(&[("step", "login"), ("code", code)]).await?;
        if self.cookies.contains_key(LOGIN_COOKIE) {
            return Ok(());
        }
        if let Some(next) = next {
            self.open(&next).await?;
        }
        Err(self.problem("the portal refused the canary"))
    }

    /// Loads a page, and follows its redirects.
    async fn open(&mut self, target: &str) -> Result<(), String> {
        let mut target = target.to_owned();
        for _ in 0..=REDIRECTS_MAX {
            let url = self.url.join(&target).ok();
            let url = url.filter(|url| url.origin() == self.portal.url.origin());
            self.url = url.ok_or("the portal redirects to another site")?;
            match self.load(None).await? {
                Some(next) => target = next,
                None => return Ok(()),
            }
        }
        Err("the portal redirects too often".to_owned())
    }

    /// Submits the page's form with its token. Returns where the response redirects to.
    async fn submit(&mut self, fields: &[(&str, &str)]) -> Result<Option<String>, String> {
        let token = between(&self.html, "name=\"form\" value=\"", "\"").map(unescape);
        let token = token.ok_or_else(|| self.problem("the page has no form"))?;
        let form = form_urlencoded::Serializer::new(String::new())
            .append_pair("form", &token)
            .extend_pairs(fields)
            .finish();
        self.load(Some(form)).await
    }

    async fn send(&self, form: Option<String>) -> Result<(Response, Vec<u8>), HttpError> {
        let mut request = Request::get(self.url.as_str()).header(ACCEPT_LANGUAGE, "en");
        if !self.cookies.is_empty() {
            let pairs = self.cookies.iter();
            let pairs: Vec<String> = pairs
                .map(|(name, value)| format!("{name}={value}"))
                .collect();
            request = request.header(COOKIE, pairs.join("; "));
        }
        if form.is_some() {
            request = request
                .method("POST")
                .header(CONTENT_TYPE, "application/x-www-form-urlencoded")
                .header(ORIGIN, self.url.origin().ascii_serialization())
                .header("sec-fetch-site", "same-origin");
        }
        let form = form.unwrap_or_default().into();
        let mut response = self.portal.http.send(request, form).await?;
        let body = response.body(PAGE_BYTES_MAX).await?;
        Ok((response, body))
    }

    /// Requests the current URL. Returns where the response redirects to.
    async fn load(&mut self, form: Option<String>) -> Result<Option<String>, String> {
        let response = Box::pin(self.send(form));
        let response = tokio::time::timeout(REQUEST_LIMIT, response).await;
        let timed_out = |_| format!("no response within {} s", REQUEST_LIMIT.as_secs());
        let (head, body) = response
            .map_err(timed_out)?
            .map_err(|error| error.to_string())?;
        for line in head.headers().get_all(SET_COOKIE).iter().take(COOKIES_MAX) {
            let pair = line.to_str().unwrap_or_default().split(';').next();
            let Some((name, value)) = pair.and_then(|pair| pair.split_once('=')) else {
                continue;
            };
            self.cookies.remove(name);
            if !value.is_empty() && self.cookies.len() < COOKIES_MAX {
                self.cookies.insert(name.to_owned(), value.to_owned());
            }
        }
        self.status = head.status();
        self.html = String::from_utf8_lossy(&body).into_owned();
        let location = head.headers().get(LOCATION);
        let location = location.filter(|_| head.status().is_redirection());
        Ok(location.and_then(|to| to.to_str().ok()).map(str::to_owned))
    }

    /// Adds the page's status and its notice, if it has one.
    fn problem(&self, what: &str) -> String {
        let status = self.status.as_u16();
        match notice(&self.html) {
            Some(notice) => format!("{what} (HTTP {status}: {notice})"),
            None => format!("{what} (HTTP {status})"),
        }
    }
}

fn between<'t>(text: &'t str, before: &str, after: &str) -> Option<&'t str> {
    Some(text.split_once(before)?.1.split_once(after)?.0)
}

/// Reverses the escapes that occur in the portal's links and notices.
fn unescape(html: &str) -> String {
    let text = html.replace("&#39;", "'").replace("&#34;", "\"");
    text.replace("&#38;", "&").replace("&amp;", "&")
}

/// The text of the page's notice, without markup or control characters.
fn notice(html: &str) -> Option<String> {
    let tags = between(html, "<div id=\"notice\"", "</div>")?.split('<');
    let texts = tags.filter_map(|tag| Some(tag.split_once('>')?.1));
    let words: Vec<&str> = texts.flat_map(str::split_whitespace).collect();
    let text = unescape(&words.join(" "));
    let letters = text.chars().filter(|letter| !letter.is_control());
    Some(letters.take(QUOTE_CHARS_MAX).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_password_is_never_sent_in_clear_to_another_machine() {
        for url in [
            "https://drill.example",
            "http://localhost:8410",
            "http://[::1]/",
        ] {
            assert!(DrillPortal::parse_url(url).is_ok(), "{url}");
        }
        let with_secret = "https://me:secret@drill.example";
        for url in [
            "http://drill.example",
            "ftp://localhost",
            "drill",
            with_secret,
        ] {
            assert!(DrillPortal::parse_url(url).is_err(), "{url}");
        }
    }

    #[test]
    fn a_notice_is_quoted_without_its_markup() {
        let page = "<main><div id=\"notice\" class=\"bad\">\n  <p><strong>Problem</strong></p>\n\
                    <p>That didn&#39;t work.</p></div><p>Log in</p>";
        assert_eq!(notice(page).unwrap(), "Problem That didn't work.");
        assert_eq!(notice("<p>Log in</p>"), None);
    }
}
