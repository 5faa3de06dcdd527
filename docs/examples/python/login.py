"""The calls of a front end and a back end. The channel retries them, with the same request id."""

import grpc
from channel import new_request_id
from google.rpc import error_details_pb2, status_pb2
from tidemark.account.v1 import account_pb2 as account
from tidemark.auth.v1 import auth_service_pb2 as auth
from tidemark.auth.v1.auth_service_pb2_grpc import AuthServiceStub
from tidemark.token.v1 import token_service_pb2 as tokens
from tidemark.token.v1.token_service_pb2_grpc import TokenServiceStub


class FrontEnd:
    """Logs people in and out. `address` is the person's IP address, which the rate limits count by."""

    def __init__(self, channel: grpc.Channel):
        self.stub = AuthServiceStub(channel)

    def begin_login(self, user_id: str, option: str, password: str, address: str) -> auth.BeginLoginResponse:
        """Succeeds for a wrong password too. Only `verify_factor` gives the result."""
        request = auth.BeginLoginRequest(
            request_id=new_request_id(),
            user_id=user_id,
            option=option,
            password=password,
            client_address=address,
        )
        return self.stub.BeginLogin(request)

    def verify_factor(self, login_id: str, code: str, address: str) -> auth.VerifyFactorResponse:
        """Returns the token. After ALREADY_DONE or LINE_CHANGED, let the person start again."""
        request = auth.VerifyFactorRequest(
            request_id=new_request_id(), login_id=login_id, code=code, client_address=address
        )
        return self.stub.VerifyFactor(request)

    def logout(self, token: str, address: str) -> None:
        request = auth.LogoutRequest(request_id=new_request_id(), client_address=address)
        self.stub.Logout(request, metadata=(("authorization", f"Bearer {token}"),))


class BackEnd:
    """Checks tokens. Its channel goes to the back listener, with a back end's certificate."""

    def __init__(self, channel: grpc.Channel):
        self.stub = TokenServiceStub(channel)

    def check_token(self, token: str, scope: str) -> tokens.Introspection:
        """A token that has ended, or lacks the scope, is not an error: it is not `active`."""
        request = tokens.IntrospectTokenRequest(
            access_token=token, portal=account.PORTAL_CCMS, scope=scope, activity=True
        )
        return self.stub.IntrospectToken(request).introspection


def reason(error: grpc.RpcError) -> str:
    """Returns a reason such as CREDENTIALS_REJECTED, or "" if no node responded."""
    info = error_details_pb2.ErrorInfo()
    for trailer in error.trailing_metadata() or ():
        if trailer.key == "grpc-status-details-bin":
            for detail in status_pb2.Status.FromString(trailer.value).details:
                # Unpack ignores a detail of another type.
                detail.Unpack(info)
    return info.reason
