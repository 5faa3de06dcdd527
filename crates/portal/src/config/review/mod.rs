//! Finds settings with which the portal starts, but that cannot work.
//!
//! They never stop a start or a reload, because everything else still works, and an upgrade must not
//! take a portal down over its logo. `--check` reports them, and a running portal logs them.

mod certificates;
mod image;
mod policy;
#[cfg(test)]
mod tests;

use std::net::SocketAddr;
use std::path::Path;

use url::Url;

use self::certificates::Purpose;
use super::file::ConfigFile;
use super::input::{self, ConfigError};
use super::{Config, profile};
use crate::i18n::Translated;

/// The ports above 1023 to which the Fetch standard forbids browsers to connect.
const BLOCKED_PORTS: [u16; 19] = [
    1719, 1720, 1723, 2049, 3659, 4045, 4190, 5060, 5061, 6000, 6566, 6665, 6666, 6667, 6668, 6669,
    6679, 6697, 10080,
];
/// The folders in which the portal has pages or files of its own.
const OWN_PATHS: [&str; 9] = [
    "/.well-known/",
    "/account/",
    "/assets/",
    "/card/",
    "/continue/",
    "/dms/",
    "/forward-auth/",
    "/oauth2/",
    "/refused/",
];

/// The result of reviewing a configuration.
#[derive(Debug, Default)]
pub struct Review {
    /// Settings that cannot work.
    pub mistakes: Vec<ConfigError>,
    /// Settings that leave a feature unavailable here, which may be intended.
    pub warnings: Vec<ConfigError>,
}

impl Review {
    /// Reviews `config`, which was loaded from `path`, without calling the cluster.
    ///
    /// # Errors
    /// If the file or its profile can no longer be read.
    pub fn of_files(config: &Config, path: &Path) -> Result<Self, ConfigError> {
        let mut review = Self::of_settings(config);
        let file: ConfigFile = input::read_toml("--config", path)?;
        let folder = path.parent().unwrap_or(Path::new(""));
        let mut check = |setting, path: &Path, purpose| {
            let mistake = certificates::mistake(setting, path, purpose);
            review.mistakes.extend(mistake);
        };
        let profile = folder.join(&file.profile);
        let (front_end, back_end) = (file.front_end.as_deref(), file.back_end.as_deref());
        let files = profile::certificate_files(&profile, front_end, back_end)?;
        check("profile", &files.ca, Purpose::Authorities);
        check("front_end", &files.front_end, Purpose::Caller("front-end"));
        check("back_end", &files.back_end, Purpose::Caller("back-end"));
        if let Some(tls) = &file.tls {
            // A proxy may know the portal by another name.
            let is_direct = config.trusted_proxies.0.is_empty();
            let host = config.public_url.host_str().filter(|_| is_direct);
            check("tls.cert", &folder.join(&tls.cert), Purpose::Server(host));
        }
        if let Some(status) = &file.status {
            let (cert, ca) = (folder.join(&status.cert), folder.join(&status.operator_ca));
            let profile = folder.join(&status.profile);
            let script = profile::script_certificate(&profile, status.script.as_deref())?;
            check("status.cert", &cert, Purpose::Server(None));
            check("status.operator_ca", &ca, Purpose::Authorities);
            check("status.script", &script, Purpose::Caller("script"));
        }
        Ok(review)
    }

    /// Compares `config` with the policy and the settings of a node.
    pub async fn of_cluster(config: &Config) -> Self {
        let mut review = Self::default();
        Box::pin(policy::review(config, &mut review)).await;
        review
    }

    /// Logs every mistake and warning.
    pub fn log(&self) {
        for problem in self.mistakes.iter().chain(&self.warnings) {
            tracing::warn!("{problem}");
        }
    }

    fn of_settings(config: &Config) -> Self {
        let mut review = Self::default();
        review.listeners(config);
        review.proxies(config);
        review.brand(config);
        review.applications(config);
        if let Some(problem) = unreachable_url(&config.public_url) {
            review.mistake("public_url", problem);
        }
        review
    }

