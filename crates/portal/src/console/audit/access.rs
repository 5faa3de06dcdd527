//! The firm's access report for any date, and its administrators.

use askama::Template;
use proto::admin::v1::SearchAccountsRequest;
use proto::audit::v1::ExportAccessReportRequest;
use proto::audit::v1::export_access_report_request::When;
use proto::{ErrorReason, RequestField};

use crate::console::lists::{self, FilterErrors, Pager};
use crate::console::users::UserRow;
use crate::i18n::{ConsoleTexts, ListTexts};
use crate::web::{Failure, Login, Reply, Visit, Width, format};

pub(in crate::console) const PATH: &str = "/dms/audit/access";

#[derive(Template)]
#[template(path = "console/access.html")]
struct AccessPage<'a> {
    v: &'a Visit,
    t: &'a ConsoleTexts,
    l: &'a ListTexts,
    errors: FilterErrors,
    /// Each view's value in the URL, and its label.
    views: [(&'a str, &'a str); 2],
    /// The link to a report that turned out to be incomplete, and its gaps.
    incomplete: Option<(String, Vec<String>)>,
    rows: Vec<UserRow<'a>>,
    pager: Pager,
}

pub(in crate::console) async fn show(v: Visit) -> Reply {
    page(&v, &v.login().await?, FilterErrors::default(), None).await
}

async fn page(
    v: &Visit,
    login: &Login,
    errors: FilterErrors,
    incomplete: Option<(String, Vec<String>)>,
) -> Reply {
    let (t, l) = (
        ConsoleTexts::get(v.language()),
        ListTexts::get(v.language()),
    );
    let page = lists::page_number(v);
    let request = SearchAccountsRequest {
        parent: login.participant(),
        administrators: true,
        skip: lists::rows_before(page),
        page_size: lists::PAGE_ROWS.cast_signed(),
        ..Default::default()
    };
    let found = v.call_as(&login.token, request).await?;
    let rows = found
        .accounts
        .iter()
        .map(|one| UserRow::new(v, t, one))
        .collect();
    let pager = Pager::new(
        l,
        (
            page.min(lists::last_page(found.total_size)),
            found.total_size,
        ),
        PATH,
        &[],
    );
    let body = AccessPage {
        v,
        t,
        l,
        errors,
        views: [("", l.view_details), ("people", l.view_people)],
        incomplete,
        rows,
        pager,
    };
    v.page(l.access_review, Width::Wide, &body).await
}

/// Sends the report. An incomplete one is explained first.
pub(in crate::console) async fn download(v: Visit) -> Reply {
    let (login, l) = (v.login().await?, ListTexts::get(v.language()));
    let date = v.query("date").trim();
    let by_person = v.query("view") == "people";
    let request = ExportAccessReportRequest {
        parent: login.participant(),
        when: (!date.is_empty()).then(|| When::Date(date.to_owned())),
        archives: 0,
        by_person,
    };
    let (file, summary) = match v
        .config()
        .cluster
        .access_report(request, &login.token)
        .await
    {
        Err(error) if error.is(ErrorReason::Malformed(RequestField::Date)) => {
            return page(
                &v,
                &login,
                FilterErrors(vec![("date", l.bad_past_date)]),
                None,
            )
            .await;
        }
        found => found?.ok_or(Failure::Invalid(
            ConsoleTexts::get(v.language()).export_too_large,
        ))?,
    };
    // A node of release 0.6.0 leaves the reviews out.
    let header = file.split(|byte| *byte == b'\r').next().unwrap_or_default();
    if !String::from_utf8_lossy(header).contains(",last_review,") {
        return Err(Failure::Invalid(l.after_upgrade));
    }
    if !summary.gaps.is_empty() && v.query("incomplete") != "yes" {
        let url = format::url(
            "/dms/audit/access.csv",
            &[
                ("date", date),
                ("view", v.query("view")),
                ("incomplete", "yes"),
            ],
        );
        return page(
            &v,
            &login,
            FilterErrors::default(),
            Some((url, summary.gaps)),
        )
        .await;
    }
    let day = format::time_as("%Y-%m-%d", v.zone(), summary.time);
    let mark = if summary.gaps.is_empty() {
        ""
    } else {
        "-incomplete"
    };
    let view = if by_person { "-people" } else { "" };
    Ok(lists::csv_download(
        &format!("access{view}-{day}{mark}.csv"),
        file,
    ))
}
