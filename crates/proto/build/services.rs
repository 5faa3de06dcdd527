//! Generates each public RPC's description and client method.
//!
//! tonic's own generator compiles its whole call path again for every method, so only the peer
//! services use it. The others share the code in `src/call.rs` and the server's dispatcher.

use heck::ToSnakeCase as _;
use prost_build::{Service, ServiceGenerator};
use protox::prost_reflect::{DescriptorPool, MethodDescriptor};

use crate::{option, rust_path};

/// Peer messages name their own line, so these services have no options.
const PEER: &str = "tidemark.peer.";

/// The boolean method options, each of which is a field of `Method`.
const FLAGS: [&str; 7] = [
    "writes",
    "approval",
    "at_most_once",
    "scripts",
    "drill_callers",
    "either_line",
    "branch_fallback",
];

/// The fields that many requests share: the name in the message, its accessor in `Rpc`, and its type.
const COMMON_FIELDS: [(&str, &str, &str); 4] = [
    ("request_id", "request_id_mut", "String"),
    ("client_address", "client_address_mut", "String"),
    ("validate_only", "dry_run_mut", "bool"),
    ("dry_run", "dry_run_mut", "bool"),
];

/// Returns the code of `METHODS`, and of each request's `Rpc` implementation.
pub(crate) fn methods(pool: &DescriptorPool) -> Result<String, String> {
    let (mut code, mut list) = (String::new(), String::new());
    for service in pool
        .services()
        .filter(|one| !one.full_name().starts_with(PEER))
    {
        for method in service.methods() {
            code += &implement(&method).map_err(|why| format!("{} {why}", method.full_name()))?;
            list += &format!("{}::METHOD,\n", rust_path(method.input().full_name()));
        }
    }
    Ok(format!(
        "{code}/// Every public RPC.\npub static METHODS: &[&Method] = &[{list}];\n"
    ))
}

fn implement(method: &MethodDescriptor) -> Result<String, &'static str> {
    let options = method.options();
    let flag = |name| option(&options, name).and_then(|value| value.as_bool()) == Some(true);
    let has_field = |name| method.input().get_field_by_name(name).is_some();
    let line = match option(&options, "line").and_then(|value| value.as_enum_number()) {
        Some(1) => "Serving",
        Some(2) => "Main",
        Some(3) => "None",
        _ => return Err("has no line option"),
    };
    if flag("approval") != has_field("approval") {
        return Err("needs both the approval option and the field, or neither");
    }
    let (response, send) = match (method.is_client_streaming(), method.is_server_streaming()) {
        // On the wire, a stream of one request is a unary call.
        (_, false) => ("Self::Item", "unary"),
        (false, true) => ("tonic::Streaming<Self::Item>", "download"),

        (true, true) => return Err("streams in both directions, which only peer services may"),
    };
    let (service, name) = (method.parent_service().full_name(), method.name());
    let (request, item) = (
        rust_path(method.input().full_name()),
        rust_path(method.output().full_name()),
    );
    let flags = FLAGS
        .map(|name| format!("{name}: {}", flag(name)))
        .join(", ");
    let mut code = format!(
        "wire!({request}); wire!({item});
        impl Rpc for {request} {{
            type Item = {item};
            type Response = {response};
            const METHOD: &'static Method = &Method {{
                path: \"/{service}/{name}\", service: \"{service}\", line: Target::{line}, {flags}
            }};
            fn send(connection: Connection, request: Request<Self>) -> Pending<Self::Response> {{
                call::{send}(connection, request)
            }}\n"
    );
    for (field, accessor, kind) in COMMON_FIELDS {
        if has_field(field) {
            code += &format!(
                "fn {accessor}(&mut self) -> Option<&mut {kind}> {{ Some(&mut self.{field}) }}\n"
            );
        }
    }
    code += "}\n";
    if flag("approval") {
        code += &format!("approved!({request});\n");
    }
    Ok(code)
}

/// Generates the clients. It holds tonic's generator for the peer services.
pub(crate) struct Clients(Box<dyn ServiceGenerator>);

impl Clients {
    pub(crate) fn new() -> Self {
        Self(
            tonic_prost_build::configure()
                .codec_path("crate::codec::SmallBuffers")
                .service_generator(),
        )
    }
}

impl ServiceGenerator for Clients {
    fn generate(&mut self, service: Service, code: &mut String) {
        if service.package.starts_with(PEER) {
            return self.0.generate(service, code);
        }
        let (module, name) = (service.name.to_snake_case(), &service.name);
        *code += &format!(
            "pub mod {module}_client {{ crate::call::client!({name}Client); impl {name}Client {{\n"
        );
        for method in &service.methods {
            let (name, request) = (&method.name, format!("super::{}", method.input_type));
            let (argument, body) = match method.client_streaming {
                true => (
                    "IntoStreamingRequest<Message =",
                    "call::upload(self.0.clone(), request)",
                ),
                false => (
                    "IntoRequest<",
                    "Rpc::send(self.0.clone(), request.into_request())",
                ),
            };
            method.comments.append_with_indent(0, code);
            *code += &format!(
                "pub fn {name}(&mut self, request: impl tonic::{argument} {request}>)
                    -> crate::call::Pending<<{request} as crate::Rpc>::Response> {{ crate::{body} }}\n"
            );
        }
        *code += "} }\n";
    }

    fn finalize(&mut self, code: &mut String) {
        self.0.finalize(code);
        // See the crate `boxed` for the cost of `async_trait`.
        *code = code.replace("#[async_trait]", "#[boxed::boxed]");
    }
}
