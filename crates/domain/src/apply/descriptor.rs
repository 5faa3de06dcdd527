//! The properties that every command declares, in a `descriptor` method beside its definition.

use crate::audit::Kind;
use crate::auth::factor::Ciphertext;
pub(crate) use crate::removal::declare::Removes;

/// Everything that `apply` needs to know about a command before it calls the handler.
pub(crate) struct Descriptor<'a> {
    /// Its name in deduplication records. It is stored, so never change it.
    pub(crate) method: &'static str,
    /// Its audit kind if it is rejected.
    pub(crate) kind: Kind,
    /// Whose access it can remove (I13).
    pub(crate) removes: Removes<'a>,
    /// The encrypted values that it would add to the state. Their keys must not be retired.
    pub(crate) encrypted: Vec<&'a Ciphertext>,
}

/// A descriptor that has yet to state its encrypted values. No property has a default, so a command
/// that omits one does not compile.
pub(crate) struct PartialDescriptor<'a>(Descriptor<'a>);

pub(crate) fn declare<'a>(
    method: &'static str,
    kind: Kind,
    removes: Removes<'a>,
) -> PartialDescriptor<'a> {
    PartialDescriptor(Descriptor {
        method,
        kind,
        removes,
        encrypted: Vec::new(),
    })
}

impl<'a> PartialDescriptor<'a> {
    /// The command holds no encrypted value.
    pub(crate) fn plain(self) -> Descriptor<'a> {
        self.0
    }

    pub(crate) fn encrypted(
        mut self,
        values: impl IntoIterator<Item = &'a Ciphertext>,
    ) -> Descriptor<'a> {
        self.0.encrypted.extend(values);
        self.0
    }
}
