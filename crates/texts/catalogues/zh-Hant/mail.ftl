## Mails with a code, and the parts of every mail. A mail may hold no link.

mail-login-purpose = 你的登入驗證碼如下。
mail-login-advice = 請在登入頁面輸入。
mail-confirmation-purpose = 你用以確認設定或更改的驗證碼如下。
mail-confirmation-advice = 此碼不能用作登入。
mail-activation-purpose = 你的啟動碼如下。
mail-needs-card = 你亦需要聰明卡或聰明卡密碼。
mail-needs-second-code = 你亦需要由管理員或支援人員告知的口頭驗證碼。
mail-needs-password = 你亦需要現有密碼。如你須使用通行密鑰，另需由管理員或支援人員提供的口頭驗證碼。
mail-needs-otp = 最後一步須使用驗證器的驗證碼或通行密鑰。
mail-reset-purpose = 你用以重設密碼的啟動碼如下。
mail-reset-advice = 你亦需要驗證器應用程式或聰明卡。
mail-code =
    { $purpose }
    代碼：{ $code }
    只可使用一次，有效至 { $until }。
    { $advice }
    切勿向任何人透露。
    如你並無提出要求，請立即聯絡：{ $support }。
    參考編號：{ $reference }
mail-time = { $year }年{ $month }月{ $day }日 { $clock }（{ $zone }）
mail-month = { $number }
mail-zone = { $place } 時間
mail-zone-hong-kong = 香港時間
mail-drill-warning = 演習：在本節作出的變更不會保留。
mail-welcome-warning = 此帳戶連同你所作的設定亦會被捨棄，屆時不會另行通知。如其後仍有需要，請要求管理員再次開立。
mail-removal-warning = 演習：在本節作出的其他變更不會保留，但此項移除會於其後再次執行，因此會保留（影子演習除外）。
mail-drill = 演習
mail-login-subject = 登入驗證碼
mail-confirmation-subject = 確認用驗證碼
mail-activation-subject = 啟動碼
mail-reset-subject = 重設密碼的啟動碼

## Mails about events on an account.

notice-body =
    帳戶 { $account }，{ $time }
    { $event }
    { $contact }
    參考編號：{ $reference }
notice-questions = 如有查詢，請聯絡：{ $support }。
notice-unexpected = 如你不知悉此事，請立即聯絡：{ $support }。
notice-subject-failed-logins = 登入失敗通知
notice-subject-held = 帳戶待覆核通知
notice-subject-discarded = 變更已被捨棄
notice-subject-stolen = 帳戶被盜用通知
notice-subject-requests = 有申請待你審批
notice-subject-review-due = 貴公司的存取權限覆核即將到期
notice-subject-review-overdue = 貴公司的存取權限覆核已逾期
notice-subject-reminder = 請設定雙重身份驗證
notice-subject-unused = 請登入以保留你的帳戶
notice-subject-unused-summary = 貴公司的閒置帳戶將被暫停使用
notice-subject-suspended-as-unused = 你的閒置帳戶已被暫停使用
notice-subject-welcome = 歡迎：請設定你的帳戶
notice-subject-added = 新增驗證器通知
notice-subject-removed = 移除驗證器通知
notice-subject-recovery = 使用復原碼通知
notice-subject-own-reset = 已重設忘記的密碼
notice-subject-changed = 帳戶變更通知
notice-subject-machine = 貴公司的機器帳戶已更改
notice-subject-key-expiring = 機器帳戶的金鑰即將到期
notice-machine = 貴公司的機器帳戶 { $machine }：{ $event }
notice-machine-created = 已建立。管理台的帳戶頁面列出其金鑰及角色。
notice-machine-suspended = 已被暫停使用。
notice-machine-suspended-as-unused = 因長時間沒有索取權杖，已被暫停使用。如仍需使用，可由兩名管理員恢復。
notice-machine-resumed = 已恢復使用。
notice-machine-deleted = 已被刪除。
notice-machine-recovered = 已從備份復原。管理台的帳戶頁面列出仍然有效的金鑰。
notice-machine-stolen = 已被報告遭盜用，現已暫停使用，所有金鑰均已移除。如要再次使用，請恢復帳戶並加入新金鑰。
notice-machine-role-granted = 已獲授予角色 { $role }。
notice-machine-role-removed = 已被移除角色 { $role }。
notice-machine-discarded = 於時段 { $session } 作出的更改已被捨棄。除非操作員豁免，該時段內移除的權限仍會被封鎖。請查看管理台的帳戶頁面。
notice-key-added = 已加入金鑰 { $key }，有效至 { $day } 結束。
notice-key-removed = 已移除金鑰 { $key }。
notice-key-expiring = 金鑰 { $key } 只有效至 { $day } 結束。如程式仍在使用該金鑰，請於管理台加入新金鑰，讓程式改用新金鑰，然後移除舊金鑰。
notice-role-granted = 你的帳戶已獲授予角色 { $role }。
notice-role-removed = 你的帳戶已被移除角色 { $role }。
notice-authenticator-added =
    你的帳戶已新增驗證器：{ $name }。
    如非你本人所為，他人可能以你的身份登入。請要求管理員或支援人員報告帳戶被盜用。
