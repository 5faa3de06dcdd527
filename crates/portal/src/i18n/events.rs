//! The words from which audit events are written as sentences.
//!
//! `{by}` is who acted, `{user}` the affected account, and `{change}` the infinitive of the change
//! that was requested or reviewed.

use Topic::{Accounts, Credentials, Logins, Mail, Requests};

crate::texts! {
    /// The frames of the sentences, and their fallbacks.
    pub(crate) struct EventTexts {
        done: "{by} {verb}.", "{by} 已{verb}。";
        failed: "{by} could not {verb}.", "{by} 未能{verb}。";
        did_other: "carried out the operation {kind}", "執行操作 {kind}";
        do_other: "carry out the operation {kind}", "執行操作 {kind}";
        some_change: "change an account", "更改帳戶";
        some_user: "a user", "用戶";
        operator: "Operator {name}", "操作員 {name}";
        service: "The service", "系統";
        method: "Login method: {method}.", "登入方式：{method}。";
        authenticator: "Authenticator: {kind}.", "驗證器：{kind}。";
        application: "Application: {id}.", "應用系統：{id}。";
        role: "Role: {role}.", "角色：{role}。";
        wrong_password: "The password was wrong, or the login method was locked or not set up.", "密碼錯誤，或該登入方式已鎖定或尚未設定。";
        not_accepted: "The password, code, passkey or smartcard was not accepted.", "密碼、驗證碼、通行密鑰或聰明卡未獲接納。";
        refused: "The service refused it. For support, the code is {code}.", "系統拒絕了此操作。查詢時請提供代碼 {code}。";
    }
}

/// A group of events that the audit page can filter by.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Topic {
    Logins,
    Credentials,
    Accounts,
    Requests,
    Mail,
}

/// The verb phrase for one kind of event.
pub(crate) struct EventPhrase {
    /// The kind's stable name, or `KIND/VARIANT`.
    pub(crate) kind: &'static str,
    /// `None` for a variant, which the cluster does not know as a kind.
    pub(crate) topic: Option<Topic>,
    pub(crate) past: &'static str,
    pub(crate) infinitive: &'static str,
    pub(crate) chinese: &'static str,
}

const fn phrase(
    kind: &'static str,
    topic: Option<Topic>,
    past: &'static str,
    infinitive: &'static str,
    chinese: &'static str,
) -> EventPhrase {
    EventPhrase {
        kind,
        topic,
        past,
        infinitive,
        chinese,
    }
}

