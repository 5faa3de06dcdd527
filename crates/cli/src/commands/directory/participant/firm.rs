//! `participant show`, `create` and `rename`.

use proto::admin::v1::{
    CreateParticipantRequest, GetParticipantRequest, Participant, UpdateParticipantRequest,
};

use super::{Row, shut, table};
use crate::commands::already;
use crate::commands::directory::participant::firm_args::{Firm, Named, Show};
use crate::exit::Failure;
use crate::operator::{Operator, read_response};
use crate::render::Output;

/// Runs a command for one participant.
///
/// # Errors
/// The failure, with its exit code.
pub(super) async fn run(flags: &Firm, output: Output) -> Result<(), Failure> {
    match flags {
        Firm::Show(flags) => show(flags, output).await,
        Firm::Create(flags) => already(&flags.change, create(flags, output).await, output),
        Firm::Rename(flags) => already(&flags.change, rename(flags, output).await, output),
        Firm::Suspend(flags) => {
            let done = shut::suspend(flags, output).await;
            already(&flags.of.change, done, output)
        }
        Firm::Resume(flags) => already(&flags.change, shut::resume(flags, output).await, output),
        Firm::Delete(flags) => {
            let done = shut::delete(flags, output).await;
            already(&flags.of.change, done, output)
        }
    }
}

pub(super) fn name(id: &str) -> String {
    format!("participants/{id}")
}

fn shown(firm: Option<Participant>, output: Output) -> Result<(), Failure> {
    let rows: Vec<Row> = firm.into_iter().map(Row::from).collect();
    output.data(&serde_json::json!({ "participants": rows }), || {
        table(&rows).text()
    })
}

fn dry(flags: &Named, act: &str, output: Output) -> Result<(), Failure> {
    output.note("dry run: nothing was changed");
    let document = serde_json::json!({
        "dry_run": true, "act": act, "participant": name(&flags.participant),
    });
    output.data(&document, || {
        format!(
            "would {act} {} as {}",
            name(&flags.participant),
            flags.title
        )
    })
}

/// The participant that the flags describe.
fn wanted(flags: &Named) -> Participant {
    Participant {
        name: name(&flags.participant),
        title: flags.title.clone(),
        ..Participant::default()
    }
}

pub(super) async fn fetch(node: &Operator, id: &str) -> Result<Option<Participant>, Failure> {
    let request = node.request(GetParticipantRequest { name: name(id) }, None);
    Ok(read_response(node.participant().get_participant(request).await)?.participant)
}

async fn show(flags: &Show, output: Output) -> Result<(), Failure> {
    let node = Operator::connect(&flags.connection).await?;
    shown(fetch(&node, &flags.participant).await?, output)
}

async fn create(flags: &Named, output: Output) -> Result<(), Failure> {
    let node = Operator::connect(&flags.connection).await?;
    let message = CreateParticipantRequest {
        participant: Some(wanted(flags)),
        ..Default::default()
    };
    let answer = node.submit(message, &flags.change).await?;
    if flags.change.dry_run {
        return dry(flags, "create", output);
    }
    shown(answer.participant, output)
}

async fn rename(flags: &Named, output: Output) -> Result<(), Failure> {
    let node = Operator::connect(&flags.connection).await?;
    let message = UpdateParticipantRequest {
        participant: Some(wanted(flags)),
        update_mask: Some(prost_types::FieldMask {
            paths: vec!["title".to_owned()],
        }),
        ..Default::default()
    };
    let answer = node.submit(message, &flags.change).await?;
    if flags.change.dry_run {
        return dry(flags, "rename", output);
    }
    shown(answer.participant, output)
}
