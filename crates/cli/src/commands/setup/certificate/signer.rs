//! Has the institution's command sign a request, and verifies that the result can replace the old
//! certificate. A timer runs this, so nobody would notice a bad certificate before it is in use.

use std::path::{Path, PathBuf};
use std::time::Duration;

use credential::pki::bundle::Bundle;
use credential::pki::certificate::Holder;
use domain::UnixMs;
use supervisor::Program;

use super::files::CertificateFile;
use crate::bootstrap::certificates::{CaRole, read_bundle, utc};
use crate::commands::setup::init::now;
use crate::exit::Failure;

const TIME_LIMIT: Duration = Duration::from_secs(120);
/// How long to wait for a certificate to become valid, if the CA's clock is ahead.
const CLOCK_SKEW_MAX: Duration = Duration::from_secs(60);

/// The command that renews one certificate, and the CAs to which its result must chain.
pub(super) struct SigningCommand<'a> {
    program: &'a Path,
    old: &'a CertificateFile,
    anchors: Bundle,
    anchors_path: PathBuf,
}

impl<'a> SigningCommand<'a> {
    /// Reads the CAs from `anchors/` beside the certificate, as on a node, or else from `dir/ca/`.
    pub(super) fn new(
        program: &'a Path,
        dir: &Path,
        old: &'a CertificateFile,
    ) -> Result<Self, Failure> {
        let role = CaRole::for_holder(&old.subject.holder).name();
        let mut anchors_path = old.path.with_file_name(format!("anchors/{role}.pem"));
        if !anchors_path.exists() {
            anchors_path = dir.join(format!("ca/{role}.pem"));
        }
        let next =
            format!("copy a node's anchors/{role}.pem there; it verifies the new certificate");
        let anchors = read_bundle(&anchors_path).map_err(|failure| failure.next(next))?;
        Ok(Self {
            program,
            old,
            anchors,
            anchors_path,
        })
    }

    /// Returns the verified certificate. With `must_extend`, it must outlive the old one.
    pub(super) fn sign(
        &self,
        request: &str,
        must_extend: bool,
    ) -> Result<CertificateFile, Failure> {
        let (holder, program) = (self.old.subject.holder.to_string(), self.program.display());
        let failed = |problem: String| {
            Failure::pre_check(format!(
                "{holder} keeps its certificate: {program} {problem}"
            ))
            .next("see docs/runbooks/certificates.md#renew-automatically")
        };
        let refused = |problem: String| failed(format!("printed no usable certificate: {problem}"));
        // Never search PATH for a bare name.
        let mut signer = Program::new(&Path::new(".").join(self.program));
        signer.command().arg(&holder);
        let pem = custody::run_hook(signer, request.trim_end(), TIME_LIMIT);
        let chain = Bundle::from_pem(&pem.map_err(failed)?);
        let chain = chain.map_err(|error| refused(error.to_string()))?;
        let new = CertificateFile::from_chain(self.old.path.clone(), chain).map_err(refused)?;
        let early = Duration::from_millis(new.not_before.0.saturating_sub(now()?.0));
        if early <= CLOCK_SKEW_MAX {
            std::thread::sleep(early);
        }
        self.verify(&new, now()?).map_err(refused)?;
        if must_extend && new.not_after <= self.old.not_after {
            return Err(refused("it expires no later than the old one".to_owned()));
        }
        Ok(new)
    }

    fn verify(&self, new: &CertificateFile, now: UnixMs) -> Result<(), String> {
        let (wanted, got) = (&self.old.subject, &new.subject);
        if new.key != self.old.key {
            return Err("it is for another key".to_owned());
        }
        if (got.cluster, &got.holder) != (wanted.cluster, &wanted.holder) {
            return Err("its URI names another holder or cluster".to_owned());
        }
        if !(new.not_before..new.not_after).contains(&now) {
            let (from, to) = (utc(new.not_before), utc(new.not_after));
            return Err(format!("it is valid only from {from} to {to}"));
        }
        let chain = new.chain.certificates();
        if !self.anchors.accepts(chain, now) {
            return Err(format!(
                "it does not chain to {}, or is not for client authentication",
                self.anchors_path.display()
            ));
        }
        if !matches!(wanted.holder, Holder::Node(_)) {
            return Ok(());
        }
        let has_name = |name: &str| got.names.iter().any(|it| it.eq_ignore_ascii_case(name));
        if let Some(name) = wanted.names.iter().find(|name| !has_name(name)) {
            return Err(format!("it lacks the name {name}"));
        }
        if let Some(address) = wanted
            .addresses
            .iter()
            .find(|it| !got.addresses.contains(it))
        {
            return Err(format!("it lacks the address {address}"));
        }
        if !self.anchors.accepts_server(chain, now) {
            return Err("it is not for server authentication".to_owned());
        }
        Ok(())
    }
}
