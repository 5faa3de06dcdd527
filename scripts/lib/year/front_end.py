"""The calls with which people log in and manage their own credentials."""

import secrets
import zlib
from typing import TypedDict

from pool import CallError
from tidemark.account.v1 import account_pb2 as account
from tidemark.auth.v1 import auth_service_pb2 as auth
from tidemark.auth.v1 import authenticator_service_pb2 as own
from tidemark.auth.v1.auth_service_pb2_grpc import AuthServiceStub
from tidemark.auth.v1.authenticator_service_pb2_grpc import AuthenticatorServiceStub
from tidemark.token.v1 import token_service_pb2 as tokens
from tidemark.token.v1.token_service_pb2_grpc import TokenServiceStub
from totp import CODE_STEP_SECONDS, decode_seed, one_time_code

from .clock import Clock
from .outage import OutageMeter
from .record import CARD_PASSWORD, Person
from .relay import Relay
from .rpc import Channels, call

LOGIN_ATTEMPTS = 4


class Header(TypedDict):
    request_id: str
    client_address: str


def new_password() -> str:
    return f"lanterns {secrets.token_urlsafe(12)} breakwater"


def address_of(person: Person) -> str:
    """An address of the person's own (RFC 2544), because tidemark limits calls per address."""
    number = zlib.crc32(person.user_id.encode())
    return f"198.18.{number >> 8 & 255}.{number & 255}"


def portal_of(person: Person) -> account.Portal.ValueType:
    return account.PORTAL_DMS if person.is_admin else account.PORTAL_CCMS


class FrontEnd:
    def __init__(self, channels: Channels, clock: Clock, relay: Relay, outage: OutageMeter) -> None:
        self.channels, self.clock, self.relay, self.outage = channels, clock, relay, outage
        self.used_steps: dict[str, int] = {}

    @property
    def stub(self) -> AuthServiceStub:
        return AuthServiceStub(self.channels.front)

    def header(self, person: Person) -> Header:
        return {"request_id": self.clock.request_id(), "client_address": address_of(person)}

    def code(self, person: Person, seed: bytes = b"") -> str:
        """Returns an unused code. The clock skips the wait for it."""
        self.clock.advance((self.used_steps.get(person.user_id, 0) + 1) * CODE_STEP_SECONDS)
        step = self.used_steps[person.user_id] = int(self.clock.now()) // CODE_STEP_SECONDS
        return one_time_code(seed or person.seed, step)

    def log_in(self, person: Person, attempts: int = LOGIN_ATTEMPTS) -> str:
        option, code = "dms-otp-security" if person.is_admin else "ccms-otp-online", self.code(person)
        try:
            begin = auth.BeginLoginRequest(
                **self.header(person), user_id=person.user_id, option=option, password=person.password
            )
            login_id = call(self.stub.BeginLogin, begin).login_id
            verify = auth.VerifyFactorRequest(**self.header(person), login_id=login_id, code=code)
            token = call(self.stub.VerifyFactor, verify).access_token
        except CallError as error:
            if attempts == 1 or error.reason not in ("CODES_PAUSED", "ALREADY_DONE"):
                raise
            if error.reason == "CODES_PAUSED":
                pause = error.retry_seconds or -self.clock.now() % CODE_STEP_SECONDS
                self.outage.code_pauses[self.outage.journal.event] += pause
                self.clock.advance(self.clock.now() + pause)
            return self.log_in(person, attempts - 1)
        person.note_use(self.clock.now())
        return token

    def is_active(self, token: str) -> bool:
        request = tokens.IntrospectTokenRequest(
            access_token=token, portal=account.PORTAL_CCMS, scope="online-functions", activity=True
        )
        return call(TokenServiceStub(self.channels.back).IntrospectToken, request).introspection.active

    def initiate(self, person: Person, second_half: str = "", kept_password: str = "") -> None:
        """Sets up an app. The second proof is one of the arguments, or else the card's password."""
        user_id, portal = person.user_id, portal_of(person)
        activate = auth.RequestActivationRequest(**self.header(person), user_id=user_id, portal=portal)
        call(self.stub.RequestActivation, activate)
        begin = auth.BeginInitiationRequest(
            **self.header(person),
            user_id=user_id,
            portal=portal,
            activation_code=self.relay.code_for(person.email),
            channel=account.CHANNEL_AUTHENTICATOR,
            card_password=CARD_PASSWORD,
        )
        if second_half:
            begin.second_half = second_half
        if kept_password:
            begin.current_password = kept_password
        begun = call(self.stub.BeginInitiation, begin)
        seed = decode_seed(begun.authenticator.secret_base32)
        confirm = auth.ConfirmInitiationRequest(
            **self.header(person),
            initiation_id=begun.initiation_id,
            code=self.code(person, seed),
            new_password="" if kept_password else new_password(),
        )
        call(self.stub.ConfirmInitiation, confirm)
        person.password, person.seed = kept_password or confirm.new_password, seed

    def change_password(self, person: Person, password: str) -> None:
        token = self.log_in(person)
        request = auth.ChangePasswordRequest(
            **self.header(person),
            current_password=person.password,
            new_password=password,
            reason=account.CHANGE_REASON_ROUTINE,
        )
        call(self.stub.ChangePassword, request, token)

    def reset_password(self, person: Person, password: str) -> None:
        stub, user_id, portal = (
            AuthenticatorServiceStub(self.channels.front),
            person.user_id,
            portal_of(person),
        )
        request = own.RequestPasswordResetRequest(**self.header(person), user_id=user_id, portal=portal)
        call(stub.RequestPasswordReset, request)
        begin = own.BeginPasswordResetRequest(
            **self.header(person),
            user_id=user_id,
            portal=portal,
            activation_code=self.relay.code_for(person.email),
            code=self.code(person),
        )
        token = call(stub.BeginPasswordReset, begin).reset_token
        confirm = own.ConfirmPasswordResetRequest(
            **self.header(person), reset_token=token, new_password=password
        )
        call(stub.ConfirmPasswordReset, confirm)

    def step_up(self, person: Person, token: str, act: auth.StepUpAct.ValueType, of: str | list[str]) -> None:
        begin = auth.BeginStepUpRequest(**self.header(person), act=act)
        if isinstance(of, str):
            begin.resource = of
        else:
            begin.resources.extend(of)
        step_up_id = call(self.stub.BeginStepUp, begin, token).step_up_id
        verify = auth.VerifyStepUpRequest(
            **self.header(person), step_up_id=step_up_id, code=self.code(person)
        )
        call(self.stub.VerifyStepUp, verify, token)
