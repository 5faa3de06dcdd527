//! Handles `ExplainLogin`: a person's attempts, their discarded changes, and the current obstacles.

mod changes;
mod machine;
mod names;
mod records;
mod response;

use std::collections::BTreeMap;

use domain::audit::help_desk::discards::{self, MissingChange};
use domain::audit::help_desk::history::{self, AttemptSummary};
use domain::audit::help_desk::{Cause, LookUp, Reader, Reference, is_set_up_step, refine, remedy};
use domain::audit::{Kind, Row};
use domain::auth::login::{self, Subject};
use domain::directory::account::login_name::LoginName;
use domain::directory::account::{Account, Class};
use domain::{AccountId, Command, UnixMs};
use proto::audit::v1 as wire;
use typed_text::identifier;

use self::changes::{AGE_MS_MAX, AccountChanges, DroppedTrails};
use self::names::NameMatches;
use self::records::AttemptSearch;
use crate::convert::status::{Field, Refusal};
use crate::edge::Edge;
use crate::edge::factor::ClaimedUser;
use crate::edge::request::RpcCall;
use crate::rpc::fields::resolve_user;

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
        .map_err(|why| Refusal::rejected(why, now))?;
    let query = read_query(&state, &reader, &call.body)?;
    let mut search = AttemptSearch {
        edge,
        state: &state,
        is_partial: false,
    };
    let trails = Box::pin(DroppedTrails::find(&mut search, now)).await;
    let found = Box::pin(Person::find(&mut search, &trails, &reader, &query, now)).await?;
    let (account, reference) = (found.account, found.reference);
    let mut attempts = history::summarise(&found.rows, account, now);
    attempts.retain(|one| reference.is_none() || one.facts.reference == reference);
    attempts.truncate(ATTEMPTS_MAX);
    Box::pin(refine_all(&mut search, account, &mut attempts, now)).await?;

    let id = account.map(|account| account.id.clone());
    let mut about = reference
        .map(|one| format!("reference={one}"))
        .unwrap_or_default();
    let mut names = NameMatches::default();
    // `Chan` may be one person's user id, and the name of many. A text with a digit is just an id.
    let is_only_id = id.is_some()
        && call
            .body
            .query
            .contains(|c: char| c.is_numeric() || c == '@');
    if call.body.match_names && query.reference.is_none() && !is_only_id {
        let firm = reader.firm.clone();
        names = NameMatches::find(&state, firm, &call.body.query, id.clone()).await?;
        about.extend(
            names
                .people
                .iter()
                .map(|one| format!("match={} ", one.user_id)),
        );
    }
    let count = attempts.len() + names.people.len();
    edge.reads()
        .record_for_account(&call, &state, &about, count, id.clone())?;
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

    let mut response = describe(&state, &reader, &query, &found, &attempts, now);
    if let Some(machine) = account.filter(|one| one.class == Class::Machine) {
        response.attempts = machine::attempts(edge, &state, machine, now);
    }
    let unrecorded = reference.and_then(|one| response::unrecorded(one, now));
    response.attempts.extend(unrecorded);
    let lost = account.and_then(|one| {
        let trail = trails.unread(&search, one.last_login, &found.changes.missing)?;
        Some(response::unread(&state, trail, one.class))
    });
    response.missing_changes.extend(lost);
    Ok(wire::ExplainLoginResponse {
        owner_notified: confirms_password && account.is_some_and(|one| one.email.is_some()),
        partial: search.is_partial,
        all_participants: reader.firm.is_none(),
        matches: names.people,
        more_matches: names.has_more,
        ..response
    })
}