notice-authenticator-removed =
    你的帳戶已移除驗證器：{ $name }。如這是你最後一個驗證器，請於登入頁面使用復原碼，或請管理員重設。
    如非你本人或管理員所為，請要求管理員或支援人員報告帳戶被盜用。
notice-authenticator-renamed =
    你的一個驗證器已重新命名：{ $name }。
    如非你本人所為，請要求管理員或支援人員報告帳戶被盜用。
notice-recovery-code-used =
    你的密碼及一個復原碼已被用於更換遺失的驗證器。剩餘復原碼：{ $left } 個。你可於「我的帳戶」建立新的復原碼。
    如非你本人所為，即表示他人已取得你的密碼及復原碼，請要求管理員或支援人員報告帳戶被盜用。
notice-colleague-recovered =
    貴公司的帳戶 { $person } 已使用復原碼，以更換遺失的驗證器。
    請致電或當面向該人員核實。如非其本人所為，請在該用戶的頁面選擇「此帳戶被盜用」，或請支援人員代為處理。
notice-own-password-reset = 你忘記的密碼已透過你的通行密鑰、應用程式或聰明卡重設，所有登入均已結束。
notice-colleague-reset-password =
    貴公司的帳戶 { $person } 已自行重設忘記的密碼。
    如非其本人所為，請在該用戶的頁面選擇「此帳戶被盜用」，或請支援人員代為處理。
notice-initiated = 你的帳戶已設定雙重身份驗證。如你以驗證碼確認設定，該驗證碼不能用作登入，請使用新的驗證碼。
notice-welcome = 我們已為你開立帳戶，請以上述帳戶名稱登入。
notice-password-changed-otp =
    你的帳戶密碼已更改。
    如原有密碼已外洩，請於「我的帳戶」檢查你的驗證器並建立新的復原碼。如非你本人更改，請要求管理員或支援人員報告帳戶被盜用。
notice-password-changed-smartcard = 你的聰明卡密碼已更改。
notice-channel-replaced = 你的帳戶已設定新的驗證器，以取代原有的驗證器。現時有效的驗證器載於「我的帳戶」。
notice-email-changed = 你的帳戶已登記新的電郵地址。如屬更換地址，新地址須待等候期過後才會收到驗證碼。
notice-password-reset = 你的帳戶密碼已被重設，原有密碼已失效。請於登入頁面選擇「設定雙重身份驗證」，以設定新密碼。你亦需要驗證器的驗證碼或通行密鑰，以及聰明卡；如沒有聰明卡，則需要由管理員或支援人員提供的口頭驗證碼。
notice-channel-reset = 你的驗證器已被重設，原有的應用程式、電郵驗證碼、通行密鑰及復原碼均已失效。請於登入頁面選擇「設定雙重身份驗證」，以重新設定。你亦需要現有密碼。如你須使用通行密鑰，另需由管理員或支援人員提供的口頭驗證碼。
notice-otp-revoked = 你的帳戶密碼、復原碼及所有驗證器（包括通行密鑰）已被撤銷。請於登入頁面選擇「設定雙重身份驗證」，以重新設定。
notice-reported-stolen =
    你的帳戶已被報告遭盜用，現已暫停使用。所有登入、密碼、驗證器、復原碼及聰明卡均已失效。
    如要取回帳戶，請聯絡管理員或支援人員。他們會核對你的電郵地址、恢復帳戶，並告知口頭驗證碼。其後請於登入頁面重新設定雙重身份驗證。
