//! The sessions at the secondary, and who of the firm completed each.

use std::collections::BTreeMap;

use askama::Template;
use axum::extract::Path;
use proto::account::v1::{Account, AccountClass, Channel};
use proto::admin::v1::{AccountFilter, GetReadinessReportRequest};
use proto::audit::v1::{
    Completion, GetCompletionMatrixRequest, ListSecondarySessionsRequest, SecondarySession,
};

use super::has_gaps;
use crate::console::accounts::{Tag, user_url};
use crate::console::lists::{self, Csv, Pager, for_each_user};
use crate::i18n::{CommonTexts, ConsoleTexts, ListTexts};
use crate::web::{Failure, Login, Reply, Tone, Visit, Width, format};

#[derive(Template)]
#[template(path = "console/sessions.html")]
struct SessionsPage<'a> {
    v: &'a Visit,
    t: &'a ConsoleTexts,
    l: &'a ListTexts,
    sessions: &'a [SecondarySession],
}

#[derive(Template)]
#[template(path = "console/session.html")]
struct SessionPage<'a> {
    v: &'a Visit,
    t: &'a ConsoleTexts,
    l: &'a ListTexts,
    session: &'a SecondarySession,
    title: &'a str,
    /// The users who logged in, and the rest of the sentence that says so.
    passed: (String, String),
    incomplete: bool,
    rows: Vec<PersonRow<'a>>,
    pager: Pager,
}

struct PersonRow<'a> {
    id: &'a str,
    /// Administrators have no page here: operators look after them.
    url: Option<String>,
    name: &'a str,
    result: Tag,
    methods: String,
}

/// One person's logins in a session, by method.
#[derive(Default)]
struct Attendance(Vec<Completion>);

impl Attendance {
    fn has_passed(&self) -> bool {
        self.0.iter().any(|cell| cell.passed_count > 0)
    }

    fn is_user(&self) -> bool {
        let mut cells = self.0.iter();
        cells.any(|cell| cell.account_class() == AccountClass::User)
    }

    fn name(&self) -> &str {
        self.0.first().map_or("", |cell| &cell.title)
    }

    fn result(&self, l: &ListTexts) -> Tag {
        if self.0.iter().any(|cell| cell.completed) {
            Tag::new(l.completed, Tone::Good)
        } else if self.has_passed() {
            // A business session has no connectivity test to complete.
            Tag::new(l.logged_in, Tone::Good)
        } else if self.0.is_empty() {
            Tag::new(l.absent, Tone::Neutral)
        } else {
            Tag::new(l.tried, Tone::Bad)
        }
    }

    /// The methods that worked or, if none did, those that were tried.
    fn methods(&self, v: &Visit) -> String {
        let cells = self.0.iter();
        let cells = cells.filter(|cell| cell.passed_count > 0 || !self.has_passed());
        let names = cells.flat_map(|cell| method_names(v.common(), cell));
        names.collect::<Vec<_>>().join(v.language().comma())
    }
}

/// Passkeys belong to the OTP method, but people know them by their own name.
fn method_names(texts: &CommonTexts, cell: &Completion) -> Vec<&'static str> {
    let name = |channel| format::method(texts, cell.method(), channel);
    match cell.passkey_count {
        0 => vec![name(Channel::Unspecified)],
        count if count == cell.passed_count => vec![name(Channel::Passkey)],
        _ => vec![name(Channel::Unspecified), name(Channel::Passkey)],
    }
}

/// One session's results for the administrator's firm.
struct SessionResults {
    session: SecondarySession,
    /// By user id.
    people: BTreeMap<String, Attendance>,
    incomplete: bool,
}

impl SessionResults {
    async fn read(v: &Visit, login: &Login, id: &str) -> Result<Self, Failure> {
        let mut sessions = read_all(v, login).await?.into_iter();
        let session = sessions.find(|one| one.session == id);
        let session = session.ok_or(Failure::NotFound)?;
        let request = GetCompletionMatrixRequest {
            sessions: vec![session.session.clone()],
        };
        let matrix = v.call_as(&login.token, request).await?;
        let mut people: BTreeMap<String, Attendance> = BTreeMap::new();
        for cell in matrix.completions {
            let id = format::last_segment(&cell.account).to_owned();
            people.entry(id).or_default().0.push(cell);
        }
        Ok(Self {
            session,
            people,
            incomplete: has_gaps(matrix.coverage.as_ref()),
        })
    }
}

/// Returns the sessions, newest first.
pub(super) async fn read_all(v: &Visit, login: &Login) -> Result<Vec<SecondarySession>, Failure> {
    let found = v.call_as(&login.token, ListSecondarySessionsRequest {});
    Ok(found.await?.sessions)
}

