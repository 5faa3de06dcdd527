//! Commands for participants, accounts and their logins.

pub mod account;
pub mod login;
pub mod method;
pub mod participant;
pub mod request;
mod reviewed;
pub mod revocation;
mod suspension;
pub mod token;

use proto::ErrorReason;

use crate::exit::Failure;

/// The parent resource of a list: one participant, or all of them.
fn parent(participant: Option<&str>) -> String {
    format!("participants/{}", participant.unwrap_or("-"))
}

/// Returns a response's notice, without its confirmation that the change is carried forward.
fn warning(notice: &str) -> &str {
    let built_in = texts::Languages::default();
    let languages = ["en", "zh-Hant"]
        .into_iter()
        .filter_map(|tag| built_in.find(tag));
    languages.fold(notice, |rest, language| {
        let usual = texts::ApiTexts::get(language).carried_forward;
        rest.strip_prefix(usual).unwrap_or(rest).trim_start()
    })
}

/// Adds the next step to a rejection that is about who may change an account.
fn with_next_step(failure: Failure) -> Failure {
    let next = match failure.known_reason() {
        Some(ErrorReason::LookedAfterByAdmins) => {
            "one of the firm's delegated administrators must do this, in the console\n    \
             list them:      tidemark account list --class da --participant ID\n    \
             create one:     tidemark account create participants/ID/delegatedAdmins/USER\n    \
             or load users:  tidemark account import FILE\n    \
             or load roles:  tidemark account import-roles FILE"
        }
        Some(ErrorReason::IssuerChoseEmail) => {
            "an operator who neither entered nor approved the address must issue the code: add \
             --as OPERATOR. If there is none, register a third operator:\n    \
             tidemark certificate issue operator/NAME --dir DIR\n    \
             tidemark caller register DIR/operators/NAME.pem --reason TEXT --as OPERATOR (run by \
             two operators)\n    \
             tidemark account issue-code USER --profile DIR/operators/NAME.profile.toml"
        }
        Some(ErrorReason::MakerIsChecker) => "another operator must approve it: add --as OPERATOR",
        Some(ErrorReason::NoEmail) => {
            "register an address: tidemark account set-email USER ADDRESS"
        }
        Some(_) | None => return failure,
    };
    failure.next(next)
}
