//! `demo --serve`: the demo cluster on the real clock, with card listeners and the portal.

use std::fs::OpenOptions;
use std::io::Write as _;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;

use credential::pki::authority::{Authority, Validity};
use portal::{Config, CookieKeys, Portal};
use tokio::net::TcpListener;

use super::cluster;
use super::page::{self, DemoSite, SamplePerson};
use super::stages::DemoOperators;
use crate::bootstrap::{self, Plan};
use crate::commands::setup::certificate::not_made;
use crate::commands::setup::{init, serve, stop};
use crate::exit::{Failure, file_failure};
use crate::profile::Profile;
use crate::render::Output;
use crate::{import, logging};
use drill::scenario::Drill;
use drill::scenario::file::Class;

const CARDS_FOLDER: &str = "cards";
const DAY_MS: u64 = 86_400_000;

/// Runs until SIGTERM or SIGINT. The people and their data come from the drill in `file`.
pub(super) async fn run(
    file: &Path,
    folder: &Path,
    port: u16,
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
    let drill = Drill::read(file)?;
    let plan = Plan {
        simulated: None,
        ..cluster::plan(&drill, file)?
    };
    bootstrap::found(&plan, folder)?;
    add_card_listeners(&plan, folder, address)?;
    output.note(&format!("starting six nodes in {}", folder.display()));

    let mut nodes = Vec::new();
    let demo = async {
        cluster::start_all(&plan, folder, &mut nodes).await?;
        let site = Box::pin(prepare(&drill, file, folder)).await?;
        let portal = portal(folder, address)?;
        announce(&site, folder, address, output)?;
        logging::enter_daemon_mode();
        portal
            .merge(page::routes(site))
            .serve(listener, std::future::pending())
            .await;
        Ok(())
    };
    let result = tokio::select! {
        result = Box::pin(demo) => result,
        signal = serve::stopped() => signal,
    };
    stop::cluster(nodes).await;
    result
}

fn origin(address: SocketAddr) -> String {
    format!("http://localhost:{}", address.port())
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

async fn prepare(drill: &Drill, file: &Path, folder: &Path) -> Result<DemoSite, Failure> {
    let profile = Profile::read(&folder.join("profile.toml"))?;
    let data = |path| file.with_file_name("").join(path);
    let rows = import::read(
        &data(&drill.data.accounts),
        Some(&data(&drill.data.participants)),
    )?;
    let operators = DemoOperators::connect(&profile)?;
    Box::pin(operators.begin(rows)).await?;
    let mailboxes = profile.file().mailboxes.iter();
    Ok(DemoSite {
        operators,
        people: issue_cards(drill, &profile)?,
        mailboxes: mailboxes.map(|mailbox| profile.path(mailbox)).collect(),
        cards: folder.join(CARDS_FOLDER),
    })
}

/// Writes a software card for each person who can set up 2FA alone: that takes a card password and
/// an e-mail address.
fn issue_cards(drill: &Drill, profile: &Profile) -> Result<Vec<SamplePerson>, Failure> {
    let text = |path: &str| profile.text(Path::new(path));
    let authority =
        Authority::load(&text("ca/card.pem")?, &text("ca/card.key")?).map_err(not_made)?;
    let now = init::now()?;
    let validity = Validity {
        not_before: now.minus(DAY_MS),
        not_after: now.plus(30 * DAY_MS),
    };
    let mut people = Vec::new();
    for person in drill.person.iter().filter(|person| person.email.is_some()) {
        let (Some(card), Some(password)) = (&person.card, person.passwords.get("card")) else {
            continue;
        };
        let user_id = person.account.to_string();
        let issued = authority
            .issue_card(card, &user_id, validity)
            .map_err(not_made)?;
        let path = profile.path(&Path::new(CARDS_FOLDER).join(format!("{user_id}.pem")));
        let pem = [issued.certificate_pem.as_str(), issued.key_pem.as_str()].concat();
        bootstrap::create(&path, &pem, 0o600)?;
        people.push(SamplePerson {
            user_id,
            administrator: person.class != Class::User,
            card_password: password.clone(),
        });
    }
    Ok(people)
}

fn portal(folder: &Path, address: SocketAddr) -> Result<Portal, Failure> {
    let failed = |error: &dyn std::fmt::Display| {
        Failure::internal(format!("cannot start the portal: {error}"))
    };
    let cluster = portal::config::connect(&folder.join("profile.toml"), None, None);
    let cluster = cluster.map_err(|error| failed(&error))?;
    let key = CookieKeys::generate_file().map_err(|error| failed(&error))?;
    let keys = CookieKeys::parse(&key).map_err(|error| failed(&error))?;
    let url = origin(address).parse().map_err(|error| failed(&error))?;
    Portal::new(Config::new(address, url, cluster, keys)).map_err(|error| failed(&error))
}

fn announce(
    site: &DemoSite,
    folder: &Path,
    address: SocketAddr,
    output: Output,
) -> Result<(), Failure> {
    let url = format!("{}{}", origin(address), page::PATH);
    let profile = folder.join("profile.toml");
    let document = serde_json::json!({ "url": url, "profile": profile, "people": site.people });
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
        format!(
            "{text}\nAs an operator: tidemark status --profile {}\nPress Ctrl-C to stop.",
            profile.display()
        )
    })
}
