//! The gRPC handlers, and the services of each listener.
//!
//! A handler validates the request, processes any secrets, proposes a command and builds the
//! response.

use std::pin::Pin;
use std::sync::Arc;

use futures::Stream;
use proto::admin::v1::account_service_server::AccountServiceServer;
use proto::admin::v1::change_request_service_server::ChangeRequestServiceServer;
use proto::admin::v1::import_service_server::ImportServiceServer;
use proto::admin::v1::participant_service_server::ParticipantServiceServer;
use proto::admin::v1::readiness_service_server::ReadinessServiceServer;
use proto::audit::v1::audit_service_server::AuditServiceServer;
use proto::auth::v1::auth_service_server::AuthServiceServer;
use proto::auth::v1::authenticator_service_server::AuthenticatorServiceServer;
use proto::oidc::v1::provider_service_server::ProviderServiceServer;
use proto::operator::v1::application_service_server::ApplicationServiceServer;
use proto::operator::v1::backup_service_server::BackupServiceServer;
use proto::operator::v1::calendar_service_server::CalendarServiceServer;
use proto::operator::v1::canary_service_server::CanaryServiceServer;
use proto::operator::v1::centre_service_server::CentreServiceServer;
use proto::operator::v1::clock_service_server::ClockServiceServer;
use proto::operator::v1::cluster_service_server::ClusterServiceServer;
use proto::operator::v1::emergency_service_server::EmergencyServiceServer;
use proto::operator::v1::key_service_server::KeyServiceServer;
use proto::operator::v1::node_service_server::NodeServiceServer;
use proto::operator::v1::policy_service_server::PolicyServiceServer;
use proto::operator::v1::registration_service_server::RegistrationServiceServer;
use proto::operator::v1::revocation_list_service_server::RevocationListServiceServer;
use proto::operator::v1::script_service_server::ScriptServiceServer;
use proto::operator::v1::session_service_server::SessionServiceServer;
use proto::token::v1::token_service_server::TokenServiceServer;
use tonic::codec::CompressionEncoding::Gzip;
use tonic::server::NamedService;
use tonic::service::Routes;

use crate::config::MESSAGE_BYTES_MAX;
use crate::edge::Edge;
use crate::health;
use crate::identity::Listener;

pub mod admin;
mod audit;
mod auth;
mod carry_forward;
mod fields;
pub mod oidc;
pub mod operator;
mod paging;
mod scope;
pub(crate) mod token;

/// The response of a streaming method.
type ResponseStream<T> = Pin<Box<dyn Stream<Item = Result<T, tonic::Status>> + Send>>;

/// Implements a gRPC service for `Edge`, with one line per method.
///
/// A handler is `async fn(&Edge, RpcCall<Request>) -> Result<Response, Refusal>`. The macro parses
/// the call's metadata before the handler runs, and converts a refusal to a gRPC status after it.
macro_rules! service {
    (
        impl $service:ident;
        $(type $stream:ident = $stream_type:ty;)*
        $(fn $method:ident($request:ty) -> $response:ty = $handler:path;)*
    ) => {
        #[tonic::async_trait]
        impl $service for $crate::edge::Edge {
            $(type $stream = $stream_type;)*
            $(async fn $method(
                &self,
                request: tonic::Request<$request>,
            ) -> Result<tonic::Response<$response>, tonic::Status> {
                let result = match $crate::edge::request::RpcCall::from_request(request) {
                    Ok(call) => $handler(self, call).await,
                    Err(refusal) => Err(refusal),
                };
                result
                    .map(tonic::Response::new)
                    .map_err(|refusal| self.status(refusal))
            })*
        }
    };
}
pub(crate) use service;

/// Builds a service with gzip and size limits. The size limit also applies after decompression.
macro_rules! limited {
    ($server:ident, $edge:expr) => {
        $server::new($edge.clone())
            .accept_compressed(Gzip)
            .max_decoding_message_size(MESSAGE_BYTES_MAX)
            .max_encoding_message_size(MESSAGE_BYTES_MAX * 8)
    };
}

