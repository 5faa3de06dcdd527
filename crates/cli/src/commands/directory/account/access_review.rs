//! `account reviews --access` and `account review --administrators`: the periodic access review.

use evidence::counted;
use proto::admin::v1::{
    AccessReview, AccessReviewProgress, AccountReview, AccountReviewState, ConfirmationRow,
    CreateConfirmationRequestsRequest, ListAccessReviewsRequest, ListAccountReviewsRequest,
};
use serde_json::json;

use super::args::{Review, Reviews};
use crate::commands::directory::parent;
use crate::commands::directory::reviewed::ReviewedAccount;
use crate::exit::{Exit, Failure};
use crate::operator::{Operator, read_response};
use crate::render::{Output, Table, or_dash, wire};

/// Items per page, which is also the size of a batch.
const PAGE: i32 = 500;

fn state(progress: &AccessReviewProgress) -> &'static str {
    if progress.overdue {
        "overdue"
    } else if progress.open_count > 0 {
        "open"
    } else if progress.waiting_count > 0 {
        "waiting"
    } else {
        "done"
    }
}

/// Iterates over a participant's groups that have accounts.
fn groups(review: &AccessReview) -> impl Iterator<Item = (&'static str, &AccessReviewProgress)> {
    let both = [
        ("staff", &review.staff),
        ("administrators", &review.administrators),
    ];
    both.into_iter()
        .filter_map(|(group, progress)| Some((group, progress.as_ref()?)))
        .filter(|(_, one)| (one.open_count, one.waiting_count, one.confirmed_count) != (0, 0, 0))
}

/// Lists each participant's due dates and progress.
pub(super) async fn list(flags: &Reviews, output: Output) -> Result<(), Failure> {
    let node = Operator::serving(&flags.connection).await?;
    let (mut reviews, mut page_token) = (Vec::new(), String::new());
    loop {
        let message = ListAccessReviewsRequest {
            parent: parent(flags.participant.as_deref()),
            page_size: PAGE,
            page_token,
        };
        let request = node.request(message, None);
        let page = read_response(node.change_request().list_access_reviews(request).await)?;
        reviews.extend(page.access_reviews);
        if page.next_page_token.is_empty() {
            break;
        }
        page_token = page.next_page_token;
    }
    let mut documents = Vec::new();
    let mut table = Table::new(&[
        "PARTICIPANT",
        "GROUP",
        "STATE",
        "DUE",
        "CONFIRMED",
        "WAITING",
        "OPEN",
    ]);
    for review in &reviews {
        let firm = wire::last(&review.participant);
        for (group, one) in groups(review) {
            documents.push(json!({
                "participant": firm, "group": group, "state": state(one), "due": one.due_date,
                "confirmed": one.confirmed_count, "waiting": one.waiting_count, "open": one.open_count,
            }));
            let words = [firm, group, state(one), or_dash(&one.due_date)].map(str::to_owned);
            let counts = [one.confirmed_count, one.waiting_count, one.open_count];
            table.row(words.into_iter().chain(counts.map(|n| n.to_string())));
        }
    }
    output.list(&json!({ "access_reviews": documents }), || table)
}

fn shown(review: &AccountReview) -> Option<ReviewedAccount<'_>> {
    let account = review.account.as_ref()?;
    Some(ReviewedAccount {
        name: &account.name,
        account: Some(account),
        roles: &account.roles,
        status: super::shown::status(account.status()),
        removals: &review.removals,
    })
}

/// Requests the confirmation of one batch of administrators, exactly as they are printed.
pub(super) async fn submit(flags: &Review, output: Output) -> Result<(), Failure> {
    let reason = flags.change.required_reason()?;
    let node = Operator::serving(&flags.connection).await?;
    let message = ListAccountReviewsRequest {
        parent: parent(flags.participant.as_deref()),
        administrators: true,
        state: AccountReviewState::Open.into(),
        page_size: PAGE,
        page_token: String::new(),
    };
    let request = node.request(message, None);
    let open = read_response(node.change_request().list_account_reviews(request).await)?;
    let accounts: Vec<_> = open.account_reviews.iter().filter_map(shown).collect();
    if accounts.is_empty() {
        return Err(
            Failure::new(Exit::Already, "no administrator is open for review").next(
                "see the due dates, and what awaits approval: tidemark account reviews --access",
            ),
        );
    }
    output.note(&ReviewedAccount::table(&accounts).text());
    let count = counted(accounts.len(), "administrator");
    if !flags.change.dry_run
        && let Some(answer) = output.ask(&format!("Is this access of {count} right? [y/N]"))
        && !matches!(answer.to_lowercase().as_str(), "y" | "yes")
    {
        return Err(Failure::usage("nothing was submitted").next(
            "suspend whoever should have no access: tidemark account suspend USER --reason TEXT",
        ));
    }
    let rows = open.account_reviews.iter().filter_map(|one| {
        Some(ConfirmationRow {
            account: one.account.as_ref()?.name.clone(),
            access_etag: one.access_etag.clone(),
        })
    });
    let message = CreateConfirmationRequestsRequest {
        rows: rows.collect(),
        reason,
        ..Default::default()
    };
    let made = node.submit(message, &flags.change).await?;
    let has_more = !open.next_page_token.is_empty();
    if has_more {
        output.note("more administrators are open: repeat the command for the next batch");
    }
    let documents: Vec<_> = accounts.iter().map(ReviewedAccount::document).collect();
    if flags.change.dry_run {
        output.note("dry run: nothing was submitted");
        let document = json!({ "dry_run": true, "accounts": documents, "more": has_more });
        return output.data(&document, || format!("{count} would be submitted"));
    }
    let document = json!({ "request": made.name, "accounts": documents, "more": has_more });
    output.data(&document, || {
        let id = wire::last(&made.name);
        format!(
            "{count} submitted; another operator must approve:\n  \
             tidemark request show {id}\n  tidemark request approve {id} --as OPERATOR"
        )
    })
}
