## Texts of the console's access review.

review-lead = Check each account's roles and last login. Remove the roles and suspend the accounts that are not needed. Then submit what remains for another administrator's approval.
review-state-overdue = Overdue
review-state-open = To do
review-state-waiting = Waiting for approval
review-state-done = Up to date
review-due = Due by { $day }.
review-was-due = It was due by { $day }.
review-next-due = The next review is due by { $day }.
review-counts = To review: { $open }. Waiting for approval: { $waiting }. Confirmed: { $confirmed }.
review-on-branch = A review cannot be submitted or approved in this session, because its changes are discarded. Continue once the primary data centre serves again.
review-batch-waiting = Submitted by { $who } at { $time }. Accounts: { $count }.
review-batch-check = Check and approve
review-batch-see = See or withdraw
review-show-open = To review
review-nothing-open = No account is left to review here.
review-selection = Actions for the selected accounts
review-role-to-remove = Choose a role
review-remove-selected = Remove role
review-suspend-selected = Suspend selected
review-submit-selected = Submit selected
review-submit-all =
    { $count ->
        [one] Submit the listed account
       *[other] Submit all { $count } listed
    }
review-last-review = Last review
review-last-review-by = { $day }, by { $maker } and { $checker }
review-never = Never
review-not-reviewed = Not reviewed
review-new-role = New
review-remove = Remove
review-back = Back to the review
review-role-removed = Removed { $reason } (by { $who }, { $time }).
review-account-suspended = Suspended: { $reason } (by { $who }, { $time }).
review-select-somebody = Select at least one account.
review-choose-role = Choose the role to remove.
review-nothing-to-remove = That would change none of the selected accounts.
review-remove-title =
    { $count ->
        [one] Remove { $role } from this account?
       *[other] Remove { $role } from { $count } accounts?
    }
review-suspend-title =
    { $count ->
        [one] Suspend this account?
       *[other] Suspend { $count } accounts?
    }
review-at-once = This takes effect at once.
review-removed = Accounts changed: { $count }. Submit them with the others.
review-suspended = Accounts suspended: { $count }.
review-back-to-users = Back to the users
review-stopped = An error stopped this at { $user }. Accounts changed before that: { $count }. Check the list, and try the rest again.
review-submitted = Accounts submitted: { $count }. Another administrator must now approve them. If your firm has no other, contact support.
review-not-submitted = Left out, because they had changed or were submitted meanwhile: { $count }.
review-list-changed = These accounts have changed or were submitted meanwhile, so nothing was submitted. Check them again.
review-too-many-waiting = Too many accounts are waiting for approval. Have those approved first.
review-check-text = Your approval confirms each account's roles and status, and records that you have checked the removals below. If an account has too much access, open it and remove that: it is then left out. You confirm your identity first.
review-removal-count = Removals that you also check
review-own-removal = You did this, so another administrator must check it.
review-approve =
    { $count ->
        [one] Approve 1 account
       *[other] Approve { $count } accounts
    }
review-confirmed = Confirmed
review-left-out = Changed: left out
review-left-out-list = These accounts changed after they were submitted, so they are left out and must be submitted again: { $users }.
review-nothing-to-approve = None of these accounts can be approved any more. Reject the review, and have it submitted again.
