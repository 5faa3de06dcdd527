//! Grants roles to existing accounts, as one approved part of an import.

use domain::directory::account::IMPORT_ROWS_MAX;
use domain::directory::account::import::check_roles;
use domain::directory::account::login_name::NameResolver;
use domain::{AccountId, Answer};
use proto::admin::v1 as admin;

use super::{ParsedRows, refusal};
use crate::convert;
use crate::convert::status::{Field, Refusal};
use crate::edge::request::RpcCall;
use crate::edge::{self, Edge};
use crate::rpc::fields::{read_user, row_resolver};

/// Returns the user id that the row names, or adds the row's problem.
fn read_holder(
    parsed: &mut ParsedRows,
    names: &NameResolver<'_>,
    row: &admin::RoleImportRow,
) -> Option<AccountId> {
    let Some(user) = read_user(&row.user_id) else {
        parsed.add_problem(row.line, "user_id", "must be a user id or a login name");
        return None;
    };
    let problem = match names.resolve(&user) {
        Ok(Some(id)) => return Some(id),
        Ok(None) => format!("there is no account {}", user.as_str()),
        Err(ambiguous) => ambiguous.to_string(),
    };
    parsed.add_problem(row.line, "", problem);
    None
}

pub(super) async fn import(
    edge: &Edge,
    call: RpcCall<admin::ImportRolesRequest>,
) -> Result<admin::ImportRolesResponse, Refusal> {
    let body = &call.body;
    let key = call.key(&body.request_id, edge.keyring())?;
    if body.rows.len() > IMPORT_ROWS_MAX {
        let should_be = format!("a list of at most {IMPORT_ROWS_MAX} items");
        return Err(Refusal::malformed(Field::Other("rows"), &should_be));
    }
    let (line, state) = edge.router().read_latest(&call).await?;
    let mut parsed = ParsedRows::default();
    let (mut lines, mut grants, mut user_ids) = (Vec::new(), Vec::new(), Vec::new());
    let names = row_resolver(&state, None, body.rows.iter().map(|row| &row.user_id));
    for row in &body.rows {
        let role = parsed.role(row.line, "role", &row.role);
        let id = read_holder(&mut parsed, &names, row);
        user_ids.push(convert::text_or_empty(id.as_ref()));
        if let Some(grant) = id.zip(role) {
            lines.push(row.line);
            grants.push(grant);
        }
    }
    if body.validate_only {
        let mut granted_count = 0;
        for (at, result) in lines.into_iter().zip(check_roles(&state, &grants)) {
            match result {
                Ok(is_new) => granted_count += u32::from(is_new),
                Err(problem) => parsed.add_problem(at, "", problem),
            }
        }
        edge.reads()
            .record(&call, &state, "dry run", grants.len())?;
        return Ok(admin::ImportRolesResponse {
            granted_count,
            user_ids,
            problems: parsed.problems,
        });
    }
    if !parsed.problems.is_empty() {
        return Err(refusal(parsed.problems));
    }
    let command = domain::directory::account::Command::ImportRoles {
        grants,
        import: convert::read_digest(&body.import_digest, "import_digest")?,
        index: body.part,
    };
    let command = domain::Command::Account(command);
    let applied = edge.propose(&call, &line, Some(key), command).await?;
    let Answer::Imported { accounts, .. } = applied.answer else {
        return Err(edge::unexpected(&applied.answer));
    };
    Ok(admin::ImportRolesResponse {
        granted_count: accounts,
        user_ids: Vec::new(),
        problems: Vec::new(),
    })
}
