//! A running `tidemark dev`, and a front end and a back end that know only its description.

use std::fs;
use std::path::Path;
use std::process::{Child, Command, Stdio};

use client::{Pool, Tls, rpc};
use proto::account::v1::Portal;
use proto::auth::v1::auth_service_client::AuthServiceClient;
use proto::auth::v1::verify_factor_request::Factor;
use proto::auth::v1::{BeginLoginRequest, VerifyFactorRequest};
use proto::token::v1::IntrospectTokenRequest;
use proto::token::v1::token_service_client::TokenServiceClient;
use serde_json::Value;
use tokio::runtime::Runtime;

use crate::cluster::{TIDEMARK, code_and_text, tidemark, until_ok};
use crate::portal::http::{Browser, connect, exchange, status_code};

pub(super) struct Dev {
    child: Child,
    pub(super) document: Value,
    pub(super) runtime: Runtime,
}

/// An id as any library makes it: dated by the machine's clock.
pub(super) fn request_id() -> String {
    uuid::Uuid::now_v7().to_string()
}

pub(super) fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_else(|| panic!("{value}"))
}

pub(super) fn port(address: &Value) -> u16 {
    text(address).rsplit(':').next().unwrap().parse().unwrap()
}

/// Sends one request. Returns the status and the body.
pub(super) fn http(port: u16, request: &str, headers: &[&str], body: &str) -> (u16, String) {
    let headers: String = headers.iter().map(|line| format!("{line}\r\n")).collect();
    let length = body.len();
    let request = format!("{request} HTTP/1.0\r\n{headers}Content-Length: {length}\r\n\r\n{body}");
    let response = exchange(connect(port), &request).unwrap();
    let body = response.split_once("\r\n\r\n").unwrap().1;
    (status_code(&response).parse().unwrap(), body.to_owned())
}

impl Dev {
    /// Starts on free ports, unless the flags name others. Its log and any temporary folder are in `folder`.
    pub(super) fn start(folder: &Path, flags: &[&str]) -> Self {
        Self::start_with_token(folder, flags, "")
    }

    pub(super) fn start_with_token(folder: &Path, flags: &[&str], token: &str) -> Self {
        let [out, log] = ["dev.out", "dev.log"].map(|name| folder.join(name));
        let child = Command::new(TIDEMARK)
            .args(["dev", "--output", "json"])
            .args((!flags.contains(&"--port")).then_some("--port=0"))
            .args(flags)
            .current_dir(folder)
            .env("TMPDIR", folder)
            .env("TIDEMARK_DEV_TOKEN", token)
            .stdin(Stdio::null())
            .stdout(fs::File::create(&out).unwrap())
            .stderr(fs::File::create(&log).unwrap())
            .spawn();
        let mut dev = Self {
            child: child.unwrap(),
            document: Value::Null,
            runtime: Runtime::new().unwrap(),
        };
        until_ok("the description", || {
            let log = fs::read_to_string(&log).unwrap();
            assert!(dev.child.try_wait().unwrap().is_none(), "{log}");
            dev.document = serde_json::from_slice(&fs::read(&out).unwrap()).map_err(|_| log)?;
            Ok(())
        });
        dev
    }

    /// Stops it as a supervisor would.
    pub(super) fn terminate(mut self) {
        let pid = self.child.id().to_string();
        assert!(Command::new("kill").arg(pid).status().unwrap().success());
        assert!(self.child.wait().unwrap().success());
    }

    pub(super) fn controls_port(&self) -> u16 {
        port(&self.document["controls"])
    }

    /// Sends a request such as `POST /reset`, and expects this status.
    pub(super) fn expect(&self, request: &str, expected: u16) -> Value {
        let (status, body) = http(self.controls_port(), request, &["Host: localhost"], "");
        assert_eq!(status, expected, "{request}: {body}");
        serde_json::from_str(&body).unwrap()
    }

    pub(super) fn post(&self, path: &str) -> Value {
        self.expect(&format!("POST {path}"), 200)
    }

    pub(super) fn person(&self, id: &str) -> Value {
        let mut people = self.document["people"].as_array().unwrap().iter();
        people.find(|it| it["user_id"] == id).unwrap().clone()
    }

    /// Connects as `front_end` or `back_end`, through the balancer.
    pub(super) fn pool(&self, caller: &str) -> Pool {
        let _context = self.runtime.enter();
        let address = text(&self.document[caller]["address"]);
        Pool::new([self.tls(caller).endpoint(0, "any", address).unwrap()])
    }