fn name(session: &SecondarySession) -> &str {
    match session.title.as_str() {
        "" => &session.session,
        title => title,
    }
}

pub(super) fn label(v: &Visit, session: &SecondarySession) -> String {
    let day = format::time_as("%Y-%m-%d", v.zone(), session.open_time);
    format!("{day} · {}", name(session))
}

pub(in crate::console) async fn list(v: Visit) -> Reply {
    let (login, l) = (v.login().await?, ListTexts::get(v.language()));
    let page = SessionsPage {
        v: &v,
        t: ConsoleTexts::get(v.language()),
        l,
        sessions: &read_all(&v, &login).await?,
    };
    v.page(l.sessions, Width::Wide, &page).await
}

pub(in crate::console) async fn show(v: Visit, Path(id): Path<String>) -> Reply {
    let (login, l) = (v.login().await?, ListTexts::get(v.language()));
    let results = SessionResults::read(&v, &login, &id).await?;
    let parent = login.participant();
    let report = v.call_as(&login.token, GetReadinessReportRequest { parent });
    let users = report
        .await?
        .participants
        .first()
        .map(|firm| firm.account_count);

    let count = |count: usize| u32::try_from(count).unwrap_or(u32::MAX);
    let passed = results.people.values();
    let passed = passed.filter(|one| one.is_user() && one.has_passed());
    let total = count(results.people.len());
    let page = lists::page_number(&v).min(lists::last_page(total));
    let rows = results
        .people
        .iter()
        .skip(lists::rows_before(page) as usize);
    let rows = rows
        .take(lists::PAGE_ROWS as usize)
        .map(|(id, one)| PersonRow {
            id,
            url: one.is_user().then(|| user_url(id)),
            name: one.name(),
            result: one.result(l),
            methods: one.methods(&v),
        });
    let title = name(&results.session);
    let body = SessionPage {
        v: &v,
        t: ConsoleTexts::get(v.language()),
        l,
        session: &results.session,
        title,
        passed: (
            l.language.number(count(passed.count())),
            l.passed_of(&l.language.number(users.unwrap_or(0))),
        ),
        incomplete: results.incomplete,
        rows: rows.collect(),
        pager: Pager::new(l, (page, total), &format!("/dms/audit/sessions/{id}"), &[]),
    };
    v.page(title, Width::Wide, &body).await
}

/// Lists today's users too who never tried, because those are the people to chase.
pub(in crate::console) async fn download(v: Visit, Path(id): Path<String>) -> Reply {
    let login = v.login().await?;
    let (t, l) = (
        ConsoleTexts::get(v.language()),
        ListTexts::get(v.language()),
    );
    let mut results = SessionResults::read(&v, &login, &id).await?;
    if results.incomplete {
        return Err(Failure::Invalid(l.export_incomplete));
    }
    let headings = [t.user_id, t.name, t.email, t.result, t.method];
    let mut csv = Csv::new(&[&headings[..], &lists::last_headings(t)].concat());
    let mut push = |account: &Account, one: &Attendance| {
        let methods = one.methods(&v);
        let cells: [&str; 4] = [&account.title, &account.email, one.result(l).text, &methods];
        let cells = [&cells[..], &lists::last_cells(account)].concat();
        csv.push_user(&account.user_id, &cells);
    };
    for_each_user(&v, &login, AccountFilter::default(), |account| {
        let one = results.people.remove(&account.user_id).unwrap_or_default();
        push(account, &one);
    })
    .await?;
    // Administrators, and users who have been deleted since.
    for (id, one) in &results.people {
        let account = Account {
            user_id: id.clone(),
            title: one.name().to_owned(),
            ..Account::default()
        };
        push(&account, one);
    }
    Ok(csv.download(&format!("session-{}.csv", results.session.session)))
}

#[cfg(test)]
mod tests {
    use proto::account::v1::Method;

    use super::*;
    use crate::i18n::Language;

    #[test]
    fn logins_with_a_passkey_are_not_called_one_time_passwords() {
        let texts = CommonTexts::get(Language::english());
        let names = |passkey_count| {
            let cell = Completion {
                method: Method::Otp.into(),
                passed_count: 2,
                passkey_count,
                ..Completion::default()
            };
            method_names(texts, &cell)
        };
        assert_eq!(names(0), [texts.method_otp]);
        assert_eq!(names(1), [texts.method_otp, texts.channel_passkey]);
        assert_eq!(names(2), [texts.channel_passkey]);
    }
}
