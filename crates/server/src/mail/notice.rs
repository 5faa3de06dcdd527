//! The texts of notices: the mails that tell people about events on their account. Each is in
//! English and Traditional Chinese (R12).
//!
//! Each has the support contact and a reference (R11), and none has a link (S29).

use std::collections::BTreeMap;

use domain::access::policy::SupportText;
use domain::audit;
use domain::auth::factor::{ChannelKind, Method};
use domain::directory::notice::forgotten::Restriction;
use domain::directory::notice::{self, Kind};
use domain::primitives::id::SessionId;
use domain::schedule::calendar::Zone;
use domain::{LineRef, UnixMs};

/// A notice about an account, with the Message-ID under which it is mailed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Notice {
    notice: notice::Notice,
    message_id: String,
}

/// A text in English and in Chinese.
type Bilingual = (String, String);

impl Notice {
    /// Prepares a notice from `line` for mailing.
    #[must_use]
    pub fn for_line(notice: &notice::Notice, line: &LineRef) -> Self {
        Self {
            message_id: message_id(notice, line),
            notice: notice.clone(),
        }
    }

    pub(super) fn message_id(&self) -> &str {
        &self.message_id
    }

    /// Whether it reports a removal that rollover repeats.
    pub(super) fn is_removal(&self) -> bool {
        matches!(
            self.notice.kind,
            Kind::AuthenticatorRemoved(_) | Kind::ReportedStolen
        )
    }

    pub(super) fn subject(&self) -> (&'static str, &'static str) {
        match &self.notice.kind {
            Kind::SuspiciousAttempts | Kind::Locked => ("Failed logins", "登入失敗通知"),
            Kind::NotCarriedForward {
                restriction: Some(Restriction::Held),
                ..
            } => ("Some of your access is on hold", "帳戶待覆核通知"),
            Kind::NotCarriedForward { .. } => {
                ("A change was not carried forward", "變更不獲保留通知")
            }
            Kind::ReportedStolen => ("Your account was reported stolen", "帳戶被盜用通知"),
            Kind::RequestsWaiting => ("Requests are waiting for you", "有申請待你審批"),
            Kind::Reminder => ("Set up two-factor authentication", "請設定雙重身份驗證"),
            Kind::Welcome => ("Welcome: set up your account", "歡迎：請設定你的帳戶"),
            Kind::AuthenticatorAdded(_) => ("An authenticator was added", "新增驗證器通知"),
            Kind::AuthenticatorRemoved(_) => ("An authenticator was removed", "移除驗證器通知"),
            Kind::RecoveryCodeUsed(_) | Kind::ColleagueRecovered(_) => {
                ("A recovery code was used", "使用復原碼通知")
            }
            Kind::Initiated
            | Kind::PasswordChanged(_)
            | Kind::AuthenticatorRenamed(_)
            | Kind::RecoveryCodesCreated
            | Kind::ChannelReplaced
            | Kind::EmailChanged
            | Kind::PasswordReset
            | Kind::ChannelReset
            | Kind::OtpRevoked
            | Kind::Suspended
            | Kind::Resumed
            | Kind::Deleted
            | Kind::CardRegistered
            | Kind::CardRevoked
            | Kind::Unlocked(_)
            | Kind::RoleGranted(_)
            | Kind::RoleRemoved(_)
            | Kind::MethodsChanged => ("Your account was changed", "帳戶變更通知"),
        }
    }

    pub(super) fn text(&self, support: &SupportText, zone: &Zone) -> Bilingual {
        let (english, chinese) = describe(&self.notice.kind, zone);
        let needs_no_warning = matches!(
            self.notice.kind,
            Kind::NotCarriedForward { .. } | Kind::Reminder | Kind::RequestsWaiting
        );
        let (contact, contact_chinese) = (&support.english, &support.chinese);
        let (warning, warning_chinese) = match needs_no_warning {
            true => (
                format!("If you have any questions, contact {contact}."),
                format!("如有查詢，請聯絡：{contact_chinese}。"),
            ),
            false => (
                format!("If you did not expect this, contact {contact} immediately."),
                format!("如你不知悉此事，請立即聯絡：{contact_chinese}。"),
            ),
        };
        let notice::Notice {
            account, at, id, ..
        } = &self.notice;
        let (at, at_chinese) = super::time::readable(zone, *at);
        (
            format!("Account {account}, {at}\n{english}\n{warning}\nReference: {id}\n"),
            format!("帳戶 {account}，{at_chinese}\n{chinese}\n{warning_chinese}\n參考編號：{id}\n"),
        )
    }
}

