"""The work of one firm's three delegated administrators."""

from tidemark.account.v1 import account_pb2 as account
from tidemark.admin.v1 import account_service_pb2 as accounts
from tidemark.admin.v1 import change_request_service_pb2 as changes
from tidemark.admin.v1.account_service_pb2_grpc import AccountServiceStub
from tidemark.admin.v1.change_request_service_pb2_grpc import ChangeRequestServiceStub
from tidemark.auth.v1 import auth_service_pb2 as auth

from .application import ROLE
from .record import Person
from .rpc import call
from .world import World


class Console:
    """Acts on one person's account. Each administrator logs in when first needed."""

    def __init__(self, world: World, person: Person) -> None:
        self.front, self.person = world.front, person
        self.maker, self.checker, self.issuer = (world.record.people[f"{person.firm}A{n}"] for n in range(3))
        self.accounts = AccountServiceStub(world.channels.front)
        self.changes = ChangeRequestServiceStub(world.channels.front)
        self.tokens: dict[str, str] = {}

    def token(self, admin: Person) -> str:
        if not admin.seed:
            self.front.initiate(admin)
        if admin.user_id not in self.tokens:
            self.tokens[admin.user_id] = self.front.log_in(admin)
        return self.tokens[admin.user_id]

    def change(self, act: changes.ChangeAct, is_lost: bool = False) -> None:
        request = changes.CreateChangeRequestRequest(
            **self.front.header(self.maker), account=self.person.name, act=act, reason="year"
        )
        if is_lost:
            request.change_reason = account.CHANGE_REASON_LOST_OR_COMPROMISED
        name = call(self.changes.CreateChangeRequest, request, self.token(self.maker)).name
        token = self.token(self.checker)
        self.front.step_up(self.checker, token, auth.STEP_UP_ACT_APPROVE_CHANGE_REQUEST, name)
        approve = changes.ApproveChangeRequestRequest(**self.front.header(self.checker), name=name)
        call(self.changes.ApproveChangeRequest, approve, token)

    def second_half(self) -> str:
        token, name = self.token(self.issuer), self.person.name
        self.front.step_up(self.issuer, token, auth.STEP_UP_ACT_ISSUE_ACTIVATION_CODE, name)
        request = accounts.IssueActivationCodeRequest(**self.front.header(self.issuer), name=name)
        return call(self.accounts.IssueActivationCode, request, token).second_half

    def suspend(self) -> None:
        header = self.front.header(self.maker)
        request = accounts.SuspendAccountRequest(**header, name=self.person.name, reason="year")
        call(self.accounts.SuspendAccount, request, self.token(self.maker))

    def report_stolen(self) -> None:
        header = self.front.header(self.maker)
        request = accounts.ReportAccountStolenRequest(**header, name=self.person.name, reason="year")
        call(self.accounts.ReportAccountStolen, request, self.token(self.maker))

    def remove_role(self) -> None:
        header = self.front.header(self.maker)
        request = accounts.RemoveRoleRequest(**header, name=self.person.name, role=ROLE, reason="year")
        call(self.accounts.RemoveRole, request, self.token(self.maker))

    def review(self) -> None:
        token = self.token(self.checker)
        waiting = changes.ListActReviewsRequest(
            parent=f"participants/{self.person.firm}", state=changes.ACT_REVIEW_STATE_WAITING
        )
        for review in call(self.changes.ListActReviews, waiting, token).act_reviews:
            if review.account == self.person.name:
                request = changes.ReviewActRequest(**self.front.header(self.checker), name=review.name)
                call(self.changes.ReviewAct, request, token)
