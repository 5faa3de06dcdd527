//! A client's endpoint for back-channel logouts.

use std::net::SocketAddr;
use std::sync::{Arc, Mutex};

use serde_json::{Value, json};
use tests::cluster::{WAIT_TIMEOUT, until};
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinHandle;

use super::jwt;
use super::relying_party::{RelyingParty, Tokens, decode_form};

const CONFIRMATION: &[u8] = b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\nconnection: close\r\n\r\n";

/// Confirms every logout, and keeps its token.
pub(super) struct LogoutReceiver {
    address: SocketAddr,
    tokens: Arc<Mutex<Vec<String>>>,
    task: JoinHandle<()>,
}

impl LogoutReceiver {
    pub(super) async fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let tokens = Arc::<Mutex<Vec<String>>>::default();
        let received = Arc::clone(&tokens);
        let task = tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let token = tokio::time::timeout(WAIT_TIMEOUT, receive(stream)).await;
                received.lock().unwrap().extend(token.ok().flatten());
            }
        });
        Self {
            address,
            tokens,
            task,
        }
    }

    pub(super) fn url(&self) -> String {
        format!("http://{}/logout", self.address)
    }

    /// Returns the logout token for the login of these tokens, if it has arrived.
    pub(super) fn find(&self, login: &Tokens) -> Option<String> {
        let tokens = self.tokens.lock().unwrap();
        let is_for_login =
            |one: &&String| jwt::unverified_claims(one)["sid"] == login.claims["sid"];
        tokens.iter().find(is_for_login).cloned()
    }

    /// Waits for the login's logout token, validates it as a client must, and returns its claims.
    pub(super) async fn wait_for(&self, client: &RelyingParty, login: &Tokens) -> Value {
        let token = until("the logout arrives", async || self.find(login)).await;
        let claims = client.verify(&token).await;
        assert_eq!(jwt::header(&token)["typ"], "logout+jwt");
        assert_eq!(claims["sub"], login.claims["sub"]);
        let event = json!({ "http://schemas.openid.net/event/backchannel-logout": {} });
        assert_eq!(claims["events"], event);
        assert!(claims["jti"].is_string() && claims.get("nonce").is_none());
        claims
    }
}

impl Drop for LogoutReceiver {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// Confirms one request, and returns its token. Returns `None` unless it is a posted form.
async fn receive(stream: TcpStream) -> Option<String> {
    let (mut stream, mut head) = (BufReader::new(stream), String::new());
    while !head.ends_with("\r\n\r\n") {
        if stream.read_line(&mut head).await.ok()? == 0 {
            return None;
        }
    }
    let head = head.to_ascii_lowercase();
    let is_form = head.contains("content-type: application/x-www-form-urlencoded");
    if !head.starts_with("post /logout ") || !is_form {
        return None;
    }
    let length = head.split_once("content-length: ")?.1.lines().next()?;
    let mut body = vec![0; length.parse().ok()?];
    stream.read_exact(&mut body).await.ok()?;
    stream.write_all(CONFIRMATION).await.ok()?;
    decode_form(&String::from_utf8(body).ok()?).remove("logout_token")
}
