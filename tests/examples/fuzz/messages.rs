//! Fuzzes the public RPCs, with and without a user's token. Each call must succeed or fail with a
//! reason, and the nodes' digests must stay equal.

use std::time::Duration;

use client::{Endpoint, request, request_as};
use fuzz::FuzzRng;
use prost::Message as _;
use prost_reflect::{
    DescriptorPool, DynamicMessage, FieldDescriptor, Kind, MapKey, MessageDescriptor, Value,
};
use proto::operator::v1::ReleaseSealsRequest;
use proto::operator::v1::centre_service_client::CentreServiceClient;
use server::transport::method_table::{MethodTable, Rpc};
use tests::calls::call;
use tests::cast::{CARD, CHAN, CHEUNG, LAU, MAK, SIT};
use tests::cluster::WEST;
use tests::raw::send_request;
use tests::{By, Cluster, Person};
use tonic::{Code, Request};

use crate::Run;
use tests::calls::reason_of;

/// Strings that are meaningful in some field, and a few edge cases.
const TEXTS: &[&str] = &[
    "",
    "-",
    "main",
    "C00001U1",
    "participants/C00001",
    "participants/-",
    "participants/C00001/users/C00001U1",
    "participants/C00001/users/C00001U5",
    "participants/C00002/users/C00002U2",
    "participants/C00001/delegatedAdmins/C00001A1",
    "ccms-smartcard-online-and-reports",
    "dms-otp-security",
    "S1-2023-06-10",
    "S2-2023-06-10",
    "192.0.2.1",
    "::1",
    "not an address",
    "harbour lights at dusk",
    "\u{1F30A}\u{200B}ﬁ",
];
/// The maximum nesting depth of generated messages.
const DEPTH_MAX: usize = 4;
/// The deadline for every call.
pub(crate) const RESPONSE_TIMEOUT: Duration = Duration::from_secs(60);
/// Inputs between fresh logins, which are needed because inputs end tokens and suspend accounts.
const LOG_IN_EVERY: u64 = 250;
/// The accounts whose tokens are sent.
const PEOPLE: [&Person; 5] = [&CHEUNG, &SIT, &MAK, &CHAN, &LAU];
/// Inputs between comparisons of the nodes' digests.
pub(crate) const COMPARED_EVERY: u64 = 500;
/// Not fuzzed: an operator may use it to move the cluster's clock irreversibly.
const EXCLUDED_RPC: &str = "/tidemark.operator.v1.ClockService/AdvanceClock";

pub(crate) async fn fuzz_messages(cluster: &Cluster, run: &mut Run) {
    cluster.serves_at("2023-06-10 18:00").await;
    let pool = DescriptorPool::decode(proto::FILE_DESCRIPTOR_SET).unwrap();
    let table = MethodTable::default();
    let rpcs: Vec<&Rpc> = table
        .rpcs()
        .filter(|rpc| rpc.path != EXCLUDED_RPC)
        .collect();
    let mut tokens = Vec::new();
    let mut accepted_with_token = 0_u64;
    while run.should_continue() {
        if run.tried.is_multiple_of(LOG_IN_EVERY) {
            tokens = log_in_all(cluster, tokens).await;
        }
        let rpc = *run.rng.choose(&rpcs);
        let input = input_type(&pool, rpc);
        let mut message = message(cluster, &run.rng, &input, 0).encode_to_vec();
        if run.rng.below(2) == 0 {
            message = run.rng.mutate(&message);
        }
        message.truncate(server::config::MESSAGE_BYTES_MAX);
        let token =
            (!tokens.is_empty() && run.rng.below(2) == 0).then(|| run.rng.choose(&tokens).clone());
        let endpoint = pick_endpoint(cluster, &run.rng, rpc, token.is_some());
        let request = match &token {
            Some(token) => request_as(message, token),
            None => Request::new(message),
        };
        let sent = send_request(&endpoint, rpc.path, request);
        let response = tokio::time::timeout(RESPONSE_TIMEOUT, sent).await;
        let Ok(response) = response else {
            panic!("{} timed out", rpc.path);
        };
        if let Err(status) = &response {
            let reason = reason_of(status);
            assert!(reason.is_some(), "{}: {status:?}", rpc.path);
            assert_ne!(status.code(), Code::Internal, "{}: {status:?}", rpc.path);
        }
        accepted_with_token += u64::from(response.is_ok() && token.is_some());
        run.count(response.is_ok());
        if run.tried.is_multiple_of(COMPARED_EVERY) {
            assert_nodes_agree(cluster).await;
        }
    }
    assert_nodes_agree(cluster).await;
    println!("messages: {accepted_with_token} accepted with a user's token");
    assert!(accepted_with_token > 0, "no call with a token succeeded");
}

