//! `approval withdraw`: takes back the operator's own approval.

use domain::access::approval::Act;
use domain::sso::exception::ClientException;
use proto::header;
use proto::operator::v1::WithdrawApprovalRequest;
use serde_json::json;

use super::args::Withdraw;
use super::entry::{Entry, Listing};
use crate::commands::would;
use crate::exit::Failure;
use crate::operator::Operator;
use crate::render::Output;

pub(super) async fn run(flags: &Withdraw, output: Output) -> Result<(), Failure> {
    let (id, connection) = (&flags.id, &flags.connection);
    let reason = flags.change.required_reason()?;
    let mut node = Operator::connect(connection).await?;
    // The list has times, and the status gives their zone.
    node.status().await?;
    let listing = Box::pin(Listing::read(connection, id)).await?;
    let found = listing.listed.into_iter().find(|(one, _)| one.id == *id);
    // An operation that is not listed may still be stored, so the main line decides.
    if let Some((listed, listed_by)) = found {
        let entry = Entry::verify(listed, listed_by)?;
        output.note(&entry.text());
        check_is_stored(&entry.act)?;
        if matches!(entry.act, Act::Client(ClientException::Admission(..))) {
            node = Operator::serving(connection).await?.on_line(header::BRANCH);
        }
    }
    let message = WithdrawApprovalRequest {
        id: id.clone(),
        reason,
        ..Default::default()
    };
    node.submit(message, &flags.change).await?;
    if flags.change.dry_run {
        return would(output, &format!("withdraw your approval of {id}"));
    }
    output.data(&json!({ "approval_id": id, "withdrawn": true }), || {
        format!("your approval of {id} is withdrawn")
    })
}

/// The list also has two kinds of entry that are no stored approvals, and have their own commands.
fn check_is_stored(act: &Act) -> Result<(), Failure> {
    let (what, next) = if let Act::ChangeRequest(id, ..) = act {
        ("a change request", format!("request withdraw {id}"))
    } else if let Act::Promotion(terms) = act {
        (
            "a promotion",
            format!("centre release --centre {}", terms.centre),
        )
    } else {
        return Ok(());
    };
    let failure = Failure::pre_check(format!("this is {what}; nothing was withdrawn"));
    Err(failure.next(format!("tidemark {next}")))
}
