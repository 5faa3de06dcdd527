## Mails with a code, and the parts of every mail. A mail may hold no link.

mail-login-purpose = Your code to log in.
mail-login-advice = Enter it on the login page.
mail-confirmation-purpose = Your code to confirm a set-up or a change.
mail-confirmation-advice = It does not work for a login.
mail-activation-purpose = Your activation code.
mail-needs-card = You also need your smartcard or your smartcard password.
mail-needs-second-code = You also need a spoken code, which your administrator or support reads out to you.
mail-needs-password = You also need your current password. If you must use a passkey, you also need a spoken code from your administrator or support.
mail-needs-otp = The last step needs a code from your authenticator, or a passkey.
mail-reset-purpose = Your activation code to reset a forgotten password.
mail-reset-advice = You also need your authenticator app or your smartcard.
# Tools read the English line that starts with "Code: ", so keep it.
mail-code =
    { $purpose }
    Code: { $code }
    It can be used once, until { $until }.
    { $advice }
    Never share it with anyone.
    If you did not request it, contact { $support } immediately.
    Reference: { $reference }
mail-time = { $clock } on { $day } { $month } { $year } ({ $zone })
mail-month =
    { $number ->
        [1] January
        [2] February
        [3] March
        [4] April
        [5] May
        [6] June
        [7] July
        [8] August
        [9] September
        [10] October
        [11] November
       *[12] December
    }
mail-zone = { $place } time
mail-zone-hong-kong = Hong Kong time
mail-drill-warning = DRILL: changes made in this session are discarded afterwards.
mail-welcome-warning = This account is discarded too, with anything that you set up, and no e-mail will follow. If you need it afterwards, ask your administrator to create it again.
mail-removal-warning = DRILL: other changes made in this session are discarded afterwards, but this removal is repeated, and so stays (except in a shadow drill).
mail-drill = DRILL
mail-login-subject = Your code to log in
mail-confirmation-subject = Your code to confirm
mail-activation-subject = Activation code
mail-reset-subject = Activation code to reset your password

## Mails about events on an account.

notice-body =
    Account { $account }, { $time }
    { $event }
    { $contact }
    Reference: { $reference }
notice-questions = If you have any questions, contact { $support }.
notice-unexpected = If you did not expect this, contact { $support } immediately.
notice-subject-failed-logins = Failed logins
notice-subject-held = Some of your access is on hold
notice-subject-discarded = A change was discarded
notice-subject-stolen = Your account was reported stolen
notice-subject-requests = Requests are waiting for you
notice-subject-review-due = Your firm's access review is due
notice-subject-review-overdue = Your firm's access review is overdue
notice-subject-reminder = Set up two-factor authentication
notice-subject-unused = Log in to keep your account
notice-subject-unused-summary = Unused accounts of your firm will be suspended
notice-subject-suspended-as-unused = Your unused account was suspended
notice-subject-welcome = Welcome: set up your account
notice-subject-added = An authenticator was added
notice-subject-removed = An authenticator was removed
notice-subject-recovery = A recovery code was used
notice-subject-own-reset = A forgotten password was reset
notice-subject-changed = Your account was changed
notice-subject-machine = A machine of your firm was changed
notice-subject-key-expiring = A machine's key expires soon
notice-machine = Your firm's machine { $machine }: { $event }
notice-machine-created = it was created. Its page in the console shows its keys and roles.
notice-machine-suspended = it was suspended.
notice-machine-suspended-as-unused = it was suspended, because it had not requested a token for a long time. If you still need it, two administrators can resume it.
notice-machine-resumed = it was resumed.
notice-machine-deleted = it was deleted.
notice-machine-recovered = it was recovered from a backup. Its page in the console shows which keys it still has.
notice-machine-stolen = it was reported stolen. It is suspended, and all its keys were removed. To use it again, resume it and add a new key.
notice-machine-role-granted = it was given the role { $role }.
notice-machine-role-removed = the role { $role } was removed.
notice-machine-discarded = the changes to it in session { $session } were discarded. Access that was removed there stays blocked, unless operators waive that. Check its page in the console.
notice-key-added = the key { $key } was added. It works until the end of { $day }.
notice-key-removed = the key { $key } was removed.
notice-key-expiring = the key { $key } works only until the end of { $day }. If the program still uses it, add a new key in the console, move the program to that, and then remove the old one.
notice-role-granted = Your account was given the role { $role }.
notice-role-removed = The role { $role } was removed from your account.
notice-authenticator-added =
    An authenticator was added to your account: { $name }.
    If it was not you, someone else can log in as you. Ask your administrator or support to report your account as stolen.
