//! gRPC reflection, which lists the services of one listener.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::sync::{Arc, OnceLock};

use axum::Router;
use axum::body::Body;
use tonic::Status;
use tonic::codec::CompressionEncoding::Gzip;
use tonic::service::Routes;
use tonic_reflection::server::{Builder, Error};
use tower::{ServiceExt as _, service_fn};

use crate::transport::grpc_web::ProxiedAddress;

const SERVICES: [&str; 2] = [
    "grpc.reflection.v1.ServerReflection",
    "grpc.reflection.v1alpha.ServerReflection",
];
const HEALTH: &str = "grpc.health.v1.Health";
/// A request holds only the name of a symbol or a file.
const REQUEST_BYTES_MAX: usize = 4_096;

/// Adds reflection for the services with these names. The descriptors are decoded at the first
/// call, which most nodes never get.
pub(super) fn add(mut router: Router, names: &BTreeSet<&'static str>) -> Router {
    let (names, built) = (names.clone(), Arc::new(OnceLock::new()));
    let service = service_fn(move |request: http::Request<Body>| {
        // A page in a browser is not a registered caller, although its proxy is.
        let routes = if request.extensions().get::<ProxiedAddress>().is_some() {
            Err(Status::unimplemented("reflection is not offered to pages"))
        } else {
            let build = || build(&names).map_err(|error| Status::internal(error.to_string()));
            built.get_or_init(build).clone()
        };
        async move {
            match routes {
                Ok(routes) => routes.oneshot(request).await,
                Err(status) => Ok::<_, Infallible>(status.into_http()),
            }
        }
    });
    for name in SERVICES {
        router = router.route_service(&format!("/{name}/ServerReflectionInfo"), service.clone());
    }
    router
}

fn build(names: &BTreeSet<&'static str>) -> Result<Router, Error> {
    let builder = |own: &str| {
        let files = Builder::configure()
            .register_encoded_file_descriptor_set(proto::FILE_DESCRIPTOR_SET)
            .register_encoded_file_descriptor_set(tonic_health::pb::FILE_DESCRIPTOR_SET)
            // With these, a tool can show an error's reason.
            .register_encoded_file_descriptor_set(tonic_types::pb::FILE_DESCRIPTOR_SET);
        let listed = names.iter().copied().chain([HEALTH, own]);
        listed.fold(files, Builder::with_service_name)
    };
    let [v1, v1alpha] = SERVICES.map(builder);
    let v1 = v1.build_v1()?.accept_compressed(Gzip);
    let v1alpha = v1alpha.build_v1alpha()?.accept_compressed(Gzip);
    let routes = Routes::new(v1.max_decoding_message_size(REQUEST_BYTES_MAX))
        .add_service(v1alpha.max_decoding_message_size(REQUEST_BYTES_MAX));
    Ok(routes.into_axum_router())
}