/// Every kind of event that can name a participant.
#[rustfmt::skip]
pub(crate) const EVENT_PHRASES: &[EventPhrase] = &[
    phrase("LoginBegun", Some(Logins), "entered the right password", "start a login", "通過登入密碼核對"),
    phrase("LoginVerified", Some(Logins), "logged in", "log in", "登入"),
    phrase("CodeResent", Some(Logins), "asked for another code", "get another code", "要求重發驗證碼"),
    phrase("ConnectivityCompleted", Some(Logins), "completed the connectivity test", "complete the connectivity test", "完成連接測試"),
    phrase("LoggedOut", Some(Logins), "logged out", "log out", "登出"),
    phrase("LoginContinued", Some(Logins), "logged in again, which ended an earlier login", "continue an earlier login", "重新登入，並結束先前的登入"),
    phrase("ClientAuthorized", Some(Logins), "opened an application", "open an application", "開啟應用程式"),
    phrase("ClientTokenIssued", None, "was confirmed to an application", "be confirmed to an application", "向應用程式確認身份"),
    phrase("ClientTokenRevoked", Some(Logins), "ended an application's access", "keep an application's access", "結束應用程式的存取權"),
    phrase("EmailConfirmed", Some(Credentials), "confirmed their e-mail address", "confirm their e-mail address", "確認電郵地址"),
    phrase("TokensEnded", Some(Logins), "ended the logins of {user}", "end the logins of {user}", "結束 {user} 的登入"),
    phrase("StepUpBegun", Some(Logins), "began an identity check", "begin an identity check", "開始核實身份"),
    phrase("StepUpVerified", Some(Logins), "passed an identity check", "pass an identity check", "通過身份核實"),
    phrase("ActivationRequested", Some(Credentials), "asked for an activation code", "get an activation code", "索取啟動碼"),
    phrase("ActivationIssued", Some(Credentials), "issued an activation code for {user}", "issue an activation code for {user}", "為 {user} 發出啟動碼"),
    phrase("InitiationBegun", Some(Credentials), "began to set up 2FA", "begin to set up 2FA", "開始設定雙重身份驗證"),
    phrase("Initiated", Some(Credentials), "set up 2FA", "set up 2FA", "設定雙重身份驗證"),
    phrase("PasswordChanged", Some(Credentials), "changed their password", "change their password", "更改密碼"),
    phrase("PasswordRehashed", Some(Credentials), "had their unchanged password stored with newer protection", "have their password stored with newer protection", "更新密碼的儲存保護（密碼不變）"),
    phrase("PasswordReset", Some(Credentials), "reset the password of {user}", "reset the password of {user}", "重設 {user} 的密碼"),
    phrase("ReplacementBegun", Some(Credentials), "began to change their OTP method", "begin to change their OTP method", "開始更改一次性密碼接收方式"),
    phrase("ChannelReplaced", Some(Credentials), "replaced an authenticator", "replace an authenticator", "更換驗證器"),
    phrase("ChannelReset", Some(Credentials), "reset all authenticators and recovery codes of {user}", "reset all authenticators and recovery codes of {user}", "重設 {user} 的所有驗證器及復原碼"),
    phrase("OtpRevoked", Some(Credentials), "reset the password, all authenticators and recovery codes of {user}", "reset the password, all authenticators and recovery codes of {user}", "重設 {user} 的密碼、所有驗證器及復原碼"),
    phrase("AdditionBegun", Some(Credentials), "began to add an authenticator", "begin to add an authenticator", "開始新增驗證器"),
    phrase("AuthenticatorAdded", Some(Credentials), "added an authenticator", "add an authenticator", "新增驗證器"),
    phrase("AuthenticatorRenamed", Some(Credentials), "renamed an authenticator", "rename an authenticator", "更改驗證器的名稱"),
    phrase("AuthenticatorRemoved", Some(Credentials), "removed an authenticator of {user}", "remove an authenticator of {user}", "移除 {user} 的一個驗證器"),
    phrase("RecoveryCodesCreated", Some(Credentials), "created new recovery codes", "create new recovery codes", "建立新的復原碼"),
    phrase("RecoveryCodeUsed", Some(Credentials), "used a recovery code", "use a recovery code", "使用復原碼"),
    phrase("CardRegistered", Some(Credentials), "registered a smartcard for {user}", "register a smartcard for {user}", "為 {user} 登記聰明卡"),
    phrase("CardRevoked", Some(Credentials), "revoked the smartcard of {user}", "revoke the smartcard of {user}", "撤銷 {user} 的聰明卡"),
    phrase("AccountCreated", Some(Accounts), "created the account {user}", "create the account {user}", "新增帳戶 {user}"),
    phrase("AccountReportedStolen", Some(Accounts), "reported {user} as stolen", "report {user} as stolen", "報告 {user} 的帳戶被盜用"),
    phrase("RemovalListed", Some(Accounts), "had removed access of {user}, which was put on hold when that change was dropped", "put access of {user} on hold", "取消 {user} 的權限；該更改被捨棄後，有關權限列為待覆核"),
    phrase("RemovalRepeated", Some(Accounts), "repeated a removal of access of {user}", "repeat a removal of access of {user}", "再次取消 {user} 的權限"),
    phrase("AccountSuspended", Some(Accounts), "suspended {user}", "suspend {user}", "暫停 {user} 的帳戶"),
    phrase("AccountResumed", Some(Accounts), "lifted the suspension of {user}", "lift the suspension of {user}", "恢復 {user} 的帳戶"),
    phrase("AccountUnlocked", Some(Accounts), "unlocked {user}", "unlock {user}", "為 {user} 解鎖"),
    phrase("AccountRenamed", Some(Accounts), "changed the name of {user}", "change the name of {user}", "更改 {user} 的姓名"),
    phrase("AccountDeleted", Some(Accounts), "deleted the account {user}", "delete the account {user}", "刪除帳戶 {user}"),
    phrase("EmailSet", Some(Accounts), "set the e-mail address of {user}", "set the e-mail address of {user}", "設定 {user} 的電郵地址"),
    phrase("RoleGranted", Some(Accounts), "granted a role to {user}", "grant a role to {user}", "向 {user} 授予角色"),
    phrase("RoleRemoved", Some(Accounts), "removed a role from {user}", "remove a role from {user}", "移除 {user} 的角色"),
    phrase("MethodsSet", Some(Accounts), "changed your firm's login methods", "change your firm's login methods", "更改貴公司的登入方式"),
    phrase("MethodsSet/on", None, "switched on a login method of {user}", "switch on a login method of {user}", "啟用 {user} 的一種登入方式"),
    phrase("MethodsSet/off", None, "switched off a login method of {user}", "switch off a login method of {user}", "停用 {user} 的一種登入方式"),
    phrase("ParticipantSet", Some(Accounts), "registered or renamed your firm", "register or rename your firm", "登記貴公司或更改其名稱"),
    phrase("ParticipantSuspended", Some(Accounts), "suspended your firm", "suspend your firm", "暫停貴公司的所有帳戶"),
    phrase("ParticipantResumed", Some(Accounts), "lifted your firm's suspension", "lift your firm's suspension", "恢復貴公司的帳戶"),
    phrase("ParticipantDeleted", Some(Accounts), "deleted your firm", "delete your firm", "刪除貴公司"),
    phrase("EnrolmentSet", Some(Accounts), "changed your firm's enrolment for a session", "change your firm's enrolment for a session", "更改貴公司的時段報名"),
    phrase("ChangeRequested", Some(Requests), "asked for approval to {change}", "ask for approval to {change}", "申請「{change}」"),
    phrase("ChangeApproved", Some(Requests), "approved the request to {change}", "approve the request to {change}", "批准「{change}」的申請"),
    phrase("ChangeRejected", Some(Requests), "rejected the request to {change}", "reject the request to {change}", "拒絕「{change}」的申請"),
    phrase("ChangeWithdrawn", Some(Requests), "withdrew the request to {change}", "withdraw the request to {change}", "撤回「{change}」的申請"),
    phrase("ActReviewed", Some(Requests), "reviewed the decision to {change}", "review the decision to {change}", "覆核「{change}」的操作"),
    phrase("ActUnreviewed", Some(Requests), "stopped waiting for a review of the decision to {change}", "stop waiting for a review of the decision to {change}", "停止等候覆核「{change}」的操作"),
    phrase("ActApproved", Some(Requests), "approved a change to your firm", "approve a change to your firm", "批准一項有關貴公司的更改"),
    phrase("MigrationProposed", Some(Requests), "approved a change to your firm's login methods", "approve a change to your firm's login methods", "批准更改貴公司的登入方式"),
    phrase("RemindersSent", Some(Mail), "sent reminders to set up 2FA", "send reminders to set up 2FA", "發出設定雙重身份驗證的提示"),
    phrase("NoticeSent", Some(Mail), "mailed a notice to {user}", "mail a notice to {user}", "向 {user} 寄出通知"),
    phrase("NoticeSent/reminder", None, "mailed {user} a reminder to set up 2FA", "mail {user} a reminder to set up 2FA", "向 {user} 寄出設定雙重身份驗證的提示"),
    phrase("NoticeGivenUp", Some(Mail), "gave up mailing a notice to {user}, because the address refused it", "give up mailing a notice to {user}", "因郵件被拒收而放棄向 {user} 寄出通知"),
];

