//! Composes the mails that carry a code.

use domain::UnixMs;
use domain::auth::initiation::RequiredProof;
use domain::directory::account::SetUp;
use texts::MailTexts;

use super::{MailContext, time};

/// Names the other proofs that a person needs with an activation code.
pub(super) fn activation_advice(t: &MailTexts, proof: RequiredProof, set_up: SetUp) -> String {
    let advice = match proof {
        RequiredProof::Card => t.needs_card,
        RequiredProof::IssuedHalf => t.needs_second_code,
        RequiredProof::CurrentPassword => t.needs_password,
    };
    // A password reset keeps the authenticators.
    match set_up == SetUp::Password {
        true => t.language.sentences(&[advice, t.needs_otp]),
        false => advice.to_owned(),
    }
}

pub(super) fn text(
    t: &MailTexts,
    (purpose, advice): (&str, &str),
    (code, expiry): (&str, UnixMs),
    context: &MailContext,
) -> String {
    let (reference, support) = (context.entry.to_string(), context.support(t.language));
    let until = time::readable(t.language, &context.zone, expiry);
    t.code(advice, code, purpose, &reference, &support, &until)
}
