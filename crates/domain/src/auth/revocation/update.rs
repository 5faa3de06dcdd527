//! Applies `SetRevocationList`: a newer list replaces the one of the same key and partition.

use super::{
    BRANCH_BYTES_MAX, LINE_REVOKED_MAX, LISTS_MAX, LISTS_MAX_V1, List, ListSet, NAME_LETTERS_MAX,
    POINT_NAMES_MAX, REVOKED_MAX, REVOKED_MAX_V1, SERIAL_BYTES_MAX, SIGNER_ITEMS_MAX, Serial,
    StoredList, branch_lists,
};
use crate::apply::envelope::Actor;
use crate::apply::outcome::{Answer, Rejection};
use crate::apply::{Context, Effect};
use crate::audit::{Event, Kind, RepeatReason};
use crate::primitives::time::UnixMs;
use crate::state::State;

/// Stores a revocation list. It only removes access, so a paused main line accepts it too. On a
/// branch, it becomes a must-repeat item (accounts.md, "Administration").
pub(crate) fn set(state: &mut State, context: &Context<'_>, list: &List) -> Effect {
    let detail = format!(
        "number {} of {}, {} revoked, next update {}",
        list.number_text(),
        list.title(),
        list.serials.len(),
        list.next_update
    );
    let event = Event::new(Kind::RevocationListSet).detail(detail);
    if let Err(rejection) = may_set(state, context, list) {
        return Effect::rejected(rejection, event);
    }
    let mut list = list.clone();
    let previous = list.counterpart(state).and_then(|old| old.signer.as_ref());
    if let (Some(signer), Some(previous)) = (&mut list.signer, previous) {
        signer.inherit_anchors(previous);
    }
    // A newer full list includes the entries of the delta list.
    let delta = list
        .stored(state, true)
        .filter(|old| list.is_newer_than(old));
    if let Some(key) = delta.map(List::key) {
        state.revocations.remove(&key);
    }
    let carry = state.header.line.carry();
    state.revocations.set(StoredList { list, carry });
    Effect::done(Answer::Nothing, event.repeat(RepeatReason::RevocationList))
}

fn may_set(state: &State, context: &Context<'_>, list: &List) -> Result<(), Rejection> {
    let is_allowed = match context.actor {
        Actor::Operator(_) => true,
        // A node may set a list that it downloaded itself.
        Actor::Node(_) => state.rules().lets_nodes_set_revocation_lists(),
        Actor::FrontEnd(_) | Actor::BackEnd(_) | Actor::Script(_) => false,
    };
    if !is_allowed {
        return Err(Rejection::NotAllowed);
    }
    check_update(state, context.now, list)
}

/// Checks that the line would accept this list at `now`.
///
/// # Errors
/// `AlreadySo` if the same list is stored, `RevocationListOlder` if it is not newer than the stored
/// one, or `BadValues` for invalid dates or sizes, a revoked signer, or a missing base.
pub fn check_update(state: &State, now: UnixMs, list: &List) -> Result<(), Rejection> {
    match list.counterpart(state) {
        Some(stored) if stored == list => return Err(Rejection::AlreadySo),
        Some(stored) if list.signer.is_some() && has_same_content(list, stored) => {
            if !has_better_signer(state, now, list, stored) {
                return Err(Rejection::AlreadySo);
            }
        }
        Some(stored) if list.updates(stored) => {}
        Some(stored) if is_included_in(list, stored) => return Err(Rejection::AlreadySo),
        Some(stored) if !list.is_newer_than(stored) => {
            return Err(Rejection::RevocationListOlder {
                number: stored.number,
            });
        }
        Some(_) | None => {}
    }
    let problems = problems(state, now, list);
    if problems.is_empty() {
        return Ok(());
    }
    Err(Rejection::BadValues(problems))
}

/// Whether both are the same signed list, perhaps verified through different certificates.
fn has_same_content(list: &List, stored: &List) -> bool {
    list.full_number() == stored.full_number()
        && (list.this_update, list.next_update) == (stored.this_update, stored.next_update)
        && list.delta == stored.delta
        && list.serials == stored.serials
}

/// Whether setting a stored list again makes it apply to more certificates. Nothing else counts, or
/// two nodes with different certificates would replace each other's copy for ever.
fn has_better_signer(state: &State, now: UnixMs, list: &List, stored: &List) -> bool {
    let (Some(new), Some(old)) = (&list.signer, &stored.signer) else {
        return true;
    };
    let lists = ListSet::stored(state);
    new.adds_anchor_to(old)
        || (!lists.is_signer_valid(stored, now) && lists.is_signer_valid(list, now))
}

/// Whether `list` is a delta list that a newer full list has made redundant.
fn is_included_in(list: &List, full: &List) -> bool {
    let is_listed = |serial: &Serial| full.serials.binary_search(serial).is_ok();
    list.delta.is_some()
        && full.delta.is_none()
        && full.is_newer_than(list)
        && list.serials.iter().all(is_listed)
}

