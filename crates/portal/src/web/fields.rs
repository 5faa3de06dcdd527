//! Errors that belong to one form field.
//!
//! Each appears once. The macros of `forms.html` show it beside its field, and focus the first such
//! field. The layout shows it at the top only if the page does not have the field.

use proto::{ErrorReason, RequestField};
use serde::{Deserialize, Serialize};

use crate::i18n::{CommonTexts, Language};

/// These limits keep a form's errors small enough for a cookie.
const ERRORS_MAX: usize = 5;
const TEXT_BYTES_MAX: usize = 240;

/// One field's error, in the visitor's language.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct FieldError {
    /// The field's name, which is also its HTML id.
    pub(crate) field: String,
    pub(crate) text: String,
}

/// The errors of one submitted form, at most one per field.
#[derive(Debug, Clone, Default)]
pub struct FieldErrors {
    pub(super) errors: Vec<FieldError>,
    /// The cluster's reference, if it rejected a field.
    pub(super) reference: String,
}

impl FieldErrors {
    /// Adds an error, unless the field already has one.
    pub(crate) fn add(&mut self, field: &str, text: &str) {
        if self.errors.len() >= ERRORS_MAX || self.errors.iter().any(|one| one.field == field) {
            return;
        }
        let fits = |(at, letter): &(usize, char)| at + letter.len_utf8() <= TEXT_BYTES_MAX;
        // The cluster's messages begin in lower case.
        let letters = text.char_indices().take_while(fits);
        let letters = letters.map(|(at, letter)| match at {
            0 => letter.to_ascii_uppercase(),
            _ => letter,
        });
        self.errors.push(FieldError {
            field: field.to_owned(),
            text: letters.collect(),
        });
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.errors.is_empty()
    }
}

/// Returns the error for a field that was left blank.
pub(super) fn missing(texts: &CommonTexts, field: &str) -> &'static str {
    match field {
        "user_id" => texts.enter_user_id,
        "password" | "card_password" | "current_password" => texts.enter_password,
        "new_password" => texts.enter_new_password,
        "repeat_password" => texts.enter_password_again,
        "code" | "activation_code" | "second_half" | "recovery_code" => texts.enter_code,
        "title" => texts.enter_name,
        "email" => texts.enter_email,
        "reason" => texts.enter_reason,
        _ => texts.incomplete,
    }
}

/// Returns the form field that the cluster rejected, and a text that says what is allowed.
pub(super) fn rejected(error: &client::Error, language: Language) -> Option<(&str, String)> {
    let texts = CommonTexts::get(language);
    let (field, text) = match error.known_reason() {
        // A form's user id becomes part of the account's resource name.
        Some(ErrorReason::Malformed(RequestField::UserId | RequestField::Name)) => {
            ("user_id", texts.bad_user_id)
        }
        Some(ErrorReason::AccountExists | ErrorReason::IdUsedBefore) => ("user_id", texts.id_taken),
        Some(ErrorReason::Malformed(RequestField::Email)) => ("email", texts.bad_email),
        Some(ErrorReason::Malformed(RequestField::LeavingDate)) => {
            ("leaving_date", texts.bad_leaving_date)
        }
        Some(ErrorReason::Malformed(RequestField::Title)) => ("title", texts.bad_name),
        Some(ErrorReason::Malformed(RequestField::Reason)) => ("reason", texts.bad_reason),
        Some(ErrorReason::Malformed(RequestField::Password)) => {
            ("password", texts.password_too_long)
        }
        Some(ErrorReason::Malformed(RequestField::CardPassword)) => {
            ("card_password", texts.password_too_long)
        }
        Some(ErrorReason::Malformed(RequestField::CurrentPassword)) => {
            ("current_password", texts.password_too_long)
        }
        Some(reason) if reason.is_weak_password() => {
            return Some((
                "new_password",
                crate::i18n::cluster_refusal(language, error),
            ));
        }
        _ => return None,
    };
    Some((field, text.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_field_keeps_its_first_error_and_errors_are_limited_in_number_and_size() {
        let mut errors = FieldErrors::default();
        errors.add("a", "first");
        for field in ["a", "b", "c", "d", "e", "f"] {
            errors.add(field, &"長".repeat(500));
        }
        assert_eq!(errors.errors.len(), ERRORS_MAX);
        assert_eq!(errors.errors[0].text, "First");
        assert_eq!(errors.errors[1].text.len(), TEXT_BYTES_MAX);
    }
}
