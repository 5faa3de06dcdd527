//! `audit list --archives`: lists the events of archives, exports and the live trail as one trail.

use std::ops::Range;

use domain::audit::{Kind, Row, Verdict};
use domain::{AccountId, ParticipantId, SessionId, UnixMs};
use evidence::export::joined::{LinearTrail, MAIN, PartReader as _, RowSink, TrailJoiner};
use proto::account::v1::AccountStatus;
use proto::admin::v1::{AccountFilter, ListAccountsRequest};
use proto::audit::v1::AuditEvent;
use typed_text::identifier;

use super::{UNSIGNED, live_start, print_warnings};
use crate::commands::access::audit::args::List;
use crate::commands::access::audit::coverage::Coverage;
use crate::commands::access::audit::list::{PAGE, document, print, table};
use crate::commands::access::audit::read;
use crate::commands::trail_files::{FileKinds, TrailFile, TrailFiles, part_failure};
use crate::exit::Failure;
use crate::operator::Operator;
use crate::render::local_time::{self, LocalTime};
use crate::render::{LongList, Output, progress, wire};

/// Selects records as a node does.
struct RowFilter {
    account: Option<AccountId>,
    participant: Option<ParticipantId>,
    session: Option<SessionId>,
    kinds: Vec<Kind>,
    period: Range<UnixMs>,
}

impl RowFilter {
    /// `owner` is the account that the cluster knows by the id or login name in `--account`.
    fn from_flags(flags: &List, owner: Option<&str>) -> Result<Self, Failure> {
        fn parse<T, E: std::fmt::Display>(
            flag: &str,
            text: Option<&str>,
            read: impl Fn(&str) -> Result<T, E>,
        ) -> Result<Option<T>, Failure> {
            let parsed = text.map(|text| read(&identifier(text))).transpose();
            parsed.map_err(|error| Failure::usage(format!("{flag}: {error}")))
        }
        let kind = |name: &String| {
            serde_json::from_value::<Kind>(name.as_str().into()).map_err(|_| {
                Failure::usage(format!("--kind: there is no kind of event {name:?}"))
                    .next("choose one of docs/operate/audit-events.md, such as PasswordChanged")
            })
        };
        let (given, zone) = (&flags.filter, local_time::zone());
        let time = |flag: Option<LocalTime>| flag.and_then(|time| time.in_zone(&zone));
        let (account, firm) = (given.account.as_deref(), given.participant.as_deref());
        let account = parse("--account", owner.or(account), AccountId::from_stored);
        let next = "use the user id, or a login name that the cluster of --profile knows: audit \
                    records hold no names";
        Ok(Self {
            account: account.map_err(|failure| failure.next(next))?,
            participant: parse("--participant", firm, ParticipantId::from_stored)?,
            session: parse("--session", given.session.as_deref(), SessionId::parse)?,
            kinds: given.kinds.iter().map(kind).collect::<Result<_, _>>()?,
            period: time(flags.from).unwrap_or(UnixMs(0))
                ..time(flags.until).unwrap_or(UnixMs::NEVER),
        })
    }

    fn matches(&self, row: &Row) -> bool {
        (self.account.is_none() || self.account == row.account)
            && (self.participant.is_none() || self.participant == row.participant)
            && (self.session.as_ref()).is_none_or(|id| evidence::concerns_session(row, id))
            && (self.kinds.is_empty() || self.kinds.contains(&row.kind))
            && self.period.contains(&row.at)
    }
}

/// Returns the id of the account, even a deleted one, that has this id or login name. Files must stay
/// readable by id while the accounts are not, so a failed call finds nothing. Only a name that could
/// mean two people is an error.
async fn find_owner(
    node: Option<&Operator>,
    typed: Option<&str>,
) -> Result<Option<String>, Failure> {
    let Some((node, typed)) = node.zip(typed.filter(|text| !text.trim().is_empty())) else {
        return Ok(None);
    };
    for status in [AccountStatus::Unspecified, AccountStatus::Deleted] {
        let message = ListAccountsRequest {
            parent: "participants/-".to_owned(),
            filter: Some(AccountFilter {
                user_id: typed.to_owned(),
                status: status.into(),
                ..AccountFilter::default()
            }),
            ..ListAccountsRequest::default()
        };
        let request = node.request(message, None);
        let mut page = match node.account().list_accounts(request).await {
            Ok(page) => page.into_inner(),
            Err(status) if client::Error::from(&status).is(proto::ErrorReason::AmbiguousName) => {
                return Err(crate::render::refusal::read_failure(status));
            }
            Err(_) => break,
        };
        if let Some(account) = page.accounts.pop() {
            return Ok(Some(account.user_id));
        }
    }
    Ok(None)
}

/// The fields of an event that the command prints.
fn event(row: &Row) -> AuditEvent {
    let (account, firm) = (row.account.as_ref(), row.participant.as_ref());
    AuditEvent {
        sequence: row.sequence,
        time: Some(wire::timestamp(row.at)),
        by: row.by.clone(),
        kind: row.kind.to_string(),
        account: account.map(ToString::to_string).unwrap_or_default(),
        participant: firm.map(ToString::to_string).unwrap_or_default(),
        verdict: match &row.verdict {
            Verdict::Done => "Done".to_owned(),
            Verdict::Failed => "Failed".to_owned(),
            Verdict::Rejected(reason) => reason.clone(),
        },
        detail_json: serde_json::to_string(row).unwrap_or_default(),
        hash: row.hash().to_string(),
        ..AuditEvent::default()
    }
}

