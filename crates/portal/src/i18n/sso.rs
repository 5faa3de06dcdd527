//! Texts of single sign-on: logging in for an application, its refusals, and logging out of it.

crate::texts! {
    /// Texts of single sign-on.
    pub(crate) struct SsoTexts {
        log_in_for: "Log in to continue to", "登入後將前往";
        log_in_again: "This application needs you to log in again.", "此應用系統要求你重新登入。";
        other_method: "This application needs you to log in with another method.", "此應用系統要求你以另一種方式登入。";
        resume: "Continue to the application", "前往應用系統";
        single_sign_on: "Single sign-on", "單一登入";
        roles: "Roles:", "角色：";
        unavailable: "Not available in this session", "此時段未能使用";
        email_unconfirmed: "Applications get your e-mail address only once you have confirmed it:", "確認電郵地址後，應用系統才會取得該地址：";
        email_wait: "It has just changed. You can confirm it from:", "地址剛更改，可於以下時間起確認：";
        email_send_code: "Mail me a code", "寄出驗證碼";
        email_code_sent: "Enter the code that we have mailed to you, to confirm your address.", "請輸入已寄給你的驗證碼，以確認電郵地址。";
        email_confirmed: "Your e-mail address is confirmed.", "你的電郵地址已確認。";

        bad_request_title: "This login request is not valid", "此登入要求無效";
        bad_request: "Go back to the application and try again. If this happens again, give the details below to the application's support team.", "請返回應用系統重試。如問題持續，請將以下資料交給該應用系統的支援人員。";
        details: "Details for the application's developer", "供應用系統開發人員參考的資料";
        drill_title: "This application is not available in this session", "此應用系統在此時段未能使用";
        drill: "It does not take part in drills, tests or sessions at the secondary data centre. You can use it again in the next normal session. To take part in this session, log in from the start page.", "此應用系統不參與演習、測試或後備數據中心的服務時段，你可於下一個正常時段再使用。如要參與此時段，請從首頁登入。";
        no_access_title: "You do not have access to this application", "你無權使用此應用系統";
        participant: "This application is not open to your firm. If your firm needs it, ask your delegated administrator to contact support.", "此應用系統未向貴公司開放。如貴公司需要使用，請由獲授權管理員聯絡支援人員。";
        no_role: "You need a role in this application. Ask your firm's delegated administrator to give you one.", "你須獲指派此應用系統的角色，請聯絡貴公司的獲授權管理員。";
        back: "Return to the application", "返回應用系統";
        switch_person: "Log in as somebody else", "以其他身份登入";

        logout_effect: "Logging out also logs you out of the applications that use this login.", "登出後，使用此登入的應用系統亦會一併登出。";
        logout_invalid: "The application's logout request is not valid, so you will not be returned to it.", "應用系統的登出要求無效，因此不會返回該應用系統。";
        logout_unchecked: "The service cannot be reached at the moment. You can log out of this browser, but applications may stay logged in.", "現時未能連接服務。你可在此瀏覽器登出，但應用系統可能仍保持登入。";
        not_logged_in: "You are not logged in here.", "你並未在此登入。";
        logged_out_title: "You are logged out", "你已登出";
        logged_out: "You can close this window.", "你可關閉此視窗。";
        unconfirmed_title: "Your logout is not complete", "登出尚未完成";
        unconfirmed: "This browser no longer holds your login, but the service could not be reached. Applications may still be logged in. Log out of each one, or close the browser.", "此瀏覽器已不再保存你的登入，但未能連接服務，應用系統可能仍保持登入。請逐一登出，或關閉瀏覽器。";
    }
}
