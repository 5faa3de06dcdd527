//! `backup diff` and `backup recover`: compare a backup with the cluster, and undo a deletion.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use domain::UnixMs;
use domain::access::approval::Act;
use domain::directory::account::login_name::LoginName;
use domain::recovery::difference::Difference;
use domain::recovery::{Scope, Terms};
use domain::topology::backup::Backup;
use proto::operator::v1::{
    BackupSelection, DiffBackupRequest, LoadTrailRequest, RecoverBackupRequest,
    RecoverBackupResponse,
};
use typed_text::identifier;

use super::args::{Diff, Recover};
use super::upload::{self, Purpose, WORK_TIME};
use crate::commands::signing::{file_flag, progress};
use crate::commands::trail_files::{FileKinds, TrailFiles};
use crate::exit::{Exit, Failure};
use crate::operator::{Operator, read_response};
use crate::render::refusal::read_failure;
use crate::render::{Output, Table, local_time, wire};

/// A node's comparison of a backup with the main line.
struct Comparison {
    node: Operator,
    backup: Backup,
    selection: BackupSelection,
    lines: Vec<Difference>,
    deleted_at: UnixMs,
    gap: String,
}

impl Comparison {
    /// A `recovery` has the paths of its archives, of which there may be none.
    async fn fetch(
        flags: &Diff,
        recovery: Option<&[PathBuf]>,
        output: Output,
    ) -> Result<Self, Failure> {
        let archives = TrailFiles::require(recovery.unwrap_or_default(), FileKinds::Exports)?;
        let node = upload::connect(&flags.connection).await?;
        let (backup, _) = upload::send(&node, &flags.file, Purpose::Load).await?;
        output.note(&format!(
            "backup {} of {}, read by node {}",
            backup.id,
            local_time::format(backup.clock),
            node.node()
        ));
        let mut selection = BackupSelection {
            backup: backup.id.to_string(),
            participant: flags.participant.clone().unwrap_or_default(),
            account: flags.account.clone().unwrap_or_default(),
            trail: 0,
        };
        if !archives.files.is_empty() {
            selection.trail = load_trail(&node, selection.clone(), archives, output).await?;
        }
        let mut request = node.request(
            DiffBackupRequest {
                selection: Some(selection.clone()),
                recovery: recovery.is_some(),
            },
            None,
        );
        request.set_timeout(node.timeout() + WORK_TIME);
        let mut parts = read_response(node.backup().diff_backup(request).await)?;
        let mut found = Self {
            node,
            backup,
            selection,
            lines: Vec::new(),
            deleted_at: UnixMs(0),
            gap: String::new(),
        };
        loop {
            let next = tokio::time::timeout(flags.connection.timeout, parts.message()).await;
            let next =
                next.map_err(|_| Failure::pre_check("the node stopped sending the differences"))?;
            let Some(part) = next.map_err(read_failure)? else {
                return Ok(found);
            };
            // For a single account, the node has resolved its login name.
            if !part.user_id.is_empty() {
                found.selection.account = part.user_id;
            }
            (found.deleted_at, found.gap) = (wire::unix_ms(part.delete_time.as_ref()), part.gap);
            let lines = part.differences.into_iter();
            found.lines.extend(lines.map(|one| Difference {
                kind: one.kind,
                id: one.id,
                change: one.change,
                details: one.details,
            }));
        }
    }

    /// Returns the participant or account to recover, by its id.
    fn scope(&self) -> Result<Scope, Failure> {
        let scope = match self.selection.account.as_str() {
            "" => self.selection.participant.parse().map(Scope::Participant),
            id => id.parse().map(Scope::Account),
        };
        scope.map_err(|error| Failure::usage(error.to_string()))
    }

    fn table(&self) -> Table {
        let mut table = Table::new(&["TYPE", "ID", "CHANGE", "DETAILS"]);
        for one in &self.lines {
            table.row([
                one.kind.clone(),
                one.id.clone(),
                one.change.clone(),
                one.details.join(", "),
            ]);
        }
        table
    }

    fn summary(&self) -> String {
        let accounts = self.lines.iter().filter(|one| one.kind == "account");
        let (back, gone): (Vec<_>, Vec<_>) = accounts.partition(|one| one.change == "returns");
        format!(
            "accounts that return: {} (suspended: {}; without something that was removed or replaced since the backup: {}); that stay deleted: {}",
            back.len(),
            back.iter().filter(|one| one.returns_suspended()).count(),
            back.iter().filter(|one| one.returns_with_less()).count(),
            gone.len()
        )
    }
}

