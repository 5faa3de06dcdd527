//! `audit access --archives`: uploads the files for a node's signed report, or writes an unsigned
//! one from the files alone.

use std::io::{BufWriter, Write as _};
use std::ops::Range;
use std::path::{Path, PathBuf};

use domain::audit::Row;
use domain::audit::access::{AccessReport, TrailAccess};
use domain::schedule::calendar::Zone;
use domain::{ParticipantId, UnixMs};
use evidence::counted;
use evidence::export::joined::{LinearTrail, MAIN, RowSink, RowSpool, TrailJoiner};
use proto::audit::v1::LoadArchivesRequest;
use server::convert::access_report::ReportLayout;
use typed_text::identifier;

use super::{UNSIGNED, print_warnings};
use crate::commands::access::audit::args::Access;
use crate::commands::access::audit::coverage::Coverage;
use crate::commands::access::audit::report::require_complete;
use crate::commands::trail_files::{FileKinds, TrailFiles, part_failure};
use crate::exit::{Failure, file_failure};
use crate::operator::{Operator, read_response};
use crate::render::output_file::OutputFile;
use crate::render::{Output, local_time};

/// Returns the number under which the node keeps the files' records; 0 if there are no files.
pub(crate) async fn load(
    node: &Operator,
    paths: &[PathBuf],
    output: Output,
) -> Result<u64, Failure> {
    let found = TrailFiles::find(paths, FileKinds::Exports)?;
    print_warnings(&found.warnings, output);
    if found.files.is_empty() {
        return Ok(0);
    }
    let (request, local) = found.upload(node, None, |part| LoadArchivesRequest {
        file: part.file,
        chunk: part.chunk,
        last: part.last,
    });
    let response = node.retention().load_archives(request).await;
    local.check()?;
    let loaded = read_response(response)?;
    print_warnings(&loaded.warnings, output);
    Ok(loaded.archives)
}

/// The access at the end of the files, and the records with which the report goes back from there.
struct AccessRecords {
    access: TrailAccess,
    spool: RowSpool,
    /// The report's time; `None` for the end of the files.
    at: Option<UnixMs>,
    is_past_time: bool,
    /// Changes after a hole cannot be undone, because the ones before them are not known.
    is_done: bool,
}

impl RowSink for AccessRecords {
    fn add(&mut self, row: &Row) -> Result<(), String> {
        self.is_past_time = self.at.is_some_and(|at| at < row.at);
        if !self.is_done && self.access.add(row) {
            self.spool.push(row)?;
        }
        Ok(())
    }

    fn skip(&mut self, _: Range<u64>) {
        self.is_done |= self.is_past_time;
    }
}

fn requested_time(flags: &Access, zone: &Zone) -> Result<Option<UnixMs>, Failure> {
    let at = match (flags.on, flags.at) {
        (Some(day), _) => {
            let next = day.tomorrow().and_then(|next| zone.start_of(next));
            next.map(|start| start.minus(1))
        }
        (None, Some(time)) => time.in_zone(zone),
        (None, None) => return Ok(None),
    };
    let invalid = || Failure::usage("that time is before 1970, or too far ahead");
    at.map(Some).ok_or_else(invalid)
}

