//! Texts of the console's user list, readiness page and audit pages.

crate::texts! {
    /// Texts of the console's user list, readiness page and audit pages.
    pub(crate) struct ListTexts {
        showing: "Showing {first} to {last} of {total}", "顯示第 {first} 至 {last} 項，共 {total} 項";
        pages: "Pages", "分頁";
        previous_page: "Previous page", "上一頁";
        clear_filters: "Clear filters", "清除篩選條件";
        query_too_long: "Enter at most 64 characters.", "請輸入不多於 64 個字元。";

        show_people: "show these users", "查看這些用戶";
        suspended_included: "Suspended (included above)", "已暫停（已計入以上數字）";
        passkeys_title: "Passkeys", "通行密鑰";
        passkeys_text: "Unlike a code, a passkey cannot be used by a false website. Users add one under “My account”.", "通行密鑰與驗證碼不同，不會被偽冒網站盜用。用戶可在「我的帳戶」新增。";
        with_passkey: "With a passkey", "已有通行密鑰";
        phishable_administrators: "Administrators with neither a passkey nor a working smartcard", "未有通行密鑰或有效聰明卡的管理員";
        without_passkey: "Without a passkey", "未有通行密鑰";
        remind_title: "Remind people to set up 2FA", "提示用戶設定雙重身份驗證";
        remind_text: "Each active user who has an e-mail address and has not set up 2FA gets one e-mail, at most once a day.", "系統會向已有電郵地址但尚未設定雙重身份驗證的正常用戶寄出電郵，每人每日最多一封。";
        remind_one: "Remind 1 person", "提示 1 位用戶";
        remind_many: "Remind {count} people", "提示 {count} 位用戶";
        remind_nobody: "Nobody with an e-mail address still has to set up 2FA.", "已有電郵地址的用戶均已設定雙重身份驗證。";
        remind_tomorrow: "Nobody is due a reminder. Those who have not set up 2FA were reminded today, or are suspended.", "現時沒有需要提示的用戶。尚未設定雙重身份驗證的用戶今日已獲提示，或帳戶已暫停。";
        remind_on_branch: "Reminders cannot be sent during a session at the secondary data centre.", "使用後備數據中心期間不能寄出提示。";
        reminded_one: "A reminder is on its way to 1 person.", "正向 1 位用戶寄出提示。";
        reminded_many: "Reminders are on their way to {count} people.", "正向 {count} 位用戶寄出提示。";
        reminded_partly: "Sending stopped after {count} reminders. Try again in a few minutes for the rest; nobody gets two.", "寄出 {count} 個提示後已停止。請於數分鐘後再提示其餘用戶，用戶不會重複收到提示。";
        missing_title: "Register missing e-mail addresses", "登記欠缺的電郵地址";
        missing_none: "Nobody is waiting for an e-mail address.", "沒有用戶因欠缺電郵地址而未能設定。";
        missing_download: "Download the users without an address (CSV)", "下載未有電郵地址的用戶名單（CSV）";
        missing_fill: "Fill in the column “email” in a spreadsheet program.", "以試算表程式填寫「email」一欄。";
        missing_upload: "Upload the file for approval", "上載檔案以供審批";

        audit_lead: "What happened at your firm, newest first. Reading these records is recorded too.", "貴公司的紀錄，由最新至最舊排列。查閱紀錄亦會被記錄。";
        about_user: "About (user ID)", "相關用戶（識別碼）";
        by_user: "Done by (user ID)", "執行人（識別碼）";
        topic: "Type of event", "事件類別";
        topic_logins: "Logins", "登入";
        topic_credentials: "Passwords and 2FA", "密碼及雙重身份驗證";
        topic_accounts: "Account changes", "帳戶更改";
        topic_requests: "Requests and reviews", "申請及覆核";
        topic_mail: "E-mails", "電郵";
        bad_date: "Enter a real date as YYYY-MM-DD, such as 2023-06-10.", "請以 YYYY-MM-DD 格式輸入有效日期，例如 2023-06-10。";
        dates_reversed: "The last day must not be before the first.", "結束日期不可早於開始日期。";
        bad_user_id: "Enter one user ID: up to 48 letters, digits, hyphens, underscores or full stops.", "請輸入一個用戶識別碼：最多 48 個英文字母、數字、連字號、底線或句點。";
        newest: "Newest events", "最新紀錄";
        older: "Older events", "較早紀錄";
        note: "Note", "備註";
        event_code: "Event code", "事件代碼";
        too_many_events: "There are too many events for one download. The limit is 50,000. Choose fewer days or one type of event.", "紀錄過多，未能一次下載（上限為 50,000 項）。請縮短日期範圍或只選一種事件類別。";
        export_incomplete: "Some records are not available at the moment, so the file would be incomplete. Try again later, or contact support.", "部分紀錄暫時未能提供，檔案會不完整。請稍後再試，或聯絡支援人員。";

        sessions: "Sessions at the secondary data centre", "後備數據中心的時段";
        sessions_lead: "See who from your firm logged in during each session.", "查看貴公司哪些用戶曾於各時段登入。";
        sessions_none: "No session has been held at the secondary data centre yet.", "後備數據中心尚未舉行任何時段。";
        session: "Session", "時段";
        session_events: "Audit records of this session", "此時段的審計紀錄";
        passed_of: "of your firm's users logged in. Today it has {total}.", "位用戶成功登入。貴公司現有 {total} 位用戶。";
        session_download_hint: "The table lists everybody who tried. The download adds the users who did not.", "下表列出所有曾嘗試登入的人士，下載的檔案另包括未有登入的用戶。";
        administrator: "Administrator", "管理員";
        completed: "Completed", "已完成";
        logged_in: "Logged in", "已登入";
        tried: "Tried without success", "曾嘗試但未成功";
        absent: "Did not log in", "未有登入";
    }
}
