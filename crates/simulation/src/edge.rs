//! Serves front ends and back ends through a node's real handlers and gate, each on its own port.

use std::fmt::Display;
use std::sync::Arc;

use consensus::Node;
use consensus::simulated::dice;
use credential::SeededEntropy;
use credential::keys::key_file;
use credential::keys::keyring::Keyring;
use credential::pki::certificate;
use domain::UnixMs;
use domain::auth::portal::Portal;
use domain::primitives::id::{BackEndId, ClusterId, FrontEndId};
use domain::topology::cluster::{BackEnd, FrontEnd};
use server::edge::Edge;
use server::identity::Listener;
use server::simulated::{self, SimulatedChain, SimulatedEdgeParts};
use tokio::sync::watch;

use crate::world::net;
use crate::world::{EPOCH_MS, Shared};

/// Every node's ports for front ends and for back ends.
pub(crate) const FRONT: u16 = 7001;
pub(crate) const BACK: u16 = 7002;

/// A cluster's caller certificates, without private keys. Created by `openssl req -x509 -newkey ec`
/// with `subjectAltName=URI:tidemark://CLUSTER/front-end/web` and `…/back-end/ccms`.
pub(crate) struct Callers {
    pub(crate) cluster: ClusterId,
    front_end: &'static [u8],
    back_end: &'static [u8],
}

/// The callers of the run's initial cluster.
pub(crate) const FIRST: Callers = Callers {
    cluster: ClusterId([7; 16]),
    front_end: include_bytes!("callers/front-end.der"),
    back_end: include_bytes!("callers/back-end.der"),
};
/// The callers of the restored cluster.
pub(crate) const RESTORED: Callers = Callers {
    cluster: ClusterId([8; 16]),
    front_end: include_bytes!("callers/restored-front-end.der"),
    back_end: include_bytes!("callers/restored-back-end.der"),
};

impl Callers {
    pub(crate) fn front_end(&self) -> Option<FrontEnd> {
        Some(FrontEnd {
            id: FrontEndId::parse("web").ok()?,
            key: certificate::spki_fingerprint(self.front_end).ok()?,
            portals: vec![Portal::Ccms, Portal::Dms],
        })
    }

    pub(crate) fn back_end(&self) -> Option<BackEnd> {
        Some(BackEnd {
            id: BackEndId::parse("ccms").ok()?,
            key: certificate::spki_fingerprint(self.back_end).ok()?,
        })
    }
}

fn text(error: impl Display) -> String {
    error.to_string()
}

/// Returns the keyring that all nodes share.
///
/// # Errors
/// Never: the file is well formed.
pub(crate) fn keyring() -> Result<Keyring, String> {
    let file = key_file::generate(UnixMs(EPOCH_MS), &SeededEntropy::new(0));
    Keyring::parse(&file).map_err(text)
}

/// Builds a node's edge.
///
/// # Errors
/// If the disk fails.
pub(crate) fn open(
    node: Node,
    shared: &Arc<Shared>,
    stopping: watch::Receiver<bool>,
) -> Result<Edge, String> {
    let mailbox = Arc::clone(shared);
    let parts = SimulatedEdgeParts {
        node,
        keyring: keyring()?,
        entropy: Arc::new(SeededEntropy::new(dice::draw())),
        mail_sink: Arc::new(move |mail: &str| mailbox.people().receive_mail(mail)),
        stopping,
    };
    simulated::edge(parts).map_err(text)
}

/// Serves front ends and back ends for as long as the node runs.
///
/// # Errors
/// If a listener fails.
pub(crate) async fn serve(edge: &Edge) -> Result<(), String> {
    let callers = if edge.node().cluster() == FIRST.cluster {
        FIRST
    } else {
        RESTORED
    };
    let front = net::listen(FRONT, SimulatedChain::new(callers.front_end));
    let front = front.await.map_err(text)?;
    let back = net::listen(BACK, SimulatedChain::new(callers.back_end));
    let back = back.await.map_err(text)?;
    tokio::select! {
        served = simulated::serve(edge, Listener::Front, front) => served.map_err(text),
        served = simulated::serve(edge, Listener::Back, back) => served.map_err(text),
    }
}