/// Describes the person, their attempts, and the changes and requests that are not in force.
fn describe(
    state: &domain::State,
    reader: &Reader,
    query: &Query,
    found: &Person<'_>,
    attempts: &[AttemptSummary<'_>],
    now: UnixMs,
) -> wire::ExplainLoginResponse {
    let Some(account) = found.account else {
        let id = query.id.as_ref();
        if let Some(waiting) =
            id.and_then(|id| response::for_requested_account(state, reader, id, now))
        {
            return waiting;
        }
        let discards = discards::list(state, None, &found.changes.missing, &[]);
        let mut response = response::for_discarded_account(state, discards.first());
        response::add_attempts(&mut response, state, None, attempts, &discards);
        return response;
    };
    let discards = discards::list(
        state,
        Some(account),
        &found.changes.missing,
        &found.changes.kept,
    );
    let mut response = response::for_account(state, reader, account, now);
    response::add_attempts(&mut response, state, Some(account), attempts, &discards);
    let latest = attempts.first().map(|one| one.cause);
    response::add_waiting_requests(&mut response, state, account, latest, now);
    response
        .obstacles
        .extend(query.is_address.then(response::address_is_no_name));
    response
}

/// Replaces each attempt's cause with the most exact one.
async fn refine_all(
    search: &mut AttemptSearch<'_>,
    account: Option<&Account>,
    attempts: &mut [AttemptSummary<'_>],
    now: UnixMs,
) -> Result<(), Refusal> {
    let mut records = Vec::new();
    if let Some(account) = account.filter(|_| attempts.iter().any(refine::needs_records)) {
        let selected = (Some(&account.id), now.minus(AGE_MS_MAX)..UnixMs(u64::MAX));
        records = search
            .newest(selected, RECORDS_MAX, &refine::affects_codes)
            .await?;
    }
    for attempt in attempts {
        attempt.cause = refine::cause(search.state, attempt, &records);
    }
    Ok(())
}

/// The meanings that a query may have.
struct Query {
    /// An existing account's id, or text that could be an id.
    id: Option<AccountId>,
    reference: Option<Reference>,
    /// Whether `id` was found by its registered e-mail address, which is not a login name.
    is_address: bool,
}

/// The person whom a query names, as far as the reader may see them.
#[derive(Default)]
struct Person<'a> {
    account: Option<&'a Account>,
    /// Set if only one attempt is wanted.
    reference: Option<Reference>,
    /// The records of the attempts, newest first.
    rows: Vec<Row>,
    changes: AccountChanges,
}

impl<'a> Person<'a> {
    async fn find(
        search: &mut AttemptSearch<'a>,
        trails: &DroppedTrails,
        reader: &Reader,
        query: &Query,
        now: UnixMs,
    ) -> Result<Self, Refusal> {
        let state = search.state;
        let visible = |id: &AccountId| {
            state
                .account(id)
                .filter(|one| reader.sees(&one.participant))
        };
        let mut found = Self::default();
        // A user id may consist of twelve digits too.
        if let Some(account) = query.id.as_ref().and_then(visible) {
            let selected = (Some(&account.id), now.minus(HISTORY_MS)..UnixMs(u64::MAX));
            // Leave out an administrator's refused changes to the account.
            let is_own = |row: &Row| {
                row.attempt.is_some() && (row.by == account.id.as_str() || row.by == row.actor)
            };
            found.rows = search.newest(selected, RECORDS_MAX, &is_own).await?;
            found.account = Some(account);
        } else if let Some(shown) = query.reference {
            found.reference = Some(shown);
            if shown.unrecorded_cause().is_some() {
                return Ok(found);
            }
            let row = Box::pin(referenced(search, &|row| may_see(reader, row), shown, now)).await?;
            let is_unknown = |row: &Row| row.account.is_none() && row.by != row.actor;
            // A firm's search takes this path for all that it may not see, which must look alike.
            if row.as_ref().is_none_or(is_unknown) {
                let created = Box::pin(trails.creations(search, reader.firm.as_ref())).await;
                if let Some(found) =
                    Box::pin(Self::created(search, created, Some(shown), now)).await?
                {
                    return Ok(found);
                }
            }
            if let Some(row) = row {
                found.reference = row.attempt.as_ref().and_then(|facts| facts.reference);
                found.account = row.account.as_ref().and_then(visible);
                found.rows = Box::pin(whole_login(search, row)).await?;
            }
        } else if let Some(id) = &query.id {
            let changes = Box::pin(trails.of_account(search, id, reader.firm.as_ref())).await;
            let created = Box::pin(Self::created(search, changes.missing, None, now)).await?;
            return Ok(created.unwrap_or_default());
        }
        if let Some(account) = found.account {
            let changes = trails.of_account(search, &account.id, Some(&account.participant));
            found.changes = Box::pin(changes).await;
        }
        Ok(found)
    }

    /// Finds the attempts of a person whose account is missing, by the keyed hash that their
    /// records have in place of the id. `changes` has one account's, unless there is a reference.
    async fn created(
        search: &mut AttemptSearch<'a>,
        changes: Vec<MissingChange>,
        reference: Option<Reference>,
        now: UnixMs,
    ) -> Result<Option<Self>, Refusal> {
        let is_creation = |one: &&MissingChange| {
            one.row.kind == Kind::AccountCreated
                || (remedy::requested_change(&one.row) == Some(Kind::AccountCreated)
                    && discards::is_undecided(one, &changes))
        };
        let changes: Vec<_> = changes.iter().filter(is_creation).cloned().collect();
        let mut by_hash = BTreeMap::new();
        for change in changes.iter().rev() {
            let Some(id) = &change.row.account else {
                continue;
            };
            let claimed = ClaimedUser::look_up(search.edge, search.state, id.as_str())?;
            if let Subject::Unknown(hash) = claimed.subject {
                by_hash.insert(hash.to_string(), change);
            }
        }
        let creation = |row: &Row| by_hash.get(row.by.rsplit(' ').next()?).copied();
        let is_wanted = |row: &Row| row.attempt.is_some() && creation(row).is_some();
        let Some(newest) = changes.first() else {
            return Ok(None);
        };
        let mut found = Self::default();
        let change = if let Some(shown) = reference {
            let row = Box::pin(referenced(search, &is_wanted, shown, now)).await?;
            found.reference = row.as_ref().and_then(|row| row.attempt.as_ref()?.reference);
            found.rows.extend(row);
            found.rows.first().and_then(creation)
        } else {
            let period = newest.since.max(now.minus(HISTORY_MS))..UnixMs(u64::MAX);
            found.rows = search
                .newest((None, period), RECORDS_MAX, &is_wanted)
                .await?;
            Some(newest)
        };
        found.changes.missing.extend(change.cloned());
        Ok(change.map(|_| found))
    }
}

/// Returns the one account with this address among those that the reader sees.
fn find_by_address<'a>(
    state: &'a domain::State,
    reader: &Reader,
    address: &str,
) -> Option<&'a Account> {
    let mut all = state.accounts().filter(|one| {
        reader.sees(&one.participant)
            && !state.is_deleted(one)
            && one
                .email
                .as_ref()
                .is_some_and(|email| email.address.eq_ignore_ascii_case(address))
    });
    all.next().filter(|_| all.next().is_none())
}

