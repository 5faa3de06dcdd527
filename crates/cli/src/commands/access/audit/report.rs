//! `audit access`, which writes the access report, and its verification by `audit verify`.

use std::io::{Read, Write as _};
use std::path::Path;
use std::time::Duration;

use evidence::counted;
use evidence::export::access_report;
use proto::audit::v1::ExportAccessReportRequest;
use proto::audit::v1::export_access_report_request::When;
use serde_json::json;

use super::args::{Access, Verify};
use super::{coverage, joined};
use crate::exit::{Exit, Failure, file_failure};
use crate::operator::read_response;
use crate::render::output_file::OutputFile;
use crate::render::refusal::read_failure;
use crate::render::{Output, wire};

/// The time for the node to read its trail, besides `--timeout`.
const BUILD_TIME: Duration = Duration::from_secs(600);

pub(super) async fn run(flags: &Access, output: Output) -> Result<(), Failure> {
    let Some(node) = joined::connect(&flags.connection, &flags.parts, output).await? else {
        return joined::report::write_offline(flags, output);
    };
    let node = node.with_extra_time(BUILD_TIME);
    let archives = joined::report::load(&node, &flags.parts.archives, output).await?;
    let date = flags.on.map(|day| When::Date(day.to_string()));
    let message = ExportAccessReportRequest {
        parent: format!(
            "participants/{}",
            flags.participant.as_deref().unwrap_or("-")
        ),
        when: date.or(flags.at.map(|at| When::Time(at.resolve()))),
        archives,
        by_person: false,
    };
    let (mut file, mut summary) = (OutputFile::create(&flags.file)?, None);
    let request = node.request(message, None);
    let mut parts = read_response(node.audit().export_access_report(request).await)?;
    let mut is_first = true;
    while let Some(part) = parts.message().await.map_err(read_failure)? {
        if std::mem::take(&mut is_first) && !access_report::has_reviews(&part.chunk) {
            return Err(coverage::from_previous_release("the access reviews"));
        }
        let written = file.write_all(&part.chunk);
        written.map_err(|error| file_failure("write", &flags.file, &error))?;
        summary = part.summary;
    }
    let summary = summary.ok_or_else(|| {
        Failure::mismatch("the report ends before its signature").next("repeat the command")
    })?;
    file.finish(&flags.file)?;
    let at = wire::local(summary.time.as_ref());
    let document = json!({
        "file": flags.file, "at": at, "accounts": summary.account_count,
        "complete": summary.gaps.is_empty(), "gaps": summary.gaps,
        "unread_records": summary.unread_records, "signed": true,
    });
    output.data(&document, || {
        format!(
            "{} at {at}, signed",
            counted(summary.account_count, "account")
        )
    })?;
    if summary.gaps.is_empty() && !summary.unread_records.is_empty() {
        output.note(&format!(
            "older origins are unknown: {}",
            summary.unread_records
        ));
    }
    require_complete(&summary.gaps)
}

pub(super) fn require_complete(gaps: &[String]) -> Result<(), Failure> {
    match gaps.is_empty() {
        true => Ok(()),
        false => Err(Failure::new(
            Exit::Loss,
            format!("the report is incomplete: {}", gaps.join("; ")),
        )),
    }
}

pub(super) fn verify(
    file: impl Read,
    path: &Path,
    flags: &Verify,
    output: Output,
) -> Result<(), Failure> {
    if flags.head.is_some() || flags.archives.is_some() {
        return Err(
            Failure::usage("--head and --archives do not apply to an access report")
                .next("pass only --key HEX, from `tidemark key list`"),
        );
    }
    let heading = access_report::verify(file, &flags.keys);
    let heading = heading.map_err(|error| file_failure("read", path, &error))?;
    let heading = heading.ok_or_else(|| {
        Failure::mismatch(format!(
            "{}: the access report was altered, signed with another key, or written offline",
            path.display()
        ))
        .next("verify the original file; saving it in a spreadsheet program alters it")
    })?;
    let (gaps, rest): (Vec<_>, Vec<_>) = heading.into_iter().partition(|(kind, _)| kind == "gap");
    let gaps: Vec<_> = gaps.into_iter().map(|(_, gap)| gap).collect();
    let report: std::collections::BTreeMap<_, _> = rest.iter().cloned().collect();
    let document =
        json!({ "file": path, "complete": gaps.is_empty(), "gaps": gaps, "report": report });
    output.data(&document, || {
        let lines = rest
            .iter()
            .map(|(kind, value)| format!("\n{kind}: {value}"));
        format!("access report: signature good{}", lines.collect::<String>())
    })?;
    require_complete(&gaps)
}
