//! The kinds of upload: their columns, their texts and the call that submits them.

use proto::account::v1::Account;
use proto::admin::v1::staff_row::Change;
use proto::admin::v1::{
    CreateEmailRequestsRequest, CreateRoleRequestsRequest, CreateStaffRequestsRequest, EmailRow,
    NewAccount, RoleRow, StaffRow,
};
use spreadsheet::{Column, Layout};

use crate::i18n::ConsoleTexts;
use crate::web::{Failure, Login, Visit};

pub(super) const DATE_COLUMN: &str = "leaving_date";
pub(super) const ID: Column = required("id", &["userid", "用戶識別碼"]);
const USER_ID: Column = required("user_id", &["id", "用戶識別碼"]);
pub(super) const EMAIL: Column = required("email", &["emailaddress", "電郵地址"]);
pub(super) const ROLE: Column = required("role", &["roles", "角色"]);
const DATE: Column = required(DATE_COLUMN, &["lastday", "enddate", "離職日期"]);

pub(super) const ADDRESSES: Layout<2> = layout("users", [ID, EMAIL]);
pub(super) const ROLES: Layout<2> = layout("roles", [USER_ID, ROLE]);
pub(super) const LEAVERS: Layout<2> = layout("leavers", [USER_ID, DATE]);

const fn required(name: &'static str, aliases: &'static [&'static str]) -> Column {
    Column {
        name,
        aliases,
        required: true,
        keywords: &[],
    }
}

const fn layout<const N: usize>(name: &'static str, columns: [Column; N]) -> Layout<N> {
    Layout {
        name,
        sheet_flag: "",
        columns,
        excluded_by: &[],
        rare: &[],
        mappings: Vec::new(),
        stand_ins: &[],
        watches: |_| false,
    }
}

/// The kind of value that each row gives a user.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::console) enum Subject {
    Addresses,
    Roles,
    Joiners,
    Leavers,
}

/// The URL and the texts that differ between the subjects.
pub(super) struct SubjectTexts {
    pub(super) url: &'static str,
    pub(super) title: &'static str,
    pub(super) lead: &'static str,
    pub(super) file_hint: &'static str,
    pub(super) file_header: &'static str,
    pub(super) no_rows: &'static str,
    pub(super) too_many_rows: &'static str,
    pub(super) summary: fn(&ConsoleTexts, &str, &str, &str) -> String,
    pub(super) caution: &'static str,
    pub(super) unchanged: &'static str,
    pub(super) changed: &'static str,
}

/// The values in the order of the subject's columns. The first is the user id.
pub(super) type Row = Vec<String>;

/// The cluster's result for one row.
pub(super) struct RowCheck {
    pub(super) user: Account,
    pub(super) refusal: String,
    pub(super) address_shared: bool,
}

impl Subject {
    /// All subjects share one path, because only that path accepts a file.
    pub(super) fn from_url(v: &Visit) -> Self {
        match v.query("for") {
            "roles" => Self::Roles,
            "joiners" => Self::Joiners,
            "leavers" => Self::Leavers,
            _ => Self::Addresses,
        }
    }

    pub(super) fn texts(self, t: &ConsoleTexts) -> SubjectTexts {
        match self {
            Self::Addresses => SubjectTexts {
                url: "/dms/requests/upload",
                title: t.upload,
                lead: t.upload_lead,
                file_hint: t.file_hint,
                file_header: t.file_header,
                no_rows: t.no_rows,
                too_many_rows: t.too_many_rows,
                summary: ConsoleTexts::preview_summary,
                caution: t.choosers_barred,
                unchanged: t.row_same,
                changed: t.upload_changed,
            },
            Self::Joiners => SubjectTexts {
                url: "/dms/requests/upload?for=joiners",
                title: t.joiner_upload,
                file_hint: t.joiner_file_hint,
                file_header: t.joiner_file_header,
                caution: t.choosers_barred,
                ..Self::Leavers.texts(t)
            },
            Self::Leavers => SubjectTexts {
                url: "/dms/requests/upload?for=leavers",
                title: t.leaver_upload,
                lead: t.staff_upload_lead,
                file_hint: t.leaver_file_hint,
                file_header: t.leaver_file_header,
                no_rows: t.staff_no_rows,
                too_many_rows: t.staff_too_many_rows,
                summary: ConsoleTexts::staff_summary,
                caution: t.leaver_hint,
                unchanged: t.row_has_date,
                changed: t.upload_changed,
            },
            Self::Roles => SubjectTexts {
                url: "/dms/requests/upload?for=roles",
                title: t.role_upload,
                lead: t.role_upload_lead,
                file_hint: t.role_file_hint,
                file_header: t.role_file_header,
                no_rows: t.role_no_rows,
                too_many_rows: t.role_too_many_rows,
                summary: ConsoleTexts::role_summary,
                caution: t.with_approval_text,
                unchanged: t.row_has_role,
                changed: t.role_changed,
            },
        }
    }

    /// Makes the requests and returns the name of one, or only validates the rows.
    pub(super) async fn send(
        self,
        (v, login): (&Visit, &Login),
        rows: Vec<Row>,
        reason: String,
        validate_only: bool,
    ) -> Result<(String, Vec<RowCheck>), Failure> {
        // The three messages have the same fields, but no common type.
        macro_rules! call {
            ($message:ident, $convert:expr) => {{
                let request = $message {
                    rows: rows.iter().map($convert).collect(),
                    reason,
                    validate_only,
                    ..Default::default()
                };
                let made = v.call_as(&login.token, request).await?;
                (made.name, made.checks)
            }};
        }
        if self == Self::Roles {
            let (name, checks) = call!(CreateRoleRequestsRequest, |row| RoleRow {
                user_id: cell(row, 0),
                role: cell(row, 1),
            });
            let checks = checks.into_iter().map(|check| RowCheck {
                user: check.subject.unwrap_or_default(),
                refusal: check.refusal,
                address_shared: false,
            });
            return Ok((name, checks.collect()));
        }
        let (name, checks) = if self == Self::Addresses {
            call!(CreateEmailRequestsRequest, |row| EmailRow {
                user_id: cell(row, 0),
                email: cell(row, 1),
            })
        } else {
            call!(CreateStaffRequestsRequest, |row| StaffRow {
                user_id: cell(row, 0),
                change: Some(match self == Self::Joiners {
                    true => Change::Joiner(joiner(row)),
                    false => Change::LeavingDate(cell(row, 1)),
                }),
            })
        };
        let checks = checks.into_iter().map(|check| RowCheck {
            user: check.subject.unwrap_or_default(),
            refusal: check.refusal,
            address_shared: check.address_shared,
        });
        Ok((name, checks.collect()))
    }
}

pub(super) fn cell(row: &[String], column: usize) -> String {
    row.get(column).cloned().unwrap_or_default()
}

/// Reads a joiner's row: the id, the name, the address, the roles and the leaving date.
pub(super) fn joiner(row: &[String]) -> NewAccount {
    let roles = cell(row, 3);
    let roles = roles.split(|c: char| c.is_whitespace() || ",;，；、".contains(c));
    NewAccount {
        title: cell(row, 1),
        email: cell(row, 2),
        card: None,
        roles: roles
            .filter(|role| !role.is_empty())
            .map(str::to_owned)
            .collect(),
        leaving_date: cell(row, 4),
        key: None,
    }
}
