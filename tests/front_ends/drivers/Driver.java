package example;

import io.grpc.EquivalentAddressGroup;
import io.grpc.ManagedChannel;
import io.grpc.NameResolver;
import io.grpc.NameResolverProvider;
import io.grpc.NameResolverRegistry;
import io.grpc.StatusOr;
import io.grpc.StatusRuntimeException;
import java.io.File;
import java.io.IOException;
import java.net.InetSocketAddress;
import java.net.URI;
import java.util.Arrays;
import java.util.Scanner;

/** Makes the Java example's calls for the conformance run. client.py describes the protocol. */
public final class Driver {
  public static void main(String[] args) throws IOException {
    NameResolverRegistry.getDefaultRegistry().register(new ListResolver());
    var front = new Login.FrontEnd(open(args, 3));
    var back = new Login.BackEnd(open(args, 6));
    for (var lines = new Scanner(System.in); lines.hasNextLine(); ) {
      try {
        System.out.println(call(front, back, lines.nextLine().split("\t")));
      } catch (StatusRuntimeException error) {
        var message = (error.getMessage() + ", cause: " + error.getCause()).replaceAll("\\s", " ");
        System.out.println(error.getStatus().getCode().value() + "\t" + Login.reason(error) + "\t" + message);
      }
    }
  }

  private static ManagedChannel open(String[] args, int at) throws IOException {
    return Channels.connect(
        args[at], args[0], new File(args[1]), new File(args[2]), new File(args[at + 1]), new File(args[at + 2]));
  }

  private static String call(Login.FrontEnd front, Login.BackEnd back, String[] fields) {
    switch (fields[0]) {
      case "BeginLogin":
        var pending = front.beginLogin(fields[1], fields[2], fields[3], fields[4]);
        return "OK\t" + pending.getLoginId() + "\t" + pending.getExpireTime().getSeconds();
      case "VerifyFactor":
        var login = front.verifyFactor(fields[1], fields[2], fields[3]);
        return "OK\t" + login.getAccessToken() + "\t" + login.getCarryForward();
      case "IntrospectToken":
        var token = back.checkToken(fields[1], fields[2]);
        return token.getActive() ? "OK\t" + token.getUserId() : "OK";
      default:
        front.logout(fields[1], fields[2]);
        return "OK";
    }
  }

  /** Resolves ipv4:///IP:PORT,… to all those addresses, as DNS does in production. */
  private static final class ListResolver extends NameResolverProvider {
    @Override
    protected boolean isAvailable() {
      return true;
    }

    @Override
    protected int priority() {
      return 1;
    }

    @Override
    public String getDefaultScheme() {
      return "ipv4";
    }

    @Override
    public NameResolver newNameResolver(URI target, NameResolver.Args args) {
      var nodes = Arrays.stream(target.getPath().substring(1).split(","))
          .map(node -> node.split(":"))
          .map(node -> new EquivalentAddressGroup(new InetSocketAddress(node[0], Integer.parseInt(node[1]))))
          .toList();
      return new NameResolver() {
        @Override
        public String getServiceAuthority() {
          return "nodes";
        }

        @Override
        public void start(Listener2 listener) {
          listener.onResult(ResolutionResult.newBuilder().setAddressesOrError(StatusOr.fromValue(nodes)).build());
        }

        @Override
        public void shutdown() {}
      };
    }
  }
}
