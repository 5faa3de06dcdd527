//! The console's home page: a list of what needs doing at the firm.

use askama::Template;
use proto::ErrorReason;
use proto::account::v1::{Account, AccountStatus};
use proto::admin::v1::{
    ActReviewState, ChangeRequestState, ListChangeRequestsRequest, SearchAccountsRequest,
};
use proto::audit::v1::{ChangeFate, DroppedChange, RemainingStep};

use super::access_review::ReviewProgress;
use super::audit::dropped;
use super::lists::{EXPORT_PAGE_ROWS, EXPORT_PAGES_MAX};
use super::{machines, reviews, user_list};
use crate::batch;
use crate::i18n::{ConsoleTexts, HoldTexts, ListTexts, holds};
use crate::web::{ACCESS_REVIEW_PATH, Failure, Login, Reply, Tone, Visit, Width, format};

const DAY_SECONDS: i64 = 24 * 3_600;
/// A key is listed from the day on which its first warning is mailed.
const KEY_WARNING_SECONDS: i64 = 30 * DAY_SECONDS;
/// Nothing shows whether a discarded change was made again, so it is listed for this long.
const DISCARDED_SECONDS: i64 = 14 * DAY_SECONDS;

#[derive(Template)]
#[template(path = "console/home.html")]
struct HomePage<'a> {
    v: &'a Visit,
    t: &'a ConsoleTexts,
    l: &'a ListTexts,
    items: Vec<Item>,
    /// Whether some item could not be read.
    is_partial: bool,
}

/// One line of the list.
struct Item {
    /// Its HTML id, after `to-do-`.
    id: &'static str,
    /// The number, or the sign, before the title.
    badge: String,
    tone: Tone,
    title: &'static str,
    hint: String,
    /// The page on which it is done.
    url: String,
}

/// The items of one subject.
type Items = Result<Vec<Item>, Failure>;

impl Item {
    /// Returns `None` if there is nothing to count.
    fn counted(
        v: &Visit,
        id: &'static str,
        count: usize,
        title: &'static str,
        hint: &str,
        url: &str,
    ) -> Option<Self> {
        (count > 0).then(|| Self {
            id,
            badge: v
                .language()
                .number(u32::try_from(count).unwrap_or(u32::MAX)),
            tone: Tone::Warning,
            title,
            hint: hint.to_owned(),
            url: url.to_owned(),
        })
    }

    /// Marks an item that is not urgent, or that waits for somebody else.
    fn calm(self) -> Self {
        Self {
            tone: Tone::Neutral,
            ..self
        }
    }
}

fn now_seconds(v: &Visit) -> i64 {
    (v.config().cluster.request_ids().now_ms() / 1_000).cast_signed()
}

pub(super) async fn show(v: Visit) -> Reply {
    let (login, l) = (v.login().await?, ListTexts::get(v.language()));
    let requests = match requests(&v, &login, l).await {
        // Help-desk staff administer nobody.
        Err(failure) if failure.is(ErrorReason::NotAllowed) => return Ok(v.redirect("/dms/help")),
        found => found?,
    };
    // The most urgent come first.
    let subjects = [
        Ok(requests),
        removals(&v, &login, l).await,
        machine_keys(&v, &login, l).await,
        warnings(&v, &login, l).await,
        access_review(&v, &login).await,
        dropped_changes(&v, &login, l).await,
        set_ups(&v, &login, l).await,
    ];
    let (mut items, mut is_partial) = (Vec::new(), false);
    for subject in subjects {
        match subject {
            Ok(found) => items.extend(found),
            // Every login leads here, so one missing answer must not hide the others.
            Err(failure) => {
                failure.log();
                is_partial = true;
            }
        }
    }
    let page = HomePage {
        v: &v,
        t: ConsoleTexts::get(v.language()),
        l,
        items,
        is_partial,
    };
    v.page(l.home_title, Width::Wide, &page).await
}

async fn requests(v: &Visit, login: &Login, l: &ListTexts) -> Items {
    let mut request = ListChangeRequestsRequest {
        parent: login.participant(),
        state: ChangeRequestState::Open.into(),
        group_batches: true,
        page_size: EXPORT_PAGE_ROWS,
        ..Default::default()
    };
    let (mut own, mut all) = (0, 0);
    for _ in 0..EXPORT_PAGES_MAX {
        let page = v.call_as(&login.token, request.clone()).await?;
        // `approvable_count` counts a review once.
        let sizes = page
            .change_requests
            .iter()
            .map(|one| match batch::confirmation(one) {
                Some(_) => 1,
                None => one.batch_size.max(1) as usize,
            });
        (own, all) = (page.approvable_count as usize, all + sizes.sum::<usize>());
        if page.next_page_token.is_empty() {
            break;
        }
        request.page_token = page.next_page_token;
    }
    let (url, others) = ("/dms/requests", all.saturating_sub(own));
    let items = [
        Item::counted(
            v,
            "requests",
            own,
            l.home_requests,
            l.home_requests_hint,
            url,
        ),
        Item::counted(
            v,
            "other-requests",
            others,
            l.home_other_requests,
            l.home_other_requests_hint,
            url,
        )
        .map(Item::calm),
    ];
    Ok(items.into_iter().flatten().collect())
}

/// Nobody can check their own removal, so those are left out.
async fn removals(v: &Visit, login: &Login, l: &ListTexts) -> Items {
    let waiting = reviews::read_all(v, login, ActReviewState::Waiting).await?;
    let count = waiting
        .iter()
        .filter(|one| format::actor(&one.maker) != login.user_id())
        .count();
    let item = Item::counted(
        v,
        "removals",
        count,
        l.home_removals,
        l.home_removals_hint,
        "/dms/reviews",
    );
    Ok(Vec::from_iter(item))
}

