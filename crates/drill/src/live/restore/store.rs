//! Fetches a cluster's newest backup from the backup job's store. It never writes there.

use std::fmt::Display;
use std::io::{self, BufReader};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use supervisor::Program;
use tokio::fs::File;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::unix::pipe;
use toolkit::exit::{Failure, file_failure};

/// The limit for the whole fetch. The backup job allows each transfer as long.
const FETCH_LIMIT: Duration = Duration::from_secs(20 * 60);
const LIST_BYTES_MAX: u64 = 64 << 20;
const BACKUP_BYTES_MAX: u64 = 256 << 30;
/// The waits for a truncated copy to grow. After the last one, it counts as damaged.
const GROWTH_WAITS_S: [u64; 5] = [2, 4, 8, 16, 30];

/// A folder, one file, or a place that the job's store program reads.
#[derive(Debug)]
pub(super) struct BackupStore {
    pub(super) place: PathBuf,
    pub(super) program: Option<PathBuf>,
}

impl BackupStore {
    pub(super) fn is_one_file(&self) -> bool {
        self.place.is_file()
    }

    /// Copies the newest backup into `folder`, under its own name, and returns that file.
    pub(super) async fn fetch_newest(
        &self,
        cluster: &str,
        folder: &Path,
    ) -> Result<PathBuf, Failure> {
        let fetched =
            tokio::time::timeout(FETCH_LIMIT, Box::pin(self.fetch(cluster, folder))).await;
        fetched.unwrap_or_else(|_| {
            let (place, minutes) = (self.place.display(), FETCH_LIMIT.as_secs() / 60);
            let what = format!("{place} did not deliver the backup within {minutes} minutes");
            Err(Failure::pre_check(what).next("check the store, and the network to it"))
        })
    }

    async fn fetch(&self, cluster: &str, folder: &Path) -> Result<PathBuf, Failure> {
        if let Some(name) = self.place.file_name().filter(|_| self.is_one_file()) {
            let to = folder.join(name);
            let copied = tokio::fs::copy(&self.place, &to).await;
            copied.map_err(|error| file_failure("fetch", &self.place, &error))?;
            return Ok(to);
        }
        let names = self.list().await;
        let names = names.map_err(|error| self.failure("list", "", &error))?;
        let name = newest(&names, cluster).ok_or_else(|| {
            let (place, start) = (self.place.display(), name_start(cluster));
            let what = format!("{place} has no backup of this cluster, named {start}TIME.backup");
            Failure::pre_check(what).next(
                "check the backup job and --store; for a backup of another name, give its path",
            )
        })?;
        let (to, mut previous, mut waits) = (folder.join(name), None, GROWTH_WAITS_S.iter());
        loop {
            let bytes = self.get(name, &to).await;
            let bytes = bytes.map_err(|error| self.failure("fetch", name, &error))?;
            // The job may be storing this copy now. The next stage names any lasting damage.
            if previous.replace(bytes) != Some(bytes) {
                waits = GROWTH_WAITS_S.iter();
            }
            let Some(seconds) = waits.next().filter(|_| bytes == 0 || is_truncated(&to)) else {
                return Ok(to);
            };
            tokio::time::sleep(Duration::from_secs(*seconds)).await;
        }
    }

    fn failure(&self, verb: &str, name: &str, error: &io::Error) -> Failure {
        file_failure(verb, &self.place.join(name), error)
            .next("check --store, and this machine's disk; a remote store needs --store-program")
    }

    async fn list(&self) -> io::Result<Vec<String>> {
        if let Some(program) = &self.program {
            let mut text = Vec::new();
            self.call(program, &["list"], LIST_BYTES_MAX, &mut text)
                .await?;
            let text = String::from_utf8_lossy(&text);
            return Ok(text.lines().map(str::to_owned).collect());
        }
        let (mut entries, mut names) = (tokio::fs::read_dir(&self.place).await?, Vec::new());
        while let Some(entry) = entries.next_entry().await? {
            names.extend(entry.file_name().into_string());
        }
        Ok(names)
    }

