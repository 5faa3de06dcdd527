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
mod reflection;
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
pub fn routes(edge: &Edge, listener: Listener) -> Routes {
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
    if listener != Listener::Peer {
        router = reflection::add(router, &names);
    }
    let probe = probe(edge.clone(), listener, names);
    let health = health::Service::server(probe, edge.parts().stopping.clone());
    let routes = Routes::from(router).add_service(health.accept_compressed(Gzip));
    match listener {
        Listener::Front | Listener::Back | Listener::Operator => routes,
        Listener::Peer => routes.add_service(consensus::cluster::service::Service::server(
            edge.node().clone(),
        )),
    }
}

/// Returns the health check of the services with these names.
fn probe(edge: Edge, listener: Listener, names: BTreeSet<&'static str>) -> health::Probe {
    Arc::new(move |name| {
        let table = &edge.parts().table;
        match name {
            // The empty name checks the node as a whole.
            "" => Some(health::probes::readiness(&edge).is_ok()),
            health::STEERING_NAME if matches!(listener, Listener::Front | Listener::Back) => {
                Some(health::probes::takes_calls(&edge, listener))
            }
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
    use prost_reflect::{DescriptorPool, MethodDescriptor};
    use serde_json::{Value, json};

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

    /// Returns the entry of the shipped service config that gRPC applies to the method.
    fn method_config<'a>(config: &'a Value, method: &MethodDescriptor) -> Option<&'a Value> {
        let service = method.parent_service().full_name();
        let exact = json!({"service": service, "method": method.name()});
        [exact, json!({"service": service})]
            .iter()
            .find_map(|name| {
                let mut entries = config["methodConfig"].as_array()?.iter();
                entries.find(|entry| {
                    entry["name"]
                        .as_array()
                        .is_some_and(|all| all.contains(name))
                })
            })
    }

    #[test]
    #[allow(clippy::unwrap_used, reason = "a test may fail loudly")]
    fn service_config_retries_exactly_the_calls_that_are_safe_to_repeat() {
        let mut files = proto::SOURCES.iter();
        let (_, text) = files.find(|file| file.0 == "service-config.json").unwrap();
        assert!(!text.contains("hedging"));
        let config: Value = serde_json::from_str(text).unwrap();
        let health_name = config.pointer("/healthCheckConfig/serviceName");
        assert_eq!(health_name, Some(&json!(health::STEERING_NAME)));

        let pool = DescriptorPool::decode(proto::FILE_DESCRIPTOR_SET).unwrap();
        let served = [Listener::Front, Listener::Back].into_iter();
        for Handler { method: rpc, .. } in served.flat_map(handlers) {
            let service = pool.get_service_by_name(rpc.service).unwrap();
            let is_it = |one: &MethodDescriptor| rpc.path.rsplit('/').next() == Some(one.name());
            let method = service.methods().find(is_it).unwrap();
            let setting = |path| method_config(&config, &method)?.pointer(path);
            let has_id = method.input().get_field_by_name("request_id").is_some();
            // A token call only records that the token was used. The provider's calls are the
            // portal's, and a repeated code would count as stolen.
            let is_safe = (!rpc.writes || has_id || service.name() == "TokenService")
                && service.name() != "ProviderService"
                && !method.is_server_streaming();
            let codes = setting("/retryPolicy/retryableStatusCodes");
            let expected = is_safe.then(|| json!(["UNAVAILABLE"]));
            assert_eq!(codes, expected.as_ref(), "{}", rpc.path);
            if method.is_server_streaming() {
                assert_eq!(setting("/timeout"), None, "{}", rpc.path);
            }
        }
    }
}