/// Asserts that all nodes have equal digests. First unfreezes the secondary's nodes, which stop
/// replicating after a promotion assessment.
pub(crate) async fn assert_nodes_agree(cluster: &Cluster) {
    let endpoints = cluster.operators_at(WEST);
    let released = call(&endpoints, |channel| async move {
        CentreServiceClient::new(channel)
            .release_seals(request(ReleaseSealsRequest::default()))
            .await
    });
    released.await.unwrap();
    cluster.agreed_digests().await;
}

/// Logs in every account that still can. If none can, returns the previous tokens.
async fn log_in_all(cluster: &Cluster, before: Vec<String>) -> Vec<String> {
    let mut tokens = Vec::new();
    for person in PEOPLE {
        let option = person.card_option();
        if let Ok(token) = cluster.log_in(person, option, CARD, By::Card).await {
            tokens.push(token.text);
        }
    }
    if tokens.is_empty() { before } else { tokens }
}

fn input_type(pool: &DescriptorPool, rpc: &Rpc) -> MessageDescriptor {
    let method = rpc.path.rsplit('/').next().unwrap();
    let service = pool.get_service_by_name(rpc.service).unwrap();
    let found = service.methods().find(|found| found.name() == method);
    found.unwrap().input()
}

/// Picks an endpoint for the RPC. With a token, admin RPCs go to the front-end listener.
fn pick_endpoint(cluster: &Cluster, rng: &FuzzRng, rpc: &Rpc, by_person: bool) -> Endpoint {
    let endpoints = match rpc.service {
        admin if by_person && admin.starts_with("tidemark.admin.") => cluster.front(),
        "tidemark.auth.v1.AuthService"
        | "tidemark.auth.v1.AuthenticatorService"
        | "tidemark.oidc.v1.ProviderService" => cluster.front(),
        "tidemark.token.v1.TokenService" => cluster.back().to_vec(),
        _ => cluster.operators(1).to_vec(),
    };
    rng.choose(&endpoints).clone()
}

/// Generates a message of this type with random field values.
pub(crate) fn message(
    cluster: &Cluster,
    rng: &FuzzRng,
    descriptor: &MessageDescriptor,
    depth: usize,
) -> DynamicMessage {
    let mut message = DynamicMessage::new(descriptor.clone());
    for field in descriptor.fields() {
        let is_id = field.name() == "request_id";
        if depth > DEPTH_MAX || (!is_id && rng.below(4) == 0) {
            continue;
        }
        let value = if is_id && rng.below(8) != 0 {
            Value::String(cluster.id())
        } else {
            value(cluster, rng, &field, depth)
        };
        message.set_field(&field, value);
    }
    message
}

fn value(cluster: &Cluster, rng: &FuzzRng, field: &FieldDescriptor, depth: usize) -> Value {
    if field.is_map() {
        let entry = (
            MapKey::String("key".to_owned()),
            Value::String("v".to_owned()),
        );
        let text = matches!(field.kind(), Kind::Message(descriptor)
            if descriptor.map_entry_value_field().kind() == Kind::String
                && descriptor.map_entry_key_field().kind() == Kind::String);
        return Value::Map(text.then_some(entry).into_iter().collect());
    }
    if field.is_list() {
        let count = rng.below(4);
        let items = (0..count).map(|_| single(cluster, rng, &field.kind(), depth));
        return Value::List(items.collect());
    }
    single(cluster, rng, &field.kind(), depth)
}

fn single(cluster: &Cluster, rng: &FuzzRng, kind: &Kind, depth: usize) -> Value {
    let number = *rng.choose(&[0, 1, 2, 60, u64::MAX, i64::MAX.unsigned_abs(), rng.number()]);
    // Truncated values are useful inputs too.
    #[allow(
        clippy::cast_possible_truncation,
        clippy::cast_possible_wrap,
        reason = "any value is a useful input"
    )]
    let (short, signed) = (number as u32, number as i64);
    match kind {
        Kind::Float => Value::F32(f32::from_bits(short)),
        Kind::Double => Value::F64(f64::from_bits(number)),
        Kind::Int32 | Kind::Sint32 | Kind::Sfixed32 => Value::I32(short.cast_signed()),
        Kind::Int64 | Kind::Sint64 | Kind::Sfixed64 => Value::I64(signed),
        Kind::Uint32 | Kind::Fixed32 => Value::U32(short),
        Kind::Uint64 | Kind::Fixed64 => Value::U64(number),
        Kind::Bool => Value::Bool(number.is_multiple_of(2)),
        Kind::String => Value::String(text(rng)),
        Kind::Bytes => Value::Bytes(rng.bytes(200).into()),
        Kind::Enum(_) => Value::EnumNumber(i32::try_from(rng.below(7)).unwrap() - 1),
        Kind::Message(descriptor) => Value::Message(message(cluster, rng, descriptor, depth + 1)),
    }
}

fn text(rng: &FuzzRng) -> String {
    match rng.below(8) {
        0 => String::from_utf8_lossy(&rng.bytes(64)).into_owned(),
        1 => "9".repeat(rng.below(3_000)),
        _ => (*rng.choose(TEXTS)).to_owned(),
    }
}
