"""Cheap writes, so that a year meets snapshots, purged logs and closed audit segments.

As many logins would take too much CPU time, because each hashes a password.
"""

from tidemark.admin.v1.account_service_pb2 import UpdateAccountRequest
from tidemark.admin.v1.account_service_pb2_grpc import AccountServiceStub

from .life import QUIET_FIRM
from .rpc import CALL_S, call
from .waiting import until
from .world import World


def rename_administrators(world: World) -> None:
    stub = AccountServiceStub(world.channels.operators[min(until("a serving node", world.machines.serving))])
    admins = [one for one in world.record.people.values() if one.is_admin and one.firm != QUIET_FIRM]
    title, pending = f"Body {next(world.numbers)}", []
    for admin in admins:
        request = UpdateAccountRequest(request_id=world.clock.request_id())
        request.account.name, request.account.title = admin.name, title
        request.update_mask.paths.append("title")
        pending.append((admin, request, stub.UpdateAccount.future(request, timeout=CALL_S)))
    for admin, request, response in pending:
        if response.exception():
            call(stub.UpdateAccount, request)
        admin.title = title
    world.journal.counts["renames"] += len(admins)