/// Returns the number under which the node keeps the archives' changes.
async fn load_trail(
    node: &Operator,
    selection: BackupSelection,
    archives: TrailFiles,
    output: Output,
) -> Result<u64, Failure> {
    let mut warnings = archives.warnings.clone();
    let (request, local) = archives.upload(node, None, move |part| LoadTrailRequest {
        selection: Some(selection.clone()),
        file: part.file,
        chunk: part.chunk,
        last: part.last,
    });
    let response = node.backup().load_trail(request).await;
    local.check()?;
    let loaded = read_response(response)?;
    warnings.extend(loaded.warnings);
    for warning in warnings {
        output.note(&format!("warning: {warning}"));
    }
    Ok(loaded.trail)
}

/// Validates the flags before the long upload, and describes the selection as it was typed.
fn describe_selection(flags: &Diff) -> Result<Option<String>, Failure> {
    if let Some(id) = &flags.participant {
        let id = id.parse().map(Scope::Participant);
        let scope = id.map_err(|error| Failure::usage(error.to_string()))?;
        return Ok(Some(scope.to_string()));
    }
    let describe = |text: &str| {
        let user = LoginName::parse(&identifier(text));
        let user = user.map_err(|error| Failure::usage(format!("--account: {error}")))?;
        Ok(format!("account {}", user.as_str()))
    };
    flags.account.as_deref().map(describe).transpose()
}

pub(super) async fn diff(flags: &Diff, output: Output) -> Result<(), Failure> {
    describe_selection(flags)?;
    let found = Comparison::fetch(flags, None, output).await?;
    output.note(&format!("changes since the backup: {}", found.lines.len()));
    output.list(&found.lines, || found.table())
}

pub(super) async fn recover(flags: &Recover, output: Output) -> Result<(), Failure> {
    let typed = describe_selection(&flags.source)?.ok_or_else(|| {
        Failure::usage("nothing to recover was named").next("add --participant ID or --account ID")
    })?;
    let reason = flags.change.required_reason()?;
    let began = Instant::now();
    let found = Comparison::fetch(&flags.source, Some(flags.audit.as_slice()), output).await;
    let mut found = found.map_err(|failure| match failure.exit == Exit::Already {
        true => Failure::new(
            Exit::Already,
            format!("{typed} is not deleted, and a recovery undoes only a deletion"),
        )
        .next("list other changes with tidemark backup diff FILE"),
        false => failure,
    })?;
    let scope = found.scope()?;
    // The node plans again, and then writes the accounts.
    let writing = Duration::from_millis(5 * found.lines.len() as u64);
    found.node = found.node.with_extra_time(2 * began.elapsed() + writing);
    if !flags.change.dry_run {
        output.note(&found.table().text());
    }
    output.note(&found.summary());
    if !found.gap.is_empty() {
        output.note(&format!(
            "warning: the accounts will be on hold, because a removal of access may be unknown: {}",
            found.gap
        ));
    }
    let terms = Terms {
        backup: found.backup.id,
        scope: scope.clone(),
        deleted_at: found.deleted_at,
        is_held: !found.gap.is_empty(),
        difference: Terms::digest_of(&found.lines),
    };
    let message = RecoverBackupRequest {
        reason,
        selection: Some(found.selection.clone()),
        difference_digest: terms.difference.to_string(),
        ..Default::default()
    };
    let (act, seen) = (Act::Recovery(Box::new(terms)), found.node.seen().await?);
    let response = found
        .node
        .approve(message, (&act, &seen), &flags.change, output)
        .await;
    let response = response.map_err(|failure| Failure {
        what: format!(
            "{}; if the recovery had begun, the same command resumes it",
            failure.what
        ),
        ..failure
    })?;
    let document = serde_json::json!({
        "approved": format!("recover {scope}"), "dry_run": flags.change.dry_run,
        "approvals": response.approval_count, "needed": response.needed_count,
        "done": response.approval_count >= response.needed_count,
        "accounts": response.account_count, "held_history": response.held_history,
        "gap": found.gap, "differences": found.lines, "approval_id": act.id(),
    });
    let files = std::iter::once(&flags.source.file).chain(&flags.audit);
    let files: Vec<String> = files.map(|path| file_flag(path)).collect();
    output.data(&document, || match flags.change.dry_run {
        true => format!(
            "{}\ndry run: would recover {scope}; nothing was changed",
            found.table().text()
        ),
        false => format!("recover {scope}: {}", outcome(&act, &response, &files)),
    })
}

fn outcome(act: &Act, response: &RecoverBackupResponse, files: &[String]) -> String {
    let (have, need) = (response.approval_count, response.needed_count);
    if have < need {
        return progress(act, (have, need), files);
    }
    let done = format!("done; accounts recovered: {}", response.account_count);
    match response.held_history.as_str() {
        "" => done,
        id => format!(
            "{done}, all ON HOLD\nnext: make the firm's recent removals of access again; two operators then run tidemark session answer-holds {id} --waive-all --reason TEXT"
        ),
    }
}
