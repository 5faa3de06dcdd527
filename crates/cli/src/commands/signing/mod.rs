//! Reports a count of approvals, and the command with which the next operator signs.
//!
//! Every command that takes two operators uses this module, and `approval` runs those commands. So
//! this module must not import `approval`.

pub mod args;
pub(crate) mod flags;

use domain::access::approval::{Act, tally};

use self::flags::Requirements;
pub(crate) use self::flags::{file_flag, quoted};
use crate::exit::Failure;
use crate::render::Output;

/// Describes the count after an approval of `act`. `known` has the flags of `approval sign` that do
/// not follow from the operation, each as one word.
pub(crate) fn progress(act: &Act, (have, need): (u32, u32), known: &[String]) -> String {
    let count = tally(have, need);
    if have >= need {
        return format!("done, {count}");
    }
    crate::operator::protection::note_awaits_approval();
    let needs = Requirements::for_act(act);
    let check_first = needs.check_first.as_ref();
    let check_first = check_first.map(|fact| format!(" checks that {fact}, and"));
    // A promotion's first approval does leave the nodes frozen.
    let is_promotion = matches!(act, Act::Promotion(_));
    let verb = if is_promotion { "promoted" } else { "changed" };
    format!(
        "{count}; nothing is {verb} yet\nnext: within 25 minutes, another operator (--as NAME){} \
         repeats this command, or runs:\n  {}",
        check_first.unwrap_or_default(),
        needs.command(&act.id(), known)
    )
}

/// Prints the count as the command's result.
pub(crate) fn approved_with(
    output: Output,
    what: &str,
    act: &Act,
    (have, need): (u32, u32),
    known: &[String],
) -> Result<(), Failure> {
    let document = serde_json::json!({
        "approved": what, "approvals": have, "needed": need, "done": have >= need,
        "approval_id": act.id(),
    });
    output.data(&document, || {
        format!("{what}: {}", progress(act, (have, need), known))
    })
}

/// As `approved_with`, if the operation's arguments are all that the next operator needs.
pub(crate) fn approved(
    output: Output,
    what: &str,
    act: &Act,
    count: (u32, u32),
) -> Result<(), Failure> {
    approved_with(output, what, act, count, &[])
}
