//! `RevocationListService`: verifies smartcard revocation lists against the trust anchors, and
//! stores them on the main line (S36). A separate call stores a list on an open branch.

use std::collections::BTreeMap;
use std::sync::Arc;

use credential::pki::card::Anchors;
use credential::pki::revocation::{LIST_BYTES_MAX, read_at};
use domain::auth::revocation::{Issuer, IssuerId, List, ListSet};
use domain::{Carry, LineId, Rejection, State, UnixMs};
use proto::ErrorReason;
use proto::operator::v1 as operator;

use crate::convert;
use crate::convert::status::Refusal;
use crate::edge::request::RpcCall;
use crate::edge::{Edge, WriteMode};
use crate::rpc::service;

/// Maximum request size for this service: one list, plus room for the other fields.
pub(crate) const REQUEST_BYTES_MAX: usize = LIST_BYTES_MAX + 1024;

service! {
    unary: [get, set, set_on_branch],
}

const SET_AGAIN: &str = "set the list again with tidemark revocation set";

/// Why a list is described.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Occasion {
    /// An operator is setting it, and gets every doubt once.
    Set,
    /// It is stored. `doctor` repeats these warnings, so operators must be able to resolve each.
    Show,
}

/// Describes lists, with the gaps that they leave on one line.
pub(super) struct ListReport<'a> {
    state: &'a State,
    now: UnixMs,
    anchors: Arc<Anchors>,
    lists: ListSet<'a>,
    /// The keys that are configured or have signed a list, by their id and trust anchor.
    keys: BTreeMap<(IssuerId, IssuerId), Issuer>,
}

impl<'a> ListReport<'a> {
    pub(super) fn new(edge: &Edge, state: &'a State) -> Self {
        let anchors = edge.parts().anchors.get();
        let mut keys = BTreeMap::new();
        for (issuer, authority) in anchors.authorities() {
            keys.insert((issuer.id, authority.anchor), issuer.clone());
        }
        for list in state.revocations().filter(|list| anchors.has(list.anchor)) {
            keys.insert((list.issuer.id, list.anchor), list.issuer.clone());
        }
        Self {
            state,
            now: edge.now(state),
            anchors,
            lists: ListSet::stored(state),
            keys,
        }
    }

    fn describe(&self, list: &List, occasion: Occasion) -> operator::RevocationList {
        let partition = list.partition.as_ref();
        let usable_until = self
            .lists
            .covered_until(list, self.state.policy(), self.now);
        operator::RevocationList {
            number: list.number,
            this_update_time: Some(convert::time(list.this_update)),
            next_update_time: Some(convert::time(list.next_update)),
            usable_until_time: Some(convert::time(usable_until)),
            revoked_count: u32::try_from(list.serials.len()).unwrap_or(u32::MAX),
            issuer: list.issuer.to_string(),
            anchored: self.anchors.trusts(list),
            number_text: list.number_text(),
            partition: partition.map(|one| one.label.clone()).unwrap_or_default(),
            superseded: list.is_superseded(self.state, self.now),
            base_number_text: list.base_number_text().unwrap_or_default(),
            removed_count: u32::try_from(list.removed().len()).unwrap_or(u32::MAX),
            warnings: self.warnings(list, occasion),
        }
    }

    pub(super) fn warnings(
        &self,
        list: &List,
        occasion: Occasion,
    ) -> Vec<operator::RevocationListWarning> {
        let mut warnings = Vec::new();
        let mut warn = |problem: String, next: &str| {
            let next = next.to_owned();
            warnings.push(operator::RevocationListWarning { problem, next });
        };
        let missed = self.missed_keys(list, occasion).join(", ");
        let own_key_only = "it covers only the cards that its own key issued";
        if list.signer.is_some() && !missed.is_empty() {
            warn(
                format!(
                    "it covers no card of {missed}, which has the same name under another trust \
                     anchor; its entries apply to them only if both anchors have the same name"
                ),
                "if both are one authority, add the certificate in which one root key certifies \
                 the other to revocation_lists.intermediates, and set the list again",
            );
        } else if !missed.is_empty() {
            warn(
                format!("{own_key_only}, and none of {missed}: an earlier release stored it"),
                SET_AGAIN,
            );
        } else if self.may_miss_unknown_keys(list) {
            warn(
                format!("{own_key_only}, because an earlier release stored it"),
                SET_AGAIN,
            );
        }
        for anchor in self.anchors.listed_in(list) {
            warn(
                format!("it revokes {anchor}, but a trust anchor's cards are still accepted"),
                "remove that certificate from anchors.cards on every node",
            );
        }
        if list.announces_deltas && list.delta.is_none() && self.lacks_delta(list) {
            warn(
                "its authority publishes newer revocations in delta lists, and none is loaded"
                    .to_owned(),
                "load the delta list with tidemark revocation set, or add its URL to \
                 revocation_lists.urls",
            );
        }
        warnings
    }

