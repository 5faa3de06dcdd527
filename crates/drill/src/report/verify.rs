//! `drill verify`: checks an evidence bundle, or the `report.json` of `drill run`, offline.

use std::fs::File;
use std::io::Read as _;
use std::path::{Path, PathBuf};

use clap::Args;
use credential::keys::checkpoint::PublicKey;
use evidence::bundle::BEGINNING;

use super::{finish, publish, read_summary};
use toolkit::exit::{Failure, file_failure};
use toolkit::render::Output;

/// Flags of `drill verify`.
#[derive(Debug, Clone, Args)]
pub struct Verify {
    /// An evidence bundle (evidence.tmk), or the report.json of `drill run`.
    pub report: PathBuf,
    /// The cluster's public key, from `tidemark key list`. Required for a bundle; may be repeated.
    #[arg(long = "key", value_name = "HEX")]
    pub keys: Vec<PublicKey>,
    /// Write report.html, report.json and junit.xml from the verified bundle to this directory.
    #[arg(long, value_name = "DIR", requires = "keys")]
    pub dir: Option<PathBuf>,
}

/// Verifies the file.
///
/// # Errors
/// Exit code 7 if the file was altered or a proof failed; otherwise the code of the drill itself.
pub fn verify(flags: &Verify, output: Output) -> Result<(), Failure> {
    let path = &flags.report;
    // With a key, only a signed file passes: an unsigned report cannot stand in for a bundle.
    if flags.keys.is_empty() {
        if is_bundle(path) {
            return Err(
                Failure::usage("cannot verify a bundle without a trusted key")
                    .next("pass --key HEX, from `tidemark key list`"),
            );
        }
        return verify_report(path, output);
    }
    let file = File::open(path).map_err(|error| file_failure("read", path, &error))?;
    let assessment = publish::assess(&file, path, &flags.keys)?;
    if let Some(folder) = &flags.dir {
        publish::write_reports(&assessment, folder)?;
        output.note(&format!("report: {}", folder.join("report.html").display()));
    }
    finish(&assessment, output)
}

/// Looks only into regular files: a report may come through a pipe, which can be read once.
fn is_bundle(path: &Path) -> bool {
    let mut start = [0; BEGINNING.len()];
    path.is_file()
        && File::open(path)
            .and_then(|mut file| file.read_exact(&mut start))
            .is_ok()
        && start.as_slice() == BEGINNING
}

fn verify_report(path: &Path, output: Output) -> Result<(), Failure> {
    let hint = "for a live drill or a role change, verify its evidence.tmk with --key HEX";
    let report = read_summary(path).map_err(|failure| failure.next(hint))?;
    let found = report.contradictions();
    let document = serde_json::json!({ "drill": report.drill, "contradictions": found });
    output.data(&document, || {
        if found.is_empty() {
            format!(
                "OK  {}: {} proofs verified; this summary is unsigned, so give auditors the bundle",
                report.drill,
                report.proofs.len()
            )
        } else {
            format!("ERROR  {}:\n  {}", report.drill, found.join("\n  "))
        }
    })?;
    if found.is_empty() {
        Ok(())
    } else {
        Err(Failure::mismatch(format!(
            "the report failed {} checks; do not use it as evidence, and repeat tidemark \
                 drill run",
            found.len()
        )))
    }
}
