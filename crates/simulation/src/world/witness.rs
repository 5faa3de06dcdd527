//! The seventh host, which runs the shipped witness service in witness seeds.

use std::sync::Arc;

use consensus::cluster::failover::witness::service::{RecordSigner, Witness};
use credential::witness::WitnessSigner;
use domain::topology::witness::{Record, Settings, WitnessMode};

use super::{Shared, data, host, net};

/// The witness's machine number.
pub(crate) const WITNESS: u64 = 7;

fn signer(disks_lost: u8) -> Option<WitnessSigner> {
    WitnessSigner::from_seed(&[disks_lost; 32])
}

/// Each identity has its own port, in place of TLS. Otherwise a new witness would accept the calls
/// for its predecessor, and conclude from their sequence numbers that it went back.
fn port(disks_lost: u8) -> u16 {
    net::PORT + u16::from(disks_lost)
}

/// Returns the settings of the witness. It gets a new identity whenever it loses its disk.
pub(crate) fn settings(disks_lost: u8, mode: WitnessMode) -> Option<Settings> {
    Some(Settings {
        key: signer(disks_lost)?.key(),
        address: format!("{}:{}", host(WITNESS), port(disks_lost)),
        mode,
        unattended: mode == WitnessMode::Automatic,
        protects_drills: mode == WitnessMode::Automatic,
    })
}

/// Runs the witness until its host crashes. An error fails the run.
pub(super) async fn serve(shared: Arc<Shared>) -> turmoil::Result {
    let (cluster, disks_lost) = (shared.founding().cluster, shared.witness_disks_lost());
    let signer = signer(disks_lost).ok_or("the witness has no key")?;
    let (folder, key) = (data(WITNESS), signer.key());
    let sign: RecordSigner = Box::new(move |record: &Record| signer.sign(cluster, record));
    let witness = Witness::open(&folder, cluster, key, sign).await;
    let witness = witness.map_err(|error| format!("the witness does not start: {error}"))?;
    let incoming = net::listen(port(disks_lost), ()).await?;
    let served = tonic::transport::Server::builder()
        .add_service(witness.server())
        .serve_with_incoming(incoming)
        .await;
    Err(format!("the witness stopped: {served:?}").into())
}