/// Mail must contain no link (S29). If the support contact has one, this replaces the contact with
/// the default text.
pub(super) fn without_links(support: SupportText) -> SupportText {
    let linked = |text: &str| ["://", "www."].iter().any(|part| text.contains(part));
    let fallback = SupportText::fallback();
    SupportText {
        english: Some(support.english)
            .filter(|text| !linked(text))
            .unwrap_or(fallback.english),
        chinese: Some(support.chinese)
            .filter(|text| !linked(text))
            .unwrap_or(fallback.chinese),
    }
}

/// Derives the Message-ID from the cluster, line and notice, so that it stays the same if another
/// node resends the notice.
fn message_id(notice: &notice::Notice, line: &LineRef) -> String {
    format!("<notice.{}.{}@tidemark>", notice.id, super::line_tag(line))
}

fn describe(kind: &Kind, zone: &Zone) -> Bilingual {
    let (english, chinese) = match kind {
        Kind::Initiated => (
            "Two-factor authentication was set up for your account. If a code confirmed the \
             set-up, it cannot be used to log in: use a new code.",
            "你的帳戶已設定雙重身份驗證。如你以驗證碼確認設定，該驗證碼不能用作登入，請使用新的驗證碼。",
        ),
        Kind::Welcome => (
            "An account was created for you. The account name above is your user ID.\n\
             To start, open the login page and choose \"Set up two-factor authentication\". You \
             will get an activation code by e-mail, which says what else you need.",
            "我們已為你開立帳戶，上述帳戶名稱即你的用戶識別碼。\n\
             請開啟登入頁面並選擇「設定雙重身份驗證」。你會收到載有啟動碼的電郵，當中會說明所需的其他證明。",
        ),
        Kind::PasswordChanged(Method::Otp) => (
            "The password of your account was changed.\n\
             If the old one was compromised, check your authenticators and create new recovery \
             codes under \"My account\". If you did not change it, ask your administrator or \
             support to report your account as stolen.",
            "你的帳戶密碼已更改。\n\
             如原有密碼已外洩，請於「我的帳戶」檢查你的驗證器並建立新的復原碼。如非你本人更改，請要求管理員或支援人員報告帳戶被盜用。",
        ),
        Kind::PasswordChanged(Method::Smartcard) => (
            "The password of your smartcard login was changed.",
            "你的聰明卡登入密碼已更改。",
        ),
        Kind::ChannelReplaced => (
            "A new authenticator was set up for your account, in place of an earlier one. \"My \
             account\" lists those that work now.",
            "你的帳戶已設定新的驗證器，以取代原有的驗證器。現時有效的驗證器載於「我的帳戶」。",
        ),
        Kind::EmailChanged => (
            "A new e-mail address was registered for your account.",
            "你的帳戶已登記新的電郵地址。",
        ),
        Kind::PasswordReset => (
            "Your password was reset and no longer works. Request an activation code on the login \
             page to set a new one. You will also need a one-time password or a passkey, and \
             either your smartcard or, if you have none, a second code from your administrator or support.",
            "你的帳戶密碼已被重設，原有密碼已失效。請於登入頁面索取啟動碼，以設定新密碼。你亦需要一次性密碼或通行密鑰，以及聰明卡；如沒有聰明卡，則需要由管理員或支援人員提供的第二組啟動碼。",
        ),
        Kind::ChannelReset => (
            "Your authenticators were reset: your one-time passwords, passkeys and recovery codes \
             no longer work. Request an activation code on the login page to set up a new \
             authenticator. You will also need your current password. If you must use a passkey, \
             you also need a second code from your administrator or support.",
            "你的驗證器已被重設，原有的一次性密碼、通行密鑰及復原碼均已失效。請於登入頁面索取啟動碼，以重新設定。你亦需要現有密碼。如你須使用通行密鑰，另需由管理員或支援人員提供的第二組啟動碼。",
        ),
        Kind::OtpRevoked => (
            "Your password, your recovery codes and all your authenticators, including passkeys, \
             were revoked. Request an activation code on the login page to set them up again.",
            "你的帳戶密碼、復原碼及所有驗證器（包括通行密鑰）已被撤銷。請於登入頁面索取啟動碼，以重新設定。",
        ),
        Kind::ReportedStolen => (
            "Your account was reported stolen, and is suspended. Its logins, passwords, \
             authenticators, recovery codes and smartcard no longer work.\n\
             To get it back, speak to your administrator or support. They check your e-mail \
             address, resume the account and read out a second code. You then set up two-factor \
             authentication again on the login page.",
            "你的帳戶已被報告遭盜用，現已暫停使用。所有登入、密碼、驗證器、復原碼及聰明卡均已失效。\n\
             如要取回帳戶，請聯絡管理員或支援人員。他們會核對你的電郵地址、恢復帳戶，並以口頭方式告知第二組啟動碼。其後請於登入頁面重新設定雙重身份驗證。",
        ),
        Kind::Suspended => ("Your account was suspended.", "你的帳戶已被暫停使用。"),
        Kind::Resumed => (
            "Your account was reactivated. You can log in again.",
            "你的帳戶已恢復使用。",
        ),
        Kind::Deleted => ("Your account was deleted.", "你的帳戶已被刪除。"),
        Kind::CardRegistered => (
            "A smartcard was registered for your account.",
            "你的帳戶已登記聰明卡。",
        ),
        Kind::CardRevoked => (
            "The smartcard of your account was revoked.",
            "你的帳戶聰明卡已被撤銷。",
        ),
        Kind::Unlocked(Method::Otp) => (
            "Your password was unlocked. You can use it again.",
            "你的帳戶密碼已解鎖，可再次使用。",
        ),
        Kind::Unlocked(Method::Smartcard) => (
            "Your smartcard password was unlocked. You can use it again.",
            "你的聰明卡登入密碼已解鎖，可再次使用。",
        ),
        Kind::MethodsChanged => (
            "A login method was enabled or disabled for your account.",
            "你的帳戶登入方式已啟用或停用。",
        ),
        Kind::RoleGranted(role) => {
            return (
                format!("Your account was given the role {role}."),
                format!("你的帳戶已獲授予角色 {role}。"),
            );
        }
        Kind::RoleRemoved(role) => {
            return (
                format!("The role {role} was removed from your account."),
                format!("你的帳戶已被移除角色 {role}。"),
            );
        }
        Kind::AuthenticatorAdded(channel) => {
            let (name, name_chinese) = describe_channel(*channel);
            return (
                format!(
                    "An authenticator was added to your account: {name}.\n\
                     If it was not you, someone else can log in as you. Ask your \
                     administrator or support to report your account as stolen."
                ),
                format!(
                    "你的帳戶已新增驗證器：{name_chinese}。\n\
                     如非你本人所為，他人可能以你的身份登入。請要求管理員或支援人員報告帳戶被盜用。"
                ),
            );
        }
        Kind::AuthenticatorRemoved(channel) => {
            let (name, name_chinese) = describe_channel(*channel);
            return (
                format!(
                    "An authenticator was removed from your account: {name}. If it was your last, \
                     use a recovery code on the login page, or ask your administrator for a \
                     reset.\n\
                     If neither you nor your administrator removed it, ask your \
                     administrator or support to report your account as stolen."
                ),
                format!(
                    "你的帳戶已移除驗證器：{name_chinese}。如這是你最後一個驗證器，請於登入頁面使用復原碼，或請管理員重設。\n\
                     如非你本人或管理員所為，請要求管理員或支援人員報告帳戶被盜用。"
                ),
            );
        }
        Kind::AuthenticatorRenamed(channel) => {
            let (name, name_chinese) = describe_channel(*channel);
            return (
                format!(
                    "One of your authenticators was renamed: {name}.\n\
                     If it was not you, ask your \
                     administrator or support to report your account as stolen."
                ),
                format!(
                    "你的一個驗證器已重新命名：{name_chinese}。\n\
                     如非你本人所為，請要求管理員或支援人員報告帳戶被盜用。"
                ),
            );
        }
        Kind::RecoveryCodesCreated => (
            "New recovery codes were created for your account. Any earlier ones no longer work.\n\
             If it was not you, ask your administrator or support to report your account as stolen.",
            "你的帳戶已建立新的復原碼，原有的復原碼已失效。\n\
             如非你本人所為，請要求管理員或支援人員報告帳戶被盜用。",
        ),
        Kind::RecoveryCodeUsed(left) => {
            return (
                format!(
                    "A recovery code was used, with your password, to start replacing a lost \
                     authenticator. Codes left: {left}. You can create new ones under \"My \
                     account\".\n\
                     If it was not you, someone has your password and your recovery codes. Ask \
                     your administrator or support to report your account as stolen."
                ),
                format!(
                    "你的密碼及一個復原碼已被用於更換遺失的驗證器。剩餘復原碼：{left} 個。你可於「我的帳戶」建立新的復原碼。\n\
                     如非你本人所為，即表示他人已取得你的密碼及復原碼，請要求管理員或支援人員報告帳戶被盜用。"
                ),
            );
        }
        Kind::ColleagueRecovered(person) => {
            return (
                format!(
                    "Your firm's account {person} used a recovery code to start replacing a lost \
                     authenticator.\n\
                     Check with the person, by telephone or face to face. If it was not them, \
                     choose \"This account was stolen\" on their page, or ask support to do so."
                ),
                format!(
                    "貴公司的帳戶 {person} 已使用復原碼，以更換遺失的驗證器。\n\
                     請致電或當面向該人員核實。如非其本人所為，請在該用戶的頁面選擇「此帳戶被盜用」，或請支援人員代為處理。"
                ),
            );
        }
        Kind::RequestsWaiting => (
            "Another administrator of your firm has made requests that need your approval. Log in \
             as an administrator, and open \"Requests\".",
            "貴公司另一位管理員提交了須由你審批的申請。請以管理員身份登入，然後開啟「申請」。",
        ),
        Kind::SuspiciousAttempts => (
            "There were several failed attempts to log in to your account.",
            "有人多次嘗試登入你的帳戶但未能成功。",
        ),
        Kind::Locked => (
            "Your password or your one-time passwords were locked after too many failed logins. \
             Ask your administrator to unlock the password or reset your authenticators. Wrong \
             one-time passwords do not lock a passkey.",
            "由於登入失敗次數過多，你的密碼或一次性密碼已被鎖定。請聯絡管理員解鎖密碼或重設驗證器。輸入錯誤的一次性密碼不會鎖定通行密鑰。",
        ),
        Kind::NotCarriedForward {
            session,
            changes,
            restriction,
        } => {
            return not_carried_forward(session, changes, *restriction, zone);
        }
        Kind::Reminder => (
            "You have not set up two-factor authentication yet. Request an activation code on the \
             login page to start.",
            "你的帳戶尚未設定雙重身份驗證，請於登入頁面索取啟動碼。",
        ),
    };
    (english.to_owned(), chinese.to_owned())
}

