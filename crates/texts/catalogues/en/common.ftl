### The texts of pages and mails, in English. Every other catalogue falls back to these.
### docs/login/languages.md shows how to translate or reword them.

## The language itself.

# The language's own name, for the switch. Every catalogue needs it.
language-name = English
language-list-separator = {", "}
language-sentence-separator = {" "}
language-thousands-separator = ,

## Texts of the page layout and of error messages.

common-skip = Skip to main content
common-area-users = Participant login
common-area-admins = Delegated administration
common-site-navigation = Language and account
common-section-navigation = Sections
common-log-out = Log out
common-support = For help, contact
common-footer-navigation = About this service
common-times-note = All times are Hong Kong time.
common-times-note-other = All times are in the time zone { $zone }.
common-banner-title = Session at the secondary data centre.
common-banner-drill = This is a drill. You can only log in and out here; use your usual address for everything else.
common-banner = Changes made now, including passwords and two-factor set-up, will not be carried forward to the next business day.
common-secondary-only = Only the secondary data centre has this removal so far. If the service returns to the primary first, the access may work again. Tell your support contact.
common-error = Error
common-problem = There is a problem
common-reference = Reference
common-try-again = Try again
common-show = Show
common-hide = Hide
common-home = Go to the start page
common-nav-account = My account
common-nav-home = Home
common-nav-access-review = Access review
common-nav-machines = Machines
common-nav-users = Users
common-nav-help = Login help
common-nav-requests = Requests
common-nav-reviews = Removals
common-nav-readiness = Readiness
common-nav-audit = Audit
common-method-card = Smartcard
common-method-otp = Two-factor login
common-channel-app = Authenticator app
common-channel-email = Codes by e-mail
common-channel-passkey = Passkey
common-not-found-title = Page not found
common-not-found = This page or record does not exist. Check the address.
common-unavailable-title = Service temporarily unavailable
common-unavailable = The service is busy or is moving between data centres. Please try again in a moment.
common-wait-title = Please wait
common-wait-text = The service is busy. You keep your place, and this page continues by itself. You do not need to type your password again.
common-wait-limit = The wait lasts at most { $count } minutes.
common-wait-check = Check now
common-wait-interrupted = Your wait was interrupted. Please try again. If you were making a change, first check whether it was made.
common-turned-away = Too many people are waiting, so your request was not completed. Please try again in a few minutes.
common-outcome-unknown = The service did not confirm the result. Check whether your change was made before you repeat it.
common-internal = The service could not complete your request. If this happens again, contact support.
common-form-rejected-title = This form can no longer be used
common-form-rejected = Nothing was changed. Allow cookies for this site, then open the form again.
common-form-too-large = The form is too large or did not arrive in time. Nothing was changed.
common-form-expired = This form was open for too long, so nothing was changed. Please submit it again.
common-login-changed = You logged in again in another tab, so nothing was changed. Check this page and submit it again.
common-login-ended = Your login has ended. Please log in again.
common-form-after-login-ended = Nothing was done, because your login had ended. Log in again, then submit the form again.
common-form-restored = Nothing has been done yet, because your login had ended. Check the form and submit it again. Passwords and files were not kept.
common-bad-leaving-date = Enter a date whose day and month cannot be confused, like 2027-06-30 or 30 Jun 2027.
common-network-address = Network address
common-browser = Browser
common-incomplete = Fill in all required fields.
common-choose-one = Choose one of the options.
common-enter-user-id = Enter a user ID.
common-enter-password = Enter your password.
common-enter-new-password = Enter a new password.
common-enter-password-again = Enter the new password again.
common-enter-code = Enter the code.
common-enter-name = Enter a name.
common-enter-email = Enter an e-mail address.
common-enter-reason = Enter a reason.
common-credentials-rejected = The details you entered were not accepted. Check them and try again.
common-start-again = That step has expired or was already completed. Please start again.
common-session-closed = The service is closed at the moment. The start page shows when it opens.
common-rate-limited = There have been too many attempts. Try again later.
common-wait-seconds = There have been too many attempts. Wait { $count } seconds, then try again.
common-wait-minutes = There have been too many attempts. Wait { $count } minutes, then try again.
common-codes-paused = The service has just moved between data centres, so your code was not checked. Wait { $count } seconds, then enter the current code.
common-too-many = The limit for this action has been reached. Try again later.
common-wrong-portal = This account uses the other login page. Users and delegated administrators log in separately.
common-application-denied = Your details were correct, but the application does not accept this login. You may need a role in it, which your firm's delegated administrator can give you, or another login method.
common-bad-user-id = A user ID has 1 to 48 English letters, digits, hyphens, underscores or full stops, and starts with a letter or digit.
common-bad-email = Enter one e-mail address in the form name@example.com, with no spaces, quotes or accents before the @.
common-bad-name = Enter a name on one line, with at most 128 English or 42 Chinese characters.
common-bad-reason = Enter a reason on one line, with at most 256 English or 85 Chinese characters.
common-bad-value = One of the values is not valid. Check the form and try again.
common-password-too-long = That is too long to be your password. Type it again.
common-maker-is-checker = Another administrator must do this, because you made the change.
common-issuer-chose-email = You made or approved this user's e-mail address, so you cannot issue the spoken code. Ask another administrator, or contact support.
common-request-decided = This request has already been decided or has expired.
common-account-changed = The account has changed in the meantime. Check it and make a new request.
common-id-taken = This user ID is in use or was used before. Choose another.
common-already-so = Nothing was changed, because this is already the case.
common-no-email = This user has no registered e-mail address. Set one first.
common-not-set-up = Two-factor authentication has not been set up for this account.
common-not-allowed = You are not allowed to do this.
common-refused = The service refused this request.
# A refusal that has no text above. $message is the node's own, in English or Chinese. To translate one,
# add a variant for its reason: [PASSWORD_TOO_SHORT], [PASSWORD_TOO_LONG], [PASSWORD_BLOCKED],
# [PASSWORD_BREACHED], [PASSWORD_REQUIRED], [METHOD_OFF], [NOT_ENROLLED], [PARTICIPANT_SUSPENDED],
# [ALREADY_INITIATED], [INITIATION_DENIED], [EMAIL_JUST_CHANGED], [PASSKEY_INVALID],
# [REVOCATION_LIST_OVERDUE] or [DRILL_LOGIN_ONLY].
common-cluster-refusal =
    { $reason ->
       *[other] { $message }
    }