notice-authenticator-removed =
    An authenticator was removed from your account: { $name }. If it was your last, use a recovery code on the login page, or ask your administrator for a reset.
    If neither you nor your administrator removed it, ask your administrator or support to report your account as stolen.
notice-authenticator-renamed =
    One of your authenticators was renamed: { $name }.
    If it was not you, ask your administrator or support to report your account as stolen.
notice-recovery-code-used =
    A recovery code was used, with your password, to start replacing a lost authenticator. Codes left: { $left }. You can create new ones under "My account".
    If it was not you, someone has your password and your recovery codes. Ask your administrator or support to report your account as stolen.
notice-colleague-recovered =
    Your firm's account { $person } used a recovery code to start replacing a lost authenticator.
    Check with the person, by telephone or face to face. If it was not them, choose "This account was stolen" on their page, or ask support to do so.
notice-own-password-reset = Your forgotten password was reset with your passkey, app or smartcard. All your logins have ended.
notice-colleague-reset-password =
    Your firm's account { $person } reset its own forgotten password.
    If it was not that person, choose "This account was stolen" on their page, or ask support to do so.
notice-initiated = Two-factor authentication was set up for your account. If a code confirmed the set-up, it cannot be used to log in: use a new code.
notice-welcome = An account was created for you. You log in with the account name above.
notice-password-changed-otp =
    The password of your account was changed.
    If the old one was compromised, check your authenticators and create new recovery codes under "My account". If you did not change it, ask your administrator or support to report your account as stolen.
notice-password-changed-smartcard = Your smartcard password was changed.
notice-channel-replaced = A new authenticator was set up for your account, in place of an earlier one. "My account" lists those that work now.
notice-email-changed = A new e-mail address was registered for your account. If it replaces another, it gets codes only after a waiting period.
notice-password-reset = Your password was reset and no longer works. To set a new one, choose "Set up two-factor authentication" on the login page. You will also need a code from your authenticator or a passkey, and either your smartcard or, if you have none, a spoken code from your administrator or support.
notice-channel-reset = Your authenticators were reset: your apps, codes by e-mail, passkeys and recovery codes no longer work. To set up a new one, choose "Set up two-factor authentication" on the login page. You will also need your current password. If you must use a passkey, you also need a spoken code from your administrator or support.
notice-otp-revoked = Your password, your recovery codes and all your authenticators, including passkeys, were revoked. To set them up again, choose "Set up two-factor authentication" on the login page.
notice-reported-stolen =
    Your account was reported stolen, and is suspended. Its logins, passwords, authenticators, recovery codes and smartcard no longer work.
    To get it back, speak to your administrator or support. They check your e-mail address, resume the account and read out a spoken code. You then set up two-factor authentication again on the login page.
notice-suspended = Your account was suspended.
notice-unused =
    Your account has not been used for a long time. To keep it, log in by the end of { $day }. Otherwise it will be suspended.
    A login does not count if the page says that its changes are discarded, as in a drill.
notice-unused-not-set-up = If you cannot log in yet, first choose "Set up two-factor authentication" on the login page.
notice-unused-summary =
    Accounts of your firm that will be suspended unless they are used by the end of { $day }: { $count }.
    They include { $named }. The console's home page links to all of them.
    Each person who has an e-mail address was warned. A machine must get a token. A login in a drill whose changes are discarded does not count.
notice-suspended-as-unused = Your account was suspended, because it had not been used for a long time. If you still need it, ask your administrator or support to resume it. Your password and authenticators are unchanged.
notice-resumed = Your account was reactivated. You can log in again.
notice-deleted = Your account was deleted.
notice-credentials-imported =
    Your account was moved here from another login service, with your password or authenticators. You log in with the account name above.
    The staff who moved it could have seen them, so change your password and replace your authenticator app once you can log in.
