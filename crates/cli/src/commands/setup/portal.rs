//! `portal`: runs the web portal, or writes its first configuration.

use std::convert::Infallible;
use std::fs::OpenOptions;
use std::io::{self, Write as _};
use std::net::SocketAddr;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use ::portal::{Config, ConfigError, CookieKeys, StatusPage};
use clap::Args;
use client::{Pool, RequestIds, Tls};
use proto::operator::v1::GetClockRequest;
use proto::operator::v1::clock_service_client::ClockServiceClient;
use tokio::net::TcpListener;

use super::serve::stopped;
use crate::exit::{Failure, file_failure};
use crate::logging;
use crate::profile::Profile;
use crate::render::Output;

const KEY_FILE: &str = "portal.key";
const CLOCK_INTERVAL: Duration = Duration::from_millis(250);

/// Flags of `portal`.
#[derive(Debug, Clone, Args)]
pub struct Portal {
    /// The portal's configuration file.
    #[arg(long, value_name = "FILE")]
    pub config: PathBuf,
    /// Write the configuration and a cookie key for the cluster of this profile, and exit.
    #[arg(long, value_name = "PROFILE", conflicts_with_all = ["check", "follow_clock"])]
    pub init: Option<PathBuf>,
    /// Check the configuration, and exit.
    #[arg(long)]
    pub check: bool,
    /// Follow a test cluster's simulated clock, read as the first operator of this profile.
    #[arg(long, value_name = "PROFILE")]
    pub follow_clock: Option<PathBuf>,
}

/// Runs the portal until SIGTERM or SIGINT.
///
/// # Errors
/// If the configuration is invalid or the address cannot be bound.
pub async fn run(flags: &Portal, output: Output) -> Result<(), Failure> {
    if let Some(profile) = &flags.init {
        return init(&flags.config, profile, output);
    }
    let invalid = |error| config_failure(&flags.config, &error);
    let mut config = Config::load(&flags.config).map_err(invalid)?;
    if flags.check {
        output.note(&format!("{} is valid", flags.config.display()));
        return Ok(());
    }
    let clock = flags
        .follow_clock
        .as_deref()
        .map(operator_pool)
        .transpose()?;
    let listener = bind(config.listen, "listen", &flags.config).await?;
    let address = listener.local_addr().unwrap_or(config.listen);
    let mut ready = format!("portal listening on {address}; open {}", config.public_url);
    let mut status = None;
    if let Some(settings) = config.status.take() {
        let listener = bind(settings.listen, "status.listen", &flags.config).await?;
        let address = listener.local_addr().unwrap_or(settings.listen);
        ready.push_str(&format!("\nstatus page listening on {address}"));
        status = Some((StatusPage::new(settings, config.brand.clone()), listener));
    }
    let ids = config.cluster.request_ids().clone();
    let portal = ::portal::Portal::new(config).map_err(invalid)?;
    logging::enter_daemon_mode();
    output.note(&ready);

    let mut signal = Ok(());
    tokio::select! {
        () = portal.serve(listener, async { signal = stopped().await }) => {}
        () = serve_status(status) => {}
        never = follow_clock(clock, ids) => match never {},
    }
    signal
}

async fn bind(address: SocketAddr, setting: &str, config: &Path) -> Result<TcpListener, Failure> {
    TcpListener::bind(address).await.map_err(|error| {
        Failure::pre_check(format!("cannot listen on {address}: {error}"))
            .next(format!("change {setting} in {}", config.display()))
    })
}

/// Never returns. The page only reads, so it need not drain when the portal stops.
async fn serve_status(status: Option<(StatusPage, TcpListener)>) {
    match status {
        Some((page, listener)) => page.serve(listener, std::future::pending()).await,
        None => std::future::pending().await,
    }
}

fn config_failure(path: &Path, error: &ConfigError) -> Failure {
    let shown = path.display();
    match error.setting {
        "--config" if !path.exists() => Failure::pre_check(&error.problem)
            .next(format!("tidemark portal --config {shown} --init PROFILE")),
        "--config" => Failure::pre_check(&error.problem),
        "cookie_key" => Failure::pre_check(format!("{shown}: {error}")).next(
            "copy the key file from another instance, or create one with `openssl rand -hex 32`",
        ),
        _ => Failure::pre_check(format!("{shown}: {error}")),
    }
}

