//! Shows and decides an access review, whose requests all go together.

use domain::directory::change_request::confirm::LEFT_OUT;
use evidence::counted;
use proto::ErrorReason;
use proto::admin::v1::change_act::Act;
use proto::admin::v1::{
    AccessConfirmation, ApproveChangeRequestRequest, ChangeRequest, ChangeRequestState,
    ListChangeRequestsRequest, RejectChangeRequestRequest, WithdrawChangeRequestRequest,
};
use serde_json::{Value, json};

use super::args::Decide;
use super::signed_act;
use crate::commands::directory::account::shown;
use crate::commands::directory::reviewed::ReviewedAccount;
use crate::exit::{Exit, Failure};
use crate::operator::approval::LinePosition;
use crate::operator::{Operator, read_response};
use crate::render::Output;

/// Returns the access that the request confirms, if it is part of an access review.
pub(super) fn confirmation(request: &ChangeRequest) -> Option<&AccessConfirmation> {
    let Act::ConfirmAccess(access) = request.act.as_ref()?.act.as_ref()? else {
        return None;
    };
    Some(access)
}

/// Whether both requests are of the same access review, and in the same state.
pub(super) fn go_together(one: &ChangeRequest, other: &ChangeRequest) -> bool {
    confirmation(one).and(confirmation(other)).is_some()
        && (one.create_time, &one.maker, one.state)
            == (other.create_time, &other.maker, other.state)
}

/// The decision on a whole review.
pub(super) enum ReviewDecision<'a> {
    /// With the operator's position from before the review was read.
    Approve(&'a LinePosition),
    /// With the reason.
    Reject(&'a str),
    Withdraw,
}

/// The requests of one review that are in the same state.
pub(super) struct ReviewBatch(Vec<ChangeRequest>);

impl ReviewBatch {
    /// Reads the review that `member` belongs to. Returns `None` for another kind of request.
    pub(super) async fn read(
        node: &Operator,
        member: &ChangeRequest,
    ) -> Result<Option<Self>, Failure> {
        if confirmation(member).is_none() {
            return Ok(None);
        }
        let message = ListChangeRequestsRequest {
            parent: "participants/-".to_owned(),
            batch: member.name.clone(),
            page_size: 500,
            ..Default::default()
        };
        let request = node.request(message, None);
        let found = read_response(node.change_request().list_change_requests(request).await)?;
        // After an interrupted approval, any of its ids leads to the rest.
        let mut requests = found.change_requests;
        if requests.iter().any(is_open) {
            requests.retain(is_open);
        }
        Ok(Some(Self(requests)))
    }

    /// Narrows it to one request.
    pub(super) fn only(mut self, member: &ChangeRequest) -> Self {
        self.0.retain(|one| one.name == member.name);
        self
    }

    /// Whether any request awaits a decision.
    pub(super) fn is_open(&self) -> bool {
        self.0.iter().any(is_open)
    }

    fn accounts(&self) -> Vec<ReviewedAccount<'_>> {
        self.0.iter().filter_map(reviewed_account).collect()
    }

    pub(super) fn documents(&self) -> Value {
        let accounts = self.accounts();
        accounts.iter().map(ReviewedAccount::document).collect()
    }

    pub(super) fn text(&self) -> String {
        let (maker, reason) = self
            .0
            .first()
            .map_or(("", ""), |one| (one.maker.as_str(), one.reason.as_str()));
        format!(
            "an access review of {}, submitted by {maker}: {}\n{}",
            counted(self.0.len(), "account"),
            crate::render::one_line(reason),
            ReviewedAccount::table(&self.accounts()).text()
        )
    }

    /// Decides the requests one by one, because an operator signs each. A failure stops it, and the
    /// same command then continues.
    pub(super) async fn decide(
        &self,
        node: &Operator,
        decision: &ReviewDecision<'_>,
        flags: &Decide,
        output: Output,
    ) -> Result<(), Failure> {
        if flags.change.request_id.is_some() {
            return Err(Failure::usage(
                "an access review takes no --request-id; repeat the command without it",
            ));
        }
        output.note(&self.text());
        let (mut decided, mut left_out) = (0_usize, Vec::new());
        for request in &self.0 {
            let name = request.name.clone();
            match decision {
                ReviewDecision::Approve(seen) => {
                    if !approve(node, request, seen, flags).await? {
                        reject(node, name, LEFT_OUT, flags).await?;
                        left_out.push(request.account.as_str());
                        continue;
                    }
                }
                ReviewDecision::Reject(reason) => reject(node, name, reason, flags).await?,
                ReviewDecision::Withdraw => {
                    let message = WithdrawChangeRequestRequest {
                        name,
                        ..Default::default()
                    };
                    node.submit(message, &flags.change).await?;
                }
            }
            decided += 1;
        }
        if decided == 0 && !left_out.is_empty() {
            let what = "nothing is confirmed: every account changed after the review was submitted";
            return Err(Failure::new(Exit::Refused, what)
                .with_reason(ErrorReason::ChangeRequestOutdated.as_str())
                .next("have the review submitted again"));
        }
        let state = match decision {
            ReviewDecision::Approve(_) => "approved",
            ReviewDecision::Reject(_) => "rejected",
            ReviewDecision::Withdraw => "withdrawn",
        };
        let mut document = json!({
            "request": super::name(&flags.request), "state": state, "notice": "",
            "decided": decided, "left_out": left_out,
        });
        let mut verb = "is";
        if flags.change.dry_run {
            output.note("dry run: nothing was decided");
            verb = "would be";
            if let Some(fields) = document.as_object_mut() {
                fields.insert("dry_run".to_owned(), true.into());
            }
        }
        output.data(&document, || {
            let accounts = counted(decided, "account");
            let lines = left_out.iter().map(|one| format!("\n{one}: {LEFT_OUT}"));
            let lines: String = lines.collect();
            format!("the review of {accounts} {verb} {state}{lines}")
        })
    }
}

