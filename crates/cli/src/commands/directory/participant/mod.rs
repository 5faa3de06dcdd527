//! `participant list` and `participant enrol` (R5, R6).

use proto::admin::v1::{
    EnrolParticipantRequest, ListParticipantsRequest, Participant as Firm, ParticipantState,
    WithdrawEnrolmentRequest,
};
use serde::Serialize;

use super::method::switch;
use crate::commands::directory::participant::args::{Enrol, List, Participant, State};
use crate::exit::Failure;
use crate::operator::{Operator, read_response};
use crate::render::{LongList, Output, Table, or_dash};

/// Lists or enrols participants.
///
/// # Errors
/// The failure, with its exit code.
pub async fn run(flags: &Participant, output: Output) -> Result<(), Failure> {
    match flags {
        Participant::List(flags) => list(flags, output).await,
        Participant::Enrol(flags) => enrol(flags, output).await,
        Participant::Firm(flags) => firm::run(flags, output).await,
    }
}

pub mod args;
mod firm;
pub mod firm_args;
mod shut;

#[derive(Serialize)]
struct Row {
    participant: String,
    title: String,
    state: &'static str,
    enrolled: Vec<String>,
    methods: Vec<String>,
}

impl From<Firm> for Row {
    fn from(firm: Firm) -> Self {
        Self {
            state: state(firm.state()),
            participant: firm.name,
            title: firm.title,
            enrolled: firm.enrolled_sessions,
            methods: firm.method_switches.iter().map(switch).collect(),
        }
    }
}

/// Whether a participant's people may log in, in a word.
pub(crate) fn state(state: ParticipantState) -> &'static str {
    match state {
        ParticipantState::Active => "active",
        ParticipantState::Suspended => "suspended",
        ParticipantState::Deleted => "deleted",
        ParticipantState::Unspecified => "-",
    }
}

fn table(rows: &[Row]) -> Table {
    let mut table = Table::new(&[
        "PARTICIPANT",
        "NAME",
        "STATE",
        "ENROLLED FOR",
        "METHODS SWITCHED",
    ]);
    for row in rows {
        table.row([
            row.participant.clone(),
            row.title.clone(),
            row.state.to_owned(),
            or_dash(&row.enrolled.join(", ")).to_owned(),
            or_dash(&row.methods.join(", ")).to_owned(),
        ]);
    }
    table
}

async fn list(flags: &List, output: Output) -> Result<(), Failure> {
    let node = Operator::connect(&flags.connection).await?;
    let mut list = LongList::new(output, &table(&[]))?;
    let wanted = flags.state.map(|state| match state {
        State::Active => ParticipantState::Active,
        State::Suspended => ParticipantState::Suspended,
        State::Deleted => ParticipantState::Deleted,
    });
    let mut page_token = String::new();
    loop {
        let message = ListParticipantsRequest {
            page_size: 500,
            page_token,
            state: wanted.unwrap_or_default().into(),
        };
        let request = node.request(message, None);
        let answer = read_response(node.participant().list_participants(request).await)?;
        let rows: Vec<Row> = answer.participants.into_iter().map(Row::from).collect();
        list.extend(rows.iter(), || table(&rows))?;
        if answer.next_page_token.is_empty() {
            break;
        }
        page_token = answer.next_page_token;
    }
    list.print("participants", serde_json::json!({}))
}

async fn enrol(flags: &Enrol, output: Output) -> Result<(), Failure> {
    let name = format!("participants/{}", flags.participant);
    let session = flags.session.clone();
    let act = if flags.withdraw { "withdraw" } else { "enrol" };
    let node = Operator::connect(&flags.connection).await?;
    let (firm, last_day) = if flags.withdraw {
        let message = WithdrawEnrolmentRequest {
            name,
            session,
            ..Default::default()
        };
        let answer = node.submit(message, &flags.change).await?;
        (answer.participant, String::new())
    } else {
        let message = EnrolParticipantRequest {
            name,
            session,
            ..Default::default()
        };
        let answer = node.submit(message, &flags.change).await?;
        (answer.participant, answer.last_day)
    };
    if flags.change.dry_run {
        output.note("dry run: nothing was changed");
        let document = serde_json::json!({
            "dry_run": true, "participant": flags.participant, "session": flags.session, "act": act,
        });
        return output.data(&document, || {
            format!("would {act} {} for {}", flags.participant, flags.session)
        });
    }
    let rows: Vec<Row> = firm.into_iter().map(Row::from).collect();
    let document = serde_json::json!({ "participants": rows, "last_day": last_day });
    output.data(&document, || table(&rows).text())
}
