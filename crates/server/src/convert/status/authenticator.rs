//! Builds the gRPC errors that concern authenticators, passkeys and recovery codes.

use domain::audit::RepeatReason;
use domain::auth::authenticator::AUTHENTICATORS_MAX;
use proto::ErrorReason;

use super::spec::ErrorSpec;
use crate::convert::account_hold::change_kind;

/// The caller chooses the origin, and a status must fit in the response headers.
const ORIGIN_CHARS_MAX: usize = 128;

pub(super) fn on_hold(reason: RepeatReason) -> ErrorSpec {
    ErrorSpec::precondition(
        ErrorReason::AccessOnHold,
        "this access was removed, and is on hold until the institution's operators decide; \
         contact your administrator, or if only one authenticator was removed, use another",
    )
    .about("account")
    .with("change_kind", change_kind(reason))
}

pub(super) fn passkeys_off() -> ErrorSpec {
    ErrorSpec::precondition(
        ErrorReason::PasskeysOff,
        "this service does not offer passkeys; use an authenticator app or e-mailed codes. \
         Operators can offer them with a [passkeys] table in the policy",
    )
}

pub(super) fn passkey_on_branch() -> ErrorSpec {
    ErrorSpec::precondition(
        ErrorReason::PasskeyOnBranch,
        "a passkey cannot be added in this session: its changes are discarded at the rollover, so \
         your device would keep a passkey that no longer works. Add it once the primary data \
         centre serves again, usually on the next business day. Existing passkeys work now",
    )
    .about("session")
}

pub(super) fn passkey_not_allowed() -> ErrorSpec {
    ErrorSpec::precondition(
        ErrorReason::PasskeyNotAllowed,
        "this device is not an approved model, or did not prove its model; use an approved \
         security key, and let the browser share its make and model. Delete the unused passkey \
         from the device",
    )
}

pub(super) fn needs_second_half() -> ErrorSpec {
    ErrorSpec::precondition(
        ErrorReason::PasskeyNeedsSecondHalf,
        "your account requires a passkey or a smartcard, so a password or a code is not enough to \
         add a passkey; enter a current spoken code from your administrator or support, or \
         confirm with an existing passkey or smartcard",
    )
    .about("account")
}

pub(super) fn phishing_resistant_required() -> ErrorSpec {
    ErrorSpec::precondition(
        ErrorReason::PhishingResistantRequired,
        "a passkey or a smartcard is required here, because a code can be phished; \
         use one of those, or ask your administrator or support for a spoken code to add a passkey",
    )
    .about("account")
}

pub(super) fn password_required() -> ErrorSpec {
    ErrorSpec::precondition(
        ErrorReason::PasswordRequired,
        "your password is needed too: only a passkey that checks your PIN, fingerprint or face can \
         replace it. Try again with your password",
    )
}

pub(super) fn exists() -> ErrorSpec {
    ErrorSpec::new(
        ErrorReason::AuthenticatorExists,
        "this passkey is already registered, or the account already receives codes by e-mail; use \
         it, or add a different authenticator",
    )
}

pub(super) fn limit() -> ErrorSpec {
    let message =
        format!("an account holds at most {AUTHENTICATORS_MAX} authenticators; remove one first");
    ErrorSpec::precondition(ErrorReason::AuthenticatorLimit, message)
        .about("account")
        .in_chinese(Some(format!(
            "每個帳戶最多可有 {AUTHENTICATORS_MAX} 個驗證器，請先移除其中一個"
        )))
}

pub(super) fn last() -> ErrorSpec {
    ErrorSpec::precondition(
        ErrorReason::LastAuthenticator,
        "you could not log in without this authenticator; add its replacement first. One that is \
         added during a session at the secondary data centre does not count, because it is \
         discarded afterwards. If the device was stolen, ask your administrator to revoke it",
    )
    .about("account")
}

pub(super) fn absent() -> ErrorSpec {
    ErrorSpec::new(
        ErrorReason::NoSuchAuthenticator,
        "the account has no authenticator with this id, and nothing was changed; list its \
         authenticators to check the id, or whether it was already removed",
    )
}

pub(super) fn recovery_codes_off() -> ErrorSpec {
    ErrorSpec::precondition(
        ErrorReason::RecoveryCodesOff,
        "this service does not offer recovery codes; if you have lost an authenticator, use \
         another one, or ask your administrator for a reset",
    )
}

pub(super) fn recovery_on_branch() -> ErrorSpec {
    ErrorSpec::precondition(
        ErrorReason::RecoveryOnBranch,
        "recovery codes cannot be used or created in this session: its changes are discarded at \
         the rollover, so a spent code would work again. No code was spent. Try again once the \
         primary data centre serves again, usually on the next business day; until then, use \
         another authenticator, or ask your administrator for a reset",
    )
    .about("session")
}

pub(super) fn password_reset_refused() -> ErrorSpec {
    ErrorSpec::precondition(
        ErrorReason::PasswordResetRefused,
        "you cannot reset your own password now: the service or this session does not offer it, \
         your account is suspended, on hold or being reset, or its e-mail address has just \
         changed; ask your administrator for a reset",
    )
}

pub(super) fn password_refused() -> ErrorSpec {
    ErrorSpec::invalid(
        ErrorReason::PasswordBlocked,
        "new_password",
        "the password was used recently, or was reported as lost or known to somebody else: \
         choose another",
    )
    .in_chinese(Some(super::words::PASSWORD_REFUSED.to_owned()))
}

pub(super) fn origin_refused(origin: &str) -> ErrorSpec {
    let printable = |c: char| if c.is_ascii_graphic() { c } else { '?' };
    let shown = origin.chars().take(ORIGIN_CHARS_MAX);
    let origin: String = shown.map(printable).collect();
    let message = format!(
        "passkeys do not work at {origin}; use the usual login page. If this is one of the \
         service's portals, operators must add it to passkeys.origins in the policy, and it must \
         be at or below passkeys.rp_id"
    );
    ErrorSpec::precondition(ErrorReason::PasskeyOriginRefused, message)
        .in_chinese(Some(format!(
            "通行密鑰不能在 {origin} 使用，請使用正式登入頁面。如這是本服務的入口，操作員須將其加入政策的 passkeys.origins"
        )))
        .with("origin", origin)
}

pub(super) fn passkey_invalid(why: &str) -> ErrorSpec {
    let message =
        format!("the new passkey could not be verified: {why}; try again, or use another device");
    ErrorSpec::invalid(ErrorReason::PasskeyInvalid, "new_passkey", message)
}
