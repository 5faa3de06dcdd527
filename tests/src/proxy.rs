//! A real egress proxy on loopback, which requires a login.

use std::fs;
use std::net::{SocketAddr, TcpStream};
use std::process::{Child, Command, Stdio};

use tempfile::TempDir;

use crate::cluster::until;

/// The proxy's only user.
pub const USER: &str = "node";
/// That user's password.
pub const PASSWORD: &str = "proxy-password-4711";

/// A Tinyproxy process. It is killed when this is dropped.
pub struct Tinyproxy {
    process: Child,
    address: SocketAddr,
    folder: TempDir,
}

impl Tinyproxy {
    /// Starts the proxy, and waits until it listens.
    pub async fn start() -> Self {
        let (folder, address) = (tempfile::tempdir().unwrap(), testkit::ports::free_address());
        let config = format!(
            "Listen {}\nPort {}\nMaxClients 32\nTimeout 60\nBasicAuth {USER} {PASSWORD}\n\
             LogLevel Connect\nLogFile \"log\"\n",
            address.ip(),
            address.port()
        );
        fs::write(folder.path().join("config"), config).unwrap();
        fs::write(folder.path().join("password"), format!("{PASSWORD}\r\n")).unwrap();
        let mut command = Command::new("tinyproxy");
        command.args(["-d", "-c", "config"]).current_dir(&folder);
        let process = command
            .stdin(Stdio::null())
            .spawn()
            .expect("tinyproxy is installed");
        let proxy = Self {
            process,
            address,
            folder,
        };
        until("the proxy listens", async || {
            TcpStream::connect(address).ok()
        })
        .await;
        proxy
    }

    /// The value for `proxy.url`.
    #[must_use]
    pub fn url(&self) -> String {
        format!("http://{}", self.address)
    }

    /// The `[proxy]` table for `node.toml`.
    #[must_use]
    pub fn table(&self) -> String {
        let (url, folder) = (self.url(), self.folder.path().display());
        format!("\n[proxy]\nurl = '{url}'\nuser = '{USER}'\npassword_file = '{folder}/password'\n")
    }

    /// Whether a request's first line contained this text.
    #[must_use]
    pub fn has_seen(&self, text: &str) -> bool {
        fs::read_to_string(self.folder.path().join("log"))
            .unwrap()
            .contains(text)
    }
}

impl Drop for Tinyproxy {
    fn drop(&mut self) {
        let _has_ended = self.process.kill().and_then(|()| self.process.wait());
    }
}