fn read_query(
    state: &domain::State,
    reader: &Reader,
    request: &wire::ExplainLoginRequest,
) -> Result<Query, Refusal> {
    let query = identifier(if request.query.len() <= QUERY_BYTES_MAX {
        &request.query
    } else {
        ""
    });
    let name = LoginName::parse(&query).ok();
    let by_client_id = domain::machine::find(state, &query.to_lowercase());
    let id = match by_client_id.filter(|one| reader.sees(&one.participant)) {
        Some(machine) => Some(machine.id.clone()),
        None => resolve_user(state, reader.firm.as_ref(), &query)?,
    };
    let named = id.as_ref().and_then(|id| state.account(id));
    if query.contains('@')
        && named.is_none_or(|one| !reader.sees(&one.participant))
        && let Some(account) = find_by_address(state, reader, &query)
    {
        return Ok(Query {
            id: Some(account.id.clone()),
            reference: None,
            is_address: true,
        });
    }
    let reference = Reference::parse(&query);
    let may_be_name = request.match_names && query.contains(char::is_alphabetic);
    if name.is_none() && reference.is_none() && !may_be_name {
        return Err(Refusal::malformed(
            Field::Other("query"),
            "a reference of twelve digits, a user id or a login name",
        ));
    }
    Ok(Query {
        id,
        reference,
        is_address: false,
    })
}

/// Returns the record with this reference. For a retry, that is the first attempt's.
async fn referenced(
    search: &mut AttemptSearch<'_>,
    is_visible: &(dyn Fn(&Row) -> bool + Sync),
    mut reference: Reference,
    now: UnixMs,
) -> Result<Option<Row>, Refusal> {
    let retry_of = |row: &Row| row.attempt.as_ref()?.retry_of;
    for _ in 0..2 {
        let is_wanted = |row: &Row| {
            row.attempt
                .as_ref()
                .is_some_and(|facts| facts.reference == Some(reference))
                && (retry_of(row).is_some() || is_visible(row))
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
    let is_step =
        is_set_up_step(row.kind) || matches!(row.kind, Kind::LoginVerified | Kind::CodeResent);
    let names_nobody = row.by == row.actor && (is_step || cause == Some(Cause::Expired));
    match &row.participant {
        Some(firm) => reader.sees(firm),
        None => reader.firm.is_none() || names_nobody,
    }
}
