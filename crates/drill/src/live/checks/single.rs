//! Runs the institution's check once, against a cluster other than the profile's.

use std::ffi::OsString;
use std::time::Duration;

use domain::drill::DrillKind;
use evidence::run::{CheckStage, RunCheck};
use tokio::sync::oneshot;
use toolkit::profile::Profile;

use super::Checks;
use crate::millis;

impl Checks {
    /// The only record of a restore drill. Production is not touched before or after it.
    pub(in crate::live) fn single_record(&self) -> RunCheck {
        RunCheck::not_started(CheckStage::During, self.program.name())
    }

    /// Runs the program against the first centre of a restored copy. That trusts none of production's
    /// certificates, so the program also gets those of the copy's front end and back end `caller`.
    pub(in crate::live) async fn run_on_copy(
        mut self,
        copy: Profile,
        caller: &str,
        limit: Duration,
        record: &mut RunCheck,
    ) {
        let first = copy.nodes().first().map(|node| node.centre.to_string());
        let file = |folder: &str, kind: &str| {
            let path = copy.path(format!("{folder}/{caller}.{kind}").as_ref());
            std::path::absolute(&path).unwrap_or(path).into_os_string()
        };
        let mut variables = vec![
            ("TIDEMARK_DRILL_STAGE", OsString::from(record.stage.name())),
            ("TIDEMARK_DRILL_KIND", DrillKind::Restore.name().into()),
            ("TIDEMARK_DRILL_SESSION", OsString::new()),
            ("TIDEMARK_DRILL_FRONT_CERT", file("front-ends", "pem")),
            ("TIDEMARK_DRILL_FRONT_KEY", file("front-ends", "key")),
            ("TIDEMARK_DRILL_BACK_CERT", file("back-ends", "pem")),
            ("TIDEMARK_DRILL_BACK_KEY", file("back-ends", "key")),
        ];
        self.profile = copy;
        variables.extend(self.addresses(&first.unwrap_or_default()));
        let (_never, stop) = oneshot::channel();
        let ended = Box::pin(self.program.run(variables, limit, stop)).await;
        record.result = ended.result;
        record.detail = ended.detail;
        record.took_ms = millis(ended.took);
        record.sha256 = ended.sha256;
        record.output = ended.output;
    }
}