notice-suspended = 你的帳戶已被暫停使用。
notice-unused =
    你的帳戶已長時間沒有使用。如要保留，請於 { $day } 結束前登入，否則帳戶將被暫停使用。
    如頁面註明所作更改會被捨棄（例如演習期間），該次登入不會計算在內。
notice-unused-not-set-up = 如你尚未能登入，請先於登入頁面選擇「設定雙重身份驗證」。
notice-unused-summary =
    貴公司有 { $count } 個帳戶如未於 { $day } 結束前使用，將被暫停使用。
    其中包括 { $named }。管理台的主頁有完整名單的連結。
    已登記電郵地址的用戶均已獲通知。機器帳戶須取得權杖。在更改會被捨棄的演習中登入，不會計算在內。
notice-suspended-as-unused = 你的帳戶因長時間沒有使用，已被暫停使用。如仍需使用，請聯絡你的管理員或支援人員恢復帳戶。你的密碼及驗證器維持不變。
notice-resumed = 你的帳戶已恢復使用。
notice-deleted = 你的帳戶已被刪除。
notice-credentials-imported =
    你的帳戶已連同密碼或驗證器從另一登入服務遷移至此，請以上述帳戶名稱登入。
    負責遷移的人員有可能看過這些資料，請在能夠登入後盡快更改密碼及更換驗證器應用程式。
notice-recovered =
    你已被刪除的帳戶已從備份復原。請照常登入；舊的復原碼已失效，如曾建立，請重新建立。
    如未能登入，請聯絡你的管理員或支援人員。最近更改過的密碼或驗證器須重新設定，暫停的帳戶仍然暫停。
notice-card-registered = 你的帳戶已登記聰明卡。
notice-card-revoked = 你的帳戶聰明卡已被撤銷。
notice-unlocked-otp = 你的帳戶密碼已解鎖，可再次使用。
notice-unlocked-smartcard = 你的聰明卡密碼已解鎖，可再次使用。
notice-methods-changed = 你的帳戶登入方式已啟用或停用。
notice-recovery-codes-created =
    你的帳戶已建立新的復原碼，原有的復原碼已失效。
    如非你本人所為，請要求管理員或支援人員報告帳戶被盜用。
