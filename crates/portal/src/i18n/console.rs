//! Texts of the delegated administrators' console.

crate::texts! {
    /// Texts of the delegated administrators' console.
    pub(crate) struct ConsoleTexts {
        user_id: "User ID", "用戶識別碼";
        name: "Name", "姓名";
        email: "E-mail address", "電郵地址";
        email_optional: "E-mail address (optional)", "電郵地址（選填）";
        email_hint: "The user needs one to set up 2FA.", "用戶須有電郵地址才可設定雙重認證。";
        status: "Status", "狀態";
        stage: "2FA", "雙重認證";
        last_login: "Last login", "上次登入";
        reason: "Reason", "原因";
        reason_hint: "Recorded in the audit.", "將記入審計紀錄。";
        time: "Time", "時間";
        by: "By", "執行人";
        action: "Action", "操作";
        all: "All", "全部";
        none: "None", "沒有";
        cancel: "Cancel", "取消";
        search: "Search", "搜尋";
        search_label: "User ID, name or e-mail", "識別碼、姓名或電郵";
        next_page: "Next page", "下一頁";
        nothing_found: "Nothing found.", "沒有相符紀錄。";
        show: "Show", "顯示";

        active: "Active", "正常";
        suspended: "Suspended", "已暫停";
        locked: "Locked", "已鎖定";
        held: "On hold", "待覆核";
        deleted: "Deleted", "已刪除";
        stage_no_email: "No e-mail address", "未有電郵地址";
        stage_ready: "Not set up yet", "尚未設定";
        stage_done: "Set up", "已設定";
        stage_only: "Set up, no card", "已設定（沒有智能卡）";
        details: "Details", "帳戶資料";
        channel: "OTP method", "一次性密碼接收方式";
        card: "Smartcard", "智能卡";
        registered: "Registered", "已登記";
        codes_from: "Address receives codes from", "電郵地址開始接收驗證碼時間";
        pending_reset: "Reset to be completed", "有待完成的重設";
        switched_off: "Switched off", "已停用";
        logins: "Active logins", "現有登入";
        method: "Login method", "登入方式";
        address: "Network address", "網絡地址";
        user_audit: "Audit records of this user", "此用戶的審計紀錄";
        with_approval: "Needs a second administrator", "須由另一位管理員批准";
        at_once: "Takes effect at once", "即時生效";
        with_approval_text: "Nothing changes until another administrator approves this request.", "此申請須經另一位管理員批准才會生效。";
        at_once_text: "This takes effect at once.", "此操作即時生效。";
        submit_request: "Submit for approval", "提交審批";
        request_made: "The request is waiting for another administrator.", "申請已提交，正等候另一位管理員審批。";
        done: "The change has been made.", "更改已生效。";
        why: "Could somebody else have the old one?", "原有資料是否可能已落入他人手中？";
        why_routine: "No, this is a routine change", "否，屬例行更改";
        why_lost: "Yes, it is lost or compromised", "是，已遺失或外洩";

        create: "Create user", "新增用戶";
        rename: "Change name", "更改姓名";
        set_email: "Set e-mail address", "設定電郵地址";
        set_email_text: "A changed address receives no codes for a waiting period, and the old address is notified.", "更改後的地址在等候期內不會收到驗證碼，原有地址將獲通知。";
        suspend: "Suspend", "暫停帳戶";
        suspend_text: "The user is logged out and cannot log in until two administrators resume the account.", "用戶將被登出，直至兩位管理員恢復帳戶前均不能登入。";
        resume: "Resume", "恢復帳戶";
        unlock: "Unlock", "解鎖";
        unlock_text: "Clears failed password attempts for one login method.", "清除所選登入方式的密碼錯誤紀錄。";
        reset_password: "Reset password", "重設密碼";
        reset_channel: "Reset OTP method", "重設一次性密碼接收方式";
        reset_both: "Reset password and OTP method", "重設密碼及一次性密碼接收方式";
        reset_text: "The user is logged out, and completes the reset from the login page.", "用戶將被登出，並須於登入頁面完成重設。";
        delete: "Delete", "刪除帳戶";
        delete_text: "This cannot be undone, and the user ID can never be used again.", "此操作無法復原，該用戶識別碼亦不可再次使用。";
        allow_method: "Switch a login method on", "啟用登入方式";
        disable_method: "Switch a login method off", "停用登入方式";
        revoke_card: "Revoke smartcard", "撤銷智能卡";
        revoke_card_text: "The user is logged out. Only the clearing house can register a new card.", "用戶將被登出。新智能卡只可由結算所登記。";
        register_card: "Register smartcard", "登記智能卡";
        revoke_otp: "Revoke OTP", "撤銷一次性密碼";
        end_logins: "End all logins", "結束所有登入";
        issue_code: "Issue activation code", "發出啟動碼";
        issue_code_text: "For a user without a smartcard. You confirm your identity, then pass the code on by voice.", "適用於沒有智能卡的用戶。你須先核實身分，再以口頭方式轉達啟動碼。";

        requests_lead: "Changes that give access need a second administrator.", "授予存取權的更改須由另一位管理員批准。";
        request: "Request", "申請";
        requested_by: "Requested by", "申請人";
        expires: "Expires", "到期時間";
        decided_by: "Decided by", "處理人";
        waiting: "Waiting", "待處理";
        approved: "Approved", "已批准";
        rejected: "Rejected", "已拒絕";
        withdrawn: "Withdrawn", "已撤回";
        expired: "Expired", "已過期";
        approve: "Approve", "批准";
        approve_text: "You confirm your identity first. The change is then made at once.", "你須先核實身分，更改隨即生效。";
        reject: "Reject", "拒絕";
        rejection_reason: "Reason for rejection", "拒絕原因";
        withdraw: "Withdraw", "撤回";
        own_request: "You made this request, so another administrator must approve it. If your firm has no other, contact support.", "此申請由你提出，須由另一位管理員批准。如貴公司沒有其他管理員，請聯絡支援人員。";
        request_rejected: "The request has been rejected.", "申請已被拒絕。";
        request_withdrawn: "The request has been withdrawn.", "申請已撤回。";
        reviews_lead: "One administrator can take access away at once. Another reviews it here. A review undoes nothing.", "管理員可即時收回存取權，其後由另一位管理員在此覆核。覆核不會撤銷該操作。";
        reviewed: "Reviewed", "已覆核";
        mark_reviewed: "Mark as reviewed", "標示為已覆核";
        review_done: "Your review has been recorded.", "覆核已記錄。";
        own_action: "Waiting for another administrator", "等候另一位管理員";

        readiness_share: "of your firm's accounts have set up 2FA", "的公司帳戶已設定雙重認證";
        chart_label: "Accounts by 2FA stage. The figures follow.", "各雙重認證階段的帳戶數目，數字見下方。";
        download: "Download CSV", "下載 CSV";
        export_too_large: "There are too many accounts for one download. Contact support for a report.", "帳戶數目過多，未能一次下載。請聯絡支援人員索取報告。";

        from: "From", "由";
        until: "To", "至";
        source: "Source", "來源";
        main_line: "Permanent records", "正式紀錄";
        event: "Event", "事件";
        result: "Result", "結果";
        succeeded: "Succeeded", "成功";
        failed: "Failed", "失敗";
        incomplete_audit: "Some records are not available at the moment, so this list may be incomplete.", "部分紀錄暫時未能提供，此列表可能並不完整。";
    }
}
