//! Checks a submitted form, so that the person sees all of its errors at once, each beside its field.

use super::failure::Failure;
use super::fields::{self, FieldError, FieldErrors};
use super::layout::Tone;
use super::visit::Visit;

/// The errors of the last submission, as the macros of `forms.html` read them.
impl Visit {
    fn field_errors(&self) -> &[FieldError] {
        self.notice().map_or(&[], |notice| &notice.fields)
    }

    /// Returns the error to show beside a field; empty if it has none.
    pub(crate) fn error(&self, name: &str) -> &str {
        let found = self.field_errors().iter().find(|error| error.field == name);
        found.map_or("", |error| &error.text)
    }

    pub(crate) fn has_field_errors(&self) -> bool {
        !self.field_errors().is_empty()
    }

    /// Whether the page follows a refusal.
    pub(crate) fn was_refused(&self) -> bool {
        self.notice().is_some_and(|notice| notice.tone == Tone::Bad)
    }

    pub(crate) fn has_first_error(&self, name: &str) -> bool {
        let first = self.field_errors().first();
        first.is_some_and(|error| error.field == name)
    }

    /// Returns the cluster's reference if it belongs beside this field, and otherwise nothing.
    pub(crate) fn error_reference(&self, name: &str) -> &str {
        let notice = self.notice().filter(|_| self.has_first_error(name));
        notice.map_or("", |notice| &notice.reference)
    }
}

/// Collects the errors of the submitted form. Check the fields in the order of the page.
pub(crate) struct FormCheck<'a> {
    visit: &'a Visit,
    errors: FieldErrors,
}

impl<'a> FormCheck<'a> {
    pub(crate) fn new(visit: &'a Visit) -> Self {
        let errors = FieldErrors::default();
        Self { visit, errors }
    }

    /// Returns a field, and records an error if it is blank. Spaces count in a password.
    pub(crate) fn required(&mut self, field: &str) -> String {
        let value = self.visit.field(field);
        let is_filled = match field.ends_with("password") {
            true => !value.is_empty(),
            false => !value.trim().is_empty(),
        };
        let text = fields::missing(self.visit.common(), field);
        self.ensure(is_filled, field, text);
        value.to_owned()
    }

    /// Records an error unless `is_valid`. The text should say what is allowed.
    pub(crate) fn ensure(&mut self, is_valid: bool, field: &str, text: &str) {
        if !is_valid {
            self.errors.add(field, text);
        }
    }

    /// Fails if any field has an error.
    pub(crate) fn finish(self) -> Result<(), Failure> {
        match self.errors.is_empty() {
            true => Ok(()),
            false => Err(Failure::Fields(self.errors)),
        }
    }
}
