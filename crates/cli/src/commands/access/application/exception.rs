//! `application admit` and `application retire --old-secret`: a client's temporary exceptions.

use domain::access::approval::Act;
use domain::sso::exception::ClientException;
use proto::operator::v1::{AdmitClientRequest, EndSecretOverlapRequest};
use serde_json::json;

use super::args::{Admit, Retire};
use crate::commands::signing::progress;
use crate::commands::{both_lines, would};
use crate::exit::Failure;
use crate::operator::Operator;
use crate::render::Output;

pub(super) async fn admit(flags: &Admit, output: Output) -> Result<(), Failure> {
    let (id, session, change) = (&flags.id, &flags.session, &flags.change);
    let message = AdmitClientRequest {
        application: id.to_string(),
        session: session.to_string(),
        reason: change.required_reason()?,
        ..Default::default()
    };
    let node = Operator::serving(&flags.connection).await?;
    let act = Act::Client(ClientException::Admission(id.clone(), session.clone()));
    let seen = node.seen().await?;
    let response = node.approve(message, (&act, &seen), change, output).await?;
    if change.dry_run {
        return would(output, &format!("approve: admit {id} to {session}"));
    }
    let (have, need) = (response.approval_count, response.needed_count);
    let document = json!({
        "application": id, "session": session,
        "approval_count": have, "needed_count": need, "done": have >= need,
        "approval_id": act.id(),
    });
    let mut text = format!("admit {id}: {}", progress(&act, (have, need), &[]));
    if have >= need {
        text.push_str(&format!(
            ". It works until {session} closes; after the rollover, run tidemark application \
             update {id} --real-days"
        ));
    }
    output.data(&document, || text)
}

pub(super) async fn end_overlap(flags: &Retire, output: Output) -> Result<(), Failure> {
    let (id, change) = (&flags.id, &flags.change);
    let message = EndSecretOverlapRequest {
        application: id.clone(),
        reason: change.required_reason()?,
        ..Default::default()
    };
    let act = format!("retire the old secret of {id}");
    if flags.lines.both_lines {
        let message = &message;
        let remove =
            |node: Operator| async move { node.submit(message.clone(), change).await.map(drop) };
        return both_lines::run((&flags.connection, change), &act, output, remove).await;
    }
    let node = Operator::serving(&flags.connection).await?;
    let line = both_lines::note_line(node.submit(message, change).await?.carry_forward(), output);
    if change.dry_run {
        return would(output, &act);
    }
    let document = json!({ "application": id, "old_secret_retired": true, "line": line });
    output.data(&document, || {
        format!("the old secret of {id} no longer works")
    })
}
