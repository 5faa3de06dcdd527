//! Texts of the page layout and of error messages.

crate::texts! {
    /// Texts of the page layout and of error messages.
    pub struct CommonTexts {
        skip: "Skip to main content", "跳至主要內容";
        area_users: "Participant login", "參與者登入";
        area_admins: "Delegated administration", "獲授權管理員";
        site_navigation: "Language and account", "語言及帳戶";
        section_navigation: "Sections", "功能選單";
        log_out: "Log out", "登出";
        support: "For help, contact", "如需協助，請聯絡";
        times_note: "All times are Hong Kong time.", "所有時間均為香港時間。";
        times_note_other: "All times are in the time zone ZONE.", "所有時間均以 ZONE 時區顯示。";
        banner_title: "Session at the secondary data centre.", "現正使用後備數據中心。";
        banner_drill: "This is a drill. You can only log in and out here; use your usual address for everything else.", "現正進行演習。此處只可登入及登出，其他操作請使用平常的網址。";
        banner: "Changes made now, including passwords and 2FA set-up, will not be carried forward to the next business day.", "現時所作的更改（包括密碼及雙重身份驗證設定）不會保留至下一個營業日。";
        error: "Error", "錯誤";
        problem: "There is a problem", "未能完成";
        reference: "Reference", "參考編號";
        try_again: "Try again", "重試";
        show: "Show", "顯示";
        hide: "Hide", "隱藏";
        home: "Go to the start page", "返回首頁";
        nav_account: "My account", "我的帳戶";
        nav_users: "Users", "用戶";
        nav_requests: "Requests", "申請";
        nav_reviews: "Reviews", "覆核";
        nav_readiness: "2FA readiness", "雙重身份驗證進度";
        nav_audit: "Audit", "審計紀錄";
        method_card: "Smartcard", "聰明卡";
        method_otp: "One-time password", "一次性密碼";
        channel_app: "Authenticator app", "驗證器應用程式";
        channel_email: "E-mail", "電郵";
        channel_passkey: "Passkey", "通行密鑰";

        not_found_title: "Page not found", "找不到頁面";
        not_found: "This page or record does not exist. Check the address.", "此頁面或紀錄不存在，請檢查網址。";
        unavailable_title: "Service temporarily unavailable", "服務暫時未能使用";
        unavailable: "The service is busy or is moving between data centres. Please try again in a moment.", "系統繁忙或正在切換數據中心，請稍後再試。";
        outcome_unknown: "The service did not confirm the result. Check whether your change was made before you repeat it.", "系統未能確認結果。重試前，請先檢查更改是否已生效。";
        internal: "The service could not complete your request. If this happens again, contact support.", "系統未能處理你的要求。如問題持續，請聯絡支援人員。";
        form_rejected_title: "This form can no longer be used", "此表格已失效";
        form_rejected: "Nothing was changed. Allow cookies for this site, then open the form again.", "系統並未作出任何更改。請允許本網站使用 Cookie，然後重新開啟表格。";
        form_too_large: "The form is too large or did not arrive in time. Nothing was changed.", "表格內容過大或傳送逾時，系統並未作出任何更改。";
        form_expired: "This form was open for too long, so nothing was changed. Please submit it again.", "此表格已逾時，系統並未作出任何更改。請重新提交。";
        login_changed: "You logged in again in another tab, so nothing was changed. Check this page and submit it again.", "你已在另一分頁重新登入，系統並未作出任何更改。請核對本頁後重新提交。";
        login_ended: "Your login has ended. Please log in again.", "你的登入已結束，請重新登入。";
        incomplete: "Fill in all required fields.", "請填寫所有必填欄位。";
        choose_one: "Choose one of the options.", "請選擇其中一項。";
        enter_user_id: "Enter a user ID.", "請輸入用戶識別碼。";
        enter_password: "Enter your password.", "請輸入密碼。";
        enter_new_password: "Enter a new password.", "請輸入新密碼。";
        enter_password_again: "Enter the new password again.", "請再次輸入新密碼。";
        enter_code: "Enter the code.", "請輸入代碼。";
        enter_name: "Enter a name.", "請輸入姓名。";
        enter_email: "Enter an e-mail address.", "請輸入電郵地址。";
        enter_reason: "Enter a reason.", "請輸入原因。";

        credentials_rejected: "The details you entered were not accepted. Check them and try again.", "你輸入的資料不正確，請檢查後重試。";
        start_again: "That step has expired or was already completed. Please start again.", "此步驟已逾時或已完成，請重新開始。";
        session_closed: "The service is closed at the moment. The start page shows when it opens.", "服務現已關閉，開放時間請參閱首頁。";
        rate_limited: "There have been too many attempts. Try again later.", "嘗試次數過多，請稍後再試。";
        wait_seconds: "There have been too many attempts. Wait COUNT seconds, then try again.", "嘗試次數過多，請於 COUNT 秒後再試。";
        wait_minutes: "There have been too many attempts. Wait COUNT minutes, then try again.", "嘗試次數過多，請於 COUNT 分鐘後再試。";
        codes_paused: "The service has just moved between data centres, so your code was not checked. Wait SECONDS seconds, then enter the current code.", "服務剛切換數據中心，因此未有核對你的驗證碼。請等候 SECONDS 秒，再輸入最新的驗證碼。";
        too_many: "The limit for this action has been reached. Try again later.", "此操作已達次數上限，請稍後再試。";
        wrong_portal: "This account uses the other login page. Users and delegated administrators log in separately.", "此帳戶須使用另一登入頁面。用戶與獲授權管理員須分開登入。";
        application_denied: "Your details were correct, but the application does not accept this login. You may need a role in it, which your firm's delegated administrator can give you, or another login method.", "你的資料正確，但此應用系統不接受這次登入。你可能需要由貴公司的獲授權管理員指派角色，或須改用另一種登入方式。";
        bad_user_id: "A user ID has 1 to 48 English letters, digits, hyphens, underscores or full stops, and starts with a letter or digit.", "用戶識別碼須為 1 至 48 個英文字母、數字、連字號、底線或句點，並以字母或數字開頭。";
        bad_email: "Enter one e-mail address in the form name@example.com, with no spaces, quotes or accents before the @.", "請輸入一個格式如 name@example.com 的電郵地址，@ 之前不可有空格、引號或非英文字元。";
        bad_name: "Enter a name on one line, with at most 128 English or 42 Chinese characters.", "姓名須為一行，最多 128 個英文字元或 42 個中文字。";
        bad_reason: "Enter a reason on one line, with at most 256 English or 85 Chinese characters.", "原因須為一行，最多 256 個英文字元或 85 個中文字。";
        bad_value: "One of the values is not valid. Check the form and try again.", "部分資料無效，請檢查後重試。";
        password_too_long: "That is too long to be your password. Type it again.", "輸入的內容過長，不可能是你的密碼。請重新輸入。";
        maker_is_checker: "Another administrator must do this, because you made the change.", "此更改由你提出，須由另一位管理員處理。";
        issuer_chose_email: "You made or approved this user's e-mail address, so you cannot issue the code. Ask another administrator, or contact support.", "此用戶的電郵地址由你提出或批准，因此你不可發出啟動碼。請由另一位管理員處理，或聯絡支援人員。";
        request_decided: "This request has already been decided or has expired.", "此申請已處理或已過期。";
        account_changed: "The account has changed in the meantime. Check it and make a new request.", "帳戶資料已有變更，請核對後重新提出申請。";
        id_taken: "This user ID is in use or was used before. Choose another.", "此用戶識別碼已被使用，請另選一個。";
        already_so: "Nothing was changed, because this is already the case.", "現況已是如此，毋須更改。";
        no_email: "This user has no registered e-mail address. Set one first.", "此用戶未有登記電郵地址，請先設定。";
        not_set_up: "Two-factor authentication has not been set up for this account.", "此帳戶尚未設定雙重身份驗證。";
        not_allowed: "You are not allowed to do this.", "你無權進行此操作。";
        refused: "The service refused this request.", "系統拒絕了此要求。";
    }
}
