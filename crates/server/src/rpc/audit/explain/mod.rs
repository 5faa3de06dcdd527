//! Handles `ExplainLogin`: a person's login history, and the current obstacles.

mod records;
mod response;

use credential::typed::identifier;
use domain::apply::rules::Rules;
use domain::audit::Row;
use domain::audit::help_desk::{Cause, LookUp, Reader, Reference, history};
use domain::auth::login;
use domain::directory::account::login_name::{self, LoginName};
use domain::{AccountId, Command, UnixMs};
use proto::audit::v1 as wire;

use self::records::AttemptSearch;
use crate::convert::status::{Field, Refusal};
use crate::edge::Edge;
use crate::edge::request::RpcCall;

const HISTORY_MS: u64 = 7 * 24 * 3_600_000;
const ATTEMPTS_MAX: usize = 10;
/// Enough for `ATTEMPTS_MAX` logins with a mail each, and for every step of one login.
const RECORDS_MAX: usize = 40;
const QUERY_BYTES_MAX: usize = 256;

pub(super) async fn explain(
    edge: &Edge,
    call: RpcCall<wire::ExplainLoginRequest>,
) -> Result<wire::ExplainLoginResponse, Refusal> {
    let (line, state) = edge.router().read_latest(&call).await?;
    let (now, token) = (edge.now(&state), call.admin_token()?);
    let live = token.map(|_| call.live_token(&state, now)).transpose()?;
    let reader = Reader::admit(&state, &call.caller.actor(), live, now)
        .and_then(|reader| state.rules().require(Rules::has_help_desk).map(|()| reader))
        .map_err(|why| Refusal::rejected(why, now))?;
    let (id, reference) = read_query(&state, &call.body.query)?;
    let visible = |id: &AccountId| {
        state
            .account(id)
            .filter(|one| reader.sees(&one.participant))
    };
    let mut account = id.as_ref().and_then(visible);
    // A user id may consist of twelve digits too.
    let mut reference = reference.filter(|_| account.is_none());
    let mut search = AttemptSearch {
        edge,
        state: &state,
        is_partial: false,
    };
    let mut rows = Vec::new();
    if let Some(account) = account {
        let period = now.minus(HISTORY_MS)..UnixMs(u64::MAX);
        // Leave out an administrator's refused changes to the account.
        let is_own = |row: &Row| row.by == account.id.as_str() || row.by == row.actor;
        rows = search
            .newest((Some(&account.id), period), RECORDS_MAX, &is_own)
            .await?;
    } else if let Some(shown) = reference.filter(|one| one.unrecorded_cause().is_none())
        && let Some(row) = referenced(&mut search, &reader, shown, now).await?
    {
        reference = row.attempt.as_ref().and_then(|facts| facts.reference);
        account = row.account.as_ref().and_then(visible);
        rows = whole_login(&mut search, row).await?;
    }
    let mut attempts = history::summarise(&rows, account, now);
    attempts.retain(|one| reference.is_none() || one.facts.reference == reference);
    attempts.truncate(ATTEMPTS_MAX);

    let id = account.map(|account| account.id.clone());
    let about = reference
        .map(|one| format!("reference={one}"))
        .unwrap_or_default();
    edge.reads()
        .record_for_account(&call, &state, &about, attempts.len(), id.clone())?;
    let confirms_password = attempts.iter().any(|one| one.confirms_password);
    let look_up = LookUp {
        token,
        account: id,
        confirms_password,
    };
    // With a request id, a repeated call would get fresh results without being counted.
    edge.propose(
        &call,
        &line,
        None,
        Command::Login(login::Command::LookUp(look_up)),
    )
    .await?;

    let described = account.map(|account| response::for_account(&state, &reader, account, now));
    let attempts = attempts.iter().map(|one| response::attempt(&state, one));
    Ok(wire::ExplainLoginResponse {
        attempts: attempts
            .chain(reference.and_then(|one| response::unrecorded(one, now)))
            .collect(),
        owner_notified: confirms_password && account.is_some_and(|one| one.email.is_some()),
        partial: search.is_partial,
        all_participants: reader.firm.is_none(),
        ..described.unwrap_or_default()
    })
}

fn read_query(
    state: &domain::State,
    query: &str,
) -> Result<(Option<AccountId>, Option<Reference>), Refusal> {
    let query = identifier(if query.len() <= QUERY_BYTES_MAX {
        query
    } else {
        ""
    });
    let id = login_name::find(state, &query).map(|account| account.id.clone());
    match (id, Reference::parse(&query)) {
        (None, None) if LoginName::parse(&query).is_err() => Err(Refusal::malformed(
            Field::Other("query"),
            "a reference of twelve digits, a user id or a login name",
        )),
        parsed => Ok(parsed),
    }
}

/// Returns the record with this reference. For a retry, that is the first attempt's.
async fn referenced(
    search: &mut AttemptSearch<'_>,
    reader: &Reader,
    mut reference: Reference,
    now: UnixMs,
) -> Result<Option<Row>, Refusal> {
    let retry_of = |row: &Row| row.attempt.as_ref()?.retry_of;
    for _ in 0..2 {
        let is_wanted = |row: &Row| {
            row.attempt
                .as_ref()
                .is_some_and(|facts| facts.reference == Some(reference))
                && (retry_of(row).is_some() || may_see(reader, row))
        };
        let found = search
            .newest((None, reference.second(now)), 1, &is_wanted)
            .await?
            .pop();
        match found.as_ref().and_then(retry_of) {
            Some(first) => reference = first,
            None => return Ok(found),
        }
    }
    Ok(None)
}

/// Returns the record among the other records of its login.
async fn whole_login(search: &mut AttemptSearch<'_>, row: Row) -> Result<Vec<Row>, Refusal> {
    let login = |row: &Row| row.attempt.as_ref()?.login;
    if row.account.is_none() || login(&row).is_none() {
        return Ok(vec![row]);
    }
    let life_ms = search.state.policy().login_life_ms;
    let selected = (
        row.account.as_ref(),
        row.at.minus(life_ms)..row.at.plus(life_ms),
    );
    let steps = search
        .newest(selected, RECORDS_MAX, &|other| login(other) == login(&row))
        .await?;
    Ok(if steps.contains(&row) {
        steps
    } else {
        vec![row]
    })
}

/// A firm sees no attempt with an unknown user id, or it could tell such ids from other firms' (S23).
/// It does see the refusals that are made before any user id is known.
fn may_see(reader: &Reader, row: &Row) -> bool {
    let cause = row.attempt.as_ref().and_then(|facts| facts.cause);
    let names_nobody =
        row.by == row.actor && matches!(cause, Some(Cause::Expired | Cause::PasskeyUnknown));
    match &row.participant {
        Some(firm) => reader.sees(firm),
        None => reader.firm.is_none() || names_nobody,
    }
}