    async fn get(&self, name: &str, to: &Path) -> io::Result<u64> {
        let mut file = File::create(to).await?;
        match &self.program {
            Some(program) => {
                self.call(program, &["get", name], BACKUP_BYTES_MAX, &mut file)
                    .await
            }
            None => {
                copy(
                    File::open(self.place.join(name)).await?,
                    BACKUP_BYTES_MAX,
                    &mut file,
                )
                .await
            }
        }
    }

    /// Runs the store program. Its stderr is the runner's, and so stays out of the evidence.
    async fn call(
        &self,
        program: &Path,
        arguments: &[&str],
        limit: u64,
        to: &mut (impl AsyncWrite + Unpin),
    ) -> io::Result<u64> {
        let name = program.display();
        let (reader, writer) = io::pipe()?;
        let mut supervised = Program::leaving_descendants_on_success(program);
        let command = supervised.command().args(arguments);
        command.env("TIDEMARK_BACKUP_TO", &self.place);
        command.env_remove("TIDEMARK_UNWRAP_WITH");
        command.stdin(Stdio::null()).stdout(writer);
        let failed = |cause: &dyn Display| io::Error::other(format!("{name}: {cause}"));
        let mut running = supervised.start().map_err(|error| failed(&error))?;
        let stdout = pipe::Receiver::from_owned_fd(reader.into())?;
        let bytes = copy(stdout, limit, to).await?;
        let status = running.wait().await?;
        if let Some(defect) = running.start_failure() {
            return Err(failed(&defect));
        }
        if !status.success() {
            return Err(io::Error::other(format!("{name} ended with {status}")));
        }
        Ok(bytes)
    }
}

async fn copy(
    from: impl AsyncRead + Unpin,
    limit: u64,
    to: &mut (impl AsyncWrite + Unpin),
) -> io::Result<u64> {
    let mut from = tokio::io::BufReader::with_capacity(1 << 20, from.take(limit));
    let bytes = tokio::io::copy_buf(&mut from, to).await?;
    to.flush().await?;
    if bytes == limit {
        return Err(io::Error::other(format!("it has {limit} bytes or more")));
    }
    Ok(bytes)
}

fn is_truncated(file: &Path) -> bool {
    let checked = std::fs::File::open(file).map(|it| credential::backup::check(BufReader::new(it)));
    matches!(checked, Ok(Err(error)) if error.is_truncated())
}

fn name_start(cluster: &str) -> String {
    format!("tidemark-{cluster:.8}-")
}

/// The job's names end with the time in UTC, so the greatest is the newest. The name is not trusted:
/// the backup's age comes from its authenticated header.
fn newest<'n>(names: &'n [String], cluster: &str) -> Option<&'n str> {
    let start = name_start(cluster);
    let is_of_job = |name: &&str| {
        let time = name
            .strip_prefix(&start)
            .and_then(|rest| rest.strip_suffix("Z.backup"));
        time.is_some_and(|time| {
            time.chars()
                .all(|it| it.is_ascii_digit() || "T.".contains(it))
        })
    };
    names.iter().map(|name| name.trim()).filter(is_of_job).max()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn newest_backup_is_of_this_cluster_and_named_by_the_job() {
        let names = [
            "tidemark-0a1b2c3d-20300608T084000.123Z.backup",
            "tidemark-0a1b2c3d-20300608T094000.007Z.backup",
            "tidemark-0a1b2c3d-20300608T104000.000Z.backup.part",
            "tidemark-0a1b2c3d-9/../../Z.backup",
            "tidemark-ffffffff-20300608T114000.000Z.backup",
            "upgrade.backup",
        ]
        .map(str::to_owned);
        assert_eq!(newest(&names, "0a1b2c3d-0000"), Some(names[1].as_str()));
        assert_eq!(newest(&names, "00000000-0000"), None);
    }
}
