//! Runs a node's real gRPC handlers and access checks for the simulated front ends and back ends.
//! Each caller has its own port, which identifies it in place of TLS.

use std::fmt::Display;
use std::sync::Arc;

use consensus::Node;
use consensus::simulated::dice;
use credential::SeededEntropy;
use credential::keys::key_file;
use credential::keys::keyring::Keyring;
use credential::pki::certificate;
use domain::UnixMs;
use domain::access::registration::{CallerId, RegistrationTerms};
use domain::auth::portal::Portal;
use domain::primitives::id::{BackEndId, ClusterId, FrontEndId};
use domain::topology::cluster::{BackEnd, FrontEnd};
use futures::future::try_join_all;
use server::edge::Edge;
use server::identity::Listener;
use server::simulated::{self, SimulatedChain, SimulatedEdgeParts};
use tokio::sync::watch;

use crate::world::net;
use crate::world::{EPOCH_MS, Scenario, Shared};

/// The ports on which every node serves the production front end and back end.
pub(crate) const FRONT: u16 = 7001;
pub(crate) const BACK: u16 = 7002;
/// The ports on which every node serves the front end and back end that are registered for drills.
pub(crate) const DRILL_FRONT: u16 = 7003;
pub(crate) const DRILL_BACK: u16 = 7004;

/// The certificates of a cluster's front end and back end, without private keys. Created by
/// `openssl req -x509 -newkey ec` with `subjectAltName=URI:tidemark://CLUSTER/front-end/web` and
/// `…/back-end/ccms`.
pub(crate) struct Callers {
    pub(crate) cluster: ClusterId,
    front_end: &'static [u8],
    back_end: &'static [u8],
}

/// The front end and back end of the cluster with which the run starts.
pub(crate) const FIRST: Callers = Callers {
    cluster: ClusterId([7; 16]),
    front_end: include_bytes!("callers/front-end.der"),
    back_end: include_bytes!("callers/back-end.der"),
};
/// The front end and back end of the cluster that is restored from a backup.
pub(crate) const RESTORED: Callers = Callers {
    cluster: ClusterId([8; 16]),
    front_end: include_bytes!("callers/restored-front-end.der"),
    back_end: include_bytes!("callers/restored-back-end.der"),
};
/// The front end `drill-web` and the back end `drill-ccms`. They serve shadow drills, which run
/// while the main line keeps serving.
const DRILL: Callers = Callers {
    cluster: FIRST.cluster,
    front_end: include_bytes!("callers/drill-front-end.der"),
    back_end: include_bytes!("callers/drill-back-end.der"),
};

/// Returns the registrations of the front end and back end that are used only in drills.
pub(crate) fn drill_registrations() -> Option<Vec<RegistrationTerms>> {
    let front_end = RegistrationTerms {
        holder: CallerId::FrontEnd(FrontEndId::parse("drill-web").ok()?),
        key: certificate::spki_fingerprint(DRILL.front_end).ok()?,
        portals: vec![Portal::Ccms, Portal::Dms],
        drill: true,
        limited: false,
        lifts: [].into(),
    };
    let back_end = RegistrationTerms {
        holder: CallerId::BackEnd(BackEndId::parse("drill-ccms").ok()?),
        key: certificate::spki_fingerprint(DRILL.back_end).ok()?,
        portals: Vec::new(),
        drill: true,
        limited: false,
        lifts: [].into(),
    };
    Some(vec![front_end, back_end])
}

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
/// Never in practice, because the key file that it parses has just been generated.
pub(crate) fn keyring() -> Result<Keyring, String> {
    let file = key_file::generate(UnixMs(EPOCH_MS), &SeededEntropy::new(0));
    Keyring::parse(&file).map_err(text)
}

/// Builds a node's `Edge`, which handles the gRPC calls of front ends, back ends and operators.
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
pub(crate) async fn serve(edge: &Edge, scenario: Option<Scenario>) -> Result<(), String> {
    let callers = if edge.node().cluster() == FIRST.cluster {
        FIRST
    } else {
        RESTORED
    };
    let mut listeners = vec![serve_callers(edge, callers, (FRONT, BACK))];
    if scenario.is_some_and(Scenario::has_shadow_drills) {
        listeners.push(serve_callers(edge, DRILL, (DRILL_FRONT, DRILL_BACK)));
    }
    try_join_all(listeners).await.map(drop)
}

async fn serve_callers(
    edge: &Edge,
    callers: Callers,
    (front, back): (u16, u16),
) -> Result<(), String> {
    let front = net::listen(front, SimulatedChain::new(callers.front_end));
    let front = front.await.map_err(text)?;
    let back = net::listen(back, SimulatedChain::new(callers.back_end));
    let back = back.await.map_err(text)?;
    tokio::select! {
        served = simulated::serve(edge, Listener::Front, front) => served.map_err(text),
        served = simulated::serve(edge, Listener::Back, back) => served.map_err(text),
    }
}
