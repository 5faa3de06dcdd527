//! The description that `dev` prints when it is ready, and returns for `GET /`.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use serde_json::{Value, json};

use super::folder::PROTOS;
use super::ports::Ports;
use super::samples::{DevPerson, Samples};
use crate::commands::setup::demo::browser;
use crate::render::Table;

pub(super) const SERVER_NAME: &str = "localhost";
/// The people in the text for terminals.
const LISTED_MAX: usize = 20;

const CA: &str = "ca/peer.pem";
const FRONT_END: [&str; 2] = ["front-ends/web-1.pem", "front-ends/web-1.key"];
const BACK_END: [&str; 2] = ["back-ends/ccms-1.pem", "back-ends/ccms-1.key"];
const SERVICE_CONFIG: &str = "proto/service-config.json";
/// The names that `GET /files/{name}` serves, with their paths.
pub(super) const FILES: [(&str, &str); 6] = [
    ("ca.pem", CA),
    ("front-end.pem", FRONT_END[0]),
    ("front-end.key", FRONT_END[1]),
    ("back-end.pem", BACK_END[0]),
    ("back-end.key", BACK_END[1]),
    ("service-config.json", SERVICE_CONFIG),
];

/// The balancer and the nodes of one kind of caller.
struct CallerAddresses {
    balancer: SocketAddr,
    nodes: Vec<SocketAddr>,
}

/// The addresses, files and secrets of the service. It has no `Debug`.
pub(super) struct Description {
    pub(super) folder: PathBuf,
    listens_everywhere: bool,
    controls: SocketAddr,
    token: Option<String>,
    portal: String,
    front: CallerAddresses,
    back: CallerAddresses,
    health: Vec<SocketAddr>,
    client_id: String,
    client_secret: String,
    redirect_uris: Vec<String>,
    people: Vec<DevPerson>,
}

impl Description {
    pub(super) fn new(
        ports: &Ports,
        folder: &Path,
        samples: &Samples,
        token: Option<&str>,
    ) -> Self {
        let clients = samples.application.client.iter();
        Self {
            folder: folder.to_owned(),
            listens_everywhere: ports.listen.is_unspecified(),
            controls: ports.controls,
            token: token.map(str::to_owned),
            portal: browser::origin(ports.portal.address),
            front: CallerAddresses {
                balancer: ports.front,
                nodes: ports.nodes.iter().map(|node| node.front.address).collect(),
            },
            back: CallerAddresses {
                balancer: ports.back,
                nodes: ports.nodes.iter().map(|node| node.back.address).collect(),
            },
            health: ports.nodes.iter().map(|node| node.health.address).collect(),
            client_id: samples.application.id.to_string(),
            client_secret: samples.client_secret.clone(),
            redirect_uris: clients.flat_map(|it| it.redirect_uris.clone()).collect(),
            people: samples.people(),
        }
    }

    /// If the ports are open on every address, `host` is the name by which the caller found them.
    pub(super) fn document(&self, host: Option<&str>) -> Value {
        let at = |address: &SocketAddr| match host.filter(|_| self.listens_everywhere) {
            Some(host) => format!("{host}:{}", address.port()),
            None => address.to_string(),
        };
        let caller = |addresses: &CallerAddresses, [certificate, key]: [&str; 2]| {
            json!({
                "address": at(&addresses.balancer),
                "nodes": addresses.nodes.iter().map(at).collect::<Vec<_>>(),
                "certificate": self.path(certificate),
                "key": self.path(key),
            })
        };
        json!({
            "controls": format!("http://{}", at(&self.controls)),
            "token": self.token,
            "portal": self.portal,
            "profile": self.path("profile.toml"),
            "server_name": SERVER_NAME,
            "ca": self.path(CA),
            "protos": self.path(PROTOS),
            "service_config": self.path(SERVICE_CONFIG),
            "front_end": caller(&self.front, FRONT_END),
            "back_end": caller(&self.back, BACK_END),
            "health": self.health.iter().map(at).collect::<Vec<_>>(),
            "openid_connect": {
                "issuer": self.portal,
                "client_id": self.client_id,
                "client_secret": self.client_secret,
                "redirect_uris": self.redirect_uris,
            },
            "people": self.people,
        })
    }

    pub(super) fn text(&self) -> String {
        let mut people = Table::new(&["USER ID", "OPTION", "PASSWORD", "APP SECRET"]);
        for person in self.people.iter().take(LISTED_MAX) {
            people.row([
                person.user_id.as_str(),
                person.option,
                person.password.unwrap_or("-"),
                person.totp_secret.as_deref().unwrap_or("-"),
            ]);
        }
        let (token, header) = match &self.token {
            Some(token) => (
                format!("  token          {token}\n"),
                format!(" -H 'Authorization: Bearer {token}'"),
            ),
            None => Default::default(),
        };
        format!(
            "tidemark dev is ready. It is for tests only, and forgets everything when it stops.\n\n\
             \x20 portal         {portal}\n\
             \x20 controls       http://{controls}\n{token}\
             \x20 front ends     {front}  with {front_files}\n\
             \x20 back ends      {back}  with {back_files}\n\
             \x20 TLS            server name {SERVER_NAME}, CA {CA}\n\
             \x20 files          {folder}\n\
             \x20 client id      {client_id}\n\
             \x20 client secret  {client_secret}\n\n{people}\n\n\
             Everything as JSON:  curl{header} http://{controls}\n\
             Alice's next code:   curl{header} -X POST http://{controls}/people/ALICE/code\n\
             Press Ctrl-C to stop.",
            portal = self.portal,
            controls = self.controls,
            front = self.front.balancer,
            front_files = FRONT_END.join(", "),
            back = self.back.balancer,
            back_files = BACK_END.join(", "),
            folder = self.folder.display(),
            client_id = self.client_id,
            client_secret = self.client_secret,
            people = people.text().trim_end(),
        )
    }

    fn path(&self, path: &str) -> String {
        self.folder.join(path).display().to_string()
    }
}
