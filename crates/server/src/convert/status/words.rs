//! Traditional Chinese texts for the errors that end users see.

use credential::password::rules;

/// The Traditional Chinese message for each error reason. The English text is canonical (R12).
const CHINESE: &[(&str, &str)] = &[
    (
        "CREDENTIALS_REJECTED",
        "用戶識別碼、密碼或驗證碼不正確。每個驗證碼只可使用一次；如剛已使用，請等候下一個",
    ),
    ("TOKEN_EXPIRED", "登入已結束，請重新登入"),
    ("SESSION_CLOSED", "服務現已關閉"),
    ("BRANCH_OPEN", "服務現已關閉"),
    ("CENTRE_NOT_SERVING", "現由另一數據中心提供服務"),
    ("RATE_LIMITED", "嘗試次數過多，請稍後再試"),
    ("TOO_MANY", BUSY),
    ("HASHING_QUEUE_FULL", BUSY),
    ("NO_LEADER", BUSY),
    ("SECONDARY_UNREACHABLE", BUSY),
    ("CENTRE_CHANGING", BUSY),
    ("CLOCK_OFF", BUSY),
    ("NODE_STOPPING", BUSY),
    ("OUTCOME_UNKNOWN", "未能確定結果，請稍後再試"),
    ("INITIATION_REQUIRED", "請先設定密碼及一次性密碼"),
    ("ALREADY_INITIATED", "密碼及一次性密碼已經設定"),
    ("INITIATION_DENIED", "本節不可設定密碼及一次性密碼"),
    ("METHOD_OFF", "此登入方式已停用，請使用另一登入方式"),
    (
        "REVOCATION_LIST_OVERDUE",
        "此聰明卡發行機構的撤銷清單已過期，其聰明卡暫時不能登入；請使用一次性密碼登入",
    ),
    ("NOT_ENROLLED", "參與者並未登記參加本節"),
    (
        "PARTICIPANT_SUSPENDED",
        "參與者已被暫停，恢復前其人員均不能登入",
    ),
    (
        "DRILL_LOGIN_ONLY",
        "此為演習網站，只可登入及登出；其他功能請使用正式網站",
    ),
    ("WRONG_PORTAL", "此帳戶須使用另一入口"),
    ("EMAIL_JUST_CHANGED", "電郵地址剛更改，暫不發送驗證碼"),
    ("STEP_UP_REQUIRED", "請先驗證現有的途徑或聰明卡"),
    ("PROCEDURE_ENDED", START_AGAIN),
    ("ALREADY_DONE", START_AGAIN),
    ("LINE_CHANGED", START_AGAIN),
];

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
pub(super) fn chinese(reason: &str) -> Option<&'static str> {
    let found = CHINESE.iter().find(|(known, _)| *known == reason);
    found.map(|(_, text)| *text)
}

#[cfg(test)]
pub(super) fn reasons() -> impl Iterator<Item = &'static str> {
    CHINESE.iter().map(|(reason, _)| *reason)
}
