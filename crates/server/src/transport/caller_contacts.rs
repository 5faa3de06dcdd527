//! Records the callers that a node refuses, so that the status can name them.

use consensus::Node;
use credential::pki::certificate;
use domain::access::registration::CallerId;
use http::HeaderMap;
use proto::ErrorReason;
use proto::peer::v1::CallerRefusal;
use rustls::CertificateError;
use tonic::Status;
use tonic_types::StatusExt as _;

use crate::identity::{self, Caller, Listener};

/// Records the result of identifying a caller.
pub(super) fn record_identity(node: &Node, result: &Result<Caller, identity::Error>) {
    let monitor = node.monitor();
    if let Ok(Caller::Node(slot)) = result {
        monitor.node_calls().record(*slot);
    } else if let Ok(caller) = result
        && let Some(id) = CallerId::from_actor(&caller.actor())
    {
        monitor.callers().accept(id);
    } else if let Err(
        identity::Error::NotRegistered { holder } | identity::Error::OtherKey { holder },
    ) = result
        && let Ok(id) = holder.parse()
    {
        monitor.callers().refuse(id, CallerRefusal::NotRegistered);
    }
}

/// Records the response to a script's operation, if that shows a missing grant.
pub(super) fn record_operation(node: &Node, script: CallerId, response: &HeaderMap) {
    let info = Status::from_header_map(response).and_then(|it| it.get_details_error_info());
    let reason = info.and_then(|info| ErrorReason::parse(&info.reason));
    if matches!(
        reason,
        Some(ErrorReason::NotGranted | ErrorReason::ScriptMayNot)
    ) {
        node.monitor()
            .callers()
            .refuse(script, CallerRefusal::NotGranted);
    }
}

/// Records a certificate that TLS rejected. Anybody can write a name into a certificate, so only one
/// with the caller's registered key counts.
pub(super) fn record_certificate(
    node: &Node,
    listener: Listener,
    leaf: &[u8],
    error: &rustls::Error,
) -> Option<()> {
    let (peer, state) = (certificate::peer(leaf).ok()?, node.main().state());
    let id: CallerId = peer.identity.holder.to_string().parse().ok()?;
    state
        .registered(&id)
        .filter(|known| known.key == peer.key)?;
    let is_expired = matches!(
        error,
        rustls::Error::InvalidCertificate(
            CertificateError::Expired | CertificateError::ExpiredContext { .. }
        )
    );
    let own_listener = match id {
        CallerId::FrontEnd(_) => Listener::Front,
        CallerId::BackEnd(_) => Listener::Back,
        CallerId::Operator(_) | CallerId::Script(_) => Listener::Operator,
    };
    let why = if listener != own_listener {
        CallerRefusal::WrongListener
    } else if is_expired {
        CallerRefusal::CertificateExpired
    } else {
        CallerRefusal::CertificateInvalid
    };
    node.monitor().callers().refuse(id, why);
    Some(())
}
