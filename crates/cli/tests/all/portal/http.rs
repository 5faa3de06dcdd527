//! A child process that serves pages, and just enough HTTP/1.0 to visit them.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use crate::cluster::{TIDEMARK, until_ok};

/// A running `tidemark` command. It is killed on drop.
pub(crate) struct Server {
    child: Child,
    log: PathBuf,
}

impl Server {
    pub(crate) fn start(folder: &Path, arguments: &[&str]) -> Self {
        Self::start_with(Path::new(TIDEMARK), folder, arguments)
    }

    /// Like `start`, with another build of the binary.
    pub(crate) fn start_with(binary: &Path, folder: &Path, arguments: &[&str]) -> Self {
        let log = folder.join("server.log");
        let file = File::create(&log).unwrap();
        let child = Command::new(binary)
            .args(arguments)
            .current_dir(folder)
            .env("TMPDIR", folder)
            .stdin(Stdio::null())
            .stdout(file.try_clone().unwrap())
            .stderr(file)
            .spawn()
            .unwrap();
        Self { child, log }
    }

    pub(crate) fn output(&self) -> String {
        fs::read_to_string(&self.log).unwrap()
    }

    pub(crate) fn hang_up(&self) {
        let pid = self.child.id().to_string();
        let sent = Command::new("kill").args(["-HUP", &pid]).status();
        assert!(sent.unwrap().success());
    }

    /// Waits until the process prints a port between these two texts.
    pub(crate) fn port(&self, before: &str, after: &str) -> u16 {
        let port = || between(&self.output(), before, after)?.parse().ok();
        until_ok(before, || {
            port().map(|_: u16| ()).ok_or_else(|| self.output())
        });
        port().unwrap()
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        let _already_gone = self.child.kill();
        let _status = self.child.wait();
    }
}

pub(crate) fn between<'a>(text: &'a str, before: &str, after: &str) -> Option<&'a str> {
    Some(text.split_once(before)?.1.split_once(after)?.0)
}

pub(crate) fn connect(port: u16) -> TcpStream {
    let stream = TcpStream::connect((Ipv4Addr::LOCALHOST, port)).unwrap();
    stream
        .set_read_timeout(Some(Duration::from_secs(120)))
        .unwrap();
    stream
}

/// Sends one request, and returns the whole response.
pub(crate) fn exchange(mut stream: impl Read + Write, request: &str) -> io::Result<String> {
    stream.write_all(request.as_bytes())?;
    let mut response = String::new();
    stream.read_to_string(&mut response)?;
    Ok(response)
}

pub(crate) fn status_code(response: &str) -> &str {
    response.split(' ').nth(1).unwrap_or_default()
}

/// Keeps cookies, follows redirects and submits forms.
pub(crate) struct Browser {
    port: u16,
    cookies: BTreeMap<String, String>,
    keeps_secure_cookies: bool,
    pub(crate) path: String,
    /// The last response, with its headers.
    pub(crate) page: String,
}

impl Browser {
    pub(crate) fn new(port: u16) -> Self {
        Self {
            port,
            cookies: BTreeMap::new(),
            keeps_secure_cookies: true,
            path: String::new(),
            page: String::new(),
        }
    }

    /// A browser that does not count `http://localhost` as secure.
    pub(crate) fn dropping_secure_cookies(port: u16) -> Self {
        Self {
            keeps_secure_cookies: false,
            ..Self::new(port)
        }
    }

    pub(crate) fn open(&mut self, path: &str) -> &str {
        self.request("GET", path, "");
        &self.page
    }

    /// Submits the page's form. Only spaces in values are escaped.
    pub(crate) fn submit(&mut self, fields: &[(&str, &str)]) {
        let token = between(&self.page, "name=\"form\" value=\"", "\"");
        let mut body = format!("form={}", token.unwrap_or_else(|| panic!("{}", self.page)));
        for (name, value) in fields {
            body.push_str(&format!("&{name}={}", value.replace(' ', "+")));
        }
        self.request("POST", &self.path.clone(), &body);
    }

    fn request(&mut self, method: &str, path: &str, body: &str) {
        self.send(method, path, &[], body);
        if let Some(location) = between(&self.page, "\r\nlocation: ", "\r\n").map(str::to_owned) {
            self.request("GET", &location, "");
        }
    }

    /// Sends one request with these extra header lines. It follows no redirect.
    pub(crate) fn send(&mut self, method: &str, path: &str, headers: &[&str], body: &str) {
        let headers: String = headers.iter().map(|line| format!("{line}\r\n")).collect();
        let cookies = self
            .cookies
            .iter()
            .map(|(name, value)| format!("{name}={value}"));
        let request = format!(
            "{method} {path} HTTP/1.0\r\n{headers}Cookie: {}\r\nContent-Length: {}\r\n\r\n{body}",
            cookies.collect::<Vec<_>>().join("; "),
            body.len()
        );
        self.page = exchange(connect(self.port), &request).unwrap();
        path.clone_into(&mut self.path);
        for line in self.page.lines() {
            let needs_https = line.contains("; Secure") || line.contains("__Host-");
            if needs_https && !self.keeps_secure_cookies {
                continue;
            }
            match between(line, "set-cookie: ", ";").and_then(|pair| pair.split_once('=')) {
                Some((name, "")) => drop(self.cookies.remove(name)),
                Some((name, value)) => drop(self.cookies.insert(name.into(), value.into())),
                None => {}
            }
        }
    }
}