/// The code of a rejection, and its explanation in English and in Chinese.
#[rustfmt::skip]
pub(crate) const REFUSALS: &[(&str, &str, &str)] = &[
    ("AccountExists", "The user ID is in use.", "該用戶識別碼已被使用。"),
    ("AlreadyDone", "It had been done already.", "操作早已完成。"),
    ("AlreadyInitiated", "2FA was set up already.", "帳戶早已設定雙重身份驗證。"),
    ("AlreadySo", "That was already the case.", "現況已是如此。"),
    ("ApplicationDenied", "The application does not admit this person or login method.", "應用程式不接納該用戶或登入方式。"),
    ("AuthenticatorExists", "The authenticator was registered already.", "該驗證器早已登記。"),
    ("AuthenticatorLimit", "The account had ten authenticators already.", "帳戶已有十個驗證器。"),
    ("BadValues", "A value was not valid.", "部分資料無效。"),
    ("RoleRefused", "The role is not available to this user.", "此用戶不能獲授予該角色。"),
    ("BranchOpen", "A session at the secondary data centre was under way.", "當時正使用後備數據中心。"),
    ("CardInUse", "The smartcard belongs to another account.", "該聰明卡屬於另一帳戶。"),
    ("CentreNotServing", "The other data centre was in service.", "當時由另一數據中心提供服務。"),
    ("CentreSwitching", "The service was moving between data centres.", "當時正在切換數據中心。"),
    ("ChangeRequestDecided", "The request had been decided already.", "該申請早已處理。"),
    ("ChangeRequestExpired", "The request had expired.", "該申請已過期。"),
    ("ChangeRequestOutdated", "The account had changed since the request.", "帳戶資料在申請後已有變更。"),
    ("ChangedSince", "The account had changed in the meantime.", "帳戶資料已有變更。"),
    ("CodesPaused", "Codes were paused briefly after a move between data centres.", "切換數據中心後，驗證碼曾短暫停用。"),
    ("EmailJustChanged", "The e-mail address had changed too recently.", "電郵地址剛更改，仍在等候期內。"),
    ("EnrolmentClosed", "Enrolment for the session had closed.", "該時段已截止報名。"),
    ("IdUsedBefore", "The user ID had been used before.", "該用戶識別碼曾被使用。"),
    ("InitiationDenied", "The proof of identity was not accepted.", "身份證明未獲接納。"),
    ("InitiationRequired", "2FA had not been set up.", "帳戶尚未設定雙重身份驗證。"),
    ("IssuerChoseEmail", "Whoever chose or approved the e-mail address cannot also issue the code.", "提出或批准電郵地址的人不可同時發出啟動碼。"),
    ("LastAuthenticator", "No usable authenticator would have been left.", "移除後將沒有可用的驗證器。"),
    ("LookedAfterByAdmins", "Only your firm's administrators can do this.", "此操作只可由貴公司的管理員進行。"),
    ("MakerIsChecker", "A different person must do this.", "此操作須由另一人進行。"),
    ("MakerNotActive", "The person who made the request was no longer active.", "申請人的帳戶已不再有效。"),
    ("MethodOff", "This login method was switched off.", "該登入方式已停用。"),
    ("NoEmail", "The user had no e-mail address.", "該用戶未有電郵地址。"),
    ("NoSuchAccount", "The account did not exist.", "該帳戶不存在。"),
    ("NoSuchAuthenticator", "The authenticator did not exist.", "該驗證器不存在。"),
    ("NotAllowed", "This person is not allowed to do this.", "該人士無權進行此操作。"),
    ("NotEnrolled", "Your firm was not enrolled for the session.", "貴公司未有報名參加該時段。"),
    ("ParticipantSuspended", "Your firm was suspended.", "貴公司當時已被暫停。"),
    ("PasskeyNeedsSecondHalf", "The passkey needed a valid activation code from an administrator.", "新增通行密鑰須有管理員發出的有效啟動碼。"),
    ("PasskeyNotAllowed", "The device is not on the list of permitted hardware.", "該裝置不在獲准硬件名單上。"),
    ("PasskeyOnBranch", "Passkeys cannot be added at the secondary data centre.", "使用後備數據中心期間不能新增通行密鑰。"),
    ("PasskeysOff", "Passkeys were switched off.", "通行密鑰當時未有啟用。"),
    ("PasswordRequired", "The password was needed too.", "須同時輸入密碼。"),
    ("PhishingResistantRequired", "A passkey or a smartcard was required.", "須使用通行密鑰或聰明卡。"),
    ("PortalNotRegistered", "The website does not offer this login.", "該網站不提供此登入。"),
    ("ProcedureEnded", "The step had expired or was already completed.", "該步驟已逾時或已完成。"),
    ("RateLimited", "There had been too many attempts.", "嘗試次數過多。"),
    ("RecoveryCodesOff", "Recovery codes were switched off.", "復原碼當時已停用。"),
    ("OnHold", "The account or the credential is on hold.", "帳戶或該憑證暫停使用，有待覆核。"),
    ("RecoveryOnBranch", "Recovery codes do not work at the secondary data centre.", "使用後備數據中心期間不能使用復原碼。"),
    ("RevocationsOverdue", "The list of revoked smartcards was out of date.", "聰明卡撤銷名單已過期。"),
    ("SessionClosed", "The service was closed.", "當時服務已關閉。"),
    ("StepUpRequired", "The identity check was missing or had expired.", "未有核實身份，或核實已逾時。"),
    ("TokenEnded", "The login had ended.", "登入已結束。"),
    ("TooMany", "A limit had been reached.", "已達次數上限。"),
    ("WrongPortal", "This account uses the other login page.", "該帳戶須使用另一登入頁面。"),
];
