"""People who log in by gRPC through the balancer, and by the portal's pages."""

import asyncio
import itertools
import time
from concurrent.futures import ThreadPoolExecutor

from identity_bench.processes import BenchError
from identity_bench.provider import PASSWORD, Person
from identity_bench.web import Answers, Browser, Connection
from pool import CallError, new_request_id
from tidemark.account.v1 import account_pb2 as account
from tidemark.auth.v1 import auth_service_pb2 as auth
from tidemark.auth.v1.auth_service_pb2_grpc import AuthServiceStub
from tidemark.token.v1 import token_service_pb2 as tokens
from tidemark.token.v1.token_service_pb2_grpc import TokenServiceStub
from year.machines import BACK, FRONT
from year.rpc import Channels, call_once

from .record import CODES_PAUSED, GRPC, PAGES, Attempt, Record
from .site import Site

# How long a person waits for one call, and for the whole login by the pages.
PATIENCE_S = 8
PAGES_PATIENCE_S = 12


class PortalConnection(Connection):
    """A connection to the portal's public address, with TLS."""

    def __init__(self, site: Site) -> None:
        super().__init__(FRONT)
        self.site, self.origin = site, site.portal_url

    async def open(self) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
        host = self.site.machines.host("portal")
        return await asyncio.open_connection(host, self.port, ssl=self.site.web_tls)


class Clients:
    def __init__(self, site: Site, record: Record) -> None:
        self.site, self.record = site, record
        self.channels = Channels(site.machines)
        self.people = itertools.cycle(site.people)
        # Logins overlap, so that one which hangs does not thin out the samples.
        self.pool = ThreadPoolExecutor(4 * PATIENCE_S)

    def connect(self) -> None:
        """Opens new connections, with the current certificates."""
        callers, channel = self.site.callers, self.channels.channel
        self.front = AuthServiceStub(channel("balancer", FRONT, f"front-ends/{callers['front-end']}"))
        self.back = TokenServiceStub(channel("balancer", BACK, f"back-ends/{callers['back-end']}"))

    def begin_logins(self) -> None:
        for kind in (GRPC, PAGES):
            self.pool.submit(self.attempt, kind, next(self.people))

    def attempt(self, kind: str, person: Person) -> None:
        began, failure = time.time(), ""
        try:
            if kind == GRPC:
                self.log_in_by_grpc(person)
            else:
                asyncio.run(asyncio.wait_for(self.log_in_by_pages(person), PAGES_PATIENCE_S))
        except CallError as error:
            failure = error.reason or error.code.name
        # The pool would swallow any other error, and the record would lack the attempt.
        except Exception as error:
            failure = str(error) or type(error).__name__
        self.record.attempts.append(Attempt(kind, began, time.time(), failure))

    def log_in_by_grpc(self, person: Person) -> None:
        begin = auth.BeginLoginRequest(
            request_id=new_request_id(),
            user_id=person.user_id,
            option="ccms-otp-online",
            password=PASSWORD,
            client_address=person.address,
        )
        verify = auth.VerifyFactorRequest(
            request_id=new_request_id(),
            login_id=call_once(self.front.BeginLogin, begin, seconds=PATIENCE_S).login_id,
            code=person.code(),
            client_address=person.address,
        )
        login = call_once(self.front.VerifyFactor, verify, seconds=PATIENCE_S)
        check = tokens.IntrospectTokenRequest(
            access_token=login.access_token, portal=account.PORTAL_CCMS, scope=login.scopes[0]
        )
        if not call_once(self.back.IntrospectToken, check, seconds=PATIENCE_S).introspection.active:
            raise BenchError("the new token is not active")

    async def log_in_by_pages(self, person: Person) -> None:
        answers: Answers = {"user_id": person.user_id, "password": PASSWORD, "code": person.code}
        browser, home = Browser(person.address), f"{self.site.portal_url}/account"
        with PortalConnection(self.site) as connection:
            try:
                await browser.navigate(connection, f"{self.site.portal_url}/", home, answers)
            except BenchError as error:
                raise BenchError(CODES_PAUSED) if "enter the current code" in str(error) else error from None
            page = await browser.request(connection, home)
        if page.status != 200 or person.user_id not in page.text:
            raise page.unexpected("not the person's own page")