notice-requests-waiting = 貴公司另一位管理員提交了須由你審批的申請。請以管理員身份登入，然後開啟「申請」。
notice-review-due = 貴公司須於 { $day } 或之前完成存取權限覆核。請以管理員身份登入，然後開啟「存取權限覆核」。覆核由一位管理員提交，再由另一位批准。
notice-review-overdue = 貴公司原須於 { $day } 或之前完成存取權限覆核，但至今尚未完成。沒有人因此失去存取權。請以管理員身份登入，然後開啟「存取權限覆核」。覆核由一位管理員提交，再由另一位批准。
notice-suspicious-attempts = 有人多次嘗試登入你的帳戶但未能成功。
notice-locked = 由於登入失敗次數過多，你的密碼或驗證碼已被鎖定。請聯絡管理員解鎖密碼或重設驗證器。輸入錯誤的驗證碼不會鎖定通行密鑰。
notice-password-confirmed = { $reader } 的查詢顯示，你的帳戶有一次失敗或未完成的登入使用了正確的密碼。查詢不會顯示密碼本身。如該次登入並非由你進行，請立即更改密碼。
notice-reminder = 你的帳戶尚未設定雙重身份驗證，請於登入頁面選擇「設定雙重身份驗證」，並索取啟動碼。
notice-channel-authenticator = 驗證器應用程式
notice-channel-email = 電郵驗證碼
notice-channel-passkey = 通行密鑰
notice-change-initiated = 設定雙重身份驗證
notice-change-password-changed = 更改密碼
notice-change-channel-replaced = 更換驗證器
notice-change-authenticator-added = 新增驗證器
notice-change-authenticator-renamed = 重新命名驗證器
notice-change-authenticator-removed = 移除驗證器
notice-change-otp-revoked = 撤銷密碼及驗證器
notice-change-password-reset = 重設密碼
notice-change-channel-reset = 重設驗證器
notice-change-account-suspended = 暫停帳戶
notice-change-account-reported-stolen = 報告帳戶被盜用
notice-change-account-resumed = 恢復帳戶
notice-change-account-unlocked = 解鎖帳戶
notice-change-account-renamed = 更改名稱
notice-change-role-granted = 授予角色
notice-change-role-removed = 移除角色
notice-change-account-deleted = 刪除帳戶
notice-change-email-set = 更改電郵地址
notice-change-card-registered = 登記聰明卡
notice-change-card-revoked = 撤銷聰明卡
notice-now-held = 於後備數據中心時段內被取消的權限須待操作員覆核，期間暫停使用。如你仍能登入，可於「我的帳戶」查看詳情；如不能登入，請向管理員查詢。
notice-now-suspended = 你的帳戶已被暫停使用，不能登入。
notice-now-firm-suspended = 你所屬的機構已被暫停，你不能登入。
notice-now-repeated = 於該節被取消的部分權限仍然無效，詳情請參閱另一份通知。
notice-now-set-up-again = 你的帳戶與該節之前相同。請於登入頁面重新設定雙重身份驗證。
notice-now-old-password = 請使用你原有的密碼。如已忘記，請在登入頁面選擇「忘記密碼？」，或要求管理員或支援人員重設。其他設定亦與該節之前相同。
notice-now-unchanged = 你的帳戶與該節之前相同。
notice-change-other = 更改帳戶
notice-discarded = 於 { $session } 節 { $time } 作出的變更已被捨棄：{ $change }。
notice-discarded-addition = 該驗證器已失效，如有需要請重新新增。
notice-discarded-removal = 如該驗證器在該節之前已存在，現已再次生效。如已遺失，請於「我的帳戶」再次移除，或請管理員將其撤銷。
notice-discarded-replacement = 新的驗證器已失效，請使用你原有的驗證器，例如應用程式中的原有項目。
notice-discarded-address = 電郵（包括驗證碼）會再次寄至此地址。

## The next step of a person who has a new account, or who waits for a code that is not mailed.

