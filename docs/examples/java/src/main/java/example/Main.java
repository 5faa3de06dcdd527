package example;

import io.grpc.StatusRuntimeException;

/** Logs a person in at {@code tidemark dev}, checks the token and logs out. */
public final class Main {
  public static void main(String[] args) throws Exception {
    try (var dev = new Dev(System.getenv().getOrDefault("CONTROLS", "http://127.0.0.1:8401"))) {
      var login = dev.logIn(dev.password);
      System.out.println("logged in as " + login.getAccount());
      var token = dev.backEnd.checkToken(login.getAccessToken(), Dev.SCOPE);
      System.out.println("the token belongs to " + token.getUserId());
      dev.frontEnd.logout(login.getAccessToken(), Dev.ADDRESS);
      System.out.println("logged out");
    } catch (StatusRuntimeException error) {
      System.err.println(Login.reason(error) + " " + error.getMessage());
      System.exit(1);
    }
  }
}
