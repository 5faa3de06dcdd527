//! Describes an import that needs another operator's approval.

use domain::access::approval::{Act, tally};

use crate::commands::directory::account::args::{Import, ImportRoles};
use crate::commands::signing::{file_flag, progress};

pub(super) fn for_accounts(flags: &Import, act: &Act, count: (u32, u32)) -> String {
    let has_options = flags.participant.is_some()
        || !flags.column.is_empty()
        || flags.passkey_rp_id.is_some()
        || flags.realm_roles.is_some()
        || !flags.map_role.is_empty()
        || !flags.exclude.is_empty()
        || flags.encoding.is_some()
        || flags.sheet.is_some()
        || flags.participants_sheet.is_some()
        || flags.skip_imported;
    if has_options {
        return repeat_whole(act, count);
    }
    let files = std::iter::once(&flags.accounts).chain(&flags.participants);
    let files: Vec<String> = files.map(|path| file_flag(path)).collect();
    progress(act, count, &files)
}

pub(super) fn for_roles(flags: &ImportRoles, act: &Act, count: (u32, u32)) -> String {
    if flags.encoding.is_some() || flags.sheet.is_some() {
        return repeat_whole(act, count);
    }
    progress(act, count, &[file_flag(&flags.file)])
}

/// `approval sign` reads files in the default way, so it would get other rows.
fn repeat_whole(act: &Act, (have, need): (u32, u32)) -> String {
    format!(
        "{}; nothing is changed yet\nnext: within 25 minutes, another operator (--as NAME) repeats \
         this command, whose id is {}",
        tally(have, need),
        act.id()
    )
}
