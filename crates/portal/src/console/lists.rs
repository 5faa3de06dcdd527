//! Shared parts of the console's long lists: paging, filter errors and CSV downloads.

use axum::http::header::{CONTENT_DISPOSITION, CONTENT_TYPE};
use axum::response::{IntoResponse, Response};
use proto::account::v1::Account;
use proto::admin::v1::{AccountFilter, ListAccountsRequest};
use spreadsheet::{CsvCell, LineEnd, write_csv_row};

use crate::i18n::{ConsoleTexts, ListTexts};
use crate::web::{Failure, Login, Visit, format};

pub(super) const PAGE_ROWS: u32 = 50;
/// The cluster's largest page.
pub(super) const EXPORT_PAGE_ROWS: i32 = 500;
/// Such pages in one download.
pub(super) const EXPORT_PAGES_MAX: usize = 100;

/// The number of the requested page, from 1.
pub(super) fn page_number(v: &Visit) -> u32 {
    v.query("page").parse().unwrap_or(1).max(1)
}

/// The number of rows before a page.
pub(super) fn rows_before(page: u32) -> u32 {
    (page - 1).saturating_mul(PAGE_ROWS)
}

pub(super) fn last_page(total: u32) -> u32 {
    total.div_ceil(PAGE_ROWS).max(1)
}

/// The position in a list, and the links to the neighbouring pages.
pub(super) struct Pager {
    pub(super) summary: String,
    pub(super) previous: Option<String>,
    pub(super) next: Option<String>,
}

impl Pager {
    /// `kept` holds the query parameters that the links keep.
    pub(super) fn new(
        l: &ListTexts,
        (page, total): (u32, u32),
        path: &str,
        kept: &[(&str, &str)],
    ) -> Self {
        let url = |page: u32| {
            format::url(
                path,
                &[kept, &[("page", page.to_string().as_str())]].concat(),
            )
        };
        let last_row = rows_before(page).saturating_add(PAGE_ROWS).min(total);
        let summary = l.showing(
            &l.language.number(rows_before(page) + 1),
            &l.language.number(last_row),
            &l.language.number(total),
        );
        Self {
            summary,
            previous: (page > 1).then(|| url(page - 1)),
            next: (page < last_page(total)).then(|| url(page + 1)),
        }
    }
}

/// The filter fields whose values cannot be used, each with its message.
#[derive(Default)]
pub(super) struct FilterErrors(pub(super) Vec<(&'static str, &'static str)>);

impl FilterErrors {
    pub(super) fn of(&self, field: &str) -> Option<&'static str> {
        let found = self.0.iter().find(|(name, _)| *name == field);
        found.map(|(_, text)| *text)
    }
}

/// A CSV file for a spreadsheet program.
pub(super) struct Csv(String);

impl Csv {
    pub(super) fn new(headings: &[&str]) -> Self {
        // Excel reads the file as UTF-8 only with a byte order mark.
        let mut file = "\u{feff}".to_owned();
        let headings = headings.iter().copied().map(CsvCell::Plain);
        write_csv_row(&mut file, headings, LineEnd::CrLf);
        Self(file)
    }

    /// Adds a row that starts with a user id.
    pub(super) fn push_user(&mut self, user_id: &str, cells: &[&str]) {
        self.push_after(Some(CsvCell::Id(user_id)), cells);
    }

    pub(super) fn push(&mut self, cells: &[&str]) {
        self.push_after(None, cells);
    }

    fn push_after(&mut self, first: Option<CsvCell<'_>>, cells: &[&str]) {
        let cells = cells.iter().copied().map(CsvCell::Quoted);
        write_csv_row(&mut self.0, first.into_iter().chain(cells), LineEnd::CrLf);
    }

    pub(super) fn download(self, file_name: &str) -> Response {
        csv_download(file_name, self.0.into_bytes())
    }
}

/// The headings of the last columns of each download, which `last_cells` fills.
pub(super) fn last_headings(t: &ConsoleTexts) -> [&'static str; 3] {
    [t.login_name, t.second_login_name, t.leaving_date]
}

pub(super) fn last_cells(account: &Account) -> [&str; 3] {
    [
        &account.login_name,
        &account.second_login_name,
        &account.leaving_date,
    ]
}

pub(super) fn csv_download(file_name: &str, file: Vec<u8>) -> Response {
    let disposition = format!("attachment; filename=\"{file_name}\"");
    let headers = [
        (CONTENT_TYPE, "text/csv; charset=utf-8".to_owned()),
        (CONTENT_DISPOSITION, disposition),
    ];
    (headers, file).into_response()
}

/// Calls `visit` with each of the firm's users that match the filter, by user id.
pub(super) async fn for_each_user(
    v: &Visit,
    login: &Login,
    filter: AccountFilter,
    mut visit: impl FnMut(&Account),
) -> Result<(), Failure> {
    let mut request = ListAccountsRequest {
        parent: login.participant(),
        page_size: EXPORT_PAGE_ROWS,
        page_token: String::new(),
        filter: Some(filter),
    };
    for _ in 0..EXPORT_PAGES_MAX {
        let page = v.call_as(&login.token, request.clone()).await?;
        page.accounts.iter().for_each(&mut visit);
        if page.next_page_token.is_empty() {
            return Ok(());
        }
        request.page_token = page.next_page_token;
    }
    let t = ConsoleTexts::get(v.language());
    Err(Failure::Invalid(t.export_too_large))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cells_stay_text() {
        let mut csv = Csv(String::new());
        csv.push(&["=1+1", "a,\"b\"", "陳"]);
        csv.push_user("007", &["Ann;=1+1;Lee"]);
        csv.push_user("1\"&A1", &[]);
        let rows = [
            "\"'=1+1\",\"a,\"\"b\"\"\",\"陳\"",
            r#""=""007""","Ann;'=1+1;Lee""#,
            r#""1""&A1""#,
        ];
        assert_eq!(csv.0, rows.join("\r\n") + "\r\n");
    }

    #[test]
    fn numbers_have_thousands_separators() {
        assert_eq!(
            [999, 1_000, 1_020_003].map(|value| crate::Language::english().number(value)),
            ["999", "1,000", "1,020,003"]
        );
    }
}
