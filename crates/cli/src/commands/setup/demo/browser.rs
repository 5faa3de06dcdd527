//! `demo --serve`: the demo cluster on the real clock, with card listeners and the portal.

use std::fs::OpenOptions;
use std::io::Write as _;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::sync::Arc;

use domain::auth::authenticator::passkey::PasskeySettings;
use portal::config::CookieSecurity;
use portal::{Config, CookieKeys, Portal};
use tokio::net::TcpListener;
use tokio::sync::mpsc;

use super::page::{self, DemoSite};
use super::recorder::Recorder;
use super::stages::DemoOperators;
use super::{application, cluster, people};
use crate::bootstrap::{self, Plan};
use crate::commands::access::application::paste::ClientConfig;
use crate::commands::setup::{serve, stop};
use crate::exit::{Failure, file_failure};
use crate::logging;
use crate::profile::Profile;
use crate::render::Output;
use drill::scenario::Drill;

/// How many presses of the page's button may wait for the one in progress.
const QUEUED_STEPS_MAX: usize = 8;

/// Runs until SIGTERM or SIGINT. The people and their data come from the drill in `file`.
pub(super) async fn run(
    file: &Path,
    folder: &Path,
    port: u16,
    redirect_uris: &[String],
    output: Output,
) -> Result<(), Failure> {
    let cannot_listen = |error| {
        Failure::pre_check(format!("cannot listen on port {port}: {error}"))
            .next("choose another with --port; 0 selects a free one")
    };
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, port))
        .await
        .map_err(cannot_listen)?;
    let address = listener.local_addr().map_err(cannot_listen)?;
    let application = application::settings(origin(address), redirect_uris)?;
    let drill = Drill::read(file)?;
    let plan = Plan {
        simulated: None,
        passkeys: Some(Box::new(passkeys(address))),
        ..cluster::plan(&drill, file)?
    };
    bootstrap::found(&plan, folder)?;
    add_card_listeners(&plan, folder, address)?;
    output.note(&format!("starting six nodes in {}", folder.display()));

    let mut nodes = Vec::new();
    let demo = async {
        cluster::start_all(&plan, folder, &mut nodes).await?;
        let profile = Profile::read(&folder.join("profile.toml"))?;
        let rows = people::accounts(&drill, file)?;
        let people = people::issue_cards(&drill, &rows, &profile)?;
        let operators = Arc::new(DemoOperators::connect(&profile)?);
        let secret = Box::pin(operators.begin(rows, &application)).await?;

        let recorder = Recorder::new(&profile, folder.join("evidence"));
        let (requests, queue) = mpsc::channel(QUEUED_STEPS_MAX);
        let mailboxes = profile.file().mailboxes.iter();
        let site = DemoSite {
            operators: Arc::clone(&operators),
            requests,
            report: recorder.subscribe(),
            people,
            mailboxes: mailboxes.map(|mailbox| profile.path(mailbox)).collect(),
            cards: folder.join(people::CARDS_FOLDER),
        };
        let portal = portal(folder, address)?;
        let client = ClientConfig::new(&application, &secret);
        announce(&site, client.as_ref(), folder, address, output)?;
        logging::enter_daemon_mode();
        let portal = portal.merge(page::routes(site));
        tokio::join!(
            portal.serve(listener, std::future::pending()),
            Box::pin(operators.advance_on_request(queue, recorder)),
        );
        Ok(())
    };
    let result = tokio::select! {
        result = Box::pin(demo) => result,
        signal = serve::stopped() => signal,
    };
    stop::cluster(nodes).await;
    result
}

pub(crate) fn origin(address: SocketAddr) -> String {
    format!("http://localhost:{}", address.port())
}

/// Browsers allow WebAuthn without TLS at `localhost`, but at no IP address.
fn passkeys(portal: SocketAddr) -> PasskeySettings {
    // A browser omits the default port from the origin that it reports.
    let origin = origin(portal);
    let origin = origin.strip_suffix(":80").unwrap_or(&origin);
    PasskeySettings {
        rp_id: "localhost".to_owned(),
        origins: vec![origin.to_owned()],
        ..PasskeySettings::default()
    }
}

/// Adds a card listener to each node's configuration. It can use the node's own certificate, which
/// names 127.0.0.1.
fn add_card_listeners(plan: &Plan, folder: &Path, portal: SocketAddr) -> Result<(), Failure> {
    let mut table = "\n[card_login]\nlisten = \"127.0.0.1:0\"\ncertificate = \"node.pem\"\n\
                     private_key = \"node.key\"\n\n[card_login.return_urls]\n"
        .to_owned();
    for front_end in &plan.front_ends {
        table.push_str(&format!(
            "{front_end} = \"{}/card/return\"\n",
            origin(portal)
        ));
    }
    for node in &plan.nodes {
        let path = folder.join(format!("nodes/{}/node.toml", node.id));
        let file = OpenOptions::new().append(true).open(&path);
        file.and_then(|mut file| file.write_all(table.as_bytes()))
            .map_err(|error| file_failure("write", &path, &error))?;
    }
    Ok(())
}

/// Configures a portal that browsers reach at this address of the loopback interface.
fn portal(folder: &Path, address: SocketAddr) -> Result<Portal, Failure> {
    let failed = |error: &dyn std::fmt::Display| {
        Failure::internal(format!("cannot start the portal: {error}"))
    };
    let cluster = portal::config::connect(&folder.join("profile.toml"), None, None);
    let cluster = cluster.map_err(|error| failed(&error))?;
    let key = CookieKeys::generate_file().map_err(|error| failed(&error))?;
    let keys = CookieKeys::parse(&key).map_err(|error| failed(&error))?;
    let url = origin(address).parse().map_err(|error| failed(&error))?;
    let config = Config {
        cookie_security: CookieSecurity::PlainLoopback,
        ..Config::new(address, url, cluster, keys)
    };
    Portal::new(config).map_err(|error| failed(&error))
}

fn announce(
    site: &DemoSite,
    client: Option<&ClientConfig<'_>>,
    folder: &Path,
    address: SocketAddr,
    output: Output,
) -> Result<(), Failure> {
    let url = format!("{}{}", origin(address), page::PATH);
    let profile = folder.join("profile.toml");
    let document = serde_json::json!({
        "url": url, "profile": profile, "people": site.people, "client": client,
    });
    output.data(&document, || {
        let mut text = format!("Open {url}\n\nUSER ID   ROLE           SMARTCARD PASSWORD\n");
        for person in &site.people {
            let role = if person.administrator {
                "administrator"
            } else {
                "user"
            };
            text.push_str(&format!(
                "{:<9} {role:<14} {}\n",
                person.user_id, person.card_password
            ));
        }
        text.push_str(
            "\nTo use this device's fingerprint, face or PIN, choose a passkey during the set-up.\n\
             It works at localhost, not at 127.0.0.1, and stays on the device until you delete it.\n",
        );
        if let Some(client) = client {
            text.push_str(&format!(
                "\nTo connect an application with OpenID Connect:\n{}\n",
                client.text()
            ));
        }
        format!(
            "{text}\nAs an operator: tidemark status --profile {}\nPress Ctrl-C to stop.",
            profile.display()
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn passkeys_work_at_the_demos_origin_on_any_port() {
        for (port, reported) in [(8080, "http://localhost:8080"), (80, "http://localhost")] {
            let settings = passkeys(SocketAddr::from((Ipv4Addr::LOCALHOST, port)));
            assert!(settings.problems().is_empty(), "{settings:?}");
            assert!(settings.allows(reported, "localhost"), "{settings:?}");
        }
    }
}
