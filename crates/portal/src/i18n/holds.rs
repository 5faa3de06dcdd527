//! Texts about holds, and about the changes that a rollover, a promotion or a restore dropped.

use proto::account::v1::DropCause;

crate::texts! {
    /// Texts about holds and dropped changes.
    pub(crate) struct HoldTexts {
        held: "On hold: {what}.", "暫停使用，有待覆核：{what}。";
        all_logins: "every login", "所有登入";
        otp_logins: "logins with a one-time password or a passkey", "以一次性密碼或通行密鑰登入";
        card_logins: "logins with the smartcard", "以聰明卡登入";
        authenticator: "the authenticator “{name}”", "驗證器「{name}」";
        recovery_codes: "the recovery codes", "復原碼";
        mailed_codes: "codes by e-mail", "電郵驗證碼";
        waiting_requests: "the waiting requests", "待處理的申請";
        role: "the role {name}", "角色 {name}";
        some_access: "some access", "部分權限";
        why_suspended: "The account was suspended.", "帳戶曾被暫停。";
        why_stolen: "The account was reported stolen.", "帳戶曾被報告遭盜用。";
        why_deleted: "The account was deleted.", "帳戶曾被刪除。";
        why_firm: "The firm was suspended or deleted.", "所屬機構曾被暫停或刪除。";
        why_revoked: "The password and all authenticators were reset.", "密碼及所有驗證器曾被重設。";
        why_password: "The password was reported as compromised.", "密碼曾被報告外洩。";
        why_authenticator: "The authenticator was removed or reported lost.", "該驗證器曾被移除或報失。";
        why_card: "The smartcard was revoked or replaced.", "聰明卡曾被撤銷或更換。";
        why_address: "The e-mail address was reported as compromised.", "電郵地址曾被報告外洩。";
        why_method: "The login method was switched off.", "該登入方式曾被停用。";
        why_other: "This access was removed.", "此權限曾被取消。";
        dropped: "That change, made at {time}, was dropped after {cause}.", "該項於 {time} 作出的更改已在{cause}後被捨棄。";
        rollover: "a session at the secondary data centre", "後備數據中心時段";
        promotion: "the loss of a data centre", "數據中心故障";
        restore: "a restore from a backup", "系統從備份還原";
        operators_decide: "Only the service's operators can confirm or undo it. Contact support.", "只有系統操作員可確認或撤回該更改，請聯絡支援人員。";
        lasting: "The operators have confirmed it. The block stays until that change is made again, or two operators lift it. Resuming the account does not lift it.", "操作員已確認該更改。須再次作出該更改，或由兩位操作員解除，限制才會結束；恢復帳戶不會解除限制。";
        reference: "Reference: {history}, item {item}.", "參考編號：{history}，項目 {item}。";
        refused: "This way of logging in is on hold.", "此登入方式暫停使用，有待覆核。";
        use_another: "If you have another authenticator, log in with that.", "如你有其他驗證器，請改用它登入。";

        title: "Discarded, repeated and held changes", "已捨棄、已再次執行及待覆核的更改";
        lead: "Changes and requests made at the secondary data centre are discarded afterwards, and an outage can lose some too. Make them again if you still need them. Access that was removed stays on hold until the operators repeat or waive the removal.", "在後備數據中心作出的更改及申請其後會被捨棄，系統故障亦可能令部分更改遺失。如仍有需要，請重新作出。已取消的權限會暫停使用，直至操作員再次執行或豁免該項取消。";
        after: "Dropped after", "捨棄原因";
        gap: "Changes from {from} to {until} may be missing here. If you removed anybody's access in that period, remove it again now.", "{from} 至 {until} 期間的更改可能未有列出。如你曾在該期間取消任何人的權限，請立即再次取消。";
        unknown_time: "an unknown time", "不明時間";
        incomplete: "Some records are not available, so more changes and requests may have been discarded.", "部分紀錄未能提供，可能尚有其他更改及申請已被捨棄。";
        discarded: "Discarded", "已捨棄";
        repeated: "Repeated", "已再次執行";
        waived: "Waived", "已豁免";
        discarded_hint: "It has no effect now.", "現已沒有效力。";
        held_hint: "Blocked until the operators decide.", "暫停使用，直至操作員作出決定。";
        repeated_hint: "The access stays removed.", "權限仍被取消。";
        waived_hint: "The removal was undone.", "該項取消已被撤回。";
    }
}

impl HoldTexts {
    /// The sentence for the change behind a hold, which is named by its audit kind.
    pub(crate) fn why(&self, change_kind: &str) -> &'static str {
        match change_kind {
            "AccountSuspended" => self.why_suspended,
            "AccountReportedStolen" => self.why_stolen,
            "AccountDeleted" => self.why_deleted,
            "ParticipantSuspended" | "ParticipantDeleted" => self.why_firm,
            "OtpRevoked" => self.why_revoked,
            "PasswordChanged" | "PasswordReset" => self.why_password,
            "AuthenticatorRemoved" | "ChannelReplaced" | "ChannelReset" => self.why_authenticator,
            "CardRevoked" | "CardRegistered" => self.why_card,
            "EmailSet" => self.why_address,
            "MethodsSet" => self.why_method,
            _ => self.why_other,
        }
    }

    pub(crate) fn cause(&self, cause: DropCause) -> &'static str {
        match cause {
            DropCause::Rollover | DropCause::Unspecified => self.rollover,
            DropCause::Promotion => self.promotion,
            DropCause::Restore => self.restore,
        }
    }

    /// The sentences for a login that a hold refused.
    pub(crate) fn refusal(&self, change_kind: &str) -> Vec<&'static str> {
        let why = self.why(change_kind);
        let mut sentences = vec![self.refused, why, self.operators_decide];
        sentences.extend((why == self.why_authenticator).then_some(self.use_another));
        sentences
    }
}