/// Whether a working key ends soon, or none is left. An expired key beside a working one needs nothing.
fn needs_key(machine: &Account, now: i64) -> bool {
    let ends = machine.keys.iter().filter_map(|key| key.expire_time);
    let first_end = ends.map(|end| end.seconds).filter(|end| *end > now).min();
    machine.status() == AccountStatus::Active
        && first_end.is_none_or(|end| end <= now + KEY_WARNING_SECONDS)
}

async fn machine_keys(v: &Visit, login: &Login, l: &ListTexts) -> Items {
    let (all, now) = (machines::read(v, login).await?, now_seconds(v));
    let count = all.iter().filter(|one| needs_key(one, now)).count();
    let item = Item::counted(
        v,
        "keys",
        count,
        l.home_keys,
        l.home_keys_hint,
        machines::PATH,
    );
    Ok(Vec::from_iter(item))
}

/// The accounts that will be suspended unless they are used.
async fn warnings(v: &Visit, login: &Login, l: &ListTexts) -> Items {
    let lists = [
        ("warned", l.home_warned, "/dms/users?warned=yes"),
        ("warned-machines", l.home_warned_machines, machines::PATH),
        (
            "warned-administrators",
            l.home_warned_administrators,
            "/dms/audit/access#administrators",
        ),
    ];
    let mut items = Vec::new();
    for (id, title, url) in lists {
        let request = SearchAccountsRequest {
            parent: login.participant(),
            warned: true,
            machines: id == "warned-machines",
            administrators: id == "warned-administrators",
            page_size: 1,
            ..Default::default()
        };
        let found = v.call_as(&login.token, request).await?;
        let count = found.total_size as usize;
        items.extend(Item::counted(v, id, count, title, l.home_warned_hint, url));
    }
    Ok(items)
}

/// The firm's review, while one is under way or the policy asks for one.
async fn access_review(v: &Visit, login: &Login) -> Items {
    let progress = ReviewProgress::read(v, login).await?;
    if !progress.is_wanted {
        return Ok(Vec::new());
    }
    let (title, count) = (v.common().nav_access_review, progress.unconfirmed as usize);
    let item = Item::counted(
        v,
        "review",
        count,
        title,
        &progress.summary,
        ACCESS_REVIEW_PATH,
    );
    let tone = progress.tone;
    Ok(Vec::from_iter(item.map(|item| Item { tone, ..item })))
}

/// The changes that the latest rollover, promotion or restore dropped.
async fn dropped_changes(v: &Visit, login: &Login, l: &ListTexts) -> Items {
    let found = dropped::read_all(v, login, "").await?;
    let Some(occasion) = found.histories.first() else {
        return Ok(Vec::new());
    };
    let cause = holds::cause(HoldTexts::get(v.language()), occasion.cause());
    let hint = l.home_dropped_hint(cause, &v.time(occasion.time));
    let item = |id, title, is_counted: fn(&DroppedChange) -> bool| {
        let count = found.changes.iter().filter(|one| is_counted(one)).count();
        Item::counted(v, id, count, title, &hint, dropped::PATH)
    };
    let mut items = Vec::from_iter(item("unfinished", l.home_unfinished, |one| {
        one.remaining_step() != RemainingStep::Unspecified
    }));
    items.extend(item("held", l.home_held, |one| one.fate() == ChangeFate::Held).map(Item::calm));
    if occasion
        .time
        .is_some_and(|at| now_seconds(v) < at.seconds + DISCARDED_SECONDS)
    {
        items.extend(item("discarded", l.home_discarded, |one| {
            matches!(one.fate(), ChangeFate::Discarded | ChangeFate::Waived)
        }));
        items.extend(dropped::gap(v, occasion).map(|hint| Item {
            id: "gap",
            badge: "!".to_owned(),
            tone: Tone::Warning,
            title: l.home_gap,
            hint,
            url: dropped::PATH.to_owned(),
        }));
    }
    Ok(items)
}

async fn set_ups(v: &Visit, login: &Login, l: &ListTexts) -> Items {
    let request = SearchAccountsRequest {
        parent: login.participant(),
        status: AccountStatus::Active.into(),
        stages: user_list::NOT_SET_UP
            .iter()
            .map(|stage| i32::from(*stage))
            .collect(),
        page_size: 1,
        ..Default::default()
    };
    let count = v.call_as(&login.token, request).await?.total_size as usize;
    let url = "/dms/users?stage=not-set-up&status=active";
    let item = Item::counted(
        v,
        "set-ups",
        count,
        l.home_set_ups,
        l.home_set_ups_hint,
        url,
    );
    Ok(Vec::from_iter(item.map(Item::calm)))
}

#[cfg(test)]
mod tests {
    use proto::account::v1::MachineKey;

    use super::*;

    #[test]
    fn machine_is_listed_if_a_working_key_ends_within_30_days_or_none_works() {
        let machine = |status: AccountStatus, days: &[i64]| {
            let key = |days: &i64| MachineKey {
                expire_time: Some(prost_types::Timestamp {
                    seconds: days * DAY_SECONDS,
                    nanos: 0,
                }),
                ..MachineKey::default()
            };
            Account {
                status: status.into(),
                keys: days.iter().map(key).collect(),
                ..Account::default()
            }
        };
        for (days, is_listed) in [
            (&[31][..], false),
            (&[30], true),
            (&[7, 365], true),
            (&[-1, 365], false),
            (&[-1], true),
            (&[], true),
        ] {
            assert_eq!(
                needs_key(&machine(AccountStatus::Active, days), 0),
                is_listed,
                "{days:?}"
            );
            assert!(!needs_key(&machine(AccountStatus::Suspended, days), 0));
        }
    }
}
