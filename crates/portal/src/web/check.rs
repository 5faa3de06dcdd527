//! Checks a submitted form, so that the person sees all of its errors at once.

use super::failure::Failure;
use super::fields::{self, FieldErrors};
use super::visit::Visit;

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
