//! Probes the profile's public addresses from this machine.

use proto::operator::v1::GetStatusResponse;
use reachability::{ClusterIdentity, Prober, Report};

use crate::exit::Failure;
use crate::profile::Profile;

/// Probes the addresses while `status` is fetched, unless the profile says that this machine is
/// outside their network.
///
/// # Errors
/// The error of `status`, or if a CA file of the profile is unusable.
pub async fn probe(
    profile: &Profile,
    status: impl Future<Output = Result<GetStatusResponse, Failure>>,
) -> Result<(GetStatusResponse, Report), Failure> {
    let file = profile.file();
    let skipped = Report::skipped(&file.public);
    if file.public.outside || skipped.checks.is_empty() {
        return Ok((status.await?, skipped));
    }
    let prober = prober(profile).map_err(|failure| failure.with_reason("BAD_PROFILE"))?;
    let (status, report) = Box::pin(prober.probe_with(status)).await;
    Ok((status?, report))
}

fn prober(profile: &Profile) -> Result<Prober, Failure> {
    let file = profile.file();
    let cluster = ClusterIdentity {
        id: &profile.cluster().to_string(),
        server_name: &file.server_name,
        ca: &profile.text(&file.ca)?,
    };
    let portal_ca = file.public.ca.as_ref().map(|path| profile.text(path));
    Prober::new(&file.public, cluster, portal_ca.transpose()?.as_deref())
        .map_err(|error| Failure::pre_check(format!("{}: {error}", profile.source().display())))
}

/// Like [`probe`], and joins the results into the status.
///
/// # Errors
/// As [`probe`].
pub async fn assess(
    profile: &Profile,
    status: impl Future<Output = Result<GetStatusResponse, Failure>>,
) -> Result<GetStatusResponse, Failure> {
    let (mut status, report) = probe(profile, status).await?;
    reachability::join(&mut status, &report);
    Ok(status)
}