fn describe_channel(kind: ChannelKind) -> (&'static str, &'static str) {
    match kind {
        ChannelKind::Authenticator => ("an authenticator app", "驗證器應用程式"),
        ChannelKind::Email => ("codes by e-mail", "電郵驗證碼"),
        ChannelKind::Passkey => ("a passkey", "通行密鑰"),
    }
}

/// Lists the changes that a rollover discarded, earliest first. Then tells the person what state
/// the account is in now.
fn not_carried_forward(
    session: &SessionId,
    changes: &BTreeMap<audit::Kind, UnixMs>,
    restriction: Option<Restriction>,
    zone: &Zone,
) -> Bilingual {
    let password_changes = [audit::Kind::PasswordChanged, audit::Kind::PasswordReset];
    let has_old_password = password_changes
        .iter()
        .any(|kind| changes.contains_key(kind));
    // After a revocation that is discarded too, the earlier set-up is back.
    let was_set_up = changes.contains_key(&audit::Kind::Initiated)
        && !changes.contains_key(&audit::Kind::OtpRevoked);
    let mut changes: Vec<(UnixMs, audit::Kind)> =
        changes.iter().map(|(kind, at)| (*at, *kind)).collect();
    changes.sort_unstable();
    let (mut english, mut chinese) = (String::new(), String::new());
    for (at, kind) in &changes {
        let (what, zh) = describe_change(*kind);
        let time = zone.time_of(*at);
        english.push_str(&format!(
            "Your change at {time} in session {session} was not carried forward: {what}.\n"
        ));
        chinese.push_str(&format!(
            "你於 {session} 節 {time} 作出的變更不獲保留：{zh}。\n"
        ));
        if *kind == audit::Kind::AuthenticatorAdded {
            english.push_str("That authenticator no longer works. Add it again if you need it.\n");
            chinese.push_str("該驗證器已失效，如有需要請重新新增。\n");
        } else if *kind == audit::Kind::AuthenticatorRemoved {
            english.push_str(
                "If you had that authenticator before the session, it works again. If it is lost, \
                 remove it again under \"My account\", or ask your administrator to revoke it.\n",
            );
            chinese.push_str("如該驗證器在該節之前已存在，現已再次生效。如已遺失，請於「我的帳戶」再次移除，或請管理員將其撤銷。\n");
        }
    }
    let outcome = match restriction {
        Some(Restriction::Held) => (
            "Access that was removed in a session at the secondary data centre is on hold until the \
             operators have reviewed it. If you can still log in, \"My account\" shows what is held. \
             If you cannot log in, ask your administrator.",
            "於後備數據中心時段內被取消的權限須待操作員覆核，期間暫停使用。如你仍能登入，可於「我的帳戶」查看詳情；如不能登入，請向管理員查詢。",
        ),
        Some(Restriction::Suspended) => (
            "Your account is suspended, so you cannot log in.",
            "你的帳戶已被暫停使用，不能登入。",
        ),
        Some(Restriction::ParticipantSuspended) => (
            "Your firm is suspended, so you cannot log in.",
            "你所屬的機構已被暫停，你不能登入。",
        ),
        Some(Restriction::Repeated) => (
            "Some access that was removed in that session stays removed. A separate notice \
             describes it.",
            "於該節被取消的部分權限仍然無效，詳情請參閱另一份通知。",
        ),
        None if was_set_up => (
            "Your account is as it was before that session. Set up two-factor authentication \
             again on the login page.",
            "你的帳戶與該節之前相同。請於登入頁面重新設定雙重身份驗證。",
        ),
        None if has_old_password => (
            "Use your earlier password. All other settings are also as they were before that \
             session.",
            "請使用你原有的密碼；其他設定亦與該節之前相同。",
        ),
        None => (
            "Your account is as it was before that session.",
            "你的帳戶與該節之前相同。",
        ),
    };
    english.push_str(outcome.0);
    chinese.push_str(outcome.1);
    (english, chinese)
}