    /// Whether an intermediate's list predates rules version 5. Its authority's other keys may be
    /// known only from the chains that cards present.
    fn may_miss_unknown_keys(&self, list: &List) -> bool {
        list.signer.is_none()
            && list.issuer.id != list.anchor
            && !list.serials.is_empty()
            && !self.has_later_namesake(list)
    }

    fn lacks_delta(&self, list: &List) -> bool {
        self.lists.delta_for(list).is_none() && !self.has_later_namesake(list)
    }

    /// Returns the other keys with the list's issuer name, whose cards the list does not cover.
    fn missed_keys(&self, list: &List, occasion: Occasion) -> Vec<String> {
        let anchor_name = |id: IssuerId| self.keys.get(&(id, id)).map(|anchor| &anchor.name);
        let applies_under = |anchor: &IssuerId| {
            let signer = list.signer.as_ref();
            signer.is_some_and(|signer| signer.anchors.contains(anchor))
        };
        let mut missed = Vec::new();
        for ((id, anchor), issuer) in &self.keys {
            // Under a root with another name, the namesake is most likely unrelated.
            if *id != list.issuer.id
                && issuer.name == list.issuer.name
                && !applies_under(anchor)
                && (occasion == Occasion::Set || anchor_name(*anchor) == anchor_name(list.anchor))
            {
                missed.push(issuer.to_string());
            }
        }
        let is_harmless = || list.serials.is_empty() || self.has_later_namesake(list);
        if occasion == Occasion::Show && !missed.is_empty() && is_harmless() {
            missed.clear();
        }
        missed
    }

    /// Whether another key with the same name has signed a later list. Only the latest key's list
    /// can have new revocations for the others.
    fn has_later_namesake(&self, list: &List) -> bool {
        self.state.revocations().any(|other| {
            other.issuer.id != list.issuer.id
                && other.issuer.name == list.issuer.name
                && (other.this_update, other.number) > (list.this_update, list.number)
        })
    }

    /// Returns the configured keys whose cards no list applies to.
    pub(super) fn issuers_without(&self) -> Vec<String> {
        let configured = self.anchors.authorities().iter();
        let without = configured.filter(|(issuer, authority)| {
            let mut lists = self.state.revocations();
            !lists.any(|list| list.is_for(issuer.id, Some(authority)))
        });
        without.map(|(issuer, _)| issuer.to_string()).collect()
    }
}

async fn get(
    edge: &Edge,
    call: RpcCall<operator::GetRevocationListRequest>,
) -> Result<operator::GetRevocationListResponse, Refusal> {
    let (_, state) = edge.router().read_latest(&call).await?;
    let report = ListReport::new(edge, &state);
    let all = state.revocations();
    let described = all.map(|list| report.describe(list, Occasion::Show));
    Ok(operator::GetRevocationListResponse {
        required: state.policy().revocation_list_required,
        revocation_lists: described.collect(),
        issuers_without: report.issuers_without(),
        anchor_warnings: report.anchors.warnings(),
    })
}

/// Parses a list and verifies its signature. Runs on a blocking thread, because lists can be large.
async fn read(edge: &Edge, file: &[u8], now: UnixMs) -> Result<List, Refusal> {
    let (file, anchors) = (file.to_vec(), edge.parts().anchors.get());
    let read = tokio::task::spawn_blocking(move || read_at(&file, &anchors, now))
        .await
        .map_err(Refusal::internal)?;
    read.map_err(|error| Refusal::Problems {
        reason: ErrorReason::BadRevocationList,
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
async fn set_on<B: proto::Wire>(
    edge: &Edge,
    call: &RpcCall<B>,
    fields: SetListFields<'_>,
    check_line: impl Fn(&LineId) -> Result<(), Rejection>,
) -> Result<(operator::RevocationList, Carry), Refusal> {
    let key = call.key(fields.request_id, edge.keyring())?;
    let (line, state) = edge.router().read_latest(call).await?;
    check_line(&state.header().line)
        .map_err(|rejection| Refusal::rejected(rejection, edge.now(&state)))?;
    let list = read(edge, fields.list, edge.now(&state)).await?;
    let response = ListReport::new(edge, &state).describe(&list, Occasion::Set);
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
