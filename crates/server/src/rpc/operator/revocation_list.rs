//! `RevocationListService`: verifies smartcard revocation lists against the trust anchors, and
//! stores them on the main line (S36). A separate call stores a list on an open branch.

use credential::pki::revocation::LIST_BYTES_MAX;
use domain::auth::revocation::List;
use domain::{Carry, LineId, Rejection, State};
use proto::operator::v1 as operator;
use proto::operator::v1::revocation_list_service_server::RevocationListService;

use crate::convert;
use crate::convert::status::Refusal;
use crate::edge::request::RpcCall;
use crate::edge::{Edge, WriteMode};
use crate::rpc::service;

/// Maximum request size for this service: one list, plus room for the other fields.
pub(crate) const REQUEST_BYTES_MAX: usize = LIST_BYTES_MAX + 1024;

service! {
    impl RevocationListService;
    fn get_revocation_list(operator::GetRevocationListRequest)
        -> operator::GetRevocationListResponse = get;
    fn set_revocation_list(operator::SetRevocationListRequest)
        -> operator::SetRevocationListResponse = set;
    fn set_revocation_list_on_branch(operator::SetRevocationListOnBranchRequest)
        -> operator::SetRevocationListOnBranchResponse = set_on_branch;
}

fn to_message(edge: &Edge, list: &List, state: &State) -> operator::RevocationList {
    let partition = list.partition.as_ref();
    operator::RevocationList {
        number: list.number,
        this_update_time: Some(convert::time(list.this_update)),
        next_update_time: Some(convert::time(list.next_update)),
        usable_until_time: Some(convert::time(list.usable_until(state.policy()))),
        revoked_count: u32::try_from(list.serials.len()).unwrap_or(u32::MAX),
        issuer: list.issuer.to_string(),
        anchored: edge.parts().anchors.get().has(list.anchor),
        number_text: list.number_text(),
        partition: partition.map(|one| one.label.clone()).unwrap_or_default(),
        superseded: list.is_superseded(state, edge.now(state)),
    }
}

async fn get(
    edge: &Edge,
    call: RpcCall<operator::GetRevocationListRequest>,
) -> Result<operator::GetRevocationListResponse, Refusal> {
    let (_, state) = edge.router().read_latest(&call).await?;
    let policy = state.policy();
    let all = state.revocations();
    let anchors = edge.parts().anchors.get();
    let anchors = anchors.issuers().iter();
    let without = anchors.filter(|anchor| state.revocation_list(&anchor.id).is_none());
    Ok(operator::GetRevocationListResponse {
        required: policy.revocation_list_required,
        revocation_lists: all.map(|list| to_message(edge, list, &state)).collect(),
        issuers_without: without.map(ToString::to_string).collect(),
        anchor_warnings: edge.parts().anchors.get().warnings(),
    })
}

/// Parses a list and verifies its signature. Runs on a blocking thread, because lists can be large.
async fn read(edge: &Edge, file: &[u8]) -> Result<List, Refusal> {
    let (file, anchors) = (file.to_vec(), edge.parts().anchors_pem.get());
    let read =
        tokio::task::spawn_blocking(move || credential::pki::revocation::read(&file, &anchors))
            .await
            .map_err(Refusal::internal)?;
    read.map_err(|error| Refusal::Problems {
        reason: "BAD_REVOCATION_LIST",
        problems: vec![("list".to_owned(), error.to_string())],
    })
}

/// The request fields that the main-line and branch RPCs share.
struct SetListFields<'a> {
    request_id: &'a str,
    list: &'a [u8],
    write_mode: WriteMode,
}

/// Stores the list on the call's line, if `check_line` accepts that line.
async fn set_on<B: prost::Message>(
    edge: &Edge,
    call: &RpcCall<B>,
    fields: SetListFields<'_>,
    check_line: impl Fn(&LineId) -> Result<(), Rejection>,
) -> Result<(operator::RevocationList, Carry), Refusal> {
    let key = call.key(fields.request_id, edge.keyring())?;
    let (line, state) = edge.router().read_latest(call).await?;
    check_line(&state.header().line)
        .map_err(|rejection| Refusal::rejected(rejection, edge.now(&state)))?;
    let list = read(edge, fields.list).await?;
    let response = to_message(edge, &list, &state);
    let command = domain::Command::SetRevocationList(Box::new(list));
    edge.propose_or_validate(call, &line, (Some(key), fields.write_mode), command)
        .await?;
    Ok((response, state.header().line.carry()))
}

async fn set(
    edge: &Edge,
    call: RpcCall<operator::SetRevocationListRequest>,
) -> Result<operator::SetRevocationListResponse, Refusal> {
    let fields = SetListFields {
        request_id: &call.body.request_id,
        list: &call.body.list,
        write_mode: WriteMode::from_flag(call.body.dry_run),
    };
    let (list, _) = set_on(edge, &call, fields, |_| Ok(())).await?;
    Ok(operator::SetRevocationListResponse {
        revocation_list: Some(list),
    })
}

async fn set_on_branch(
    edge: &Edge,
    call: RpcCall<operator::SetRevocationListOnBranchRequest>,
) -> Result<operator::SetRevocationListOnBranchResponse, Refusal> {
    let fields = SetListFields {
        request_id: &call.body.request_id,
        list: &call.body.list,
        write_mode: WriteMode::from_flag(call.body.dry_run),
    };
    let on_branch = |line: &LineId| match line {
        LineId::Branch { .. } => Ok(()),
        LineId::Main => Err(Rejection::BranchOnly),
    };
    let (list, carry) = set_on(edge, &call, fields, on_branch).await?;
    Ok(operator::SetRevocationListOnBranchResponse {
        revocation_list: Some(list),
        carry_forward: convert::carry(carry).into(),
        notice: edge.notice_text(carry),
    })
}
