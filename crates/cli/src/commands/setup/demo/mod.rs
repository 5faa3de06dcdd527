//! `demo`: runs six nodes on this machine, and plays a drill or a disaster, or serves the portal.

pub(super) mod application;
pub(super) mod browser;
mod checklist;
pub(super) mod cluster;
mod disaster;
pub(super) mod mailbox;
pub(super) mod operators;
mod page;
mod people;
mod recorder;
mod stages;
mod summary;
mod view;

use std::fs;
use std::path::{Path, PathBuf};
use std::pin::pin;

use clap::Args;

use self::cluster::{plan, start_all};
use super::{serve, stop};
use crate::bootstrap::{self, Plan};
use crate::commands::sessions::drill as verb;
use crate::exit::{Failure, file_failure};
use crate::profile::Profile;
use crate::render::Output;
use domain::ClusterId;
use drill::scenario::{self, BuiltinDrill, Drill};
use evidence::summary::Report;

const DEFAULT_PORT: u16 = 8400;

/// Flags of `demo`.
#[derive(Debug, Clone, Args)]
pub struct Demo {
    /// The folder for the nodes' data. Default: a temporary folder.
    #[arg(long, value_name = "DIR")]
    pub data_dir: Option<PathBuf>,
    /// Write the evidence report to this folder.
    #[arg(long, value_name = "DIR")]
    pub report: Option<PathBuf>,
    /// Run this drill file instead of the built-in one.
    #[arg(long, value_name = "FILE")]
    pub drill: Option<PathBuf>,
    /// Keep the cluster running afterwards, and print how to connect to it.
    #[arg(long)]
    pub keep: bool,
    /// Serve the portal with sample people, instead of running the drill.
    #[arg(long, conflicts_with_all = ["report", "drill", "keep"])]
    pub serve: bool,
    /// The portal's port on localhost; 0 selects a free one. Default: 8400.
    #[arg(long, value_name = "PORT", requires = "serve")]
    pub port: Option<u16>,
    /// Another redirect URI for the OpenID Connect client `demo-app`. Repeat for each.
    #[arg(long, value_name = "URL", requires = "serve")]
    pub redirect_uri: Vec<String>,
    /// Lose each centre of a cluster that has a witness in turn, instead of running the drill.
    #[arg(long, conflicts_with_all = ["drill", "serve", "port", "redirect_uri"])]
    pub disaster: bool,
}

impl Demo {
    /// The folder that gets `evidence/`, if the flags name one.
    fn report_folder(&self) -> Option<&Path> {
        self.report.as_deref().or(self.data_dir.as_deref())
    }
}

/// Starts six nodes, runs the drill, and writes the report.
///
/// # Errors
/// If the cluster cannot start or the drill fails. The exit code is 7 if a proof failed.
pub async fn run(flags: &Demo, output: Output) -> Result<(), Failure> {
    let (folder, temporary) = match &flags.data_dir {
        Some(folder) => (folder.clone(), None),
        None => {
            let temporary = tempfile::TempDir::with_prefix("tidemark-").map_err(|error| {
                file_failure("create a folder in", &std::env::temp_dir(), &error)
            })?;
            (temporary.path().to_path_buf(), Some(temporary))
        }
    };
    let builtin;
    let file = match &flags.drill {
        Some(file) => file.clone(),
        None => {
            builtin = BuiltinDrill::extract()?;
            builtin.path()
        }
    };
    if flags.serve {
        let port = flags.port.unwrap_or(DEFAULT_PORT);
        return Box::pin(browser::run(
            &file,
            &folder,
            port,
            &flags.redirect_uri,
            output,
        ))
        .await;
    }
    let result = match flags.disaster {
        true => Box::pin(disaster::run(&file, &folder, flags, output)).await,
        false => Box::pin(run_drill(&file, &folder, flags, output)).await,
    };
    // The folder is empty if nothing could be set up.
    if flags.keep
        && folder.join("profile.toml").exists()
        && let Some(temporary) = temporary
    {
        output.note(&format!("kept: {}", temporary.keep().display()));
    }
    result
}

