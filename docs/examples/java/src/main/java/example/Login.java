package example;

import static example.Channels.newRequestId;

import com.google.protobuf.InvalidProtocolBufferException;
import com.google.rpc.ErrorInfo;
import io.grpc.Channel;
import io.grpc.Metadata;
import io.grpc.StatusRuntimeException;
import io.grpc.protobuf.StatusProto;
import io.grpc.stub.MetadataUtils;
import tidemark.account.v1.AccountOuterClass.Portal;
import tidemark.auth.v1.AuthServiceGrpc;
import tidemark.auth.v1.AuthServiceOuterClass.BeginLoginRequest;
import tidemark.auth.v1.AuthServiceOuterClass.BeginLoginResponse;
import tidemark.auth.v1.AuthServiceOuterClass.LogoutRequest;
import tidemark.auth.v1.AuthServiceOuterClass.VerifyFactorRequest;
import tidemark.auth.v1.AuthServiceOuterClass.VerifyFactorResponse;
import tidemark.token.v1.TokenServiceGrpc;
import tidemark.token.v1.TokenServiceOuterClass.IntrospectTokenRequest;
import tidemark.token.v1.TokenServiceOuterClass.Introspection;

/** The calls of a front end and a back end. The channel retries them, with the same request id. */
final class Login {
  /** Logs people in and out. An address is the person's IP address, which the rate limits count by. */
  record FrontEnd(Channel channel) {
    /** Succeeds for a wrong password too. Only {@link #verifyFactor} gives the result. */
    BeginLoginResponse beginLogin(String userId, String option, String password, String address) {
      var request = BeginLoginRequest.newBuilder()
          .setRequestId(newRequestId())
          .setUserId(userId)
          .setOption(option)
          .setPassword(password)
          .setClientAddress(address);
      return AuthServiceGrpc.newBlockingStub(channel).beginLogin(request.build());
    }

    /** Returns the token. After ALREADY_DONE or LINE_CHANGED, let the person start again. */
    VerifyFactorResponse verifyFactor(String loginId, String code, String address) {
      var request = VerifyFactorRequest.newBuilder()
          .setRequestId(newRequestId())
          .setLoginId(loginId)
          .setCode(code)
          .setClientAddress(address);
      return AuthServiceGrpc.newBlockingStub(channel).verifyFactor(request.build());
    }

    void logout(String token, String address) {
      var headers = new Metadata();
      headers.put(Metadata.Key.of("authorization", Metadata.ASCII_STRING_MARSHALLER), "Bearer " + token);
      var request = LogoutRequest.newBuilder().setRequestId(newRequestId()).setClientAddress(address);
      AuthServiceGrpc.newBlockingStub(channel)
          .withInterceptors(MetadataUtils.newAttachHeadersInterceptor(headers))
          .logout(request.build());
    }
  }

  /** Checks tokens. Its channel goes to the back listener, with a back end's certificate. */
  record BackEnd(Channel channel) {
    /** A token that has ended, or lacks the scope, is not an error: it is not active. */
    Introspection checkToken(String token, String scope) {
      var request = IntrospectTokenRequest.newBuilder()
          .setAccessToken(token)
          .setPortal(Portal.PORTAL_CCMS)
          .setScope(scope)
          .setActivity(true);
      return TokenServiceGrpc.newBlockingStub(channel).introspectToken(request.build()).getIntrospection();
    }
  }

  /** Returns a reason such as CREDENTIALS_REJECTED, or "" if no node responded. */
  static String reason(StatusRuntimeException error) throws InvalidProtocolBufferException {
    for (var detail : StatusProto.fromStatusAndTrailers(error.getStatus(), error.getTrailers()).getDetailsList()) {
      if (detail.is(ErrorInfo.class)) {
        return detail.unpack(ErrorInfo.class).getReason();
      }
    }
    return "";
  }
}
