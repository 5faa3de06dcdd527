//! Traditional Chinese texts for the errors that end users see.

use credential::password::rules;
use proto::{ErrorReason, RequestField};

/// The Traditional Chinese message for each error reason. The English text is canonical (R12).
const CHINESE: &[(ErrorReason, &str)] = &[
    (
        ErrorReason::CredentialsRejected,
        "用戶識別碼、密碼或驗證碼不正確。每個驗證碼只可使用一次；如剛已使用，請等候下一個",
    ),
    (ErrorReason::TokenExpired, "登入已結束，請重新登入"),
    (ErrorReason::SessionClosed, "服務現已關閉"),
    (ErrorReason::BranchOpen, "服務現已關閉"),
    (ErrorReason::CentreNotServing, "現由另一數據中心提供服務"),
    (ErrorReason::RateLimited, "嘗試次數過多，請稍後再試"),
    (ErrorReason::TooMany, BUSY),
    (ErrorReason::HashingQueueFull, BUSY),
    (ErrorReason::NoLeader, BUSY),
    (ErrorReason::SecondaryUnreachable, BUSY),
    (ErrorReason::CentreChanging, BUSY),
    (ErrorReason::ClockOff, BUSY),
    (ErrorReason::NodeStopping, BUSY),
    (ErrorReason::OutcomeUnknown, "未能確定結果，請稍後再試"),
    (ErrorReason::InitiationRequired, "請先設定密碼及驗證器"),
    (ErrorReason::AlreadyInitiated, "密碼及驗證器已經設定"),
    (ErrorReason::InitiationDenied, "本節不可設定雙重身份驗證"),
    (
        ErrorReason::MethodOff,
        "此登入方式已停用，請使用另一登入方式",
    ),
    (
        ErrorReason::RevocationListOverdue,
        "此聰明卡發行機構的撤銷清單已過期，其聰明卡暫時不能登入；請使用雙重身份驗證登入",
    ),
    (ErrorReason::NotEnrolled, "參與者並未登記參加本節"),
    (
        ErrorReason::ParticipantSuspended,
        "參與者已被暫停，恢復前其人員均不能登入",
    ),
    (
        ErrorReason::DrillLoginOnly,
        "此為演習網站，只可登入及登出；其他功能請使用正式網站",
    ),
    (ErrorReason::WrongPortal, "此帳戶須使用另一入口"),
    (
        ErrorReason::EmailJustChanged,
        "電郵地址剛更改，暫不發送驗證碼",
    ),
    (
        ErrorReason::StepUpRequired,
        "請先以現有的驗證碼、通行密鑰或聰明卡驗證",
    ),
    (
        ErrorReason::PasskeysOff,
        "本服務不提供通行密鑰，請使用驗證器應用程式或電郵驗證碼",
    ),
    (
        ErrorReason::PasskeyOnBranch,
        "本節的變更不獲保留，你的裝置會留下一個失效的通行密鑰，因此本節不可新增通行密鑰。請待主數據中心恢復服務後（通常為下一個營業日）再新增；現有的通行密鑰仍可使用",
    ),
    (
        ErrorReason::PasskeyNotAllowed,
        "此裝置並非認可型號，或未能證明其型號；請使用認可的安全密鑰，並允許瀏覽器提供其品牌及型號。請從裝置刪除未獲接納的通行密鑰",
    ),
    (
        ErrorReason::PasskeyNeedsSecondHalf,
        "你的帳戶須使用通行密鑰或聰明卡，單憑密碼或驗證碼不能新增通行密鑰；請輸入由管理員或支援人員提供且仍然有效的口頭驗證碼，或以現有的通行密鑰或聰明卡確認",
    ),
    (
        ErrorReason::PasskeyInvalid,
        "未能驗證新的通行密鑰，請再試一次或改用其他裝置",
    ),
    (
        ErrorReason::Malformed(RequestField::Passkey),
        "未能讀取通行密鑰的回應，請再試一次或改用其他瀏覽器",
    ),
    (
        ErrorReason::PhishingResistantRequired,
        "驗證碼可被仿冒網站騙取，因此這裏須使用通行密鑰或聰明卡；如兩者皆無，請向管理員或支援人員索取口頭驗證碼，以新增通行密鑰",
    ),
    (
        ErrorReason::PasswordRequired,
        "只有會核對 PIN 碼、指紋或面容的通行密鑰才可代替密碼；請連同密碼再試一次",
    ),
    (
        ErrorReason::AuthenticatorExists,
        "此通行密鑰已經登記，或帳戶已透過電郵收取驗證碼；請直接使用，或新增其他驗證器",
    ),
    (
        ErrorReason::LastAuthenticator,
        "移除此驗證器後你將無法登入，請先新增替代的驗證器。使用後備數據中心期間新增的驗證器其後會被捨棄，因此不計算在內。如裝置被盜，請要求管理員將其撤銷",
    ),
    (
        ErrorReason::NoSuchAuthenticator,
        "帳戶沒有此驗證器，或已被移除；請重新查看驗證器清單",
    ),
    (
        ErrorReason::RecoveryCodesOff,
        "本服務不提供復原碼；如遺失驗證器，請使用其他驗證器，或請管理員重設",
    ),
    (
        ErrorReason::AccessOnHold,
        "此權限曾被取消，現正等候操作員覆核。如你有其他驗證器，請改用它登入，或聯絡管理員",
    ),
    (
        ErrorReason::RecoveryOnBranch,
        "本節的變更不獲保留，已使用的復原碼會再次生效，因此本節不可使用或建立復原碼。你的復原碼未被使用。請待主數據中心恢復服務後（通常為下一個營業日）再試；在此之前，請使用其他驗證器，或請管理員重設",
    ),
    (
        ErrorReason::PasswordResetRefused,
        "你現時不能自行重設密碼：服務或本節不提供此功能，或帳戶已暫停、待覆核、正在重設，或剛更改電郵地址。請聯絡管理員重設",
    ),
    (ErrorReason::ProcedureEnded, START_AGAIN),
    (ErrorReason::AlreadyDone, START_AGAIN),
    (ErrorReason::LineChanged, START_AGAIN),
];

pub(super) const PASSWORD_REFUSED: &str = "此密碼最近曾經使用，或曾被報告遺失或外洩，請另選密碼";
const BUSY: &str = "系統繁忙，請稍後再試";
const START_AGAIN: &str = "請重新開始";

/// Returns the Chinese message for a broken password rule (S18).
pub(super) fn password_rule(refusal: rules::Refusal) -> String {
    match refusal {
        rules::Refusal::TooShort { min } => return format!("密碼太短，請使用最少 {min} 個字元"),
        rules::Refusal::Common => "此密碼過於常見，請另選密碼",
        rules::Refusal::Breached => "此密碼曾外洩，請另選密碼",
        rules::Refusal::UserId => "密碼不可包含用戶識別碼，請另選密碼",
        rules::Refusal::ParticipantId => "密碼不可包含參與者識別碼，請另選密碼",
        rules::Refusal::Email => "密碼不可包含電郵地址，請另選密碼",
    }
    .to_owned()
}

/// Returns the Chinese message for a reason, or `None` if it has only an English one.
pub(super) fn chinese(reason: ErrorReason) -> Option<&'static str> {
    let found = CHINESE.iter().find(|(known, _)| *known == reason);
    found.map(|(_, text)| *text)
}

#[cfg(test)]
pub(super) fn reasons() -> impl Iterator<Item = &'static str> {
    CHINESE.iter().map(|(reason, _)| reason.as_str())
}