fn describe_change(kind: audit::Kind) -> (&'static str, &'static str) {
    use audit::Kind as Audited;
    #[allow(
        clippy::wildcard_enum_match_arm,
        reason = "only the kinds in `notice::notifies_when_discarded` reach this function"
    )]
    match kind {
        Audited::Initiated => (
            "password and one-time password set up",
            "設定密碼及一次性密碼",
        ),
        Audited::PasswordChanged => ("password changed", "更改密碼"),
        Audited::ChannelReplaced => ("authenticator replaced", "更換驗證器"),
        Audited::AuthenticatorAdded => ("authenticator added", "新增驗證器"),
        Audited::AuthenticatorRenamed => ("authenticator renamed", "重新命名驗證器"),
        Audited::AuthenticatorRemoved => ("authenticator removed", "移除驗證器"),
        Audited::OtpRevoked => ("password and authenticators revoked", "撤銷密碼及驗證器"),
        Audited::PasswordReset => ("password reset", "重設密碼"),
        Audited::ChannelReset => ("authenticators reset", "重設驗證器"),
        Audited::AccountSuspended => ("account suspended", "暫停帳戶"),
        Audited::AccountReportedStolen => ("account reported stolen", "報告帳戶被盜用"),
        Audited::AccountResumed => ("account resumed", "恢復帳戶"),
        Audited::AccountUnlocked => ("account unlocked", "解鎖帳戶"),
        Audited::AccountRenamed => ("name changed", "更改名稱"),
        Audited::RoleGranted => ("role granted", "授予角色"),
        Audited::RoleRemoved => ("role removed", "移除角色"),
        Audited::AccountDeleted => ("account deleted", "刪除帳戶"),
        Audited::EmailSet => ("e-mail address changed", "更改電郵地址"),
        Audited::CardRegistered => ("smartcard registered", "登記聰明卡"),
        Audited::CardRevoked => ("smartcard revoked", "撤銷聰明卡"),
        _ => ("account changed", "更改帳戶"),
    }
}
