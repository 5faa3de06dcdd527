//! Reads the waiting operations from the nodes, and checks each against its id.

use std::collections::BTreeSet;
use std::time::Duration;

use domain::access::approval::{Act, tally};
use domain::directory::change_request::ChangeRequest;
use domain::directory::participant::ParticipantChange;
use domain::primitives::encoding;
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use proto::operator::v1::{ListApprovalsRequest, ListApprovalsResponse, WaitingApproval};
use server::convert::approval::describe;
use tonic::{Code, Status};

use crate::args::Connection;
use crate::commands::signing::flags::Requirements;
use crate::exit::Failure;
use crate::operator::Operator;
use crate::operator::approval::access_lines;
use crate::profile::Profile;
use crate::render::refusal::read_failure;
use crate::render::{one_line, wire};

/// How long one node may take. A dead machine sends no error.
const NODE_WAIT_MAX: Duration = Duration::from_secs(10);

/// A waiting operation. Only `act` is covered by the id; the rest is the node's word.
#[derive(Debug)]
pub(super) struct Entry {
    pub(super) act: Act,
    pub(super) listed: WaitingApproval,
    /// The node that listed it.
    pub(super) node: u64,
}

impl Entry {
    /// Decodes the operation, and computes its id from the arguments that will be shown.
    pub(super) fn verify(listed: WaitingApproval, node: u64) -> Result<Self, Failure> {
        let act = encoding::decode::<Act>(&listed.act).ok();
        let Some(act) = act.filter(|act| act.id() == listed.id) else {
            let what = format!(
                "node {node} lists {} with arguments that do not have that id",
                one_line(&listed.id)
            );
            return Err(Failure::pre_check(what).next(
                "use the tidemark version that the nodes run; if you do, distrust that node",
            ));
        };
        Ok(Self { act, listed, node })
    }

    pub(super) fn count(&self) -> (u32, u32) {
        let have = u32::try_from(self.listed.approvers.len()).unwrap_or(u32::MAX);
        (have, self.listed.needed_count)
    }

    /// The flags that the node suggests. They end up in a shell, so none is the node's text.
    pub(super) fn known_flags(&self) -> Vec<String> {
        let mut flags = Vec::new();
        if self.listed.needs_fence {
            flags.push("--fence".to_owned());
        }
        if self.listed.waives_all {
            flags.push("--waive-all".to_owned());
        }
        let item = self.listed.waived_item.parse::<u64>().ok();
        flags.extend(item.map(|item| format!("--waive={item}")));
        flags
    }

    pub(super) fn command(&self) -> String {
        Requirements::for_act(&self.act).command(&self.listed.id, &self.known_flags())
    }

    /// The number of accounts that it would erase, if it deletes a participant.
    pub(super) fn erased_accounts(&self) -> Option<u64> {
        let deletes =
            matches!(&self.act, Act::Participant(act) if act.wanted == ParticipantChange::Delete);
        deletes.then_some(self.listed.erased_account_count)
    }

    /// Describes its effect, who asked for it, why, and until when.
    pub(super) fn text(&self) -> String {
        let (listed, (have, need)) = (&self.listed, self.count());
        let why = match listed.reason.as_str() {
            "" => "not recorded",
            reason => reason,
        };
        let asked_by = format!("{} ({})", listed.approvers.join(", "), tally(have, need));
        let mut text = format!("{}  {}", listed.id, describe(&self.act));
        text.push_str(&row("asked by", &asked_by));
        text.push_str(&row("why", why));
        text.push_str(&row("until", &wire::local(listed.expire_time.as_ref())));
        if let Act::ChangeRequest(id, ..) = &self.act
            && encoding::decode::<ChangeRequest>(&listed.content)
                .is_ok_and(|it| it.is_confirmation())
        {
            let all =
                format!("one account of an access review; for all: tidemark request approve {id}");
            text.push_str(&row("confirms", &all));
        }
        if let Some(count) = self.erased_accounts() {
            let accounts = if count == 1 { "account" } else { "accounts" };
            text.push_str(&row(
                "erases",
                &format!("{count} {accounts} (the node's word)"),
            ));
        }
        text + &access_lines(&listed.access_changes, "  ")
    }
}

/// Formats a named value as one new line, whatever the value holds.
pub(super) fn row(name: &str, value: &str) -> String {
    format!("\n  {name:<11} {}", one_line(value))
}

/// The merged lists of the nodes that responded.
#[derive(Debug, Default)]
pub(super) struct Listing {
    /// Each operation, with the node that listed it.
    pub(super) listed: Vec<(WaitingApproval, u64)>,
    pub(super) omitted: u32,
    /// Whether the main line's leader confirmed any list.
    pub(super) is_confirmed: bool,
    /// The nodes that gave no list.
    pub(super) silent: BTreeSet<u64>,
}

impl Listing {
    /// Calls every node, because only one knows a promotion, and only one centre a branch. With an
    /// `id`, returns as soon as a node lists that operation.
    pub(super) async fn read(connection: &Connection, id: &str) -> Result<Self, Failure> {
        let nodes = Operator::each(connection, &Profile::read(&connection.profile)?)?;
        let mut calls: FuturesUnordered<_> = nodes
            .iter()
            .map(|node| async move { (node.node(), Box::pin(call(node, id)).await) })
            .collect();
        let (mut listing, mut errors) = (Self::default(), Vec::new());
        while let Some((node, result)) = calls.next().await {
            match result {
                Ok(response) => listing.add(response, node),
                Err(status) => {
                    listing.silent.insert(node);
                    errors.push(status);
                }
            }
            if !id.is_empty() && listing.listed.iter().any(|(one, _)| one.id == id) {
                break;
            }
        }
        if errors.len() < nodes.len() {
            return Ok(listing);
        }
        // A refusal says more than a node that is down.
        errors.sort_by_key(|one| one.code() != Code::Unavailable);
        let last = errors.pop();
        Err(last.map_or_else(|| Failure::usage("the profile has no node"), read_failure))
    }

    /// Adds a node's list. A node that is cut off may list operations that have long been decided.
    pub(super) fn add(&mut self, response: ListApprovalsResponse, node: u64) {
        self.is_confirmed |= response.confirmed;
        self.omitted = self.omitted.max(response.omitted_count);
        let approvals = response.approvals.into_iter();
        self.listed.extend(approvals.map(|one| (one, node)));
        let (is_confirmed, mut ids) = (self.is_confirmed, BTreeSet::new());
        self.listed
            .retain(|(one, _)| !(is_confirmed && one.unconfirmed) && ids.insert(one.id.clone()));
    }
}

async fn call(node: &Operator, id: &str) -> Result<ListApprovalsResponse, Status> {
    let request = node.request(
        ListApprovalsRequest {
            id: id.to_owned(),
            preview_act: Vec::new(),
        },
        None,
    );
    let mut client = node.approvals();
    let limit = node.timeout().min(NODE_WAIT_MAX);
    let response = tokio::time::timeout(limit, client.list_approvals(request)).await;
    let response = response.map_err(|_| Status::unavailable("no response in time"))?;
    response.map(tonic::Response::into_inner)
}
