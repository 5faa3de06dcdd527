//! Texts about passkeys, a person's authenticators and recovery codes.

crate::texts! {
    /// Texts about passkeys, a person's authenticators and recovery codes.
    pub(crate) struct AuthenticatorTexts {
        passkey_hint: "Uses your fingerprint, face, PIN or security key. A fake site cannot steal it.", "使用指紋、面容、PIN 碼或安全密鑰，偽冒網站無法盜取。";
        option_hint: "With a passkey, or with your password and a code from your app or e-mail.", "使用通行密鑰，或使用密碼及應用程式或電郵的驗證碼。";
        log_in: "Log in with a passkey", "以通行密鑰登入";
        use_passkey: "Use a passkey", "使用通行密鑰";
        create: "Create a passkey", "建立通行密鑰";
        create_lead: "Your browser will ask where to keep it: on this device, on a phone or on a security key.", "瀏覽器會詢問儲存位置：本裝置、電話或安全密鑰。";
        unsupported: "Passkeys need JavaScript and a browser that supports them.", "通行密鑰須使用 JavaScript 及支援此功能的瀏覽器。";
        cancelled: "No passkey was used: the request was cancelled or timed out, or this device has none for this service. Try again, or use another way.", "未有使用通行密鑰：要求已取消或逾時，或此裝置沒有本服務的通行密鑰。請重試或改用其他方式。";
        create_cancelled: "No passkey was created: the request was cancelled or timed out. Try again, on this device or another.", "未有建立通行密鑰：要求已取消或逾時。請在此裝置或其他裝置重試。";
        duplicate: "This device or key already has a passkey for your account. Try again with another one.", "此裝置或安全密鑰已有你帳戶的通行密鑰，請改用另一部裝置或安全密鑰。";
        failed: "Your browser or device could not use a passkey here. Try another device, or contact support.", "你的瀏覽器或裝置未能在此使用通行密鑰。請改用其他裝置，或聯絡支援人員。";
        rejected: "That passkey was not accepted. It may have been removed from your account. Try another, or use another way.", "該通行密鑰未獲接納，可能已從你的帳戶移除。請改用另一通行密鑰或其他方式。";
        login_rejected: "The user ID, password or passkey is not correct. Try another passkey, or enter your password again.", "用戶識別碼、密碼或通行密鑰不正確。請改用另一通行密鑰，或重新輸入密碼。";
        needs_password: "This passkey needs your password too. Enter your user ID and password, then choose “Use a passkey”.", "此通行密鑰須配合密碼使用。請輸入用戶識別碼及密碼，然後選擇「使用通行密鑰」。";
        passkeys_off: "Passkeys cannot be used at this address. Use another way, or contact support.", "此網址未能使用通行密鑰。請改用其他方式，或聯絡支援人員。";
        passkey_on_branch: "A passkey cannot be created during a session at the secondary data centre: your device would keep it, but the service would discard it afterwards. Add one on the next business day. Existing passkeys work now.", "使用後備數據中心期間不能建立通行密鑰，因為你的裝置會保留它，但系統其後會將它捨棄。請於下一個營業日新增。現有的通行密鑰仍可使用。";
        not_allowed: "This kind of passkey is not allowed here. Use an approved security key, and let the browser share its make and model. Support can tell you which are approved.", "此處不接受這類通行密鑰。請使用認可的安全密鑰，並允許瀏覽器提供其品牌及型號。如欲了解認可型號，請聯絡支援人員。";

        required_by_application: "This application needs a passkey or a smartcard. A one-time password is not enough.", "此應用系統須以通行密鑰或聰明卡登入，不接受一次性密碼。";
        required_by_policy: "Administrators must use a passkey or a smartcard. If you have neither, contact support.", "管理員須使用通行密鑰或聰明卡。如兩者皆沒有，請聯絡支援人員。";
        required_refusal: "A one-time password is not enough here. Use a passkey or a smartcard.", "此處不接受一次性密碼，請使用通行密鑰或聰明卡。";
        codes_need_card: "Only if you have a smartcard. Administrators cannot log in with a code.", "只適用於持有聰明卡的人士。管理員不能以驗證碼登入。";
        required_somewhere: "Some of your access needs a passkey or a smartcard.", "你的部分服務須以通行密鑰或聰明卡登入。";
        add_in_account: "No passkey yet? Add one under My account", "未有通行密鑰？請在「我的帳戶」新增";
        half_user: "To add a passkey without an existing passkey or a smartcard, you need a second code. Ask your firm's delegated administrator to issue it and read it out to you.", "如沒有現有的通行密鑰或聰明卡，新增通行密鑰須使用第二組啟動碼。請聯絡貴公司的獲授權管理員發出，並以口頭方式告知你。";
        half_admin: "To add a passkey without an existing passkey or a smartcard, you need a second code. Ask support to issue it and read it out to you.", "如沒有現有的通行密鑰或聰明卡，新增通行密鑰須使用第二組啟動碼。請聯絡支援人員發出，並以口頭方式告知你。";
        half_wrong: "A passkey needs a valid second code. Enter the 10 letters and digits that were read out to you, or ask for a new code.", "通行密鑰須使用有效的第二組啟動碼。請輸入你獲告知的 10 個字母及數字，或要求發出新的啟動碼。";
        half_or_password_wrong: "The password or the second code was not accepted. After five wrong tries, or once a code has expired, start again.", "密碼或第二組啟動碼未獲接納。如輸錯五次或啟動碼已過期，須重新開始。";
        needs_card: "To set up a passkey, you need your smartcard itself; its password is not enough. Without the card, start again and choose an app or e-mail. You can add a passkey later, with a second code.", "設定通行密鑰須出示聰明卡，單憑其密碼並不足夠。如沒有聰明卡，請重新開始並選擇應用程式或電郵，日後可憑第二組啟動碼新增通行密鑰。";
        half_summary: "I was given a second code", "我已獲發第二組啟動碼";

        title: "Authenticators and recovery codes", "驗證器及復原碼";
        menu_hint: "Add a spare, or rename or remove one.", "新增後備驗證器，或重新命名及移除驗證器。";
        lead: "Keep more than one, so that a lost phone or key does not lock you out.", "請保留多於一個驗證器，以免遺失電話或安全密鑰後無法登入。";
        name: "Name", "名稱";
        name_optional: "Name (optional)", "名稱（可不填）";
        name_hint: "For example, “Work phone”. At most 40 characters.", "例如「公司電話」，最多 40 個字元。";
        bad_name: "Enter a name on one line, with at most 40 characters.", "名稱須為一行，最多 40 個字元。";
        kind: "Kind", "類型";
        added_at: "Added", "新增時間";
        last_used: "Last used", "最後使用";
        rename: "Rename", "重新命名";
        renamed: "The authenticator has been renamed.", "驗證器已重新命名。";
        remove: "Remove", "移除";
        remove_title: "Remove this authenticator?", "移除此驗證器？";
        remove_lead: "It will no longer work, and your other logins will end.", "移除後將不能再使用，你的其他登入亦會結束。";
        removed: "The authenticator has been removed.", "驗證器已移除。";
        last: "You cannot remove the last authenticator that you can log in with. Add another first. One added during a session at the secondary data centre does not count, because it is discarded afterwards. If the device was stolen, ask your administrator or support to revoke it.", "不能移除最後一個可用作登入的驗證器，請先新增另一個。使用後備數據中心期間新增的驗證器其後會被捨棄，因此不計算在內。如裝置被盜，請要求管理員或支援人員將其撤銷。";
        last_passkey: "This is your only passkey, and administrators cannot log in with a code. Add another passkey first, or log in with your smartcard to remove this one. If the device was stolen, ask support to revoke it.", "這是你唯一的通行密鑰，而管理員不能以驗證碼登入。請先新增另一個通行密鑰，或以聰明卡登入後再移除。如裝置被盜，請要求支援人員將其撤銷。";
        remove_on_branch: "Unlike other changes in this session, a removal is repeated afterwards, and so stays. Authenticators added in this session are discarded, so you must keep one that you had before.", "與本節的其他變更不同，移除操作會於本節結束後再次執行，因此會保留。本節新增的驗證器會被捨棄，所以你須保留一個原有的驗證器。";
        add: "Add an authenticator", "新增驗證器";
        add_app: "Add an authenticator app", "新增驗證器應用程式";
        add_email: "Add e-mail", "新增電郵";
        add_passkey: "Add a passkey", "新增通行密鑰";
        added: "The authenticator has been added.", "驗證器已新增。";
        exists: "Your account already has this authenticator.", "你的帳戶已有此驗證器。";
        limit: "An account can have at most ten authenticators. Remove one first.", "每個帳戶最多可有十個驗證器，請先移除一個。";
        step_up_add: "You are about to add an authenticator.", "你即將新增驗證器。";
        step_up_remove: "You are about to remove an authenticator.", "你即將移除驗證器。";
        step_up_codes: "You are about to create new recovery codes.", "你即將建立新的復原碼。";
        enter_password: "Enter your password", "輸入密碼";

        codes: "Recovery codes", "復原碼";
        codes_lead: "With your password, one code lets you replace a lost phone or key without an administrator.", "遺失電話或安全密鑰時，憑密碼及一個復原碼即可自行更換，毋須管理員協助。";
        codes_left: "Recovery codes left:", "剩餘復原碼：";
        codes_created: "Created", "建立時間";
        codes_none: "You have no recovery codes. Create some, in case you lose your phone or key.", "你沒有復原碼。請建立復原碼，以備遺失電話或安全密鑰時使用。";
        codes_voided: "Your recovery codes no longer work, because the service was restored or moved after an outage. Create new ones.", "由於系統曾還原或在故障後轉移，你的復原碼已失效。請建立新的復原碼。";
        codes_create: "Create recovery codes", "建立復原碼";
        codes_replace: "New codes replace all earlier ones.", "新的復原碼會取代所有舊的復原碼。";
        codes_save: "Save your recovery codes", "保存你的復原碼";
        codes_once: "They are shown only now, and each works once. Print them or write them down, and keep them away from your phone and your password.", "復原碼只會在此顯示一次，每個只可使用一次。請列印或抄下，並與電話及密碼分開存放。";
        codes_ready: "Your new recovery codes are ready. Earlier ones no longer work.", "新的復原碼已生效，舊的復原碼已失效。";
        codes_off: "Recovery codes are not used in this service.", "本服務不使用復原碼。";
        codes_on_branch: "Recovery codes cannot be created or used during a session at the secondary data centre, because a used code would work again afterwards. Your codes will work on the next business day.", "使用後備數據中心期間不能建立或使用復原碼，因為已使用的復原碼其後會再次生效。你的復原碼可於下一個營業日使用。";
        setup_complete: "Set-up is complete", "設定完成";
        setup_done: "Set-up is complete. Now log in with your passkey.", "設定完成，請以通行密鑰登入。";

        lost: "Lost your phone or key?", "遺失電話或安全密鑰？";
        recover: "Replace a lost phone or key", "更換遺失的電話或安全密鑰";
        recover_link: "Use a recovery code", "使用復原碼";
        recover_lead: "You need your password and one of your recovery codes. Have the new phone or key ready.", "你需要密碼及一個復原碼。請先準備好新的電話或安全密鑰。";
        recover_spare: "If you still have another authenticator, log in with it and remove the lost one under My account.", "如你仍有其他驗證器，請用它登入，並在「我的帳戶」移除遺失的驗證器。";
        recover_reset: "Without a recovery code", "沒有復原碼時";
        code: "Recovery code", "復原碼";
        code_hint: "20 letters and digits, in four groups.", "共 20 個字母及數字，分為四組。";
        recover_rejected: "The user ID, password or recovery code is not correct. Each code works once. After the service has been restored from an outage, earlier codes may not work.", "用戶識別碼、密碼或復原碼不正確。每個復原碼只可使用一次；系統在故障後還原時，之前的復原碼或會失效。";
        recover_half: "A passkey needs a valid second code from your administrator or support. Your recovery code has not been used.", "通行密鑰須使用由管理員或支援人員發出的有效第二組啟動碼。你的復原碼尚未被使用。";
        keep: "Which of these do you still have?", "你仍持有以下哪些驗證器？";
        keep_hint: "Those that you do not tick will be removed.", "沒有剔選的驗證器將被移除。";
        confirm_own: "Which of these authenticators are yours?", "以下哪些驗證器屬於你？";
        confirm_own_hint: "Somebody with your password may have added one, under any name. Check the dates. Those that you do not tick will be removed, and your recovery codes too.", "得知你密碼的人可能曾以任何名稱新增驗證器，請核對日期。沒有剔選的驗證器及你的復原碼將被移除。";
        confirm_one: "Tick at least one that you can log in with. If none is yours, ask your administrator or support to report the account as stolen.", "請剔選最少一個可用作登入的驗證器。如全部均不屬於你，請要求管理員或支援人員報告帳戶被盜用。";
        confirmed: "Your password has been changed. Only the authenticators that you ticked still work, and no earlier recovery code does.", "密碼已更改。只有你剔選的驗證器仍然有效，原有的復原碼已失效。";
        not_confirmed: "Your password has been changed, but no authenticator was removed. Remove any that are not yours, and create new recovery codes.", "密碼已更改，但未有移除任何驗證器。請移除不屬於你的驗證器，並建立新的復原碼。";
        recovered: "Your new authenticator is ready. Now log in.", "新的驗證器已可使用，請登入。";
        recovered_app: "Your new authenticator is ready. Now log in, with the next code that your app shows.", "新的驗證器已可使用，請以應用程式顯示的下一個驗證碼登入。";
    }
}