fn is_open(request: &ChangeRequest) -> bool {
    request.state() == ChangeRequestState::Open
}

fn reviewed_account(request: &ChangeRequest) -> Option<ReviewedAccount<'_>> {
    let (access, account) = (confirmation(request)?, request.subject.as_ref());
    Some(ReviewedAccount {
        name: &request.account,
        account,
        roles: &access.roles,
        status: match account {
            _ if access.left_out => "changed: left out",
            _ if access.suspended => "suspended",
            // Only a waiting request's account still has the status that is to be confirmed.
            Some(account) if is_open(request) => shown::status(account.status()),
            Some(_) | None => "not suspended",
        },
        removals: &access.removals,
    })
}

/// Signs and sends one approval. Returns false if the account has changed.
async fn approve(
    node: &Operator,
    request: &ChangeRequest,
    seen: &LinePosition,
    flags: &Decide,
) -> Result<bool, Failure> {
    if confirmation(request).is_some_and(|access| access.left_out) {
        return Ok(false);
    }
    let act = signed_act(request, None)?;
    let approval = (!flags.change.dry_run).then(|| node.sign_shown(&act, seen));
    let message = ApproveChangeRequestRequest {
        name: request.name.clone(),
        approval: approval.transpose()?,
        ..Default::default()
    };
    match node.submit(message, &flags.change).await {
        Ok(_) => Ok(true),
        Err(failure)
            if failure.is(ErrorReason::ChangeRequestOutdated)
                || failure.is(ErrorReason::NoSuchAccount) =>
        {
            Ok(false)
        }
        Err(failure) => Err(failure),
    }
}

async fn reject(
    node: &Operator,
    name: String,
    reason: &str,
    flags: &Decide,
) -> Result<(), Failure> {
    let message = RejectChangeRequestRequest {
        name,
        reason: reason.to_owned(),
        ..Default::default()
    };
    node.submit(message, &flags.change).await.map(drop)
}