    pub(super) fn tls(&self, caller: &str) -> Tls {
        let read = |path: &Value| fs::read_to_string(text(path)).unwrap();
        let (all, own) = (&self.document, &self.document[caller]);
        let (certificate, key) = (read(&own["certificate"]), read(&own["key"]));
        let name = text(&all["server_name"]);
        Tls::from_pem(&read(&all["ca"]), &certificate, &key, name)
    }

    /// Runs a command with the operators' profile. Returns its exit code and all its output.
    pub(super) fn operator(&self, words: &str) -> (i32, String) {
        let mut arguments: Vec<&str> = words.split(' ').collect();
        arguments.extend(["--profile", text(&self.document["profile"])]);
        code_and_text(&tidemark(&arguments))
    }

    /// Runs a command as two operators, and returns the second one's output.
    pub(super) fn approve(&self, words: &str) -> String {
        let runs = ["alice", "bob"].map(|name| self.operator(&format!("{words} --as {name}")));
        assert!(runs.iter().all(|(code, _)| *code == 0), "{runs:?}");
        runs[1].1.clone()
    }

    /// The lines of `application show` that are settings, without the application's names.
    pub(super) fn settings(&self, id: &str) -> Vec<String> {
        let (code, shown) = self.operator(&format!("application show {id}"));
        assert_eq!(code, 0, "{shown}");
        let lines = shown.lines().map(str::to_owned);
        lines
            .filter(|line| !line.contains(id) && !line.contains("label"))
            .collect()
    }

    /// Returns a browser in which the person has logged in at the portal.
    pub(super) fn browser(&self, person: &Value) -> Browser {
        let (id, password) = (text(&person["user_id"]), text(&person["password"]));
        let mut browser = Browser::dropping_secure_cookies(port(&self.document["portal"]));
        browser.open(&format!("/login?option={}", text(&person["option"])));
        browser.submit(&[("user_id", id), ("password", password)]);
        let code = self.post(&format!("/people/{id}/code"));
        browser.submit(&[("step", "login"), ("code", text(&code["code"]))]);
        assert!(browser.page.contains("Log out"), "{}", browser.page);
        browser
    }

    /// The provider's verdict on a made-up token from a client with this secret.
    pub(super) fn client_verdict(&self, id: &str, secret: &str) -> Value {
        let form = format!(
            "grant_type=refresh_token&refresh_token=x&client_id={id}&client_secret={secret}"
        );
        let headers = ["Content-Type: application/x-www-form-urlencoded"];
        let portal = port(&self.document["portal"]);
        let (_, body) = http(portal, "POST /oauth2/token", &headers, &form);
        serde_json::from_str::<Value>(&body).unwrap()["error"].clone()
    }

    /// Sends the password, and returns the second step with the code from the controls.
    pub(super) fn begin_login(&self, person: &Value) -> VerifyFactorRequest {
        let id = text(&person["user_id"]);
        let message = BeginLoginRequest {
            request_id: request_id(),
            user_id: id.to_owned(),
            option: text(&person["option"]).to_owned(),
            password: text(&person["password"]).to_owned(),
            ..BeginLoginRequest::default()
        };
        let front = self.pool("front_end");
        let begun = front.send(message, rpc!(AuthServiceClient::begin_login));
        let login_id = self.runtime.block_on(begun).unwrap().login_id;
        let code = self.post(&format!("/people/{id}/code"));
        VerifyFactorRequest {
            request_id: request_id(),
            login_id,
            factor: Some(Factor::Code(text(&code["code"]).to_owned())),
            ..VerifyFactorRequest::default()
        }
    }

    /// Returns the token.
    pub(super) fn log_in(&self, person: &Value) -> String {
        let (message, front) = (self.begin_login(person), self.pool("front_end"));
        let verified = front.send(message, rpc!(AuthServiceClient::verify_factor));
        let login = self.runtime.block_on(verified).unwrap();
        assert!(!login.initiation_required);
        login.access_token
    }

    /// Whether a user's token is active.
    pub(super) fn is_active(&self, token: &str) -> bool {
        let message = IntrospectTokenRequest {
            access_token: token.to_owned(),
            portal: Portal::Ccms.into(),
            scope: "online-functions".to_owned(),
            ..IntrospectTokenRequest::default()
        };
        let back = self.pool("back_end");
        let found = back.send(message, rpc!(TokenServiceClient::introspect_token));
        let found = self.runtime.block_on(found).unwrap();
        found.introspection.unwrap().active
    }
}

impl Drop for Dev {
    fn drop(&mut self) {
        let _already_gone = self.child.kill();
        let _status = self.child.wait();
    }
}
