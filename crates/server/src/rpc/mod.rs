//! The gRPC handlers, and the services of each listener.
//!
//! A handler validates the request, processes any secrets, proposes a command and builds the
//! response.

use std::collections::BTreeSet;
use std::pin::Pin;
use std::sync::Arc;

use futures::Stream;
use proto::Rpc as _;
use proto::operator::v1::{ListKeysRequest, SetRevocationListRequest};
use tonic::codec::CompressionEncoding::Gzip;
use tonic::service::Routes;

use self::dispatch::{Handler, service};
use crate::config::MESSAGE_BYTES_MAX;
use crate::edge::Edge;
use crate::health;
use crate::identity::Listener;

pub mod admin;
mod approval;
mod audit;
mod auth;
mod carry_forward;
pub(crate) mod dispatch;
mod fields;
pub mod oidc;
pub mod operator;
mod paging;
mod scope;
pub(crate) mod token;
mod trail_upload;

/// The response of a streaming method.
type ResponseStream<T> = Pin<Box<dyn Stream<Item = Result<T, tonic::Status>> + Send>>;

/// Returns the handlers of a listener's public services.
pub(crate) fn handlers(listener: Listener) -> Vec<Handler> {
    let services: &[fn() -> Vec<Handler>] = match listener {
        Listener::Front => &[
            auth::handlers,
            auth::authenticators::handlers,
            oidc::handlers,
            admin::account::handlers,
            admin::change_request::handlers,
            admin::readiness::handlers,
            audit::handlers,
        ],
        Listener::Back => &[token::handlers],
        Listener::Operator => &[
            admin::account::handlers,
            admin::change_request::handlers,
            admin::readiness::handlers,
            admin::participant::handlers,
            admin::import::handlers,
            operator::cluster::handlers,
            operator::clock::handlers,
            operator::centre::handlers,
            operator::node::handlers,
            operator::session::handlers,
            operator::calendar::handlers,
            operator::policy::handlers,
            approval::handlers,
            operator::keys::handlers,
            operator::backup::handlers,
            operator::registration::handlers,
            operator::application::handlers,
            operator::script::handlers,
            auth::canary::handlers,
            operator::revocation_list::handlers,
            admin::account::emergency::handlers,
            audit::retention::handlers,
            audit::handlers,
        ],
        Listener::Peer => &[],
    };
    services.iter().flat_map(|handlers| handlers()).collect()
}

/// Returns a listener's services, with a health check for each.
///
/// # Errors
/// If reflection cannot load the descriptors, which is a bug in the protos.
pub fn routes(edge: &Edge, listener: Listener) -> Result<Routes, tonic_reflection::server::Error> {
    let (mut router, mut names) = (Routes::default().into_axum_router(), BTreeSet::new());
    for handler in handlers(listener) {
        let method = handler.method;
        let bytes_max = match method.service == SetRevocationListRequest::METHOD.service {
            true => operator::revocation_list::REQUEST_BYTES_MAX,
            false => MESSAGE_BYTES_MAX,
        };
        names.insert(method.service);
        router = router.route_service(method.path, handler.into_route(edge, bytes_max));
    }
    let health = health::Service::server(probe(edge.clone(), names), edge.parts().stopping.clone());
    let routes = Routes::from(router).add_service(health.accept_compressed(Gzip));
    Ok(match listener {
        Listener::Front | Listener::Back => routes,
        Listener::Operator => {
            let reflection = || {
                tonic_reflection::server::Builder::configure()
                    .register_encoded_file_descriptor_set(proto::FILE_DESCRIPTOR_SET)
                    .register_encoded_file_descriptor_set(tonic_health::pb::FILE_DESCRIPTOR_SET)
            };
            let v1 = reflection().build_v1()?.accept_compressed(Gzip);
            let v1alpha = reflection().build_v1alpha()?.accept_compressed(Gzip);
            routes.add_service(v1).add_service(v1alpha)
        }
        Listener::Peer => routes.add_service(consensus::cluster::service::Service::server(
            edge.node().clone(),
        )),
    })
}

/// Returns the health check of the services with these names.
fn probe(edge: Edge, names: BTreeSet<&'static str>) -> health::Probe {
    Arc::new(move |name| {
        let table = &edge.parts().table;
        match name {
            // The empty name checks the node as a whole.
            "" => Some(health::probes::readiness(&edge).is_ok()),
            name if !names.contains(name) => None,
            name if table.follows_sessions(name) => {
                Some(health::probes::open_session(&edge).is_ok())
            }
            // A problem with the key file fails only the key service's health check. The other
            // services keep working until the node restarts.
            name if name == ListKeysRequest::METHOD.service => Some(
                edge.keys().problem().is_none() && edge.router().has_leader(&edge.node().main()),
            ),
            _ => Some(edge.router().has_leader(&edge.node().main())),
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_rpc_has_a_handler_on_some_listener() {
        let served = [Listener::Front, Listener::Back, Listener::Operator]
            .into_iter()
            .flat_map(handlers);
        let served: Vec<_> = served.map(|handler| handler.method).collect();
        for method in proto::METHODS {
            assert!(served.contains(method), "{} has no handler", method.path);
        }
    }
}
