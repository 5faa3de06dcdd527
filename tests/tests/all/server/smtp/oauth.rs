//! XOAUTH2 against a scripted relay and a local token server.

use std::io;
use std::sync::{Arc, Mutex};

use credential::pki::authority::Authority;
use data_encoding::BASE64;
use outbound::proxy::Proxy;
use server::config::SmtpSecurity::Starttls;
use server::config::{Mail, MailTransport, SmtpOauth};
use server::mail::{DeliveryStep as Step, Outbox};
use tests::cluster::until;
use tests::proxy::{PASSWORD, Tinyproxy, USER};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, BufReader};
use tokio::net::TcpListener;

use super::delivery::{Fixture, IDA, issue, open, send};
use super::relay::{Fault, read_through, tls_acceptor};
use crate::server::support::VALID;

const HOUR: &str = r#"{"token_type":"Bearer","access_token":"token-$","expires_in":3599}"#;

struct TokenServer {
    /// The status and body of the next responses. `$` stands for the number of the request.
    response: Mutex<(u16, String)>,
    requests: Mutex<Vec<String>>,
}

impl TokenServer {
    fn respond_with(&self, status: u16, body: &str) {
        *self.response.lock().unwrap() = (status, body.to_owned());
    }

    fn requests(&self) -> Vec<String> {
        self.requests.lock().unwrap().clone()
    }

    async fn serve(&self, stream: impl AsyncRead + AsyncWrite + Unpin) -> io::Result<()> {
        let mut stream = BufReader::new(stream);
        let head = read_through(&mut stream, "\r\n\r\n").await?;
        let length = head
            .lines()
            .find_map(|line| line.strip_prefix("content-length: "));
        let mut form = vec![0_u8; length.unwrap().parse().unwrap()];
        stream.read_exact(&mut form).await?;
        let request = format!("{head}{}", String::from_utf8_lossy(&form));
        self.requests.lock().unwrap().push(request);
        let (status, body) = self.response.lock().unwrap().clone();
        let body = body.replace('$', &self.requests().len().to_string());
        let length = body.len();
        let response = format!("HTTP/1.1 {status} X\r\nContent-Length: {length}\r\n\r\n{body}");
        stream.write_all(response.as_bytes()).await?;
        stream.shutdown().await
    }
}

/// A relay and a token server, with different authorities.
async fn start() -> (Fixture, Arc<TokenServer>) {
    let mut fixture = Fixture::start(Starttls).await;
    let authority = Authority::create("tokens", VALID).unwrap();
    let tls = tls_acceptor(&issue(&authority, "localhost"));
    let listener = TcpListener::bind("localhost:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    let tokens = Arc::new(TokenServer {
        response: Mutex::new((200, HOUR.to_owned())),
        requests: Mutex::default(),
    });
    let shared = Arc::clone(&tokens);
    tokio::spawn(async move {
        loop {
            let (socket, _) = listener.accept().await.unwrap();
            if let Ok(stream) = tls.accept(socket).await {
                let _served = shared.serve(Box::new(stream)).await;
            }
        }
    });
    let file = |name: &str, text: &str| {
        let path = fixture.folder.path().join(name);
        std::fs::write(&path, text).unwrap();
        path
    };
    let oauth = SmtpOauth {
        token_url: format!("https://localhost:{port}/tenant/token?v=2"),
        client_id: "client".to_owned(),
        client_secret_file: file("client-secret", "hush&+=\n"),
        scope: "https://mail.example/.default".to_owned(),
        anchors: Some(file("tokens.pem", authority.certificate_pem())),
    };
    fixture.smtp.oauth = Some(Box::new(oauth));
    fixture.smtp.password_file = None;
    (fixture, tokens)
}

/// The command that logs in with the token of this request.
fn login(request: usize) -> String {
    let text = format!("user=user\x01auth=Bearer token-{request}\x01\x01");
    format!("AUTH XOAUTH2 {}", BASE64.encode(text.as_bytes()))
}

#[tokio::test(flavor = "multi_thread")]
async fn one_access_token_serves_all_connections_until_the_secret_is_reloaded() {
    let (fixture, tokens) = start().await;
    fixture.relay.fail("RSET", Fault::HangUp);
    let outbox = fixture.outbox();
    let (first, second) = tokio::join!(send(&outbox, IDA), send(&outbox, IDA));
    assert_eq!((first, second), (Ok(()), Ok(())));
    send(&outbox, IDA).await.unwrap();
    assert_eq!(fixture.relay.events("AUTH"), [login(1), login(1), login(1)]);
    let requests = tokens.requests();
    assert_eq!(requests.len(), 1);
    assert!(requests[0].starts_with("POST /tenant/token?v=2 HTTP/1.1\r\n"));
    let form = "grant_type=client_credentials&client_id=client&client_secret=hush%26%2B%3D\
                &scope=https%3A%2F%2Fmail.example%2F.default";
    assert!(requests[0].ends_with(form), "{requests:?}");

    std::fs::write(fixture.folder.path().join("client-secret"), "new").unwrap();
    outbox.reload().unwrap();
    send(&outbox, IDA).await.unwrap();
    assert!(tokens.requests()[1].contains("&client_secret=new&"));
}