/// The matching events. Nothing is printed until the parts that have them are verified.
struct MatchingEvents {
    filter: RowFilter,
    events: LongList,
    page: Vec<AuditEvent>,
    limit: usize,
    is_truncated: bool,
}

impl MatchingEvents {
    fn end_page(&mut self) -> Result<(), Failure> {
        let page = std::mem::take(&mut self.page);
        self.events
            .extend(page.iter().map(document), || table(&page))
    }
}

impl RowSink for MatchingEvents {
    fn add(&mut self, row: &Row) -> Result<(), String> {
        if !self.filter.matches(row) {
            return Ok(());
        }
        if self.events.len() + self.page.len() >= self.limit {
            self.is_truncated = true;
            return Ok(());
        }
        self.page.push(event(row));
        if self.page.len() < PAGE {
            return Ok(());
        }
        self.end_page().map_err(|failure| failure.what)
    }
}

/// Stops after the file that fills the list.
fn read_files(
    files: Vec<TrailFile>,
    trail: &mut LinearTrail<MatchingEvents>,
) -> Result<(), Failure> {
    for file in files {
        if trail.sink().is_truncated {
            break;
        }
        file.pass_to(trail, part_failure)?;
    }
    Ok(())
}

/// Reads the node's trail as the next part, and returns the gaps that only the node knows of.
async fn read_live(
    node: &Operator,
    line: &str,
    trail: &mut LinearTrail<MatchingEvents>,
) -> Result<Coverage, Failure> {
    let name = format!("the trail at node {}", node.node());
    let progress = progress::bytes(&format!("reading {name}"));
    trail.begin_part(&name);
    let taken = read(node, line, |chunk| {
        progress.inc(chunk.len() as u64);
        trail.take(chunk)
    });
    let ended = taken
        .await?
        .and_then(|gaps| trail.end_part().map(|()| gaps));
    progress.finish_and_clear();
    let gaps = ended.map_err(|error| {
        part_failure(error).next(
            "leave out any file of another cluster or of a dropped history; to read it alone, run \
             without --profile and TIDEMARK_PROFILE",
        )
    })?;
    Ok(gaps.into_fencing())
}

pub(crate) async fn run(
    flags: &List,
    node: Option<&Operator>,
    output: Output,
) -> Result<(), Failure> {
    let (line, parts) = (flags.line.as_str(), &flags.parts);
    let found = match node {
        Some(_) => TrailFiles::find(&parts.archives, FileKinds::Exports)?,
        None => TrailFiles::require(&parts.archives, FileKinds::Exports)?,
    };
    print_warnings(&found.warnings, output);
    let owner = find_owner(node, flags.filter.account.as_deref()).await?;
    let matching = MatchingEvents {
        filter: RowFilter::from_flags(flags, owner.as_deref())?,
        events: LongList::new(output, &table(&[]))?,
        page: Vec::new(),
        limit: flags.limit,
        is_truncated: false,
    };
    let mut trail = LinearTrail::new(TrailJoiner::new(line, &parts.keys), matching);
    // The live trail takes its place among the files by its first record, like any other part.
    let start = match node {
        Some(node) if line == MAIN => live_start(node).await?,
        Some(_) | None => u64::MAX,
    };
    let (earlier, later): (Vec<_>, Vec<_>) = found
        .files
        .into_iter()
        .partition(|file| file.first() <= start);
    read_files(earlier, &mut trail)?;
    let (mut live, mut live_end) = (None, None);
    if let Some(node) = node.filter(|_| !trail.sink().is_truncated) {
        live = Some(read_live(node, line, &mut trail).await?);
        live_end = Some(trail.extent().part_end);
    }
    read_files(later, &mut trail)?;

    let (mut matching, extent) = trail.finish();
    print_warnings(&extent.warnings(), output);
    if extent.first.is_none() {
        let what = format!("the files have no record of the line {line}");
        return Err(Failure::pre_check(what).next("name their line with --line"));
    }
    // The live trail's hashes cover every record that leads up to it.
    let leads_to_node = live_end == Some(extent.end) && extent.holes.is_empty();
    let is_verified = leads_to_node || (extent.is_signed() && !parts.keys.is_empty());
    if !is_verified && live_end.is_some_and(|end| end < extent.end) {
        let what = "a file goes on after the node's trail, so the node cannot confirm it";
        let next = "pass --key HEX, use another node, or leave that file out";
        return Err(Failure::mismatch(what).next(next));
    }
    if !is_verified {
        output.note(UNSIGNED);
    }
    let mut coverage = Coverage::from_extent(&extent, line, &matching.filter.period);
    // Without a node, nothing shows that the last file is the end of the trail.
    if let Some(last) = extent
        .last_at
        .filter(|_| node.is_none() && !matching.is_truncated)
    {
        let (period, time) = (&matching.filter.period, local_time::zone().format(last));
        if last < period.start || (last < period.end && period.end != UnixMs::NEVER) {
            coverage.add_end_of_files(line, extent.end, &time);
        } else if last < period.end {
            output.note(&format!("the files end at {time}"));
        }
    }
    coverage.merge(live.unwrap_or_default());
    if matching.is_truncated {
        coverage.truncate();
    }
    matching.end_page()?;
    let document = serde_json::json!({ "line": line, "verified": is_verified });
    print(matching.events, document, &coverage, output)
}