/// Returns a listener's services, with a health check for each.
///
/// # Errors
/// If reflection cannot load the descriptors, which is a bug in the protos.
pub fn routes(edge: &Edge, listener: Listener) -> Result<Routes, tonic_reflection::server::Error> {
    let mut served = RouteSet::default();
    match listener {
        Listener::Front => {
            served.add(limited!(AuthServiceServer, edge));
            served.add(limited!(AuthenticatorServiceServer, edge));
            served.add(limited!(ProviderServiceServer, edge));
            served.add(limited!(AccountServiceServer, edge));
            served.add(limited!(ChangeRequestServiceServer, edge));
            served.add(limited!(ReadinessServiceServer, edge));
            served.add(limited!(AuditServiceServer, edge));
        }
        Listener::Back => {
            served.add(limited!(TokenServiceServer, edge));
        }
        Listener::Operator => {
            served.add(limited!(AccountServiceServer, edge));
            served.add(limited!(ChangeRequestServiceServer, edge));
            served.add(limited!(ReadinessServiceServer, edge));
            served.add(limited!(ParticipantServiceServer, edge));
            served.add(limited!(ImportServiceServer, edge));
            served.add(limited!(ClusterServiceServer, edge));
            served.add(limited!(ClockServiceServer, edge));
            served.add(limited!(CentreServiceServer, edge));
            served.add(limited!(NodeServiceServer, edge));
            served.add(limited!(SessionServiceServer, edge));
            served.add(limited!(CalendarServiceServer, edge));
            served.add(limited!(PolicyServiceServer, edge));
            served.add(limited!(KeyServiceServer, edge));
            served.add(limited!(BackupServiceServer, edge));
            served.add(limited!(RegistrationServiceServer, edge));
            served.add(limited!(ApplicationServiceServer, edge));
            served.add(limited!(ScriptServiceServer, edge));
            served.add(limited!(CanaryServiceServer, edge));
            let lists = limited!(RevocationListServiceServer, edge);
            served
                .add(lists.max_decoding_message_size(operator::revocation_list::REQUEST_BYTES_MAX));
            served.add(limited!(EmergencyServiceServer, edge));
            served.add(limited!(AuditServiceServer, edge));
            let reflection = || {
                tonic_reflection::server::Builder::configure()
                    .register_encoded_file_descriptor_set(proto::FILE_DESCRIPTOR_SET)
                    .register_encoded_file_descriptor_set(tonic_health::pb::FILE_DESCRIPTOR_SET)
            };
            let v1 = reflection().build_v1()?.accept_compressed(Gzip);
            let v1alpha = reflection().build_v1alpha()?.accept_compressed(Gzip);
            served.routes.add_service(v1).add_service(v1alpha);
        }
        Listener::Peer => {
            let server = consensus::cluster::service::Service::server(edge.node().clone());
            served.routes.add_service(server);
        }
    }
    Ok(served.with_health(edge))
}

#[derive(Default)]
struct RouteSet {
    routes: tonic::service::RoutesBuilder,
    names: Vec<&'static str>,
}

impl RouteSet {
    fn add<S>(&mut self, service: S)
    where
        S: tower::Service<
                http::Request<tonic::body::Body>,
                Response = http::Response<tonic::body::Body>,
                Error = std::convert::Infallible,
            > + NamedService
            + Clone
            + Send
            + Sync
            + 'static,
        S::Future: Send + 'static,
    {
        self.names.push(S::NAME);
        self.routes.add_service(service);
    }

    fn with_health(mut self, edge: &Edge) -> Routes {
        let stopping = edge.parts().stopping.clone();
        let (edge, names) = (edge.clone(), self.names);
        let probe: health::Probe = Arc::new(move |name| {
            let table = &edge.parts().table;
            match name {
                // The empty name checks the node as a whole.
                "" => Some(health::probes::readiness(&edge).is_ok()),
                name if !names.contains(&name) => None,
                name if table.follows_sessions(name) => {
                    Some(health::probes::open_session(&edge).is_ok())
                }
                // A problem with the key file fails only the key service's health check. The other
                // services keep working until the node restarts.
                name if name == KeyServiceServer::<Edge>::NAME => Some(
                    edge.keys().problem().is_none()
                        && edge.router().has_leader(&edge.node().main()),
                ),
                _ => Some(edge.router().has_leader(&edge.node().main())),
            }
        });
        self.routes
            .add_service(health::Service::server(probe, stopping).accept_compressed(Gzip));
        self.routes.routes()
    }
}