/// Writes a configuration that works on this machine. An existing cookie key is kept.
fn init(path: &Path, profile_path: &Path, output: Output) -> Result<(), Failure> {
    let profile = Profile::read(profile_path)?;
    let file = profile.file();
    let (Some(front_end), Some(back_end)) =
        (file.front_ends.keys().next(), file.back_ends.keys().next())
    else {
        let what = format!(
            "{} needs a front end and a back end",
            profile_path.display()
        );
        return Err(Failure::pre_check(what).next("use the profile that `tidemark init` wrote"));
    };
    let absolute =
        |path: &Path| std::path::absolute(path).map_err(|error| file_failure("find", path, &error));
    let (config_path, profile_path) = (absolute(path)?, absolute(profile_path)?);
    let folder = config_path.parent().unwrap_or(Path::new("/"));
    let relative = profile_path.strip_prefix(folder).unwrap_or(&profile_path);
    let relative = toml::Value::from(relative.to_string_lossy().into_owned());
    let text = format!(
        "# For a browser on this machine. docs/portal.md describes HTTPS, proxies and branding.\n\
         listen = \"127.0.0.1:8400\"\n\
         public_url = \"http://localhost:8400\"\n\
         profile = {relative}\n\
         front_end = \"{front_end}\"\n\
         back_end = \"{back_end}\"\n\
         cookie_key = \"{KEY_FILE}\"\n"
    );
    create(path, &text, 0o644).map_err(|error| file_failure("create", path, &error))?;
    let key_path = path.with_file_name(KEY_FILE);
    if !key_path.exists() {
        let key = CookieKeys::generate_file().map_err(Failure::internal)?;
        create(&key_path, &key, 0o600)
            .map_err(|error| file_failure("create", &key_path, &error))?;
    }
    output.note(&format!(
        "wrote {0}; the cookie key is {1}\n  next: tidemark portal --config {0}",
        path.display(),
        key_path.display()
    ));
    Ok(())
}

fn create(path: &Path, text: &str, mode: u32) -> io::Result<()> {
    let mut file = OpenOptions::new()
        .write(true)
        .create_new(true)
        .mode(mode)
        .open(path)?;
    file.write_all(text.as_bytes())?;
    file.sync_all()
}

fn operator_pool(path: &Path) -> Result<Pool, Failure> {
    let profile = Profile::read(path)?;
    let (file, (_, identity)) = (profile.file(), profile.operator(None)?);
    let (cert, key) = (profile.text(&identity.cert)?, profile.text(&identity.key)?);
    let tls = Tls::from_pem(&profile.text(&file.ca)?, &cert, &key, &file.server_name);
    let nodes = profile.nodes().iter();
    let endpoints = nodes.map(|node| tls.endpoint(node.id, node.centre.as_str(), &node.operator));
    let endpoints = endpoints.collect::<Result<Vec<_>, _>>();
    Ok(Pool::new(
        endpoints.map_err(|error| Failure::pre_check(error.to_string()))?,
    ))
}

/// Keeps request ids in step with a simulated clock, which only operators can read.
async fn follow_clock(operators: Option<Pool>, ids: RequestIds) -> Infallible {
    let Some(pool) = operators else {
        return std::future::pending().await;
    };
    loop {
        let clock = pool.send(GetClockRequest {}, |channel, request| async move {
            ClockServiceClient::new(channel).get_clock(request).await
        });
        match Box::pin(clock).await {
            Ok(clock) => {
                let time = clock.clock_time.unwrap_or_default();
                let ms = time.seconds.saturating_mul(1000) + i64::from(time.nanos) / 1_000_000;
                ids.set_cluster_time(ms.unsigned_abs());
            }
            Err(error) => tracing::warn!(%error, "cannot read the cluster's clock"),
        }
        tokio::time::sleep(CLOCK_INTERVAL).await;
    }
}
