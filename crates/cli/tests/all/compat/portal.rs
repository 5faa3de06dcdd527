//! Scenario directives that start the web portal and visit it.

use std::collections::BTreeMap;
use std::path::Path;

use tidemark::operator::mailbox::Mailbox;
use tidemark::profile::Profile;
use tokio::runtime::Runtime;

use super::facts::{self, Facts};
use crate::portal::http::{Browser, Server};

/// A running portal, and one visitor with a browser and a mailbox.
pub(super) struct PortalVisit {
    _server: Server,
    browser: Browser,
    mailbox: Mailbox,
}

impl PortalVisit {
    /// Starts the portal in `folder`, which holds `cluster/`. The first argument is its config.
    pub(super) fn start(binary: &Path, folder: &Path, arguments: &[&str]) -> Self {
        let arguments = crate::cluster::with(&["portal", "--config"], arguments);
        let server = Server::start_with(binary, folder, &arguments);
        let profile = Profile::read(&folder.join("cluster/profile.toml")).unwrap();
        Self {
            browser: Browser::new(server.port("portal listening on 127.0.0.1:", ";")),
            mailbox: Mailbox::open(&profile),
            _server: server,
        }
    }

    /// Runs a directive.
    pub(super) fn run_directive(
        &mut self,
        words: &[&str],
        runtime: &Runtime,
        variables: &mut BTreeMap<String, String>,
    ) -> Facts {
        match *words {
            ["@get", path, ref headers @ ..] => {
                self.browser.send("GET", path, headers, "");
                return facts::http(&self.browser.page);
            }
            ["@post", path, body] => {
                let form = "content-type: application/x-www-form-urlencoded";
                self.browser.send("POST", path, &[form], body);
                return facts::http(&self.browser.page);
            }
            ["@submit", ref fields @ ..] => {
                let fields = fields.chunks(2).map(|pair| (pair[0], pair[1]));
                self.browser.submit(&fields.collect::<Vec<_>>());
            }
            ["@mailed", name, address, kind] => {
                let code = runtime.block_on(self.mailbox.code(address, kind));
                variables.insert(name.to_owned(), code.unwrap());
            }
            _ => panic!("unknown directive: {words:?}"),
        }
        Facts::new()
    }
}
