"""The quarterly access review: the busy firms review their people, and operators the administrators."""

from tidemark.admin.v1 import change_request_service_pb2 as changes
from tidemark.auth.v1 import auth_service_pb2 as auth

from . import auditor, life
from .console import Console
from .journal import Check
from .rpc import call
from .world import World

INTERVAL_DAYS = 92
BATCH_MAX = 500


def review_firm(world: World, firm: str) -> list[str]:
    """Returns the ids of the accounts that were confirmed."""
    console, front = Console(world, world.record.people[f"{firm}A0"]), world.front
    maker, checker = console.token(console.maker), console.token(console.checker)
    parent = f"participants/{firm}"
    accounts = changes.ListAccountReviewsRequest(parent=parent, page_size=BATCH_MAX)
    listed = call(console.changes.ListAccountReviews, accounts, maker)
    rows = [
        changes.ConfirmationRow(account=one.account.name, access_etag=one.access_etag)
        for one in listed.account_reviews
    ]
    submit = changes.CreateConfirmationRequestsRequest(
        **front.header(console.maker), rows=rows, reason="year"
    )
    batch = call(console.changes.CreateConfirmationRequests, submit, maker).name
    requests = changes.ListChangeRequestsRequest(parent=parent, page_size=BATCH_MAX, batch=batch)
    waiting = call(console.changes.ListChangeRequests, requests, checker)
    names = [one.name for one in waiting.change_requests]
    front.step_up(console.checker, checker, auth.STEP_UP_ACT_APPROVE_CHANGE_REQUESTS, names)
    approve = changes.DecideChangeRequestsRequest(
        **front.header(console.checker), names=names, state=changes.CHANGE_REQUEST_STATE_APPROVED
    )
    call(console.changes.DecideChangeRequests, approve, checker)
    return [one.account.user_id for one in listed.account_reviews]


def review_access(world: World) -> None:
    """Afterwards, the signed report must name today's review for all of them, and none for other users."""
    reviewed = {user_id for firm in life.BUSY_FIRMS for user_id in review_firm(world, firm)}
    submitted = world.cli.change("account review --administrators --as=alice").json()
    if submitted["accounts"]:
        world.cli.run(f"request approve {submitted['request'].rpartition('/')[2]} --as=bob")
    world.clock.advance(world.clock.now() + 10)
    people, today = world.record.people, str(world.clock.today())
    expected = {
        user_id
        for user_id, one in people.items()
        if one.status != "deleted" and not one.is_admin and one.firm in life.BUSY_FIRMS
    }
    rows = [row for row in auditor.access_report(world, "") if row["type"] == "account"]
    found = {row["user_id"] for row in rows if row["last_review"].startswith(today)}
    users = {user_id for user_id in found if not people[user_id].is_admin}
    agrees = users == expected == reviewed and len(found - users) == len(submitted["accounts"])
    world.journal.require(agrees, Check.STATEMENT, f"the reviews differ for {sorted(users ^ expected)[:8]}")
    world.journal.counts["accounts reviewed"] += len(found)
