//! Reads the names, statuses and expiries in a table of people that another system has exported.
//!
//! The operators' import and the console's upload of joiners both use it, so they agree on who is
//! active. It knows the exports of Active Directory, Entra, Okta, Auth0 and Google Workspace.

mod expiry;
mod headers;
mod names;
mod status;

pub use expiry::{Clock, Expiry};
pub use headers::{STATUS_COLUMNS, STATUS_COUNT, column, flag, is_status_column, may_be_status};
pub use names::{
    NAME_STAND_INS, clear_login_as_address, directory_fallbacks, is_provider_id, partner,
    provider_fallbacks, remove_apostrophes, whole_name,
};
pub use status::{
    Cause, Status, StatusCells, StatusReader, StatusReview, UNKNOWN_STATUS, parse_flag,
};

/// Whether the text is like `1.23457E+15`, as spreadsheets save a long number.
#[must_use]
pub fn is_scientific_notation(text: &str) -> bool {
    text.contains('+') && text.replace(',', ".").parse::<f64>().is_ok() && !text.starts_with('+')
}