#[tokio::test(flavor = "multi_thread")]
async fn expired_access_token_is_replaced_even_on_a_pooled_connection() {
    let (fixture, tokens) = start().await;
    tokens.respond_with(200, r#"{"access_token":"token-$","expires_in":"1"}"#);
    let outbox = fixture.outbox();
    until("the second token is used", async || {
        send(&outbox, IDA).await.unwrap();
        fixture
            .relay
            .events("AUTH")
            .contains(&login(2))
            .then_some(())
    })
    .await;
    assert_eq!(fixture.relay.events("AUTH"), [login(1), login(2)]);
}

#[tokio::test(flavor = "multi_thread")]
async fn revoked_access_token_is_replaced_once_without_failing_the_delivery() {
    let (fixture, tokens) = start().await;
    let outbox = fixture.outbox();
    send(&outbox, IDA).await.unwrap();
    let refuse = |refused: String| {
        fixture.relay.script(move |event| match event {
            "RSET" => Some(Fault::HangUp),
            "" => Some(Fault::Reply("535 5.7.8 refused\r\n")),
            _ => event
                .starts_with(&refused)
                .then_some(Fault::Reply("334 e30=\r\n")),
        });
    };
    refuse(login(1));
    send(&outbox, IDA).await.unwrap();
    assert_eq!(fixture.relay.events("AUTH"), [login(1), login(1), login(2)]);

    refuse("AUTH".to_owned());
    let error = send(&outbox, IDA).await.unwrap_err();
    assert_eq!((error.step, error.reply_code()), (Step::Auth, Some(535)));
    assert_eq!(tokens.requests().len(), 3);
}

#[tokio::test(flavor = "multi_thread")]
async fn token_server_failure_is_reported_with_its_cause_and_without_secrets() {
    let (mut fixture, tokens) = start().await;
    let wrong = r#"{"error":"invalid_client","error_description":"hush","error_codes":[7000215]}"#;
    let huge = "x".repeat(100_000);
    for (status, body, cause, transient) in [
        (401, wrong, "HTTP 401 invalid_client AADSTS7000215", false),
        (400, r#"{"error":"hush"}"#, "HTTP 400", false),
        (302, "", "HTTP 302", false),
        (503, "<html>", "HTTP 503", true),
        (200, "<html>", "without a usable access_token", false),
        (
            200,
            r#"{"access_token":"hush\u0001"}"#,
            "without a usable",
            false,
        ),
        (200, huge.as_str(), "too large", true),
    ] {
        tokens.respond_with(status, body);
        let error = fixture.failure().await;
        let report = format!("{error} {error:?}");
        assert!(
            report.contains(cause) && !report.contains("hush"),
            "{report}"
        );
        assert_eq!((error.step, error.is_transient()), (Step::Token, transient));
        assert!(error.affects_all_mail());
    }

    let requests = tokens.requests().len();
    fixture.smtp.oauth.as_mut().unwrap().anchors = fixture.smtp.anchors.clone();
    let error = fixture.failure().await;
    assert_eq!(error.step, Step::Token);
    assert!(error.to_string().contains("trusted authority"), "{error}");
    assert_eq!(
        (tokens.requests().len(), fixture.relay.connections()),
        (requests, 0)
    );

    fixture.smtp.oauth.as_mut().unwrap().token_url = "http://localhost/token".to_owned();
    let error = open(fixture.smtp.clone()).unwrap_err().to_string();
    assert!(
        error.contains("oauth.token_url must be an https"),
        "{error}"
    );
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Tinyproxy: scripts/proxy test"]
async fn real_proxy_tunnels_token_requests_and_the_server_is_still_verified() {
    let ((mut fixture, tokens), real) = (start().await, Tinyproxy::start().await);
    let deliver = async |fixture: &Fixture, password: &str| {
        let proxy = Proxy::new(&real.url(), &[])
            .unwrap()
            .with_login(USER, password)
            .unwrap();
        let mail = Mail {
            from: "no-reply@clearing.example".to_owned(),
            transport: MailTransport::Smtp(fixture.smtp.clone()),
        };
        let outbox = Outbox::open(&mail, Some(&proxy)).unwrap();
        // A reload must keep the proxy.
        outbox.reload().unwrap();
        send(&outbox, IDA).await.map_err(|error| error.to_string())
    };
    let error = deliver(&fixture, "hush").await.unwrap_err();
    assert!(
        error.contains("through the proxy") && !error.contains("hush"),
        "{error}"
    );
    assert!(tokens.requests().is_empty());

    deliver(&fixture, PASSWORD).await.unwrap();
    assert!(real.has_seen("CONNECT localhost:"));
    assert!(!tokens.requests()[0].contains("authorization"));

    fixture.smtp.oauth.as_mut().unwrap().anchors = fixture.smtp.anchors.clone();
    let error = deliver(&fixture, PASSWORD).await.unwrap_err();
    assert!(error.contains("trusted authority"), "{error}");
}
