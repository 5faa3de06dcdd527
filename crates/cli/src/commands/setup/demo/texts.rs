//! The texts of the demo page.

portal::texts! {
    pub(super) struct DemoTexts {
        title: "Try tidemark", "試用 tidemark";
        lead: "Play a clearing house's connectivity test on six nodes in two data centres. Keep this page open beside the login pages. A step is ticked when the cluster's audit trail records it.", "在兩個數據中心共六個節點上進行結算所的連接測試。使用登入頁面時，請保持本頁開啟。叢集的審計紀錄載有某個步驟後，該步驟便會標示為完成。";
        refresh: "Refresh", "更新";
        now: "Now", "目前";
        steps_done: "Steps done", "已完成步驟";
        done: "Done", "已完成";
        next: "Next", "下一步";
        to_do: "To do", "未完成";
        optional: "Optional", "可略過";
        skipped: "Skipped", "已略過";

        primary_title: "Session 1, at the primary centre", "第一節：主數據中心";
        primary_text: "Two-factor authentication (2FA) that is set up now carries forward.", "現在設定的雙重身份驗證將會保留。";
        secondary_title: "Session 2, at the secondary centre", "第二節：後備數據中心";
        secondary_text: "The addresses are the same. Whatever changes in this session is discarded.", "網址維持不變。本節的所有變更均會被捨棄。";
        next_day_title: "The next business day", "下一個營業日";
        next_day_text: "The primary serves again. The demo opens this day early, so you need not wait.", "主數據中心恢復服務。示範會提早開始此營業日，毋須等候。";
        to_secondary: "Move to the secondary", "轉到後備數據中心";
        to_next_day: "Roll over to the next day", "結轉至下一個營業日";
        again: "Move to the secondary again", "再次轉到後備數據中心";
        advance_hint: "You now act as the operators. This ends the session, and takes a few seconds.", "你會以操作員身份結束本節，需時數秒。";

        as_user: "As a user", "以用戶身份";
        as_administrator: "As an administrator", "以管理員身份";
        set_up: "Set up 2FA", "設定雙重身份驗證";
        set_up_hint: "Choose a password, and a passkey on this device, an authenticator app or e-mail. The codes arrive in this page's mailbox. Prove who you are with the smartcard password.", "選擇密碼，以及本裝置的通行密鑰、驗證器應用程式或電郵。驗證碼會寄到本頁的郵箱。請以聰明卡密碼證明身份。";
        first_login: "Log in with OTP", "以一次性密碼登入";
        carried_login: "Log in with session 1's 2FA", "以第一節的雙重身份驗證登入";
        card_login: "Log in with a smartcard", "以聰明卡登入";
        card_login_hint: "First import a sample card, as described under “Sample people”.", "請先按「範例用戶」的說明匯入範例聰明卡。";
        user_success: "“Function not available” means that the test is complete. An app's code works once, so you may have to wait for the next.", "看到「功能未能使用」，即表示測試完成。應用程式的密碼只可使用一次，你或須等待下一個。";
        administrator_success: "The test is complete when the console opens. An app's code works once, so you may have to wait for the next.", "控制台開啟後，測試即告完成。應用程式的密碼只可使用一次，你或須等待下一個。";
        change_password: "Change your password", "更改密碼";
        change_password_hint: "Make it a routine change. If you report the old password as compromised, the rollover revokes your 2FA.", "請選擇例行更改。如報告舊密碼已外洩，結轉時會撤銷你的雙重身份驗證。";
        log_out: "Log out", "登出";
        log_out_hint: "The button is at the top of your account's page.", "按鈕位於帳戶頁面頂部。";
        next_day_login: "Log in with session 1's password", "以第一節的密碼登入";
        next_day_login_hint: "The password from session 2 no longer works. If you reported the old one as compromised, your 2FA is revoked instead, and this step stays open.", "第二節的密碼已經失效。如你曾報告舊密碼外洩，你的雙重身份驗證已被撤銷，此步驟將不能完成。";

        discarded: "Discarded changes", "已捨棄的變更";
        nothing_discarded: "Nothing was changed in session 2.", "第二節沒有任何變更。";
        change: "Change", "變更";
        time: "Time", "時間";
        changed_by: "Made by", "執行者";
        password_changed: "Password changed", "更改密碼";
        initiated: "2FA set up", "設定雙重身份驗證";
        channel_replaced: "OTP method replaced", "更換一次性密碼方式";
        suspended: "Account suspended", "暫停帳戶";
        requested: "Change requested", "提出變更申請";
        addition_begun: "Adding an authenticator started", "開始新增驗證器";
        authenticator_added: "Authenticator added", "新增驗證器";
        authenticator_renamed: "Authenticator renamed", "重新命名驗證器";
        authenticator_removed: "Authenticator removed", "移除驗證器";
        codes_created: "Recovery codes created", "建立復原碼";
        code_used: "Recovery code used", "使用復原碼";
        other_change: "Other change", "其他變更";
        report: "Signed report", "已簽署的報告";
        report_text: "The nodes signed proofs of what was carried forward and what was discarded. The report is in English.", "節點已就保留及捨棄的內容簽署證明。報告只提供英文版。";
        no_report: "There is no report yet. The demo writes it when you roll over.", "暫未有報告。示範會在你結轉時製作報告。";
        report_failed: "The report could not be made.", "未能製作報告。";
        passed: "Passed", "通過";
        not_tested: "Nobody logged in", "沒有人登入";
        failed: "Failed", "未能通過";
        open_report: "Open the report", "開啟報告";
        download: "Download the evidence", "下載證據檔案";
        verify: "Anybody can verify the downloaded file offline:", "任何人均可離線驗證下載的檔案：";

        people: "Sample people", "範例用戶";
        people_text: "Any of them can play the steps. The first firm has two administrators, so one can approve the other's requests in a private window.", "任何一位均可進行上述步驟。第一間公司有兩位管理員，其中一位可在私密視窗批核另一位的申請。";
        user_id: "User ID", "用戶識別碼";
        name: "Name", "姓名";
        role: "Role", "身份";
        user: "User", "用戶";
        administrator: "Administrator", "管理員";
        card_password: "Smartcard password", "聰明卡密碼";
        cards: "Import a sample smartcard", "匯入範例聰明卡";
        cards_text: "Convert a card with this command, and import card.p12 into your browser. For another person, change the user ID. The browser will warn about the card listener's certificate, which the demo issued.", "以此指令轉換聰明卡，再把 card.p12 匯入瀏覽器。如要使用其他人的聰明卡，請更改用戶識別碼。聰明卡連接埠的證書由示範簽發，瀏覽器會發出警告。";
        mailbox: "Mailbox", "郵箱";
        check_mail: "Check for mail", "查看新郵件";
        no_mail: "No mail yet.", "暫無郵件。";
        message: "Whole message", "郵件全文";
    }
}