notice-recovered =
    Your deleted account was recovered from a backup. Log in as before, and create new recovery codes if you had any: the old ones no longer work.
    If you cannot log in, speak to your administrator or support. A password or authenticator that you changed recently must be set up again, and a suspension still applies.
notice-card-registered = A smartcard was registered for your account.
notice-card-revoked = The smartcard of your account was revoked.
notice-unlocked-otp = Your password was unlocked. You can use it again.
notice-unlocked-smartcard = Your smartcard password was unlocked. You can use it again.
notice-methods-changed = A login method was enabled or disabled for your account.
notice-recovery-codes-created =
    New recovery codes were created for your account. Any earlier ones no longer work.
    If it was not you, ask your administrator or support to report your account as stolen.
notice-requests-waiting = Another administrator of your firm has made requests that need your approval. Log in as an administrator, and open "Requests".
notice-review-due = Your firm's access review is due by { $day }. Log in as an administrator, and open "Access review". One administrator submits it, and another approves it.
notice-review-overdue = Your firm's access review was due by { $day }, and is not finished. Nobody has lost access because of this. Log in as an administrator, and open "Access review". One administrator submits it, and another approves it.
notice-suspicious-attempts = There were several failed attempts to log in to your account.
notice-locked = Your password or your codes were locked after too many failed logins. Ask your administrator to unlock the password or reset your authenticators. Wrong codes do not lock a passkey.
notice-password-confirmed = A look-up by { $reader } showed that a failed or unfinished login to your account had the right password. Your password itself was not shown. If that login was not yours, change your password now.
notice-reminder = You have not set up two-factor authentication yet. To start, choose "Set up two-factor authentication" on the login page, and request an activation code.
notice-channel-authenticator = an authenticator app
notice-channel-email = codes by e-mail
notice-channel-passkey = a passkey
notice-change-initiated = two-factor authentication set up
notice-change-password-changed = password changed
notice-change-channel-replaced = authenticator replaced
notice-change-authenticator-added = authenticator added
notice-change-authenticator-renamed = authenticator renamed
notice-change-authenticator-removed = authenticator removed
notice-change-otp-revoked = password and authenticators revoked
notice-change-password-reset = password reset
notice-change-channel-reset = authenticators reset
notice-change-account-suspended = account suspended
notice-change-account-reported-stolen = account reported stolen
notice-change-account-resumed = account resumed
notice-change-account-unlocked = account unlocked
notice-change-account-renamed = name changed
notice-change-role-granted = role granted
notice-change-role-removed = role removed
notice-change-account-deleted = account deleted
notice-change-email-set = e-mail address changed
notice-change-card-registered = smartcard registered
notice-change-card-revoked = smartcard revoked
notice-now-held = Access that was removed in a session at the secondary data centre is on hold until the operators have reviewed it. If you can still log in, "My account" shows what is held. If you cannot log in, ask your administrator.
notice-now-suspended = Your account is suspended, so you cannot log in.
notice-now-firm-suspended = Your firm is suspended, so you cannot log in.
notice-now-repeated = Some access that was removed in that session stays removed. A separate notice describes it.
notice-now-set-up-again = Your account is as it was before that session. Set up two-factor authentication again on the login page.
notice-now-old-password = Use your earlier password. If you have forgotten it, choose "Forgot your password?" on the login page, or ask your administrator or support to reset it. All other settings are also as they were before that session.
notice-now-unchanged = Your account is as it was before that session.
notice-change-other = account changed
notice-discarded = A change at { $time } in session { $session } was discarded: { $change }.
notice-discarded-addition = That authenticator no longer works. Add it again if you need it.
notice-discarded-removal = If you had that authenticator before the session, it works again. If it is lost, remove it again under "My account", or ask your administrator to revoke it.
notice-discarded-replacement = The new authenticator no longer works. Use the one that you had before, such as the earlier entry in your app.
notice-discarded-address = E-mail, including codes, comes to this address again.

## The next step of a person who has a new account, or who waits for a code that is not mailed.