/// Describes each problem with the list. The messages are stored in the state for request
/// deduplication. Do not change those that release 0.1.0 can produce, or old logs would replay to
/// different digests.
fn problems(state: &State, now: UnixMs, list: &List) -> Vec<String> {
    let takes_large = state.rules().takes_large_revocation_lists();
    let mut problems = Vec::new();
    if list.next_update <= list.this_update || list.usable_until(state.policy()) <= now {
        problems.push(format!("its next update was due at {}", list.next_update));
    }
    if now.plus(state.policy().clock_skew_ms) < list.this_update {
        problems.push(format!("it is of a time to come: {}", list.this_update));
    }
    let lists_max = if takes_large { LISTS_MAX } else { LISTS_MAX_V1 };
    if state.revocations.get(&list.key()).is_none() && state.revocations.len() >= lists_max {
        problems.push(match takes_large {
            true => format!("the line already holds {LISTS_MAX} lists, which is the limit"),
            false => format!(
                "lists of {LISTS_MAX_V1} authorities are held, and there is no room for another's"
            ),
        });
    }
    let is_sorted = |serials: &[Serial]| serials.is_sorted_by(|one, next| one < next);
    let sorted = is_sorted(&list.serials) && is_sorted(&list.holds) && is_sorted(list.removed());
    let canonical =
        |serial: &Serial| serial.0.len() <= SERIAL_BYTES_MAX && serial.0.first() != Some(&0);
    if !sorted || !list.serials.iter().chain(&list.long_number).all(canonical) {
        problems.push(format!(
            "its serial numbers have at most {SERIAL_BYTES_MAX} bytes, and are in order"
        ));
    }
    problems.extend(match takes_large {
        true => size_problem(state, list),
        false => size_problem_v1(state, list),
    });
    if list.issuer.name.chars().count() > NAME_LETTERS_MAX {
        problems.push(format!(
            "its issuer's name has at most {NAME_LETTERS_MAX} letters"
        ));
    }
    if list.partition.as_ref().is_some_and(|partition| {
        partition.names.len() > POINT_NAMES_MAX
            || partition.label.chars().count() > NAME_LETTERS_MAX
    }) {
        problems.push(format!(
            "its distribution point has more than {POINT_NAMES_MAX} names, or too long a label"
        ));
    }
    problems.extend(signer_problem(state, now, list));
    if let Some(base) = list.base_number_text().filter(|_| list.lacks_base(state)) {
        problems.push(format!(
            "it is a delta list, and needs the full list number {base} or later, signed with the \
             same key; set that list first"
        ));
    }
    problems
}

fn signer_problem(state: &State, now: UnixMs, list: &List) -> Option<String> {
    let signer = list.signer.as_ref()?;
    if signer.anchors.len().max(signer.chain.len()) > SIGNER_ITEMS_MAX {
        return Some(format!(
            "its signer has more than {SIGNER_ITEMS_MAX} trust anchors or certificates"
        ));
    }
    (!ListSet::stored(state).is_signer_valid(list, now)).then(|| {
        "its signer, or a CA above it, is revoked or expired; append the new certificate, or get \
         another list"
            .to_owned()
    })
}

fn size_problem_v1(state: &State, list: &List) -> Option<String> {
    let others = branch_lists(state).filter(|other| other.issuer.id != list.issuer.id);
    let others: usize = others.map(|other| other.serials.len()).sum();
    (list.serials.len() + others > REVOKED_MAX_V1).then(|| {
        format!(
            "it revokes at most {REVOKED_MAX_V1} certificates, on a branch together with the \
             others that were set there"
        )
    })
}

fn size_problem(state: &State, list: &List) -> Option<String> {
    let key = list.key();
    let stays = |other: &&List| other.key() != key;
    let (count, bytes) = (list.serials.len(), list.encoded_size());
    if count > REVOKED_MAX || bytes > BRANCH_BYTES_MAX {
        return Some(format!(
            "it has {count} entries in {bytes} bytes, and the limits are {REVOKED_MAX} entries and \
             {BRANCH_BYTES_MAX} bytes; ask the authority for partitioned lists"
        ));
    }
    let on_branch: usize = branch_lists(state)
        .filter(stays)
        .map(List::encoded_size)
        .sum();
    if bytes + on_branch > BRANCH_BYTES_MAX {
        return Some(format!(
            "the lists set on this branch would exceed {BRANCH_BYTES_MAX} bytes; set it on the \
             main line, whose revocations apply on the branch too"
        ));
    }
    let others = state.revocations().filter(stays);
    let on_line: usize = others.map(|other| other.serials.len()).sum();
    (count + on_line > LINE_REVOKED_MAX).then(|| {
        format!(
            "all lists together would exceed {LINE_REVOKED_MAX} entries; ask the authorities for \
             lists without expired certificates"
        )
    })
}
