//! Chooses the server name and the plain HTTP listeners of a restored cluster.
//!
//! Flags come first, then the settings in the backup. A backup taken by version 0.1.0 has none, so
//! a `node.toml` beside the key file is used. A default is used last, and never silently.

use credential::backup::Deployment;

use super::args::Restore;
use crate::commands::setup::init::DEFAULT_SERVER_NAME;

/// The settings of the new cluster's nodes.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct NodeSettings {
    pub(super) server_name: String,
    pub(super) health: bool,
    pub(super) metrics: bool,
    /// The defaults that the operator should check.
    pub(super) warnings: Vec<String>,
}

impl NodeSettings {
    pub(super) fn choose(flags: &Restore, recorded: Option<&Deployment>) -> Self {
        let mut warnings = Vec::new();
        let old = recorded.cloned().or_else(|| {
            let path = flags.keys.with_file_name("node.toml");
            let config = path.is_file().then(|| server::Config::read(&path))?;
            let config = config
                .map_err(|error| warnings.push(format!("the old settings are not used: {error}")))
                .ok()?;
            warnings.push(format!(
                "this backup does not record the server name or the listeners; those that no flag \
                 sets are taken from {}",
                path.display()
            ));
            Some(server::config::deployment::from_config(&config))
        });
        let mut listener = |name: &str, (on, off): (bool, bool), old: Option<bool>| {
            if !on && !off && old.is_none() {
                warnings.push(format!(
                    "this backup does not record whether the nodes had a {name} listener, so it \
                     is off; add --{name} to switch it on"
                ));
            }
            on || (!off && old == Some(true))
        };
        let had = |listener: fn(&Deployment) -> bool| old.as_ref().map(listener);
        let is_pod = flags.kubernetes.is_some();
        let health = (flags.health || is_pod, flags.no_health);
        let health = listener("health", health, had(|old| old.health));
        let metrics = (flags.metrics || is_pod, flags.no_metrics);
        let metrics = listener("metrics", metrics, had(|old| old.metrics));
        let name = flags.server_name.clone().or_else(|| old?.server_name);
        let server_name = name.unwrap_or_else(|| {
            warnings.push(format!(
                "this backup does not record the server name, so {DEFAULT_SERVER_NAME} is used; \
                 if clients call another name, restore with --server-name"
            ));
            DEFAULT_SERVER_NAME.to_owned()
        });
        Self {
            server_name,
            health,
            metrics,
            warnings,
        }
    }

    /// The settings as lines for people.
    pub(super) fn text(&self) -> String {
        let state = |on: bool| if on { "on" } else { "off" };
        format!(
            "server name {}, health listener {}, metrics listener {}\n\
             a backup has no other setting of node.toml, such as [mail] or fence_hook; they come \
             from --node-settings, or you add them to each node.toml",
            self.server_name,
            state(self.health),
            state(self.metrics)
        )
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct CommandLine {
        #[command(flatten)]
        restore: Restore,
    }

    fn choose(flags: &str, recorded: Option<&Deployment>) -> NodeSettings {
        let words = format!("restore b --keys absent/keys.toml --init d --by a --reason r {flags}");
        let flags = CommandLine::parse_from(words.split_whitespace()).restore;
        NodeSettings::choose(&flags, recorded)
    }

    #[test]
    fn recorded_settings_are_kept_unless_a_flag_overrides_them() {
        let recorded = Deployment {
            server_name: Some("login.example".to_owned()),
            health: true,
            metrics: false,
        };
        let kept = choose("", Some(&recorded));
        assert_eq!(kept.server_name, "login.example");
        assert!(kept.health && !kept.metrics && kept.warnings.is_empty());
        let flags = "--server-name new.example --no-health --metrics";
        let changed = choose(flags, Some(&recorded));
        assert_eq!(changed.server_name, "new.example");
        assert!(!changed.health && changed.metrics);
    }

    #[test]
    fn each_default_for_an_old_backup_comes_with_a_warning() {
        let defaults = choose("", None);
        assert_eq!(defaults.server_name, DEFAULT_SERVER_NAME);
        for flag in ["--server-name", "--health", "--metrics"] {
            assert!(defaults.warnings.iter().any(|text| text.contains(flag)));
        }
        let explicit = choose("--server-name a.example --health --no-metrics", None);
        assert!(explicit.warnings.is_empty(), "{explicit:?}");
    }
}
