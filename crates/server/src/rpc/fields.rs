//! Validation of request fields that several services share.

use domain::directory::account::login_name::{LoginName, NameResolver};
use domain::directory::account::{Class, TITLE_BYTES_MAX};
use domain::{AccountId, ParticipantId, State, UnixMs};
use prost_types::{FieldMask, Timestamp};

use crate::convert::status::{Field, Refusal};
use crate::convert::{self, AccountName};
use crate::edge::request::check_display_text;
use crate::rpc::scope::AdminScope;

/// Parses a field that names an existing account, by its user id or a login name. Returns `None` if
/// the text can be neither.
pub(crate) fn read_user(text: &str) -> Option<LoginName> {
    LoginName::parse(&typed_text::identifier(text)).ok()
}

/// Resolves a filter's user id or login name. Returns `None` if the text names nobody.
pub(crate) fn resolve_user(
    state: &State,
    firm: Option<&ParticipantId>,
    text: &str,
) -> Result<Option<AccountId>, Refusal> {
    let resolved = read_user(text).map(|user| user.resolve(state, firm));
    Ok(resolved.transpose()?.flatten())
}

/// Prepares to resolve the user ids and login names in the rows of an upload or an import.
pub(crate) fn row_resolver<'a>(
    state: &'a State,
    firm: Option<&'a ParticipantId>,
    texts: impl Iterator<Item = impl AsRef<str>>,
) -> NameResolver<'a> {
    let names = Vec::from_iter(texts.filter_map(|text| read_user(text.as_ref())));
    NameResolver::new(state, firm, &names)
}

/// The resource name of an existing account, which may end in a login name in place of the user id.
pub(crate) struct AccountPath {
    participant: ParticipantId,
    class: Class,
    user: LoginName,
}

impl AccountPath {
    /// # Errors
    /// `MALFORMED_NAME`.
    pub(crate) fn parse(text: &str) -> Result<Self, Refusal> {
        let (participant, class, user) = convert::split_account_name(text, read_user)?;
        Ok(Self {
            participant,
            class,
            user,
        })
    }

    /// Returns the resource name with the user id. Returns `None` for a login name that is unknown,
    /// or that belongs to another firm than the caller's.
    ///
    /// # Errors
    /// `AMBIGUOUS_NAME`.
    pub(crate) fn resolve(
        self,
        state: &State,
        scope: &AdminScope,
    ) -> Result<Option<AccountName>, Refusal> {
        let id = self.user.resolve(state, scope.firm())?;
        Ok(id.map(|id| AccountName {
            id,
            participant: self.participant,
            class: self.class,
        }))
    }
}

/// Rejects an update mask that names a field outside `known`. An empty mask selects only `title`,
/// whatever is added later: an older client would reset the fields that it does not know.
pub(crate) fn read_mask(mask: Option<&FieldMask>, known: &[&str]) -> Result<(), Refusal> {
    let paths = mask.map(|mask| mask.paths.as_slice()).unwrap_or_default();
    if paths.iter().all(|path| known.contains(&path.as_str())) {
        return Ok(());
    }
    let should_be = format!("limited to these fields: {}", known.join(", "));
    Err(Refusal::malformed(Field::Other("update_mask"), &should_be))
}

pub(crate) fn read_optional_time(
    at: Option<&Timestamp>,
    field: &'static str,
) -> Result<Option<UnixMs>, Refusal> {
    let malformed = || Refusal::malformed(Field::Other(field), "a time after 1970");
    at.map(|at| convert::read_time(at).ok_or_else(malformed))
        .transpose()
}

/// Trims and validates the display name of a person or participant.
pub(crate) fn read_title(title: &str) -> Result<String, Refusal> {
    let title = title.trim();
    if title.is_empty() || title.len() > TITLE_BYTES_MAX {
        let should_be = format!("1 to {TITLE_BYTES_MAX} bytes");
        return Err(Refusal::malformed(Field::Other("title"), &should_be));
    }
    check_display_text("title", title)?;
    Ok(title.to_owned())
}
