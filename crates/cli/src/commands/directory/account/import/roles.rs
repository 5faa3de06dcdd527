//! `account import-roles`: grants roles to existing accounts, as an import that two operators approve.

use domain::directory::account::import::{Terms, roles_digest};
use domain::directory::account::login_name::LoginName;
use domain::sso::role::Role;
use proto::admin::v1::{ImportRolesRequest, ImportRolesResponse, RoleImportRow};
use uuid::Uuid;

use super::{advice, approve, part_id, pending};
use crate::args::{Change, Connection};
use crate::commands::directory::account::args::ImportRoles;
use crate::exit::{Exit, Failure};
use crate::operator::Operator;
use crate::render::Output;
use import_files::spreadsheet::Source;
use import_files::{Problem, ROWS_MAX, RoleFile};

/// A line of the file, a user id or a login name, and a role.
type Grant = (u32, LoginName, Role);

/// Imports one part, or only validates it if there is no import id.
async fn send(
    node: &Operator,
    (id, change): (Uuid, &Change),
    (index, part): (usize, &[Grant]),
    import_id: Option<&str>,
) -> Result<ImportRolesResponse, Failure> {
    let rows = part.iter().map(|(line, account, role)| RoleImportRow {
        line: *line,
        user_id: account.as_str().to_owned(),
        role: role.to_string(),
    });
    let message = ImportRolesRequest {
        request_id: part_id(id, index).to_string(),
        rows: rows.collect(),
        validate_only: import_id.is_none(),
        import_digest: import_id.unwrap_or_default().to_owned(),
        part: u32::try_from(index).unwrap_or(u32::MAX),
    };
    node.change(id, change, message).await
}

/// Validates every part, and joins the responses. Replaces each login name with its user id, because
/// operators sign ids.
async fn resolve(
    node: &Operator,
    request: (Uuid, &Change),
    grants: &mut [Grant],
) -> Result<ImportRolesResponse, Failure> {
    let mut all = ImportRolesResponse::default();
    for (index, part) in grants.chunks_mut(ROWS_MAX).enumerate() {
        let checked = send(node, request, (index, part), None).await?;
        for ((_, user, _), id) in part.iter_mut().zip(&checked.user_ids) {
            if let Ok(id) = id.parse() {
                *user = id;
            }
        }
        all.granted_count += checked.granted_count;
        all.problems.extend(checked.problems);
    }
    Ok(all)
}

fn terms(grants: &[Grant]) -> Terms {
    let digest =
        |part: &[Grant]| roles_digest(part.iter().map(|(_, id, role)| (id.as_str(), role)));
    Terms {
        participants: 0,
        accounts: u32::try_from(grants.len()).unwrap_or(u32::MAX),
        parts: grants.chunks(ROWS_MAX).map(digest).collect(),
    }
}

/// Whether the file has the roles of this import. An import's terms do not say what its rows are.
pub(crate) async fn holds_roles(
    path: &std::path::Path,
    import: &Terms,
    connection: &Connection,
    change: &Change,
) -> Result<bool, Failure> {
    let source = Source {
        path,
        encoding: None,
        sheet: None,
    };
    // A pipe could not be read again.
    if import.participants != 0 || !path.is_file() {
        return Ok(false);
    }
    let Ok(RoleFile { mut grants, .. }) = RoleFile::read(source) else {
        return Ok(false);
    };
    let as_typed = terms(&grants);
    if as_typed == *import || as_typed.accounts != import.accounts {
        return Ok(as_typed == *import);
    }
    let node = Operator::connect(connection).await?;
    resolve(&node, (node.request_id(change), change), &mut grants).await?;
    Ok(terms(&grants) == *import)
}

pub(in super::super) async fn run(flags: &ImportRoles, output: Output) -> Result<(), Failure> {
    let RoleFile {
        mut grants,
        mut problems,
        notes,
    } = RoleFile::read(Source {
        path: &flags.file,
        encoding: flags.encoding,
        sheet: flags.sheet.as_deref(),
    })?;
    for note in &notes {
        output.note(note);
    }
    if grants.is_empty() && problems.is_empty() {
        let failure = Failure::pre_check(format!("{} has no roles", flags.file.display()));
        return Err(failure.next("fill in the columns user_id and role"));
    }
    let node = Operator::connect(&flags.connection).await?;
    let request = (node.request_id(&flags.change), &flags.change);
    let checked = resolve(&node, request, &mut grants).await?;
    let new = checked.granted_count;
    problems.extend(checked.problems.into_iter().map(|found| Problem {
        path: flags.file.clone(),
        line: found.line,
        text: found.text,
    }));
    if !problems.is_empty() {
        problems.sort();
        let roles = grants.iter().map(|(.., role)| role.to_string()).collect();
        let commands = advice::declare_roles(&node, &problems, &roles).await;
        let mut failure = import_files::refused(&problems);
        failure.next = commands.or(failure.next);
        return Err(failure);
    }
    if flags.change.dry_run {
        let document = serde_json::json!({ "dry_run": true, "roles": new, "notes": notes });
        return output.data(&document, || format!("{new} roles would be granted"));
    }
    if new == 0 && flags.change.request_id.is_none() {
        return Err(Failure::new(Exit::Already, "all roles are already held"));
    }
    let terms = terms(&grants);
    let approved = approve(&node, request, &terms, output).await?;
    let (have, need) = (approved.approval_count, approved.needed_count);
    let (is_done, mut granted) = (have >= need, 0_u32);
    if is_done {
        for part in grants.chunks(ROWS_MAX).enumerate() {
            let sent = send(&node, request, part, Some(&approved.import_digest)).await;
            if sent.is_err() && granted > 0 {
                output.note(&format!(
                    "{granted} roles were granted; import the same file again for the rest"
                ));
            }
            granted += sent?.granted_count;
        }
    } else {
        output.note(&pending::for_roles(flags, &terms.act(), (have, need)));
    }
    let document = serde_json::json!({
        "dry_run": false, "done": is_done, "approvals": have, "needed": need,
        "import": approved.import_digest, "roles": granted, "approval_id": terms.act().id(),
    });
    output.data(&document, || format!("{granted} roles granted"))
}