async fn run_drill(
    file: &Path,
    folder: &Path,
    flags: &Demo,
    output: Output,
) -> Result<(), Failure> {
    let drill = Drill::read(file)?;
    let plan = plan(&drill, file)?;
    let mut nodes = Vec::new();
    let demo = async {
        bootstrap::found(&plan, folder)?;
        output.note(&format!("six nodes in {}", folder.display()));
        start_all(&plan, folder, &mut nodes).await?;
        Box::pin(play(file, folder, flags, output)).await
    };
    // Polled first, so that a signal during the set-up also stops the nodes and removes their folder.
    let mut stopped = pin!(serve::stopped());
    let played = tokio::select! {
        biased;
        signal = &mut stopped => signal.and(Err(Failure::internal("the demo was interrupted"))),
        played = Box::pin(demo) => played,
    };
    let has_report = played.is_ok();
    let mut result = played.and_then(|report| {
        let finished = verb::finish(&report, flags.report.as_deref(), output);
        output.progress(&summary::render(&drill, &report));
        finished
    });
    if flags.keep && has_report {
        let report = format!("session report {}", drill.second_session);
        let commands = ["calendar show", &report, "audit verify --all-nodes"];
        output.note(&connection_help(&plan, &drill, folder, &commands));
        result = result.and(stopped.await);
    }
    stop::cluster(nodes).await;
    result
}

/// The default folder for the evidence, which outlives a temporary cluster. It is removed on drop
/// if it is empty, as after an interrupted drill.
struct EvidenceFolder(PathBuf);

impl EvidenceFolder {
    fn temporary(cluster: ClusterId) -> Self {
        Self(std::env::temp_dir().join(format!("tidemark-demo-{cluster}")))
    }
}

impl Drop for EvidenceFolder {
    fn drop(&mut self) {
        let _missing_or_not_empty = fs::remove_dir(self.0.join("evidence"));
        let _missing_or_not_empty = fs::remove_dir(&self.0);
    }
}

async fn play(file: &Path, folder: &Path, flags: &Demo, output: Output) -> Result<Report, Failure> {
    let profile = Profile::read(&folder.join("profile.toml"))?;
    let temporary = EvidenceFolder::temporary(profile.cluster());
    let chosen = flags.report_folder().unwrap_or(&temporary.0);
    let setting = verb::setting(profile, file, Some(chosen))?;
    scenario::play(file, setting, output).await
}

/// Lists the addresses, certificates, logins and next commands for `--keep`.
fn connection_help(plan: &Plan, drill: &Drill, folder: &Path, commands: &[&str]) -> String {
    let profile = folder.join("profile.toml");
    let mut text = format!(
        "\nthe cluster keeps running until you press \
         Ctrl-C\n  profile       {}\n  certificates  {}",
        profile.display(),
        folder.display()
    );
    for node in &plan.nodes {
        let [front, back, operator, _] = &node.listen;
        text.push_str(&format!(
            "\n  node {} {}   front {front}, back {back}, operator {operator}",
            node.id, node.centre
        ));
    }
    for person in &drill.person {
        let passwords: Vec<String> = person
            .passwords
            .iter()
            .map(|(name, password)| format!("{name} \"{password}\""))
            .collect();
        text.push_str(&format!(
            "\n  login {}: {}",
            person.account,
            passwords.join(", ")
        ));
    }
    text.push_str(&format!(
        "\nnext steps:\n  export TIDEMARK_PROFILE={}\n  tidemark status\n  tidemark {}",
        profile.display(),
        commands.join("\n  tidemark ")
    ));
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn evidence_folder_is_removed_only_if_it_holds_no_file() {
        let parent = tempfile::tempdir().unwrap();
        for has_bundle in [false, true] {
            let path = parent.path().join("demo");
            fs::create_dir_all(path.join("evidence")).unwrap();
            if has_bundle {
                fs::write(path.join("evidence/evidence.tmk"), "").unwrap();
            }
            drop(EvidenceFolder(path.clone()));
            assert_eq!(path.exists(), has_bundle);
        }
    }
}
