//! Administration of accounts and participants, and their mail.

pub(crate) mod administration;
pub(crate) mod granting_access;
pub(crate) mod lists;
pub(crate) mod moving_in;
pub(crate) mod notices;
pub(crate) mod participants;
pub(crate) mod reminders;
pub(crate) mod roles;