/// Writes a report without a node. It has neither names nor a signature.
pub(crate) fn write_offline(flags: &Access, output: Output) -> Result<(), Failure> {
    let (zone, keys) = (local_time::zone(), &flags.parts.keys);
    let firm = flags.participant.as_deref().filter(|id| *id != "-");
    let firm = firm.map(|id| ParticipantId::from_stored(&identifier(id)));
    let firm = firm.transpose();
    let firm = firm.map_err(|error| Failure::usage(format!("--participant: {error}")))?;
    let temporary = |error| file_failure("use a temporary file in", &std::env::temp_dir(), &error);
    let records = AccessRecords {
        access: TrailAccess::new(zone.clone(), firm.clone()),
        spool: RowSpool::new(tempfile::tempfile().map_err(temporary)?),
        at: requested_time(flags, &zone)?,
        is_past_time: false,
        is_done: false,
    };
    let found = TrailFiles::require(&flags.parts.archives, FileKinds::Exports)?;
    print_warnings(&found.warnings, output);
    let mut trail = LinearTrail::new(TrailJoiner::new(MAIN, keys), records);
    for file in found.files {
        file.pass_to(&mut trail, part_failure)?;
    }
    let summary = trail.summary();
    let (records, extent) = trail.finish();
    print_warnings(&extent.warnings(), output);
    let Some((summary, last_at)) = summary.zip(extent.last_at) else {
        let what = "the files have no record of the main line";
        return Err(Failure::pre_check(what).next("pass its archives or exports"));
    };
    if let Some(id) = firm.as_ref().filter(|id| !records.access.knows(id)) {
        let what = format!("the files have no change of access at participant {id}");
        return Err(Failure::pre_check(what).next("check the id, or add the other archives"));
    }
    let at = records.at.unwrap_or(last_at);
    let mut replay = records.access.into_replay(at);
    let replayed = records.spool.read_backwards(|row| replay.add(row));
    replayed.map_err(temporary)?;
    let mut report = replay.finish();
    let coverage = Coverage::from_extent(&extent, MAIN, &(UnixMs(0)..UnixMs::NEVER));
    report.gaps.extend(coverage.descriptions());

    let cluster = summary.trail.map(|trail| trail.cluster().to_string());
    let scope = firm.map(|id| format!("participant {id}"));
    let head = summary.head.unwrap_or_default();
    let is_complete = if report.gaps.is_empty() { "yes" } else { "no" };
    let checked = if keys.is_empty() || !extent.is_signed() {
        "not "
    } else {
        ""
    };
    let note = format!(
        "written offline, without names or a signature; the trail's signatures were {checked}checked"
    );
    let trail = format!("{} records, head {}", head.sequence, head.hash);
    let mut heading = vec![
        ("cluster", cluster.unwrap_or_default()),
        ("scope", scope.unwrap_or_else(|| "all participants".into())),
        ("requested", zone.format(at)),
        ("access-at", zone.format(report.at)),
        ("trail", trail),
        ("complete", is_complete.to_owned()),
        ("note", note),
    ];
    heading.extend(report.gaps.iter().map(|gap| ("gap", gap.clone())));
    let accounts = write_file(&flags.file, &heading, &report, &zone)?;
    if keys.is_empty() {
        output.note(UNSIGNED);
    }
    let at = zone.format(report.at);
    let document = serde_json::json!({
        "file": flags.file, "at": at, "accounts": accounts,
        "complete": report.gaps.is_empty(), "gaps": report.gaps,
        "unread_records": report.unread.as_deref().unwrap_or_default(), "signed": false,
    });
    output.data(&document, || {
        format!("{} at {at}, not signed", counted(accounts, "account"))
    })?;
    require_complete(&report.gaps)
}

/// Returns the number of accounts.
fn write_file(
    path: &Path,
    heading: &[(&str, String)],
    report: &AccessReport,
    zone: &Zone,
) -> Result<u64, Failure> {
    let failed = |error: std::io::Error| file_failure("write", path, &error);
    let mut file = BufWriter::new(OutputFile::create(path)?);
    let layout = ReportLayout {
        by_person: false,
        has_last_login: false,
    };
    let mut text = layout.heading(heading);
    file.write_all(text.as_bytes()).map_err(failed)?;
    let mut accounts = 0;
    for account in report.accounts() {
        text.clear();
        layout.write(&mut text, &account, zone);
        file.write_all(text.as_bytes()).map_err(failed)?;
        accounts += 1;
    }
    let file = file.into_inner();
    let file = file.map_err(|error| failed(error.into_error()))?;
    file.finish(path)?;
    Ok(accounts)
}
