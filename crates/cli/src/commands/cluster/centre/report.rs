//! `centre report`: writes the signed evidence of a real promotion or switchover.

use super::args::Report;
use crate::exit::Failure;
use crate::render::Output;
use drill::report::{BUNDLE_FILE, Subject, publish};
use evidence::run::{RunRecord, Targets};

/// The hint that follows a role change.
pub(super) const HINT: &str = "for signed evidence, run: tidemark centre report --dir DIR";

pub(super) async fn run(flags: &Report, output: Output) -> Result<(), Failure> {
    let run = RunRecord {
        targets: Targets {
            rto_ms: flags.rto,
            rpo_ms: flags.rpo,
        },
        ..RunRecord::default()
    };
    let subject = Subject::RoleChange(flags.skip);
    let assessment = publish(&flags.connection, &subject, &run, &flags.dir).await?;
    output.note(&format!(
        "bundle: {}\nreport: {}",
        flags.dir.join(BUNDLE_FILE).display(),
        flags.dir.join("report.html").display()
    ));
    drill::report::finish(&assessment, output)
}