notice-subject-moved = Your account has moved
notice-subject-next-step = No code was sent: what to do instead
notice-login-names = You can log in with any of these names: { $names }
notice-page = Open the login page of { $name } from your firm's intranet or bookmarks, or ask your administrator for it. Our e-mails never hold a link.
notice-page-unnamed = The login page appears when you open one of this service's applications, from your firm's intranet or bookmarks. Your administrator can show you. Our e-mails never hold a link.
notice-page-for-administrators = You are an administrator, so first choose "Login for delegated administrators" on the login page.
notice-not-mailed = A code was requested for your account, but none was sent.
notice-not-mailed-for-login = A login to your account had the right password, but no code was sent. If it was not you, change your password now, or have it reset.
notice-step-as-before = Log in as before, with the same password and the same app or passkey.
notice-step-suspended = You cannot log in yet, because your account or your firm is suspended. If you need access, ask your administrator.
notice-step-set-up = To start, choose "Set up two-factor authentication" on the login page. You will get an activation code by e-mail.
notice-step-moved-without-password = You cannot log in yet, because your password was not moved. First choose "Set up two-factor authentication" on the login page, and have your app or passkey ready. You will get an activation code by e-mail.
notice-step-moved-without-authenticator = You cannot log in yet, because your account has no authenticator. First choose "Set up two-factor authentication" on the login page. You will get an activation code by e-mail.
notice-step-needs-card = You also need your smartcard or your smartcard password.
notice-step-needs-spoken-code = You also need a spoken code. Ask your administrator or support to read one out to you when you are ready.
notice-step-needs-password = You also need the password that you had before.
notice-step-not-set-up = Your account has no password yet. Choose "Set up two-factor authentication" on the login page. You will get an activation code by e-mail, which says what else you need.
notice-step-set-password = Your password was already reset or was not moved here, so "Forgot your password?" does not apply. To set a new one, choose "Set up two-factor authentication" on the login page. You will get an activation code by e-mail, which says what else you need.
notice-step-set-up-authenticator =
    Your account has a password, but no authenticator yet. Choose "Set up two-factor authentication" on the login page. You will get an activation code by e-mail, and you also need your password.
    If you have forgotten it, ask your administrator or support to reset your password and all authenticators.
notice-step-log-in = Your account is already set up, so it needs no activation code. Log in with your password and your authenticator. If you have forgotten your password, choose "Forgot your password?".
notice-step-use-device = Your account does not have codes by e-mail. Use the code from your app, or your passkey.
notice-step-recover = Your last authenticator was removed, or your codes are locked. A passkey that is still registered works.
notice-step-ask-for-reset = Your password cannot be reset by e-mail. If you have a passkey, try it under "Forgot your password?". Otherwise, ask your administrator or support to reset your password, and then choose "Set up two-factor authentication" on the login page.
notice-step-wait-for-limit = Your account has had its codes for this hour. The last activation code works until the time in its e-mail. Otherwise, try again in an hour, or use another authenticator.
notice-step-wait-for-address = This e-mail address was registered recently, and gets codes only after a waiting period, usually a day. Try again then. Your administrator or support can tell you when it ends.
notice-step-use-other-page = It was requested on the wrong page: users and administrators each have their own login page. Open yours, and request the code there.
notice-step-ask-for-access = Your account cannot be used at the moment, because it is suspended or on hold, or your firm is. Ask your administrator or support.
notice-step-lost-recover = If none of your authenticators works, for example on a new phone, log in with your password, open "Having trouble?" and use a recovery code. If you have none, ask your administrator or support to reset your authenticators.
notice-step-lost-reset = If none of your authenticators works, for example on a new phone, ask your administrator or support to reset your authenticators.
notice-subject-looked-up = The help desk looked up your login
notice-subject-set-up-again = Set up your account again
notice-loss-repeated = Your password or an authenticator was reported as lost or compromised, or both were reset. A drill or an outage ({ $session }) then discarded that change, with any new password or authenticator. To keep the old ones from working again, your password, your recovery codes and all your authenticators were revoked. Delete any entry for this account from your app, and choose "Set up two-factor authentication" on the login page.