notice-subject-moved = 帳戶遷移通知
notice-subject-next-step = 未有寄出驗證碼：請改按以下步驟處理
notice-login-names = 你可使用以下任何一個名稱登入：{ $names }
notice-page = 請經貴公司的內聯網或書籤開啟{ $name }的登入頁面，或向管理員查詢。我們的電郵絕不會載有連結。
notice-page-unnamed = 經貴公司的內聯網或書籤開啟本服務的應用程式，便會看到登入頁面；你亦可向管理員查詢。我們的電郵絕不會載有連結。
notice-page-for-administrators = 由於你是管理員，請先在登入頁面選擇「獲授權管理員登入」。
notice-not-mailed = 有人為你的帳戶索取驗證碼，但系統沒有寄出。
notice-not-mailed-for-login = 你的帳戶有一次登入使用了正確的密碼，但系統沒有寄出驗證碼。如非你本人所為，請立即更改密碼或要求重設。
notice-step-as-before = 請照常以原有的密碼及應用程式或通行密鑰登入。
notice-step-suspended = 由於你的帳戶或所屬公司已被暫停，你暫時不能登入。如需使用，請聯絡管理員。
notice-step-set-up = 請先在登入頁面選擇「設定雙重身份驗證」，你會收到載有啟動碼的電郵。
notice-step-moved-without-password = 由於你的密碼未有遷移，你暫時不能登入。請先在登入頁面選擇「設定雙重身份驗證」，並準備好你的應用程式或通行密鑰。你會收到載有啟動碼的電郵。
notice-step-moved-without-authenticator = 由於你的帳戶沒有驗證器，你暫時不能登入。請先在登入頁面選擇「設定雙重身份驗證」，你會收到載有啟動碼的電郵。
notice-step-needs-card = 你亦需要聰明卡或聰明卡密碼。
notice-step-needs-spoken-code = 你亦需要口頭驗證碼。準備好後，請要求管理員或支援人員告知。
notice-step-needs-password = 你亦需要原有的密碼。
notice-step-not-set-up = 你的帳戶尚未設定密碼。請在登入頁面選擇「設定雙重身份驗證」。你會收到載有啟動碼的電郵，當中會說明所需的其他證明。
notice-step-set-password = 你的密碼已被重設或未有遷移，因此「忘記密碼？」並不適用。請在登入頁面選擇「設定雙重身份驗證」，以設定新密碼。你會收到載有啟動碼的電郵，當中會說明所需的其他證明。
notice-step-set-up-authenticator =
    你的帳戶有密碼，但尚未有驗證器。請在登入頁面選擇「設定雙重身份驗證」。你會收到載有啟動碼的電郵，亦需要你的密碼。
    如已忘記密碼，請要求管理員或支援人員重設你的密碼及所有驗證器。
notice-step-log-in = 你的帳戶已完成設定，毋須啟動碼。請以密碼及驗證器登入。如已忘記密碼，請選擇「忘記密碼？」。
notice-step-use-device = 你的帳戶沒有設定電郵驗證碼。請使用應用程式的驗證碼或通行密鑰。
notice-step-recover = 你的最後一個驗證器已被移除，或驗證碼已被鎖定。仍有登記的通行密鑰可以使用。
notice-step-ask-for-reset = 你的密碼不能以電郵重設。如有通行密鑰，可在「忘記密碼？」嘗試使用；否則請要求管理員或支援人員重設你的密碼，再在登入頁面選擇「設定雙重身份驗證」。
notice-step-wait-for-limit = 你的帳戶已達本小時的驗證碼上限。最後一個啟動碼在其電郵所示時間前仍然有效；否則請一小時後再試，或使用其他驗證器。
notice-step-wait-for-address = 此電郵地址最近才登記，須待等候期（一般為一天）過後才會收到驗證碼，請屆時再試。管理員或支援人員可告知等候期何時結束。
notice-step-use-other-page = 索取時使用了錯誤的頁面：用戶及管理員各有其登入頁面。請開啟你的登入頁面，再在該處索取。
notice-step-ask-for-access = 由於你的帳戶或所屬公司已被暫停或暫緩，你的帳戶目前不能使用。請聯絡管理員或支援人員。
notice-step-lost-recover = 如你沒有可用的驗證器（例如更換了電話），請以密碼登入，開啟「遇到問題？」並使用復原碼。如沒有復原碼，請要求管理員或支援人員重設你的驗證器。
notice-step-lost-reset = 如你沒有可用的驗證器（例如更換了電話），請要求管理員或支援人員重設你的驗證器。
notice-subject-looked-up = 支援人員查閱了你的登入紀錄
notice-subject-set-up-again = 請重新設定你的帳戶
notice-loss-repeated = 你的密碼或驗證器曾被報告為遺失或外洩，或兩者均被重設。該更改連同任何新密碼或驗證器，其後因演習或故障（{ $session }）而被捨棄。為免舊的再次生效，你的密碼、復原碼及所有驗證器已被撤銷。請刪除應用程式中此帳戶的所有項目，再在登入頁面選擇「設定雙重身份驗證」。