    fn mistake(&mut self, setting: &'static str, problem: impl Into<String>) {
        self.mistakes.push(ConfigError::new(setting, problem));
    }

    fn warning(&mut self, setting: &'static str, problem: impl Into<String>) {
        self.warnings.push(ConfigError::new(setting, problem));
    }

    fn listeners(&mut self, config: &Config) {
        let all = [
            ("listen", Some(config.listen)),
            ("status.listen", config.status.as_ref().map(|it| it.listen)),
            ("health.listen", config.health),
            ("metrics.listen", config.metrics),
        ];
        let mut earlier: Vec<(&str, SocketAddr)> = Vec::new();
        for (setting, address) in all {
            let Some(address) = address else { continue };
            if let Some((other, _)) = earlier.iter().find(|(_, one)| overlap(*one, address)) {
                let port = address.port();
                self.mistake(setting, format!("{other} already uses port {port}"));
            }
            earlier.push((setting, address));
        }
    }

    fn proxies(&mut self, config: &Config) {
        let networks = &config.trusted_proxies.0;
        for problem in networks.iter().filter_map(|network| network.problem()) {
            self.mistake("trusted_proxies", problem);
        }
        let is_local = networks.iter().any(|network| network.is_loopback());
        if config.listen.ip().is_loopback() && !networks.is_empty() && !is_local {
            let problem = "`listen` is a loopback address, so the nearest proxy connects from \
                           127.0.0.1 or ::1. List that, or everybody shares one rate limit";
            self.mistake("trusted_proxies", problem);
        }
    }

    fn brand(&mut self, config: &Config) {
        let brand = &config.brand;
        for (setting, image) in [
            ("brand.logo", Some(&brand.logo)),
            ("brand.wordmark", brand.wordmark.as_ref()),
        ] {
            if let Some(cause) = image.and_then(image::problem) {
                self.mistake(setting, format!("no browser can show it: {cause}"));
            }
        }
        self.translations(config, "brand.name", &brand.name);
        for link in &brand.links {
            self.translations(config, "brand.links", &link.label);
        }
    }

    fn translations(&mut self, config: &Config, setting: &'static str, text: &Translated) {
        let is_known = |tag: &str| config.brand.languages.iter().any(|one| one.tag() == tag);
        for tag in text.others.keys().filter(|tag| !is_known(tag)) {
            let english = &text.en;
            let problem =
                format!("the {tag} text of \"{english}\" is never shown: `texts` has no {tag}.ftl");
            self.warning(setting, problem);
        }
    }

    fn applications(&mut self, config: &Config) {
        for application in &config.applications {
            let (id, url) = (&application.id, &application.url);
            let is_own =
                url.origin() == config.public_url.origin() && OWN_PATHS.contains(&url.path());
            let problems = [
                is_own.then(|| format!("the portal itself needs {}; use another path", url.path())),
                unreachable_url(url).filter(|_| url.origin() != config.public_url.origin()),
                (application.name.en.trim().is_empty()).then(|| "name is empty".to_owned()),
                (application.scope.trim().is_empty()).then(|| "scope is empty".to_owned()),
            ];
            for problem in problems.into_iter().flatten() {
                self.mistake("application", format!("\"{id}\": {problem}"));
            }
            self.translations(config, "application", &application.name);
        }
    }
}

/// Whether binding one address would fail because of the other.
fn overlap(one: SocketAddr, other: SocketAddr) -> bool {
    let covers = |wide: SocketAddr, narrow: SocketAddr| {
        wide.ip().is_unspecified() && (wide.is_ipv6() || narrow.is_ipv4())
    };
    let is_same_host = one.ip() == other.ip() || covers(one, other) || covers(other, one);
    one.port() != 0 && one.port() == other.port() && is_same_host
}

fn unreachable_url(url: &Url) -> Option<String> {
    let host = url.host_str()?;
    if matches!(host, "0.0.0.0" | "[::]") || host.contains('*') {
        return Some(format!(
            "{host} names no host; use the name that people type"
        ));
    }
    let port = url.port().filter(|port| BLOCKED_PORTS.contains(port))?;
    Some(format!("browsers refuse to connect to port {port}"))
}
