//! A minimal browser without JavaScript: cookies, redirects and forms.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};

use tests::cluster::WAIT_TIMEOUT;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

#[derive(Debug)]
pub(super) struct Page {
    pub(super) url: String,
    pub(super) status: u16,
    pub(super) head: String,
    pub(super) body: String,
}

impl Page {
    pub(super) fn headers<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a str> {
        let lines = self.head.lines();
        lines.filter_map(move |line| Some(line.strip_prefix(name)?.strip_prefix(':')?.trim()))
    }

    pub(super) fn header<'a>(&'a self, name: &'a str) -> &'a str {
        self.headers(name).next().unwrap_or_default()
    }

    pub(super) fn between(&self, start: &str, end: &str) -> &str {
        self.assert_has(start);
        let rest = self.body.split_once(start).unwrap().1;
        rest.split_once(end).unwrap().0
    }

    #[track_caller]
    pub(super) fn assert_has(&self, text: &str) {
        assert!(self.body.contains(text), "no {text:?} in {self:#?}");
    }

    /// Asserts that the error stands beside the field, and not in a notice too.
    #[track_caller]
    pub(super) fn assert_error(&self, field: &str, text: &str) {
        let is_area = self.body.contains(&format!("<textarea id=\"{field}\""));
        let tag = if is_area { "<textarea" } else { "<input" };
        let beside = self.between(&format!("id=\"{field}-error\">"), tag);
        assert!(beside.contains(text), "{self:#?}");
        assert!(!self.body.contains("id=\"notice\""), "{self:#?}");
        let input = self.between(&format!("{tag} id=\"{field}\""), ">");
        let described = format!("{field}-error\"");
        assert!(
            input.contains("aria-invalid") && input.contains(&described),
            "{input}"
        );
    }

    /// Encodes the fields together with the page's form token.
    pub(super) fn form(&self, fields: &[(&str, &str)]) -> String {
        let mut form = url::form_urlencoded::Serializer::new(String::new());
        form.append_pair("form", self.between("name=\"form\" value=\"", "\""));
        form.extend_pairs(fields).finish()
    }
}

pub(super) struct Browser {
    address: SocketAddr,
    cookies: Arc<Mutex<BTreeMap<String, String>>>,
}

impl Browser {
    pub(super) fn new(address: SocketAddr) -> Self {
        let cookies = Arc::default();
        Self { address, cookies }
    }

    /// The same browser, routed to another portal instance as a load balancer might do.
    pub(super) fn via(&self, address: SocketAddr) -> Self {
        let cookies = Arc::clone(&self.cookies);
        Self { address, cookies }
    }

    /// Returns a browser with a copy of the current cookies.
    pub(super) fn snapshot(&self) -> Self {
        let copy = Self::new(self.address);
        copy.cookies
            .lock()
            .unwrap()
            .clone_from(&self.cookies.lock().unwrap());
        copy
    }

    pub(super) fn has_cookie(&self, name: &str) -> bool {
        let name = format!("__Host-tidemark-{name}");
        self.cookies.lock().unwrap().contains_key(&name)
    }

    pub(super) async fn get(&self, url: &str) -> Page {
        self.follow(self.send(url, "", None).await).await
    }

    pub(super) async fn submit(&self, page: &Page, fields: &[(&str, &str)]) -> Page {
        self.post(&page.url, &page.form(fields)).await
    }

    pub(super) async fn post(&self, url: &str, form: &str) -> Page {
        self.follow(self.send(url, "", Some(form)).await).await
    }

    /// Follows redirects within the portal.
    async fn follow(&self, mut page: Page) -> Page {
        for _ in 0..5 {
            if page.status != 303 || !page.header("location").starts_with('/') {
                return page;
            }
            let url = page.header("location").split('#').next().unwrap();
            page = self.send(url, "", None).await;
        }
        panic!("too many redirects: {page:#?}");
    }

    /// Sends one request. Each line of `headers` ends with CRLF.
    pub(super) async fn send(&self, url: &str, headers: &str, form: Option<&str>) -> Page {
        let cookies = self.cookies.lock().unwrap().clone();
        let cookies: Vec<_> = cookies
            .iter()
            .map(|(name, value)| format!("{name}={value}"))
            .collect();
        let (method, body) = form.map_or(("GET", ""), |form| ("POST", form));
        let request = format!(
            "{method} {url} HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\ncookie: {}\r\n\
             content-length: {}\r\n{headers}\r\n{body}",
            cookies.join("; "),
            body.len()
        );
        let mut stream = TcpStream::connect(self.address).await.unwrap();
        stream.write_all(request.as_bytes()).await.unwrap();
        let mut response = String::new();
        let read = tokio::time::timeout(WAIT_TIMEOUT, stream.read_to_string(&mut response));
        read.await.unwrap().unwrap();
        let (head, body) = response.split_once("\r\n\r\n").unwrap();
        let page = Page {
            url: url.to_owned(),
            status: head.split(' ').nth(1).unwrap().parse().unwrap(),
            head: head.to_owned(),
            body: body.to_owned(),
        };
        for line in page.headers("set-cookie") {
            let required = [
                "__Host-",
                "; HttpOnly",
                "; Secure",
                "; SameSite=Lax",
                "; Path=/",
            ];
            assert!(required.iter().all(|part| line.contains(part)), "{line}");
            let (name, value) = line.split(';').next().unwrap().split_once('=').unwrap();
            let mut cookies = self.cookies.lock().unwrap();
            if value.is_empty() {
                cookies.remove(name);
            } else {
                cookies.insert(name.to_owned(), value.to_owned());
            }
        }
        page
    }
}
